#include "main/process/passphrase.h"

#include "common/private_keys.h"
#include "common/shell_command.h"
#include "common/system_error.h"

#include <array>
#include <cstdio>
#include <cstdlib>
#include <memory>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

// Both PEM formats of an encrypted key have the word ENCRYPTED before the key data.
bool is_encrypted(const std::string &path) {
    const auto file = read_private_key(path);
    return file && file->text.view().find("ENCRYPTED") != std::string_view::npos;
}

// The command inherits the terminal, so that it can prompt the user. %p is replaced by the prompt.
FILE *open_passphrase_command(const std::string &text) {
    const Placeholder question{.text = "%p", .variable = "PGBALANCER_PROMPT", .value = "Enter PEM pass phrase:"};
    setenv(question.variable.c_str(), question.value.c_str(), 1);
    FILE *output = popen(with_values(text, {&question, 1}).text.c_str(), "re");
    unsetenv(question.variable.c_str());
    return output;
}

} // namespace

Status learn_passphrase(Config &config) {
    if (config.ssl == ClientEncryption::off || config.ssl_passphrase_command.empty() || !is_encrypted(config.ssl_key)) {
        return Ok{};
    }
    const auto failure = [](const std::string &why) { return Error{"ssl_passphrase_command " + why}; };
    FILE *said = open_passphrase_command(config.ssl_passphrase_command);
    if (said == nullptr) {
        return failure(system_error("could not be run").message);
    }
    std::array<char, 1024> line{}; // the longest passphrase that OpenSSL accepts
    const bool any = fgets(line.data(), line.size(), said) != nullptr;
    const int end = pclose(said);
    const std::string_view text(line.data());
    if (any && end == 0) {
        config.ssl_passphrase = text.substr(0, text.find_last_not_of("\r\n") + 1);
    }
    wipe(line.data(), line.size());
    if (end != 0) {
        return failure(WIFEXITED(end) ? "failed with exit code " + std::to_string(WEXITSTATUS(end))
                                      : "was terminated by a signal");
    }
    return config.ssl_passphrase.empty() ? Status(failure("printed no passphrase")) : Ok{};
}

} // namespace pgbalancer
