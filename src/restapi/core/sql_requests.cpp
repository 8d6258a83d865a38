#include "restapi/core/sql_requests.h"

#include "common/clock.h"
#include "common/network.h"
#include "pgclient/server_text.h"
#include "restapi/core/api_server.h"
#include "shm/layout.h"

#include <algorithm>
#include <cstdlib>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxReusableRowBytes = 1 << 20;
// Limits on the work done in one turn of the event loop, so that other requests are not delayed.
constexpr int kRowsPerTurn = 50;
constexpr size_t kBytesPerTurn = 32768;

// Returns a socket directory or IP address at which pgbalancer listens (no name lookup needed), or an empty string.
std::string own_address(const Config &config) {
    if (!config.unix_socket_directories.empty()) {
        return config.unix_socket_directories.front();
    }
    for (const std::string &address : config.listen_addresses) {
        if (address == "*" || address == "0.0.0.0" || address == "localhost") {
            return "127.0.0.1";
        }
        if (PeerAddress::from_text(address)) {
            return address == "::" ? "::1" : address;
        }
    }
    return {};
}

// Returns the startup options (see ClientOptions). The wait for a server connection times out before the statement
// does, so the error shows which of the two took too long.
std::string options_for(const Config &config) {
    return fmt::format("-c pgbalancer.report_route=on -c pgbalancer.cancel_abandoned=on -c pgbalancer.spread_reads=on "
                       "-c pgbalancer.max_row_size={} -c pgbalancer.max_wait={}",
                       std::clamp<uint64_t>(config.rest_api_sql_max_size, 1, INT32_MAX),
                       config.rest_api_sql_timeout.count() * 3 / 4);
}

} // namespace

void SqlConnection::execute(const Config &config, SqlQuery query) {
    query_ = std::move(query);
    if (stage_ == Stage::idle) {
        send();
    } else {
        log_in(config);
    }
}

void SqlConnection::log_in(const Config &config) {
    const std::string address = own_address(config);
    stage_ = Stage::connecting;
    largest_row_ = 0;
    if (address.empty()) {
        close();
        owner_.on_sql_lost(*this, "the REST API cannot connect to pgbalancer: neither unix_socket_directories nor "
                                  "listen_addresses has a usable address");
        return;
    }
    const std::string &user = config.rest_api_sql_user;
    const bool is_directory = address.starts_with('/');
    const NodeTarget target{.host = is_directory ? address : "",
                            .port = config.port,
                            .user = user,
                            .password = config.rest_api_sql_password,
                            .database = config.rest_api_sql_database.empty() ? user : config.rest_api_sql_database,
                            .tls = {.mode = SslMode::disable},
                            .addresses = is_directory ? "" : address};
    connection_.start(connect_options(target, target.password, kRestApiApplicationName, options_for(config)),
                      "client_encoding=UTF8");
    handle_login_state();
}

void SqlConnection::on_io(short) {
    switch (stage_) {
    case Stage::connecting:
        event_.disarm();
        connection_.continue_login();
        handle_login_state();
        break;
    case Stage::executing:
        event_.disarm();
        owner_.on_sql_ready(*this);
        break;
    case Stage::idle: // the peer is closing the connection, or has sent an unrequested message
        if (!connection_.read_idle_input()) {
            fail();
        }
        break;
    case Stage::closed: break;
    }
}

// Acts on the state that a step of the login has reached.
void SqlConnection::handle_login_state() {
    switch (connection_.state()) {
    case PgConnection::State::wants_read: watch(EV_READ); break;
    case PgConnection::State::wants_write: watch(EV_WRITE); break;
    case PgConnection::State::open:
        PQsetnonblocking(connection_.get(), 1);
        send();
        break;
    default: fail(); break;
    }
}

void SqlConnection::send() {
    std::vector<const char *> values;
    values.reserve(query_.values.size());
    for (const auto &value : query_.values) {
        values.push_back(value ? value->c_str() : nullptr);
    }
    stage_ = Stage::executing;
    if (PQsendQueryParams(connection_.get(), query_.text.c_str(), static_cast<int>(values.size()), nullptr,
                          values.data(), nullptr, nullptr, 0) == 0 ||
        PQsetSingleRowMode(connection_.get()) == 0) {
        fail();
        return;
    }
    query_ = {};
    watch(EV_READ | EV_WRITE);
}

// Reads from the socket only when libpq has no complete result left. libpq reads a row in one step, however large it
// is, and copies it in another step. Each of these steps gets its own turn of the event loop.
void SqlConnection::resume() {
    PGconn *connection = connection_.get();
    const int unsent = PQflush(connection);
    const bool reads = !std::exchange(has_new_input_, false) && !unfinished_ && PQisBusy(connection) != 0;
    if (unsent < 0 || (reads && PQconsumeInput(connection) == 0)) {
        fail();
        return;
    }
    has_new_input_ = reads;
    bool more = true;
    size_t budget = kBytesPerTurn;
    for (int i = 0; i < kRowsPerTurn && more && !reads && budget > 0; i++) {
        more = unfinished_ || PQisBusy(connection) == 0;
        if (more && !read_result(budget)) {
            return;
        }
    }
    if (more) {
        owner_.on_sql_ready(*this);
    } else {
        watch(static_cast<short>(unsent > 0 ? EV_READ | EV_WRITE : EV_READ));
    }
}

// Delivers one result to the owner. Returns false if no more results will follow.
bool SqlConnection::read_result(size_t &budget) {
    LibpqResult answer(unfinished_ ? unfinished_.release() : PQgetResult(connection_.get()));
    if (!answer) {
        stage_ = Stage::idle;
        watch(EV_READ);
        owner_.on_sql_done(*this);
        return false;
    }
    largest_row_ = std::max(largest_row_, PQresultMemorySize(answer.get()));
    if (!owner_.on_sql_result(*this, *answer, budget) && stage_ == Stage::executing) {
        budget = 0;
        unfinished_ = std::move(answer);
    } else if (stage_ == Stage::executing && PQstatus(connection_.get()) == CONNECTION_BAD) {
        fail();
    }
    return stage_ == Stage::executing;
}

void SqlConnection::watch(short what) {
    if (event_.interest() != what) {
        event_.arm<&SqlConnection::on_io>(loop_, connection_.socket(), what, this);
    }
}

void SqlConnection::fail() {
    const std::string message = connection_.error();
    close();
    owner_.on_sql_lost(*this, message);
}

void SqlConnection::close() {
    event_.disarm();
    unfinished_.reset();
    connection_.close();
    stage_ = Stage::closed;
    query_ = {};
}

bool SqlConnection::is_reusable() const {
    return stage_ == Stage::idle && PQtransactionStatus(connection_.get()) == PQTRANS_IDLE &&
           largest_row_ <= kMaxReusableRowBytes && reported("pgbalancer.session") == "unchanged";
}

// ---- SqlRequests ----

using namespace std::chrono_literals;

namespace {

constexpr auto kSqlPollInterval = 250ms;
constexpr auto kIdleTimeout = 30s;
constexpr std::string_view kRowTooLarge = "54000"; // SQLSTATE for a row above pgbalancer.max_row_size
constexpr std::string_view kCannotConnectNow = "57P03";
constexpr std::string_view kNoPrimary = "No healthy primary node available";

std::string field(const PGresult &result, int code) {
    const char *text = PQresultErrorField(&result, code);
    return text == nullptr ? "" : text;
}

// Whether the error is temporary: a server or pgbalancer cannot serve the statement now. A protocol violation (08P01)
// is the caller's fault, such as a missing parameter. 40001 counts only if pgbalancer sent it, since a server uses it
// for serialization failures. Only a server's errors name a source file (`by_server`).
bool is_transient(std::string_view sqlstate, bool by_server) {
    return (sqlstate.starts_with("08") && sqlstate != "08P01") || sqlstate.starts_with("53") ||
           sqlstate.starts_with("57P0") || (sqlstate == "40001" && !by_server);
}

// Whether any node accepts writes.
bool has_usable_primary(const SharedState &shared) {
    NodeSnapshot node;
    const int primary = shared.primary_node();
    return primary >= 0 && shared.read_node(primary, node) && node.is_used();
}

// "INSERT 0 1" → "INSERT", "CREATE TABLE" → "CREATE TABLE".
std::string command_of(std::string_view tag) { return std::string(tag.substr(0, tag.find_first_of("0123456789") - 1)); }

} // namespace

void SqlRequests::run(ApiCall &call, SqlQuery query, BuildResponse build_response) {
    Task &task = *tasks_.emplace_back(
        std::make_unique<Task>(Task{.call = std::move(call),
                                    .build_response = build_response,
                                    .deadline = monotonic_now() + api_.config().rest_api_sql_timeout,
                                    .connection = take_connection()}));
    if (!timer_.pending()) {
        timer_.arm<&SqlRequests::poll>(loop_, kSqlPollInterval, this, true);
    }
    if (tasks_.size() > static_cast<size_t>(api_.config().rest_api_sql_max_connections)) {
        fail_task(task, SqlResult::End::unavailable,
                  "too many statements are running over HTTP (rest_api_sql_max_connections)");
        return;
    }
    task.connection->execute(api_.config(), std::move(query));
}

std::unique_ptr<SqlConnection> SqlRequests::take_connection() {
    while (!idle_.empty()) {
        auto connection = std::move(idle_.back().connection);
        idle_.pop_back();
        if (connection->is_open()) {
            return connection;
        }
    }
    return std::make_unique<SqlConnection>(loop_, *this);
}

SqlRequests::Task *SqlRequests::task_of(const SqlConnection &connection) {
    const auto found =
        std::ranges::find_if(tasks_, [&](const auto &task) { return task->connection.get() == &connection; });
    return found == tasks_.end() ? nullptr : found->get();
}

// ---- Callbacks of SqlConnection ----

void SqlRequests::on_sql_ready(SqlConnection &connection) {
    ready_.push_back(&connection);
    if (!turn_.pending()) {
        turn_.arm<&SqlRequests::resume>(loop_, 0us, this);
    }
}

// Serves one ready connection per turn of the event loop, so another request waits for at most one such step.
void SqlRequests::resume() {
    if (!ready_.empty()) {
        SqlConnection *next = ready_.front();
        ready_.erase(ready_.begin());
        next->resume();
    }
    if (!ready_.empty() && !turn_.pending()) {
        turn_.arm<&SqlRequests::resume>(loop_, 0us, this);
    }
}

bool SqlRequests::on_sql_result(SqlConnection &connection, PGresult &result, size_t &budget) {
    Task &task = *task_of(connection);
    switch (PQresultStatus(&result)) {
    case PGRES_SINGLE_TUPLE:
    case PGRES_TUPLES_OK: return take_rows(task, result, budget);
    case PGRES_COMMAND_OK: set_result(task, result); break;
    case PGRES_EMPTY_QUERY: fail_task(task, SqlResult::End::refused, "Empty query"); break;
    case PGRES_COPY_IN:
    case PGRES_COPY_OUT:
    case PGRES_COPY_BOTH:
        fail_task(task, SqlResult::End::refused,
                  "COPY from or to the client does not work over HTTP: use a SQL session");
        break;
    default: set_error(task, result); break;
    }
    return true;
}

// Returns false if the rest of the result must wait for the next turn. An aborted task counts as complete (true).
bool SqlRequests::take_rows(Task &task, PGresult &result, size_t &budget) {
    const bool whole = task.rows.write(result, budget);
    if (task.rows.count() > static_cast<size_t>(api_.config().rest_api_sql_max_rows)) {
        fail_task(task, SqlResult::End::refused,
                  fmt::format("the result has more than {} rows (rest_api_sql_max_rows): the statement was canceled",
                              api_.config().rest_api_sql_max_rows));
        return true;
    }
    if (task.rows.bytes() > api_.config().rest_api_sql_max_size) {
        fail_task(task, SqlResult::End::refused, too_large());
        return true;
    }
    if (whole && PQresultStatus(&result) == PGRES_TUPLES_OK) {
        set_result(task, result);
    }
    return whole;
}

void SqlRequests::set_error(Task &task, const PGresult &result) const {
    const std::string sqlstate = field(result, PG_DIAG_SQLSTATE);
    const bool by_server = !field(result, PG_DIAG_SOURCE_FILE).empty();
    const bool transient = is_transient(sqlstate, by_server);
    task.answer = {.end = transient ? SqlResult::End::unavailable : SqlResult::End::refused,
                   .error = field(result, PG_DIAG_MESSAGE_PRIMARY),
                   .sqlstate = sqlstate,
                   .detail = field(result, PG_DIAG_MESSAGE_DETAIL),
                   .hint = field(result, PG_DIAG_MESSAGE_HINT)};
    if (task.answer.error.empty()) { // the error comes from libpq itself
        task.answer.end = SqlResult::End::unavailable;
        task.answer.error = tidy_message(PQresultErrorMessage(&result));
    } else if (sqlstate == kCannotConnectNow && !has_usable_primary(api_.shared())) {
        task.answer.error = kNoPrimary;
    } else if (sqlstate == kRowTooLarge && !by_server) {
        task.answer.error = too_large();
    }
}

void SqlRequests::set_result(Task &task, PGresult &result) const {
    const std::string command = command_of(PQcmdStatus(&result));
    const std::string affected = PQcmdTuples(&result);
    const bool has_rows = PQresultStatus(&result) == PGRES_TUPLES_OK;
    task.answer.result = has_rows ? task.rows.take_text() : std::vector<std::string>{"{"};
    std::string &text = task.answer.result.back();
    if (!has_rows || command == "INSERT" || command == "UPDATE" || command == "DELETE" || command == "MERGE") {
        text += fmt::format(R"({}"command":"{}","rows_affected":{})", has_rows ? "," : "", command,
                            affected.empty() ? "0" : affected);
    }
    text += "}";
    // Default for statements that pgbalancer answers itself, such as BEGIN: "read" with rows, otherwise "write".
    task.answer.kind = has_rows ? "read" : "write";
    if (command == "LISTEN" || command == "UNLISTEN") {
        task.answer.end = SqlResult::End::refused;
        task.answer.error =
            fmt::format("{} does not work over HTTP: notifications cannot be delivered; use a SQL session", command);
    }
}

void SqlRequests::on_sql_done(SqlConnection &connection) {
    Task *task = task_of(connection);
    if (task == nullptr) {
        return;
    }
    task->answer.node = connection.reported("pgbalancer.node");
    task->answer.node_role = connection.reported("pgbalancer.node_role");
    if (const std::string_view kind = connection.reported("pgbalancer.statement"); !kind.empty()) {
        task->answer.kind = kind;
    }
    finish(*task);
}

void SqlRequests::on_sql_lost(SqlConnection &connection, const std::string &message) {
    Task *task = task_of(connection);
    const std::string_view sqlstate = find_sqlstate(message);
    if (task == nullptr) {
        return; // an idle connection from idle_
    }
    if (!task->answer.error.empty()) {
        finish(*task); // keep the error that the server has already sent
    } else if (sqlstate == kRowTooLarge) {
        fail_task(*task, SqlResult::End::refused, too_large());
    } else {
        const bool no_primary = sqlstate == kCannotConnectNow && !has_usable_primary(api_.shared());
        fail_task(*task, SqlResult::End::unavailable, no_primary ? std::string(kNoPrimary) : tidy_message(message),
                  sqlstate);
    }
}

std::string SqlRequests::too_large() const {
    return fmt::format("the result is larger than {} bytes (rest_api_sql_max_size): the statement was canceled",
                       api_.config().rest_api_sql_max_size);
}

// ---- Ending a task ----

// Ends the task with an error. Closing its connection cancels the running statement.
void SqlRequests::fail_task(Task &task, SqlResult::End end, std::string error, std::string_view sqlstate) {
    task.connection->close();
    task.answer = {.end = end, .error = std::move(error), .sqlstate = std::string(sqlstate)};
    finish(task);
}

void SqlRequests::finish(Task &task) {
    const auto place = std::ranges::find_if(tasks_, [&](const auto &one) { return one.get() == &task; });
    const std::unique_ptr<Task> ended = std::move(*place);
    tasks_.erase(place);
    std::erase(ready_, ended->connection.get());
    if (ended->connection->is_reusable()) {
        idle_.push_back({.connection = std::move(ended->connection), .until = monotonic_now() + kIdleTimeout});
    } else {
        ended->connection->close();
        finished_.push_back(std::move(ended->connection));
    }
    api_.respond(ended->call, ended->build_response(std::move(ended->answer)));
}

void SqlRequests::poll() {
    const auto now = monotonic_now();
    finished_.clear();
    std::erase_if(idle_,
                  [now](const IdleConnection &idle) { return !idle.connection->is_open() || idle.until <= now; });
    std::vector<Task *> late;
    for (const auto &task : tasks_) {
        if (task->deadline <= now || !api_.http().is_still_waiting(task->call.ticket)) {
            late.push_back(task.get());
        }
    }
    for (Task *task : late) {
        const auto limit = fmt::format("{} ms (rest_api_sql_timeout)", api_.config().rest_api_sql_timeout.count());
        if (task->deadline > now) {
            fail_task(*task, SqlResult::End::refused, "the HTTP client has disconnected");
        } else if (!has_usable_primary(api_.shared())) {
            fail_task(*task, SqlResult::End::unavailable, std::string(kNoPrimary));
        } else if (task->connection->is_logging_in()) {
            fail_task(*task, SqlResult::End::unavailable,
                      fmt::format("rest_api_sql_user could not log in to pgbalancer within {}", limit));
        } else {
            fail_task(*task, SqlResult::End::refused,
                      fmt::format("the statement took longer than {} and was canceled", limit), "57014");
        }
    }
    if (tasks_.empty() && idle_.empty() && finished_.empty()) {
        timer_.disarm();
    }
}

} // namespace pgbalancer
