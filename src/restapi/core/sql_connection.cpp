#include "restapi/core/sql_connection.h"

#include "common/auth_address.h"
#include "common/rest_api_client.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kLargestKept = 1 << 20;
// Limits on the work done in one turn of the event loop, so that other requests are not delayed.
constexpr int kRowsAtOnce = 50;
constexpr size_t kBytesAtOnce = 32768;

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

// Returns the startup options (see ClientWishes). The wait for a server connection times out before the statement does,
// so the error shows which of the two took too long.
std::string options_for(const Config &config) {
    return "-c pgbalancer.report_route=on -c pgbalancer.cancel_abandoned=on -c pgbalancer.max_row_size=" +
           std::to_string(std::clamp<uint64_t>(config.rest_api_sql_max_size, 1, INT32_MAX)) +
           " -c pgbalancer.max_wait=" + std::to_string(config.rest_api_sql_timeout.count() * 3 / 4);
}

} // namespace

void SqlConnection::ask(const Config &config, SqlQuestion question) {
    question_ = std::move(question);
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
    follow_login();
}

void SqlConnection::on_io(short) {
    switch (stage_) {
    case Stage::connecting:
        event_.disarm();
        connection_.continue_login();
        follow_login();
        break;
    case Stage::asking:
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
void SqlConnection::follow_login() {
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
    for (const auto &value : question_.values) {
        values.push_back(value ? value->c_str() : nullptr);
    }
    stage_ = Stage::asking;
    if (PQsendQueryParams(connection_.get(), question_.text.c_str(), static_cast<int>(values.size()), nullptr,
                          values.data(), nullptr, nullptr, 0) == 0 ||
        PQsetSingleRowMode(connection_.get()) == 0) {
        fail();
        return;
    }
    question_ = {};
    watch(EV_READ | EV_WRITE);
}

// Reads from the socket only when libpq has no complete result left. libpq reads a row in one step, however large it
// is, and copies it in another step. Each of these steps gets its own turn of the event loop.
void SqlConnection::go_on() {
    PGconn *connection = connection_.get();
    const int unsent = PQflush(connection);
    const bool reads = !std::exchange(has_news_, false) && !unfinished_ && PQisBusy(connection) != 0;
    if (unsent < 0 || (reads && PQconsumeInput(connection) == 0)) {
        fail();
        return;
    }
    has_news_ = reads;
    bool more = true;
    size_t room = kBytesAtOnce;
    for (int i = 0; i < kRowsAtOnce && more && !reads && room > 0; i++) {
        more = unfinished_ || PQisBusy(connection) == 0;
        if (more && !read_result(room)) {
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
bool SqlConnection::read_result(size_t &room) {
    LibpqAnswer answer(unfinished_ ? unfinished_.release() : PQgetResult(connection_.get()));
    if (!answer) {
        stage_ = Stage::idle;
        watch(EV_READ);
        owner_.on_sql_done(*this);
        return false;
    }
    largest_row_ = std::max(largest_row_, PQresultMemorySize(answer.get()));
    if (!owner_.on_sql_result(*this, *answer, room) && stage_ == Stage::asking) {
        room = 0;
        unfinished_ = std::move(answer);
    } else if (stage_ == Stage::asking && PQstatus(connection_.get()) == CONNECTION_BAD) {
        fail();
    }
    return stage_ == Stage::asking;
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
    question_ = {};
}

bool SqlConnection::is_as_new() const {
    return stage_ == Stage::idle && PQtransactionStatus(connection_.get()) == PQTRANS_IDLE &&
           largest_row_ <= kLargestKept && reported("pgbalancer.session") == "unchanged";
}

} // namespace pgbalancer
