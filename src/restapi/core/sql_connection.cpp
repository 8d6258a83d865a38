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
    const std::string port = std::to_string(config.port);
    const std::string &user = config.rest_api_sql_user;
    const std::string &database = config.rest_api_sql_database.empty() ? user : config.rest_api_sql_database;
    const bool is_directory = address.starts_with('/');
    const std::string options = options_for(config);
    const char *keywords[] = {is_directory ? "host" : "hostaddr",
                              "port",
                              "user",
                              "password",
                              "dbname",
                              "application_name",
                              "client_encoding",
                              "sslmode",
                              "gssencmode",
                              "options",
                              nullptr};
    const char *values[] = {address.c_str(),  port.c_str(),
                            user.c_str(),     config.rest_api_sql_password.c_str(),
                            database.c_str(), kRestApiApplicationName,
                            "UTF8",           "disable",
                            "disable",        options.c_str(),
                            nullptr};
    stage_ = Stage::connecting;
    largest_row_ = 0;
    if (address.empty()) {
        close();
        owner_.on_sql_lost(*this, "the REST API cannot connect to pgbalancer: neither unix_socket_directories nor "
                                  "listen_addresses has a usable address");
        return;
    }
    connection_ = begin_login(keywords, values);
    if (PQstatus(connection_.get()) == CONNECTION_BAD) {
        fail();
    } else {
        watch(EV_WRITE);
    }
}

void SqlConnection::on_io(short) {
    switch (stage_) {
    case Stage::connecting: poll_login(); break;
    case Stage::asking:
        event_.disarm();
        owner_.on_sql_ready(*this);
        break;
    case Stage::idle: // the peer is closing the connection, or has sent an unrequested message
        if (PQconsumeInput(connection_.get()) == 0 || PQstatus(connection_.get()) != CONNECTION_OK) {
            fail();
        }
        break;
    case Stage::closed: break;
    }
}

// PQconnectPoll may close its socket and open another, so the event is unregistered before each call.
void SqlConnection::poll_login() {
    event_.disarm();
    switch (PQconnectPoll(connection_.get())) {
    case PGRES_POLLING_READING: watch(EV_READ); break;
    case PGRES_POLLING_WRITING: watch(EV_WRITE); break;
    case PGRES_POLLING_OK:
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
        event_.arm<&SqlConnection::on_io>(loop_, PQsocket(connection_.get()), what, this);
    }
}

void SqlConnection::fail() {
    const std::string message = connection_ ? PQerrorMessage(connection_.get()) : "out of memory";
    close();
    owner_.on_sql_lost(*this, message);
}

void SqlConnection::close() {
    event_.disarm();
    unfinished_.reset();
    connection_.reset();
    stage_ = Stage::closed;
    question_ = {};
}

std::string_view SqlConnection::reported(const char *name) const {
    const char *value = connection_ ? PQparameterStatus(connection_.get(), name) : nullptr;
    return value == nullptr ? std::string_view() : value;
}

bool SqlConnection::is_as_new() const {
    return stage_ == Stage::idle && PQtransactionStatus(connection_.get()) == PQTRANS_IDLE &&
           largest_row_ <= kLargestKept && reported("pgbalancer.session") == "unchanged";
}

} // namespace pgbalancer
