#include "main/process/passphrase.h"

#include "common/descriptors.h"
#include "common/private_keys.h"
#include "common/shell_command.h"
#include "common/system_error.h"
#include "main/process/subprocess.h"

#include <array>
#include <cstdio>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

// Both PEM formats of an encrypted key have the word ENCRYPTED before the key data.
bool is_encrypted(const std::string &path) {
    const auto file = read_private_key(path);
    return file && file->text.view().find("ENCRYPTED") != std::string_view::npos;
}

} // namespace

Status learn_passphrase(Config &config) {
    if (config.ssl == ClientEncryption::off || config.ssl_passphrase_command.empty() || !is_encrypted(config.ssl_key)) {
        return Ok{};
    }
    // The command inherits the terminal, so that it can prompt the user. %p is replaced by the prompt.
    const Placeholder prompt{.text = "%p", .variable = "PGBALANCER_PROMPT", .value = "Enter PEM pass phrase:"};
    const ShellCommand command{.text = expand_placeholders(config.ssl_passphrase_command, {&prompt, 1}).text,
                               .environment = {{prompt.variable, prompt.value}}};
    Pipe output;
    Subprocess process;
    const bool started = output.open() && process.start(command, {.output = output.write_end.get(), .detached = false});
    FILE *printed = started ? fdopen(output.read_end.release(), "r") : nullptr;
    if (printed == nullptr) {
        return system_error("ssl_passphrase_command could not be run");
    }
    output.write_end.reset();
    std::array<char, 1024> line{}; // the longest passphrase that OpenSSL accepts
    const bool any = fgets(line.data(), line.size(), printed) != nullptr;
    fclose(printed);
    const int end = process.wait();
    const std::string_view text(line.data());
    if (any && end == 0) {
        config.ssl_passphrase = text.substr(0, text.find_last_not_of("\r\n") + 1);
    }
    wipe(line.data(), line.size());
    if (end != 0) {
        return WIFEXITED(end) ? make_error("ssl_passphrase_command failed with exit code {}", WEXITSTATUS(end))
                              : Error{"ssl_passphrase_command was terminated by a signal"};
    }
    return config.ssl_passphrase.empty() ? Status(Error{"ssl_passphrase_command printed no passphrase"}) : Ok{};
}

} // namespace pgbalancer
