// The HTTP server over socket pairs, turn by turn: large responses, their order, and a lack of memory.
#include "common/event_loop.h"
#include "restapi/http/http_server.h"

#include <algorithm>
#include <cstdlib>
#include <event2/event.h>
#include <sys/socket.h>
#include <unistd.h>

#include "unit/test.h"

using namespace pgbalancer;

constexpr size_t kPieces = 200;
constexpr size_t kPieceBytes = 10000;

// A server that answers every request at once.
struct TestServer final : HttpServer::Owner {
    EventLoop loop;
    HttpServer server{loop, *this, {}};
    void on_request(HttpTicket ticket, HttpRequest request, const HttpPeer &) override {
        HttpResponse response{.body = "begin"};
        if (request.path == "/large") {
            response.more.assign(kPieces, std::string(kPieceBytes, 'x'));
        }
        server.respond(ticket, std::move(response));
    }
    HeadDecision on_head(const HttpRequest &, const HttpPeer &) override { return {}; }
    HttpResponse on_bad_request(const HttpRequest &, const HttpPeer &, int, const std::string &) override { return {}; }
};

class Client {
  public:
    explicit Client(HttpServer &server) {
        int ends[2] = {-1, -1};
        if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK, 0, ends) == 0) {
            fd_.reset(ends[1]);
            server.serve(UniqueFd(ends[0]), *PeerAddress::from_text("127.0.0.1"));
        }
    }
    void get(const std::string &path, const std::string &fields = "") {
        const std::string request = "GET " + path + " HTTP/1.1\r\nHost: localhost\r\n" + fields + "\r\n";
        (void)!write(fd_.get(), request.data(), request.size());
    }
    // Returns the number of bytes that have arrived since the last call.
    size_t read() {
        char bytes[65536];
        const size_t before = got_.size();
        ssize_t n = 0;
        while ((n = ::read(fd_.get(), bytes, sizeof bytes)) > 0) {
            got_.append(bytes, static_cast<size_t>(n));
        }
        closed_ = closed_ || n == 0;
        return got_.size() - before;
    }
    const std::string &got() const { return got_; }
    bool closed() const { return closed_; }

  private:
    UniqueFd fd_;
    std::string got_;
    bool closed_ = false;
};

TEST(a_large_response_delays_no_other_client) {
    TestServer test;
    Client large(test.server);
    Client small(test.server);
    large.get("/large");
    size_t most_in_a_turn = 0;
    while (large.got().empty() && test.loop.turn()) {
        most_in_a_turn = std::max(most_in_a_turn, large.read());
    }
    small.get("/small");
    size_t meanwhile = 0;
    while (small.got().empty() && test.loop.turn()) {
        const size_t more = large.read();
        most_in_a_turn = std::max(most_in_a_turn, more);
        meanwhile += more;
        small.read();
    }
    assert_true(most_in_a_turn > 0 && most_in_a_turn <= 2 * kPieceBytes);
    assert_true(meanwhile <= 6 * kPieceBytes);
}

TEST(responses_keep_their_order) {
    TestServer test;
    Client client(test.server);
    client.get("/large");
    client.get("/small");
    client.get("/large", "Connection: close\r\n");
    while (!client.closed() && test.loop.turn()) {
        client.read();
    }
    const std::string large = "begin" + std::string(kPieces * kPieceBytes, 'x');
    const std::string length = "Content-Length: " + std::to_string(large.size()) + "\r\n";
    const std::string &got = client.got();
    const size_t first = got.find("\r\n\r\n" + large + "HTTP/1.1 200 OK\r\n");
    const size_t second = got.find("\r\n\r\nbeginHTTP/1.1 200 OK\r\n", first + 1);
    const bool whole = got.ends_with("\r\n\r\n" + large) && got.find(length) < first && got.rfind(length) > second;
    assert_true(first != std::string::npos && second != std::string::npos && whole);
}

// ---- libevent gets its memory from allocate(), so that a test can make it fail ----

bool out_of_memory = false;
int sessions_freed = 0;

void *allocate(size_t size) { return out_of_memory ? nullptr : malloc(size); }

void on_session_freed(void *, void *ours, CRYPTO_EX_DATA *, int, long, void *) {
    sessions_freed += ours != nullptr ? 1 : 0;
}
void mark_session(void *, void *, CRYPTO_EX_DATA *data, int index, long, void *) {
    CRYPTO_set_ex_data(data, index, &sessions_freed);
}

TEST(a_tls_connection_that_cannot_be_made_is_closed) {
    SSL_get_ex_new_index(0, nullptr, mark_session, nullptr, on_session_freed);
    TestServer test;
    test.server.use_tls(TlsContext(SSL_CTX_new(TLS_server_method())));
    int ends[2];
    const bool made = socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0;
    out_of_memory = true;
    test.server.serve(UniqueFd(ends[0]), *PeerAddress::from_text("127.0.0.1"));
    out_of_memory = false;
    char byte = 0;
    const bool closed = recv(ends[1], &byte, 1, MSG_DONTWAIT) == 0;
    close(ends[1]);
    assert_true(made && closed);
    assert_int_equal(sessions_freed, 1);
    assert_int_equal(test.server.connection_count(), 0);
}

BEFORE_TESTS { event_set_mem_functions(allocate, realloc, free); }
