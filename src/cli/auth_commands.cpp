// auth_commands.cpp: the commands for the files that authenticate clients. `pgbalancer passwd` writes a user's line in
// pool_passwd. `pgbalancer hba-test` shows which line of pool_hba_file matches a client. Neither contacts the service.
#include "child/credentials.h"
#include "cli/commands.h"
#include "common/files.h"
#include "common/options.h"
#include "common/password_prompt.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "main/process/child_policy.h"
#include "pgclient/connection.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <climits>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <string_view>
#include <sys/file.h>
#include <sys/stat.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr size_t kMaxPasswdFileBytes = 64 * 1024 * 1024;
constexpr size_t kMaxPasswordBytes = 65536;

constexpr const char *kPasswdHelp =
    R"(pgbalancer [-f FILE] passwd [OPTION] USER

Adds or replaces the user's line in pool_passwd. Enter the password at the prompt, or as one line on standard input.
An md5 hash or a SCRAM-SHA-256 verifier, as found in pg_authid, is stored unchanged.

  --scram-sha-256  store a verifier (default). A server that uses scram-sha-256 must have the same verifier.
  --md5            store an md5 hash, for servers and clients that use md5
  --plain          store the password in clear text, which works with every password method of the server

Run "pgbalancer reload" to apply the change.
)";

struct PasswdRequest {
    std::string user;
    PasswordNotation notation = PasswordNotation::scram_sha_256;
    bool help = false;
};

Result<PasswdRequest> parse_passwd(std::span<const std::string> words) {
    PasswdRequest request;
    int notations = 0;
    const auto store_notation = [&](PasswordNotation notation) {
        return [&, notation](const std::string &) -> Status {
            request.notation = notation;
            notations++;
            return Ok{};
        };
    };
    const OptionSpec options[] = {
        {"scram-sha-256", 0, OptionValue::none, store_notation(PasswordNotation::scram_sha_256)},
        {"md5", 0, OptionValue::none, store_notation(PasswordNotation::md5)},
        {"plain", 0, OptionValue::none, store_notation(PasswordNotation::plain)},
        {"help", 'h', OptionValue::none, store_constant(request.help, true), true},
    };
    const auto dashes = std::ranges::find(words, "--"); // a name after "--" may begin with a dash
    std::vector<std::string> names(dashes == words.end() ? dashes : dashes + 1, words.end());
    const Status read = read_exact_options({words.begin(), dashes}, options, [&](const std::string &word) -> Status {
        names.push_back(word);
        return word.starts_with('-') ? make_error("unknown option {}", word) : Status(Ok{});
    });
    if (!read || request.help) {
        return read ? Result<PasswdRequest>(request) : read.error();
    }
    if (notations > 1) {
        return Error{"only one of --scram-sha-256, --md5 and --plain is allowed"};
    }
    if (names.size() != 1) {
        return Error{names.empty()
                         ? "passwd needs a user name"
                         : "passwd takes one user name; enter the password at the prompt or on standard input"};
    }
    request.user = names.front();
    return request;
}

Result<SecretText> read_standard_input() {
    SecretText text;
    std::array<char, 4096> chunk{};
    ssize_t n = 0;
    while ((n = read(STDIN_FILENO, chunk.data(), chunk.size())) > 0 && text.view().size() <= kMaxPasswordBytes) {
        text.append({chunk.data(), static_cast<size_t>(n)});
    }
    wipe(chunk.data(), chunk.size());
    if (n != 0) {
        return n < 0 ? make_error("could not read standard input: {}", strerror(errno))
                     : Error{"the password is too long"};
    }
    std::string_view line = text.view();
    for (const char end : {'\n', '\r'}) {
        line.remove_suffix(line.ends_with(end) ? 1 : 0);
    }
    return SecretText(line);
}

// Locks the file's directory, so that concurrent `pgbalancer passwd` commands run one after the other.
UniqueFd lock_directory_of(const std::string &path) {
    UniqueFd directory(open(path.substr(0, path.rfind('/') + 1).c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    if (directory) {
        (void)flock(directory.get(), LOCK_EX);
    }
    return directory;
}

// When run as root, gives a new file to the service's account, which is the owner of work_dir.
void give_to_service(const std::string &path, const Config &config) {
    struct stat work_dir{};
    if (geteuid() == 0 && stat(config.work_dir.c_str(), &work_dir) == 0 &&
        chown(path.c_str(), work_dir.st_uid, work_dir.st_gid) != 0) {
        fprintf(stderr, "%s: could not change the file's owner to the owner of work_dir: %s\n", path.c_str(),
                strerror(errno));
    }
}

Status write_entry(const std::string &path, const Config &config, const std::string &user, const Secret &secret) {
    const UniqueFd lock = lock_directory_of(path);
    const bool is_new = access(path.c_str(), F_OK) != 0 && errno == ENOENT;
    const auto file = is_new ? Result<EditedFile>(EditedFile{}) : read_edited_file(path, kMaxPasswdFileBytes);
    if (!file) {
        return file.error();
    }
    const auto entry = with_password_entry(file->text.view(), user, secret);
    if (!entry) {
        return entry.error();
    }
    SecretText text(file->has_byte_order_mark ? "\xef\xbb\xbf" : "");
    text.append(entry->view());
    Status replaced = replace_edited_file(path, text.view());
    if (replaced && is_new) {
        give_to_service(path, config);
    }
    return replaced;
}

constexpr int kExitClientRefused = 1;
constexpr int kExitNotTested = 2;

constexpr const char *kHbaTestHelp =
    R"(pgbalancer [-f FILE] hba-test USER DATABASE ADDRESS [ssl] [replication]

Shows which line of pool_hba_file matches a client, and which authentication method applies. The command reads the
files on disk, which may differ from the rules that the running pgbalancer has loaded.

  ADDRESS      the client's IP address, or "local" for a Unix-domain socket
  ssl          the client connects with TLS
  replication  the client opens a replication connection, as a standby does

Exit code: 0 the client may log in, 1 the client is refused, 2 the test could not be done.
)";

Result<HbaTestClient> parse_hba_test(std::span<const std::string> words) {
    if (words.size() < 3) {
        return Error{"hba-test needs a user, a database and an address"};
    }
    HbaTestClient client{.user = words[0], .database = words[1], .address = {}};
    if (words[2] != "local") {
        const auto address = PeerAddress::from_text(words[2]);
        if (!address) {
            return make_error("\"{}\" is neither a numeric address nor \"local\"", words[2]);
        }
        client.address = *address;
    }
    for (const std::string &word : words.subspan(3)) {
        if (word == "ssl" && !client.address.is_local_socket()) {
            client.tls = true;
        } else if (word == "replication") {
            client.replication = true;
        } else {
            return word == "ssl" ? Error{"a Unix-domain socket cannot use TLS"}
                                 : make_error("\"{}\" is neither \"ssl\" nor \"replication\"", word);
        }
    }
    return client;
}

} // namespace

int run_passwd(const CommandLine &line) {
    const auto request = parse_passwd(line.arguments);
    if (!request) {
        return report_usage_error(request.error(), "passwd --help");
    }
    if (request->help) {
        fputs(kPasswdHelp, stdout);
        return 0;
    }
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitDoNotRestart;
    }
    if (config->pool_passwd.empty()) {
        return report_error(make_error("pool_passwd is not set in {}", config->source_path));
    }
    char real[PATH_MAX];
    const std::string path = realpath(config->pool_passwd.c_str(), real) != nullptr ? real : config->pool_passwd;
    const auto password = isatty(STDIN_FILENO) != 0 ? prompt_new_password(request->user) : read_standard_input();
    const auto secret = password ? make_secret(request->notation, request->user, password->view()) : password.error();
    if (!secret) {
        return report_error(secret.error());
    }
    if (const Status written = write_entry(path, *config, request->user, *secret); !written) {
        return report_error(make_error("{}: {}", path, written.error().message));
    }
    printf("%s now has a line for \"%s\". Run \"pgbalancer reload\" to apply it.\n", path.c_str(),
           request->user.c_str());
    if (std::holds_alternative<ScramVerifier>(*secret) && !password->view().starts_with("SCRAM-SHA-256$")) {
        printf("A server that uses scram-sha-256 must have the same verifier. Run ALTER ROLE … PASSWORD '…' with the "
               "text after the first colon of that line.\n");
    }
    return 0;
}

int run_hba_test(const CommandLine &line) {
    // Only the first word can be an option, because a database may have any name.
    if (!line.arguments.empty() && (line.arguments[0] == "-h" || line.arguments[0] == "--help")) {
        fputs(kHbaTestHelp, stdout);
        return 0;
    }
    const auto client = parse_hba_test(line.arguments);
    if (!client) {
        fprintf(stderr, "pgbalancer: %s\n%s", client.error().message.c_str(), kHbaTestHelp);
        return kExitNotTested;
    }
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitDoNotRestart;
    }
    if (config->pool_hba_file.empty()) {
        fprintf(stderr, "pool_hba_file is not set: client_auth_method applies to all clients\n");
        return kExitNotTested;
    }
    (void)clear_libpq_environment();
    const auto verdict = find_hba_line(*config, *client);
    if (!verdict) {
        fprintf(stderr, "%s\n", verdict.error().message.c_str());
        return kExitNotTested;
    }
    if (!config->enable_pool_hba) {
        fprintf(stderr, "enable_pool_hba is off: the result applies only after you turn it on\n");
    }
    if (verdict->place.empty()) {
        printf("no line of %s matches: the client is refused\n", config->pool_hba_file.c_str());
        return kExitClientRefused;
    }
    printf("%s: %s\nmethod: %s\n", verdict->place.c_str(), verdict->text.c_str(), verdict->method.c_str());
    return verdict->refused ? kExitClientRefused : 0;
}

} // namespace pgbalancer
