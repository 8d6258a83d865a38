#include "pgclient/blocking_login.h"

#include "common/clock.h"
#include "pgclient/asked_password.h"
#include "pgclient/environment.h"
#include "pgclient/server_tls.h"

#include <poll.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// Waits until the socket is ready. Returns false if the deadline passes first.
bool await_socket(int fd, PostgresPollingStatusType wanted, std::chrono::nanoseconds deadline) {
    const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
    pollfd ready{
        .fd = fd, .events = static_cast<short>(wanted == PGRES_POLLING_READING ? POLLIN : POLLOUT), .revents = 0};
    return left > 0ms && poll(&ready, 1, static_cast<int>(left.count())) == 1;
}

} // namespace

LoginAttempt log_in(const std::string &conninfo, const LoginWords &words, std::chrono::milliseconds patience) {
    std::vector<const char *> keywords{"dbname"}; // libpq accepts a connection string in the first "dbname"
    std::vector<const char *> values{conninfo.c_str()};
    for (const auto &[keyword, value] : words) {
        keywords.push_back(keyword.c_str());
        values.push_back(value.c_str());
    }
    keywords.push_back(nullptr);
    values.push_back(nullptr);
    const auto deadline = monotonic_now() + patience;
    LoginAttempt attempt{.connection = LibpqConnection(PQconnectStartParams(keywords.data(), values.data(), 1))};
    PGconn *connection = attempt.connection.get();
    PQsetErrorVerbosity(connection, PQERRORS_VERBOSE);
    PQsetNoticeProcessor(
        connection, [](void *, const char *) {}, nullptr);
    PostgresPollingStatusType step =
        PQstatus(connection) == CONNECTION_BAD ? PGRES_POLLING_FAILED : PGRES_POLLING_WRITING;
    while (step == PGRES_POLLING_READING || step == PGRES_POLLING_WRITING) {
        if (!await_socket(PQsocket(connection), step, deadline)) {
            attempt.problem = "no answer within " + std::to_string(patience / 1s) + " s";
            return attempt;
        }
        step = PQconnectPoll(connection);
    }
    if (step != PGRES_POLLING_OK) {
        attempt.problem = PQerrorMessage(connection);
        attempt.problem += attempt.problem.empty() ? "out of memory" : "";
        attempt.needs_password = PQconnectionNeedsPassword(connection) != 0;
    }
    return attempt;
}

LoginAttempt log_in(const BackendConfig &server, const ServerLogin &login, std::chrono::milliseconds patience) {
    const std::string user = login_name(login.user);
    std::string password = login.password;
    if (!login.password_socket.empty()) {
        const auto issued = await_password(
            login.password_socket,
            {.user = user, .host = server.hostname, .port = server.port, .database = login.database}, patience);
        if (!issued) {
            return {.connection = nullptr, .problem = issued.error().message};
        }
        password = issued->password.view();
    }
    const ServerTls tls = tls_to(server);
    return log_in("",
                  {{"host", server.hostname},
                   {"port", std::to_string(server.port)},
                   {"user", user},
                   {"password", password},
                   {"dbname", login.database},
                   {"sslmode", tls.mode_name()},
                   {"sslrootcert", tls.ca_cert},
                   {"sslcrl", tls.crl_file},
                   {"sslcert", tls.cert},
                   {"sslkey", tls.key_name()},
                   {"gssencmode", "disable"}},
                  patience);
}

} // namespace pgbalancer
