#include "failover/operations/surroundings.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "config/other_site.h"
#include "failover/commands.h"
#include "failover/successor.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <optional>
#include <poll.h>
#include <thread>
#include <utility>

namespace pgbalancer {

namespace {

// A failover waits until an abandoned recovery has ended, and that recovery may be querying the lost primary.
constexpr std::chrono::milliseconds kAbandonedQueryTime{200};

using namespace std::chrono_literals;

// A blocking connection to a server as cluster_admin_user. It runs one statement at a time, with a deadline.
class ServerSession {
  public:
    // `address` is the resolved address of the server's host name, which is tried first; empty if unknown.
    // `server_version` is the version seen last, which saves a second login; 0 if unknown.
    ServerSession(const BackendConfig &server, std::string address, const ServerLogin &login, int server_version = 0);

    // Runs each statement on the session of its node, and connects first if necessary. A timeout or a connection
    // failure closes the connection.
    // The time limit shrinks to kAbandonedQueryTime when the other end of `control` is closed; -1 = no such socket.
    static void query_in_parallel(std::span<ServerSession> sessions, std::span<ServerQuery> queries,
                                  std::chrono::milliseconds timeout, int control);

    // Makes this a physical replication connection. Call it before the first statement.
    void use_for_replication() { target_.is_replication = true; }

    void close() {
        login_.close();
        connection_.close();
    }

  private:
    enum class Stage { idle, awaiting_password, connecting, asking };

    void begin(ServerQuery &query);
    void read_password();
    void log_in(std::string_view password);
    void advance();
    // Appends the descriptors to wait for. Returns the longest time to wait before advance() is called.
    std::chrono::milliseconds add_awaited(std::vector<pollfd> &watched) const;
    void continue_login();
    void send();
    void read_answer();
    void finish();
    void fail();

    NodeTarget target_;
    PendingPassword password_;
    SessionOptions options_;
    LoginRace login_;
    PgConnection connection_;
    Stage stage_ = Stage::idle;
    ServerQuery *query_ = nullptr;
};

// Returns only the first line of a libpq message. Further lines hold hints and the source location.
std::string first_line(std::string_view message) { return std::string(message.substr(0, message.find('\n'))); }

ServerSession::ServerSession(const BackendConfig &server, std::string address, const ServerLogin &login,
                             int server_version)
    : target_(node_target(server, login)), options_(server_version) {
    target_.addresses = std::move(address);
}

void ServerSession::query_in_parallel(std::span<ServerSession> sessions, std::span<ServerQuery> queries,
                                      std::chrono::milliseconds timeout, int control) {
    auto deadline = monotonic_now() + timeout;
    for (ServerQuery &query : queries) {
        sessions[query.node].begin(query);
    }
    const auto is_running = [&](const ServerQuery &query) { return sessions[query.node].query_ != nullptr; };
    for (;;) {
        auto wait =
            std::min(std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now()), kHeartbeatPeriod);
        if (std::ranges::none_of(queries, is_running) || wait <= 0ms) {
            break;
        }
        std::vector<pollfd> watched;
        for (const ServerQuery &query : queries) {
            wait = is_running(query) ? std::min(wait, sessions[query.node].add_awaited(watched)) : wait;
        }
        watched.push_back({.fd = control, .events = 0, .revents = 0});
        heartbeat();
        poll(watched.data(), watched.size(), static_cast<int>(wait.count()));
        if (watched.back().revents != 0) {
            deadline = std::min(deadline, monotonic_now() + kAbandonedQueryTime);
            control = -1;
        }
        for (ServerQuery &query : queries) {
            if (is_running(query)) {
                sessions[query.node].advance(); // harmless if nothing has arrived
            }
        }
    }
    for (ServerQuery &query : queries) {
        if (is_running(query)) {
            sessions[query.node].close();
            query.answer = Error{"the server did not answer in time"};
            sessions[query.node].finish();
        }
    }
}

std::chrono::milliseconds ServerSession::add_awaited(std::vector<pollfd> &watched) const {
    if (stage_ == Stage::connecting) {
        login_.add_sockets(watched);
        return LoginRace::kPeriod;
    }
    const int fd = stage_ == Stage::awaiting_password ? password_.fd() : connection_.socket();
    watched.push_back({.fd = fd, .events = POLLIN, .revents = 0});
    // Without a descriptor, libpq has closed its socket without reporting it yet, or the password request has failed.
    return fd < 0 ? 0ms : kHeartbeatPeriod;
}

void ServerSession::begin(ServerQuery &query) {
    query.answer = Error{"no answer"};
    query_ = &query;
    if (!query.database.empty() && std::exchange(target_.database, query.database) != query.database) {
        close();
    }
    if (connection_.state() == PgConnection::State::open) {
        send();
        return;
    }
    if (target_.password_socket.empty()) {
        log_in(target_.password);
        return;
    }
    // PasswordRequest::refused stays 0. If the server refused the cached password, LoginChecker has already had
    // password_command run again.
    password_.ask(target_.password_socket, target_.password_request());
    stage_ = Stage::awaiting_password;
}

void ServerSession::read_password() {
    const auto answer = password_.read();
    if (!answer) {
        return;
    }
    if (!*answer) {
        query_->answer = answer->error();
        finish();
        return;
    }
    log_in((*answer)->password.view());
}

void ServerSession::log_in(std::string_view password) {
    const BlockingCall lookup; // without an address, libpq looks the name up
    login_.start(connect_options(target_, password, "pgbalancer operation", options_.text()), {},
                 target_.is_replication ? PQERRORS_VERBOSE : PQERRORS_DEFAULT);
    stage_ = Stage::connecting;
}

void ServerSession::advance() {
    if (stage_ == Stage::awaiting_password) {
        read_password();
    } else if (stage_ == Stage::connecting) {
        continue_login();
    } else {
        read_answer();
    }
}

void ServerSession::continue_login() {
    std::optional<PgConnection> ended = login_.advance();
    if (!ended) {
        return;
    }
    connection_ = std::move(*ended);
    const bool is_open = connection_.state() == PgConnection::State::open;
    if (is_open && !target_.addresses.empty()) {
        target_.addresses = PQhostaddr(connection_.get()); // the next login begins there
    }
    if (is_open ? !target_.is_replication && options_.note_login(PQserverVersion(connection_.get()))
                : options_.note_refusal(connection_.error())) {
        close(); // reconnect with the session options that suit this server
        begin(*query_);
    } else if (is_open) {
        send();
    } else {
        fail();
    }
}

// Sending does not block, because the statements are short enough for the socket's buffer.
void ServerSession::send() {
    stage_ = Stage::asking;
    if (PQsendQuery(connection_.get(), query_->statement.c_str()) == 0) {
        fail();
    }
}

void ServerSession::read_answer() {
    PGconn *connection = connection_.get();
    if (PQconsumeInput(connection) == 0) {
        fail();
        return;
    }
    // The end of the response may arrive later than its result, so the result is stored until then.
    Result<Rows> &result = query_->answer;
    while (PQisBusy(connection) == 0) {
        const LibpqResult answer(PQgetResult(connection));
        if (!answer) {
            finish();
            return;
        }
        switch (PQresultStatus(answer.get())) {
        case PGRES_TUPLES_OK: result = result_rows(*answer); break;
        case PGRES_COMMAND_OK: result = Rows{}; break;
        default:
            result = Error{.message = first_line(PQresultErrorMessage(answer.get())),
                           .sqlstate = std::string(result_sqlstate(*answer))};
            break;
        }
        // Finish now after a FATAL: no more data follows, and libpq may already have closed the socket that is polled.
        const char *severity = PQresultErrorField(answer.get(), PG_DIAG_SEVERITY_NONLOCALIZED);
        if (PQstatus(connection) == CONNECTION_BAD || (severity != nullptr && std::string_view(severity) == "FATAL")) {
            close();
            finish();
            return;
        }
    }
    if (PQstatus(connection) == CONNECTION_BAD) {
        fail();
    }
}

void ServerSession::finish() {
    stage_ = Stage::idle;
    query_ = nullptr;
}

void ServerSession::fail() {
    const std::string error = connection_.error();
    if (target_.is_replication) { // 28P01: invalid_password
        query_->answer = Error{.message = plain_refusal(first_line(error)),
                               .sqlstate = connection_.needs_password() ? "28P01" : std::string(find_sqlstate(error))};
    } else {
        query_->answer = Error{first_line(error)};
    }
    close();
    finish();
}

class RealSurroundings final : public Surroundings {
  public:
    explicit RealSurroundings(const OperationContext &context)
        : config_(context.config), commands_(context.commands),
          control_(context.operation.kind == OperationKind::recovery ? context.control.get() : -1) {
        for (int node = 0; node < std::ssize(context.config.backends); node++) {
            NodeObservation seen;
            const int version = context.shared->read_observation(node, seen) ? seen.server_version : 0;
            for (auto *sessions : {&sessions_, &thread_sessions_, &database_sessions_}) {
                sessions->emplace_back(context.config.backends[node],
                                       std::string(current_snapshot(*context.shared, node).address.view()),
                                       admin_login(context.config), version);
            }
        }
    }

    void query(std::span<ServerQuery> queries, std::chrono::milliseconds timeout) override {
        const bool names_database = !queries.empty() && !queries.front().database.empty();
        std::vector<ServerSession> &sessions = std::this_thread::get_id() != main_thread_ ? thread_sessions_
                                               : names_database                           ? database_sessions_
                                                                                          : sessions_;
        ServerSession::query_in_parallel(sessions, queries, timeout, control_);
    }

    void query_other_site(std::span<ServerQuery> queries, const ServerLogin &login,
                          std::chrono::milliseconds timeout) override {
        std::vector<ServerSession> sessions;
        for (const SiteServer &server : other_site(config_)) {
            sessions.emplace_back(other_site_backend(config_, server.host, server.port), "", login)
                .use_for_replication();
        }
        ServerSession::query_in_parallel(sessions, queries, timeout, control_);
    }

    Status run(CommandSpec command) override {
        // The last value of a variable wins.
        command.environment.insert(command.environment.begin(), environment_.begin(), environment_.end());
        return commands_(command);
    }

    void pause(std::chrono::nanoseconds time) override {
        heartbeat();
        std::this_thread::sleep_for(time);
    }

    void await_input(int fd) override {
        pollfd readable{.fd = fd, .events = POLLIN, .revents = 0};
        heartbeat();
        poll(&readable, 1, static_cast<int>(kHeartbeatPeriod.count()));
    }

    std::unique_ptr<Thread> start_thread(std::function<void()> body) override {
        struct RealThread final : Thread {
            std::jthread thread;
        };
        auto started = std::make_unique<RealThread>();
        started->thread = std::jthread(std::move(body));
        return started;
    }

  private:
    // libpq's PG… variables are removed from this process, but passed to commands.
    const EnvironmentVariables environment_ = clear_libpq_environment();
    const Config &config_;
    CommandRunner &commands_;
    const int control_; // the socket to the supervisor; -1 unless the operation is a recovery
    std::vector<ServerSession> sessions_;
    std::vector<ServerSession> thread_sessions_;
    std::vector<ServerSession> database_sessions_; // for queries that name a database
    const std::thread::id main_thread_ = std::this_thread::get_id();
};

} // namespace

std::unique_ptr<Surroundings> real_surroundings(const OperationContext &context) {
    return std::make_unique<RealSurroundings>(context);
}

} // namespace pgbalancer
