#include "cli/hba_test_command.h"

#include "child/hba_verdict.h"
#include "common/result.h"
#include "pgclient/environment.h"

#include <cstdio>
#include <utility>
#include <vector>

namespace pgbalancer {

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
