// The HTTP server when libevent has no memory for a connection. A program of its own: it gives libevent its memory.
#include "restapi/http/http_server.h"

#include "common/event_loop.h"

#include <cstdlib>
#include <event2/event.h>
#include <sys/socket.h>

#include "unit/test.h"

using namespace pgbalancer;

bool none_left = false;
int sessions_freed = 0;

void *allocate(size_t size) { return none_left ? nullptr : malloc(size); }

void on_session_freed(void *, void *ours, CRYPTO_EX_DATA *, int, long, void *) {
    sessions_freed += ours != nullptr ? 1 : 0;
}
void mark_session(void *, void *, CRYPTO_EX_DATA *data, int index, long, void *) {
    CRYPTO_set_ex_data(data, index, &sessions_freed);
}

struct Nobody final : HttpServer::Owner {
    void on_request(HttpTicket, HttpRequest, const HttpPeer &) override {}
    HeadDecision on_head(const HttpRequest &, const HttpPeer &) override { return {}; }
    HttpResponse on_bad_request(const HttpRequest &, const HttpPeer &, int, const std::string &) override { return {}; }
};

TEST(a_tls_connection_that_cannot_be_made_is_closed) {
    SSL_get_ex_new_index(0, nullptr, mark_session, nullptr, on_session_freed);
    EventLoop loop;
    Nobody nobody;
    HttpServer server(loop, nobody, {});
    server.use_tls(TlsContext(SSL_CTX_new(TLS_server_method())));
    int ends[2];
    const bool made = socketpair(AF_UNIX, SOCK_STREAM, 0, ends) == 0;
    none_left = true;
    server.serve(UniqueFd(ends[0]), *PeerAddress::from_text("127.0.0.1"));
    none_left = false;
    char byte = 0;
    const bool closed = recv(ends[1], &byte, 1, MSG_DONTWAIT) == 0;
    close(ends[1]);
    assert_true(made && closed);
    assert_int_equal(sessions_freed, 1);
    assert_int_equal(server.connection_count(), 0);
}

BEFORE_TESTS { event_set_mem_functions(allocate, realloc, free); }
