#include "child/hba_verdict.h"
#include "child/password_entry.h"
#include "cli/commands.h"
#include "cli/typed_password.h"
#include "common/edited_file.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "pgclient/environment.h"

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
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

constexpr int kPasswdFailed = 1;
constexpr int kPasswdUsage = 2;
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

Error passwd_error(std::string text) { return {.message = std::move(text)}; }

Result<PasswdRequest> parse_passwd(std::span<const std::string> words) {
    PasswdRequest request;
    std::vector<std::string> names;
    int notations = 0;
    bool only_names = false;
    for (const std::string &word : words) {
        if (only_names || !word.starts_with('-')) {
            names.push_back(word);
        } else if (word == "--") {
            only_names = true;
        } else if (word == "-h" || word == "--help") {
            request.help = true;
            return request;
        } else if (word == "--scram-sha-256" || word == "--md5" || word == "--plain") {
            notations++;
            request.notation = word == "--md5"     ? PasswordNotation::md5
                               : word == "--plain" ? PasswordNotation::plain
                                                   : PasswordNotation::scram_sha_256;
        } else {
            return passwd_error("unknown option " + word);
        }
    }
    if (notations > 1) {
        return passwd_error("only one of --scram-sha-256, --md5 and --plain is allowed");
    }
    if (names.size() != 1) {
        return passwd_error(names.empty()
                                ? "passwd needs a user name"
                                : "passwd takes one user name; enter the password at the prompt or on standard input");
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
        return passwd_error(n < 0 ? std::string("could not read standard input: ") + strerror(errno)
                                  : "the password is too long");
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
    struct stat work_dir {};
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
    SecretText text(file->has_mark ? "\xef\xbb\xbf" : "");
    text.append(entry->view());
    Status replaced = replace_edited_file(path, text.view());
    if (replaced && is_new) {
        give_to_service(path, config);
    }
    return replaced;
}

} // namespace

std::optional<int> explain_passwd(std::span<const std::string> words) {
    const auto request = parse_passwd(words);
    if (!request) {
        fprintf(stderr, "pgbalancer: %s\nTry \"pgbalancer passwd --help\".\n", request.error().message.c_str());
        return kPasswdUsage;
    }
    if (!request->help) {
        return std::nullopt;
    }
    fputs(kPasswdHelp, stdout);
    return 0;
}

int run_passwd(const Config &config, std::span<const std::string> words) {
    const auto request = parse_passwd(words);
    const auto fail = [](const std::string &text) {
        fprintf(stderr, "pgbalancer: %s\n", text.c_str());
        return kPasswdFailed;
    };
    if (!request) {
        return kPasswdUsage;
    }
    if (config.pool_passwd.empty()) {
        return fail("pool_passwd is not set in " + config.source_path);
    }
    char real[PATH_MAX];
    const std::string path = realpath(config.pool_passwd.c_str(), real) != nullptr ? real : config.pool_passwd;
    const auto password = isatty(STDIN_FILENO) != 0 ? type_new_password(request->user) : read_standard_input();
    if (!password) {
        return fail(password.error().message);
    }
    const auto secret = make_secret(request->notation, request->user, password->view());
    if (!secret) {
        return fail(secret.error().message);
    }
    if (const Status written = write_entry(path, config, request->user, *secret); !written) {
        return fail(path + ": " + written.error().message);
    }
    printf("%s now has a line for \"%s\". Run \"pgbalancer reload\" to apply it.\n", path.c_str(),
           request->user.c_str());
    if (std::holds_alternative<ScramVerifier>(*secret) && !password->view().starts_with("SCRAM-SHA-256$")) {
        printf("A server that uses scram-sha-256 must have the same verifier. Run ALTER ROLE … PASSWORD '…' with the "
               "text after the first colon of that line.\n");
    }
    return 0;
}

namespace {

constexpr int kExitRefused = 1;
constexpr int kExitUnknown = 2;

constexpr const char *kHbaTestHelp =
    R"(pgbalancer [-f FILE] hba-test USER DATABASE ADDRESS [ssl] [replication]

Shows which line of pool_hba_file matches a client, and which authentication method applies. The command reads the
files on disk, which may differ from the rules that the running pgbalancer has loaded.

  ADDRESS      the client's IP address, or "local" for a Unix-domain socket
  ssl          the client connects with TLS
  replication  the client opens a replication connection, as a standby does

Exit code: 0 the client may log in, 1 the client is refused, 2 the test could not be done.
)";

Result<ImaginedClient> parse_hba_test(std::span<const std::string> words) {
    const auto failure = [](std::string why) { return Error{std::move(why)}; };
    if (words.size() < 3) {
        return failure("hba-test needs a user, a database and an address");
    }
    ImaginedClient client{.user = words[0], .database = words[1], .address = {}};
    if (words[2] != "local") {
        const auto address = PeerAddress::from_text(words[2]);
        if (!address) {
            return failure("\"" + words[2] + "\" is neither a numeric address nor \"local\"");
        }
        client.address = *address;
    }
    for (const std::string &word : words.subspan(3)) {
        if (word == "ssl" && !client.address.is_local_socket()) {
            client.tls = true;
        } else if (word == "replication") {
            client.replication = true;
        } else {
            return failure(word == "ssl" ? "a Unix-domain socket cannot use TLS"
                                         : "\"" + word + "\" is neither \"ssl\" nor \"replication\"");
        }
    }
    return client;
}

} // namespace

std::optional<int> explain_hba_test(std::span<const std::string> words) {
    if (!words.empty() && (words[0] == "-h" || words[0] == "--help")) {
        fputs(kHbaTestHelp, stdout);
        return 0;
    }
    if (const auto client = parse_hba_test(words); !client) {
        fprintf(stderr, "pgbalancer: %s\n%s", client.error().message.c_str(), kHbaTestHelp);
        return kExitUnknown;
    }
    return std::nullopt;
}

int run_hba_test(const Config &config, std::span<const std::string> words) {
    if (config.pool_hba_file.empty()) {
        fprintf(stderr, "pool_hba_file is not set: client_auth_method applies to all clients\n");
        return kExitUnknown;
    }
    (void)forget_libpq_environment();
    const auto verdict = judge_by_hba(config, *parse_hba_test(words));
    if (!verdict) {
        fprintf(stderr, "%s\n", verdict.error().message.c_str());
        return kExitUnknown;
    }
    if (!config.enable_pool_hba) {
        fprintf(stderr, "enable_pool_hba is off: the result applies only after you turn it on\n");
    }
    if (verdict->place.empty()) {
        printf("no line of %s matches: the client is refused\n", config.pool_hba_file.c_str());
        return kExitRefused;
    }
    printf("%s: %s\nmethod: %s\n", verdict->place.c_str(), verdict->text.c_str(), verdict->method.c_str());
    return verdict->refused ? kExitRefused : 0;
}

} // namespace pgbalancer
