#include "pgclient/logins.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/text.h"
#include "pgclient/connection.h"
#include "pgclient/server_queries.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cerrno>
#include <fmt/core.h>
#include <poll.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxPacketBytes = 65536;
constexpr size_t kDigits = 20; // IssuedPassword::number in a reply, with leading zeros
// The request is sent up to this many times, because the process that runs the command may exit and be replaced.
constexpr int kMaxPasswordAttempts = 3;
// The first byte of a reply.
constexpr char kPasswordIssued = 'p';
constexpr char kPasswordError = 'e';

ServerLogin with_password_source(const Config &config, ServerLogin login) {
    if (uses_password_command(config, login_name(login.user), login.password)) {
        login.password_socket = password_socket(config.work_dir);
    }
    return login;
}

Error command_error(std::string_view why) {
    return {.message = fmt::format("password_command {}", why), .sqlstate = "28000"};
}

} // namespace

ServerLogin admin_login(const Config &config) {
    const bool own = !config.cluster_admin_user.empty();
    return with_password_source(config, {.user = own ? config.cluster_admin_user : config.health_check_user,
                                         .password = own ? config.cluster_admin_password : config.health_check_password,
                                         .database = config.cluster_admin_database});
}

ServerLogin replication_login(const Config &config) {
    return config.replication_user.empty()
               ? admin_login(config)
               : ServerLogin{.user = config.replication_user, .password = config.replication_password, .database = {}};
}

ServerLogin login_for(LoginPurpose purpose, const Config &config, const BackendConfig &backend) {
    ServerLogin login{.user = backend.health_check_user,
                      .password = backend.health_check_password,
                      .database = backend.health_check_database};
    switch (purpose) {
    case LoginPurpose::health: break;
    case LoginPurpose::positions:
        if (!config.sr_check_user.empty()) {
            login = {.user = config.sr_check_user, .password = config.sr_check_password, .database = {}};
        }
        login.database = config.sr_check_database;
        break;
    case LoginPurpose::operations: return admin_login(config);
    case LoginPurpose::passwords:
        login = {.user = config.auth_user, .password = config.auth_password, .database = config.auth_database};
        break;
    }
    return with_password_source(config, std::move(login));
}

bool promotes_standbys(const Config &config) {
    const auto in_failover = [](const BackendConfig &b) {
        return !b.removed && b.allow_to_failover && !b.always_primary;
    };
    return config.backend_discovery.empty() && std::ranges::count_if(config.backends, in_failover) > 1;
}

bool needs_login(LoginPurpose purpose, const Config &config, const BackendConfig &backend) {
    switch (purpose) {
    case LoginPurpose::health: return !backend.health_check_user.empty();
    case LoginPurpose::positions:
        return config.sr_check_period.count() != 0 && !login_for(purpose, config, backend).user.empty();
    case LoginPurpose::operations: return !config.cluster_admin_user.empty() || promotes_standbys(config);
    case LoginPurpose::passwords: return !config.auth_user.empty() && !config.auth_database.empty();
    }
    return false;
}

// ---- Testing a login ----

std::vector<RequiredLogin> required_logins(const Config &config, const BackendConfig &backend) {
    std::vector<RequiredLogin> needed;
    for (const LoginPurpose purpose : kLoginPurposes) {
        if (!needs_login(purpose, config, backend)) {
            continue;
        }
        ServerLogin login = login_for(purpose, config, backend);
        const auto same = std::ranges::find(needed, login, &RequiredLogin::login);
        if (same != needed.end() && purpose != LoginPurpose::passwords) { // never merged: auth_query needs its own test
            same->purposes.push_back(purpose);
        } else {
            needed.push_back({.login = std::move(login), .purposes = {purpose}});
        }
    }
    return needed;
}

// Errors of class 53, such as too many connections, do not show whether the login is valid.
LoginTestResult classify_login_failure(std::string_view message, bool needs_password) {
    const std::string_view sqlstate = find_sqlstate(message);
    const bool answers = needs_password || classify_refusal(sqlstate) == CheckOutcome::alive;
    return {.verdict = answers && !sqlstate.starts_with("53") ? LoginVerdict::refused : LoginVerdict::unknown,
            .reason = tidy_message(message),
            .accepts_no_logins = !answers};
}

bool is_lasting_refusal(const Error &error) {
    constexpr std::string_view kPassingClasses[] = {"", "08", "40", "53", "55", "57"};
    return std::ranges::count(kPassingClasses, std::string_view(error.sqlstate).substr(0, 2)) == 0;
}

LoginTestResult classify_query_error(const Config &config, const RequiredLogin &needed, const Error &error) {
    if (needed.is_for_operations() && !promotes_standbys(config) && !error.sqlstate.empty()) {
        return {.verdict = LoginVerdict::accepted};
    }
    return {.verdict = is_lasting_refusal(error) ? LoginVerdict::powerless : LoginVerdict::unknown,
            .reason = error.message};
}

LoginTestResult check_failover_privileges(const Config &config, bool may_configure, bool may_promote) {
    if (!promotes_standbys(config)) {
        return {.verdict = LoginVerdict::accepted};
    }
    if (!may_promote && config.failover_command.empty()) {
        return {.verdict = LoginVerdict::powerless, .reason = "the user lacks the privilege to promote a standby"};
    }
    if (!may_configure && config.follow_primary_command.empty()) {
        return {.verdict = LoginVerdict::powerless,
                .reason = "the user lacks the privilege to point standbys to a new primary (ALTER SYSTEM)"};
    }
    return {.verdict = LoginVerdict::accepted};
}

LoginTestResult try_login(const Config &config, const BackendConfig &backend, const RequiredLogin &needed,
                          std::chrono::milliseconds timeout) {
    LoginAttempt attempt = log_in(backend, needed.login, timeout);
    if (!attempt.problem.empty()) {
        return classify_login_failure(attempt.problem, attempt.needs_password);
    }
    const int server_version = PQserverVersion(attempt.connection.get());
    const BlockingConnection server(std::move(attempt.connection), {});
    if (needed.uses_auth_query()) {
        const auto rows = server.query(config.auth_query, {needed.login.user});
        return rows ? LoginTestResult{.verdict = LoginVerdict::accepted}
                    : classify_query_error(config, needed, rows.error());
    }
    if (!needed.is_for_operations() || !promotes_standbys(config)) {
        return {.verdict = LoginVerdict::accepted};
    }
    const auto status_rows = server.query(kServerStatusQuery);
    const auto right = status_rows ? server.query(configure_privilege_query(server_version)) : status_rows;
    if (!right) {
        return classify_query_error(config, needed, right.error());
    }
    const auto status = status_rows->empty() ? std::nullopt : parse_server_status(status_rows->front());
    return check_failover_privileges(config, *right == Rows{{"t"}}, status && status->may_promote);
}

// ---- password_command ----

std::string PasswordRequest::text() const {
    // Each field ends with a zero byte.
    return fmt::format("{1}{0}{2}{0}{3}{0}{4}{0}{5}{0}", '\0', refused, port, user, host, database);
}

std::optional<PasswordRequest> PasswordRequest::parse(std::string_view text) {
    if (std::ranges::count(text, '\0') != 5 || !text.ends_with('\0')) {
        return std::nullopt;
    }
    const auto field = [&text] { return std::string(take_until(text, '\0')); };
    const auto refused = parse_number<uint64_t>(field());
    const auto port = parse_number<uint16_t>(field());
    if (!refused || !port) {
        return std::nullopt;
    }
    return PasswordRequest{.user = field(), .host = field(), .port = *port, .database = field(), .refused = *refused};
}

SecretText IssuedPassword::text() const {
    SecretText out(std::string_view(&kPasswordIssued, 1));
    out.append(fmt::format("{:0{}}", number, kDigits));
    out.append(password.view());
    return out;
}

SecretText password_error_packet(std::string_view why) {
    SecretText out(std::string_view(&kPasswordError, 1));
    out.append(why);
    return out;
}

std::optional<Result<IssuedPassword>> parse_issued_password(std::string_view text) {
    if (text.starts_with(kPasswordError)) {
        return command_error(text.substr(1));
    }
    const auto number = text.size() > 1 + kDigits ? parse_number<uint64_t>(text.substr(1, kDigits)) : std::nullopt;
    if (!text.starts_with(kPasswordIssued) || !number) {
        return std::nullopt;
    }
    return Result<IssuedPassword>(IssuedPassword{.password = SecretText(text.substr(1 + kDigits)), .number = *number});
}

std::string password_socket(const std::string &work_dir) { return work_dir + "/pgbalancer.passwords"; }

bool uses_password_command(const Config &config, std::string_view user, std::string_view configured) {
    const std::vector<std::string> &users = config.password_command_users;
    return !config.password_command.empty() && configured.empty() &&
           (users.empty() || std::ranges::contains(users, user));
}

void PendingPassword::ask(const std::string &socket, const PasswordRequest &request) {
    socket_ = socket;
    request_ = request.text();
    attempts_ = 0;
    problem_.clear();
    send();
}

void PendingPassword::send() {
    attempts_++;
    auto connected = connect_private_socket(socket_);
    if (!connected) {
        problem_ = fmt::format("could not be run: {}", connected.error().message);
        fd_.reset();
        return;
    }
    fd_ = std::move(*connected);
    if (::send(fd_.get(), request_.data(), request_.size(), MSG_NOSIGNAL | MSG_DONTWAIT) < 0) {
        problem_ = "could not be run: the user, host or database name is too long";
        fd_.reset();
    }
}

std::optional<Result<IssuedPassword>> PendingPassword::read() {
    if (fd_) {
        std::vector<char, WipingAllocator<char>> packet(kMaxPacketBytes);
        ssize_t n = -1;
        do {
            n = recv(fd_.get(), packet.data(), packet.size(), MSG_DONTWAIT);
        } while (n < 0 && errno == EINTR);
        if (n < 0 && errno == EAGAIN) {
            return std::nullopt;
        }
        if (n > 0) {
            fd_.reset();
            auto answer = parse_issued_password({packet.data(), static_cast<size_t>(n)});
            return answer ? std::move(*answer)
                          : command_error("failed: the process that runs the command sent an invalid reply");
        }
        if (attempts_ < kMaxPasswordAttempts) {
            send();
            return fd_ ? std::nullopt : std::optional<Result<IssuedPassword>>(command_error(problem_));
        }
        problem_ = "was interrupted";
        fd_.reset();
    }
    return command_error(problem_);
}

Result<IssuedPassword> wait_for_password(const std::string &socket, const PasswordRequest &request,
                                         std::chrono::milliseconds timeout) {
    PendingPassword asked;
    asked.ask(socket, request);
    const auto deadline = monotonic_now() + timeout;
    for (;;) {
        if (auto answer = asked.read()) {
            return std::move(*answer);
        }
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
        if (left.count() <= 0) {
            return command_error("has not finished yet");
        }
        pollfd watched{.fd = asked.fd(), .events = POLLIN, .revents = 0};
        poll(&watched, 1, static_cast<int>(left.count()));
    }
}

// libpq reads the file before it checks sslmode, so an invalid mode keeps it from connecting.
SecretText password_in_pgpass(const NodeSnapshot &server, const std::string &database, const std::string &user) {
    const std::string host(server.hostname.view());
    const std::string port = std::to_string(server.port);
    const char *keys[] = {"host", "port", "dbname", "user", "sslmode", nullptr};
    const char *values[] = {host.c_str(), port.c_str(), database.c_str(), user.c_str(), "invalid", nullptr};
    const CHandle<PGconn, PQfinish> unopened(PQconnectStartParams(keys, values, 0));
    return SecretText(std::string_view(unopened ? PQpass(unopened.get()) : ""));
}

} // namespace pgbalancer
