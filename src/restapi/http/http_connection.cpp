#include "restapi/http/http_connection.h"

#include "common/clock.h"

#include <algorithm>
#include <array>
#include <event2/buffer.h>
#include <event2/bufferevent_ssl.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <sys/socket.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr size_t kReadAheadBytes = 16384;
// The client's next request is not processed while this many bytes are unsent.
constexpr size_t kMostUnsentBytes = 32768;
// A stream is closed if more bytes than this are unsent, because the client has stopped reading.
constexpr size_t kMostUnsentOfStream = 262144;
constexpr int kRequestsAtOnce = 8;
constexpr std::string_view kContinue = "HTTP/1.1 100 Continue\r\n\r\n";
constexpr auto kLinger = 2000ms;
constexpr size_t kMostDroppedBytes = 16 << 20;

int64_t now_ms() { return std::chrono::duration_cast<std::chrono::milliseconds>(coarse_monotonic_now()).count(); }

} // namespace

HttpConnection::HttpConnection(HttpServer &server, uint64_t id, Bufferevent stream, const HttpPeer &peer)
    : server_(server), id_(id), peer_(peer), parser_(server.options_.limits), stream_(std::move(stream)) {
    bufferevent_setcb(stream_.get(), on_read, on_written, on_event, this);
    bufferevent_setwatermark(stream_.get(), EV_READ, 0, kReadAheadBytes);
    bufferevent_enable(stream_.get(), EV_READ | EV_WRITE);
    set_deadline(server_.options_.timeout);
}

void HttpConnection::set_deadline(std::chrono::milliseconds after) { deadline_ms_ = now_ms() + after.count(); }

size_t HttpConnection::unsent() const { return evbuffer_get_length(bufferevent_get_output(stream_.get())); }

// ---- Reading ----

void HttpConnection::go_on() {
    const auto has_input = [this] { return evbuffer_get_length(bufferevent_get_input(stream_.get())) > 0; };
    going_on_ = true;
    for (int i = 0; i < kRequestsAtOnce && state_ == State::reading && unsent() < kMostUnsentBytes; i++) {
        read_once();
    }
    going_on_ = false;
    if (state_ != State::reading) {
        return;
    }
    if (has_input()) {
        if (unsent() < kMostUnsentBytes) {
            server_.go_on_later(*this);
        } // otherwise drained() resumes reading
    } else if (ended_) {
        state_ = State::flushing;
        if (unsent() == 0) {
            close();
        }
    }
}

// Parses buffered input until one request is complete or the input runs out.
void HttpConnection::read_once() {
    evbuffer *input = bufferevent_get_input(stream_.get());
    while (state_ == State::reading && evbuffer_get_length(input) > 0) {
        evbuffer_iovec piece{};
        evbuffer_peek(input, -1, nullptr, &piece, 1);
        const bool started = parser_.started();
        const size_t used = parser_.feed({static_cast<const char *>(piece.iov_base), piece.iov_len});
        evbuffer_drain(input, used);
        if (!started) {
            set_deadline(server_.options_.timeout);
        }
        if (parser_.failed()) {
            refuse(parser_.error_status(), parser_.error());
            return;
        }
        if (parser_.complete()) {
            state_ = State::answering;
            deadline_ms_ = 0;
            requests_++;
            HttpRequest request = parser_.take();
            head_only_ = request.method == HttpMethod::head;
            keep_alive_ = request.keep_alive;
            server_.owner_.on_request({.connection = id_, .request = requests_}, std::move(request), peer_);
            return;
        }
        if (parser_.take_head() && !look_at_head()) {
            return;
        }
        if (evbuffer_get_length(input) == 0 && parser_.take_expectation()) {
            bufferevent_write(stream_.get(), kContinue.data(), kContinue.size());
        }
    }
}

bool HttpConnection::look_at_head() {
    HttpServer::Owner::HeadVerdict verdict = server_.owner_.on_head(parser_.request(), peer_);
    if (verdict.refusal) {
        refuse(std::move(*verdict.refusal));
        return false;
    }
    parser_.limit_body(verdict.body_bytes, verdict.advice);
    if (parser_.failed()) {
        refuse(parser_.error_status(), parser_.error());
        return false;
    }
    return true;
}

void HttpConnection::refuse(int status, const std::string &why) {
    refuse(server_.owner_.on_bad_request(parser_.request(), peer_, status, why));
}

// Sends the response and then closes the connection. Further input is not read as a request.
void HttpConnection::refuse(HttpResponse response) {
    state_ = State::answering;
    requests_++;
    keep_alive_ = false;
    head_only_ = parser_.request().method == HttpMethod::head;
    respond(std::move(response));
}

// ---- Answering ----

void HttpConnection::respond(HttpResponse response) {
    keep_alive_ = keep_alive_ && !response.close && !response.stream;
    std::string out = format_head(response, keep_alive_, wall_now_us() / 1000000);
    if (!head_only_) {
        out += response.body;
        pieces_ = std::move(response.more);
        std::ranges::reverse(pieces_);
    }
    bufferevent_write(stream_.get(), out.data(), out.size());
    set_deadline(server_.options_.timeout);
    if (response.stream && !head_only_) {
        state_ = State::streaming;
        deadline_ms_ = 0;
    } else {
        send_piece();
    }
}

// Sends one piece at a time, because encrypting and writing a large response would delay all other clients.
void HttpConnection::send_piece() {
    if (!pieces_.empty()) {
        bufferevent_write(stream_.get(), pieces_.back().data(), pieces_.back().size());
        pieces_.pop_back();
    }
    state_ = !pieces_.empty() ? State::sending : keep_alive_ ? State::reading : State::flushing;
}

void HttpConnection::probe() {
    if (ended_ && state_ == State::answering) {
        bufferevent_write(stream_.get(), kContinue.data(), kContinue.size());
    }
}

bool HttpConnection::stream(std::string_view data) {
    if (state_ != State::streaming || unsent() > kMostUnsentOfStream) {
        close();
        return false;
    }
    bufferevent_write(stream_.get(), data.data(), data.size());
    return true;
}

void HttpConnection::end_stream() {
    if (state_ == State::streaming) {
        state_ = State::flushing;
        set_deadline(server_.options_.timeout);
        if (unsent() == 0) {
            linger();
        }
    }
}

void HttpConnection::drained() {
    if (state_ == State::sending) {
        send_piece();
    } else if (state_ == State::flushing) {
        linger();
    } else if (state_ == State::reading) {
        go_on();
    }
}

// Half-closes the connection. A full close while the client still sends would make the kernel discard unread output.
void HttpConnection::linger() {
    if (ended_) {
        close();
        return;
    }
    state_ = State::lingering;
    set_deadline(kLinger);
    if (SSL *ssl = bufferevent_openssl_get_ssl(stream_.get()); ssl != nullptr) {
        SSL_shutdown(ssl);
    }
    shutdown(bufferevent_getfd(stream_.get()), SHUT_WR);
}

void HttpConnection::time_out() {
    if (state_ == State::reading && parser_.started()) {
        refuse(408, "the request did not arrive in time");
    } else {
        close();
    }
}

void HttpConnection::close() {
    if (state_ != State::closed) {
        state_ = State::closed;
        deadline_ms_ = 0;
        bufferevent_setcb(stream_.get(), nullptr, nullptr, nullptr, nullptr);
        bufferevent_disable(stream_.get(), EV_READ | EV_WRITE);
        server_.closed(*this);
    }
}

// ---- libevent ----

void HttpConnection::on_read(bufferevent *stream, void *self) noexcept {
    auto &connection = *static_cast<HttpConnection *>(self);
    if (connection.state_ == State::reading) {
        connection.go_on();
    } else if (connection.state_ == State::lingering || connection.state_ == State::flushing) {
        evbuffer *input = bufferevent_get_input(stream);
        connection.dropped_bytes_ += evbuffer_get_length(input);
        evbuffer_drain(input, evbuffer_get_length(input));
        if (connection.dropped_bytes_ > kMostDroppedBytes) {
            connection.close();
        }
    }
}

void HttpConnection::on_written(bufferevent *, void *self) noexcept { static_cast<HttpConnection *>(self)->drained(); }

// Sends a plain error to a client that speaks plain HTTP to a TLS port; it would otherwise see only a closed
// connection. Reads the client's input first, because closing with unread input would discard the response.
void HttpConnection::explain_tls(bufferevent *stream) {
    constexpr std::string_view kBody = "{\"error\":\"this port requires TLS: use a URL that begins with https://\","
                                       "\"code\":\"https_needed\",\"status\":400}\n";
    bool is_plain = false;
    for (unsigned long error = 0; (error = bufferevent_get_openssl_error(stream)) != 0;) {
        is_plain = is_plain || ERR_GET_REASON(error) == SSL_R_HTTP_REQUEST;
    }
    const evutil_socket_t fd = bufferevent_getfd(stream);
    std::array<char, 4096> sent{};
    ssize_t more = is_plain ? 1 : 0;
    for (size_t total = 0; more > 0 && total < kMostDroppedBytes; total += static_cast<size_t>(more)) {
        more = recv(fd, sent.data(), sent.size(), MSG_DONTWAIT);
    }
    if (is_plain) {
        const std::string answer = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nContent-Length: " +
                                   std::to_string(kBody.size()) + "\r\nConnection: close\r\n\r\n" + std::string(kBody);
        (void)send(fd, answer.data(), answer.size(), MSG_DONTWAIT | MSG_NOSIGNAL);
    }
}

void HttpConnection::on_event(bufferevent *stream, short what, void *self) noexcept {
    auto &connection = *static_cast<HttpConnection *>(self);
    if ((what & BEV_EVENT_CONNECTED) != 0) { // the TLS handshake is complete
        connection.peer_.has_certificate = SSL_get0_peer_certificate(bufferevent_openssl_get_ssl(stream)) != nullptr;
        return;
    }
    if ((what & BEV_EVENT_ERROR) != 0 && bufferevent_openssl_get_ssl(stream) != nullptr) {
        explain_tls(stream);
    }
    connection.ended_ = true;
    // The client may have closed only its sending side, and still wait for its responses.
    const bool in_order = (what & BEV_EVENT_EOF) != 0 && (what & BEV_EVENT_READING) != 0;
    if (!in_order || connection.state_ == State::streaming || connection.state_ == State::lingering) {
        connection.close();
    } else if (connection.state_ == State::reading) {
        connection.go_on();
    }
}

} // namespace pgbalancer
