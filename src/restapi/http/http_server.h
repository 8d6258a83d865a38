// http_server.h: HTTP/1.1 connections: accepting them, reading requests, sending what the owner answers.
//
// Knows nothing of what is asked. libevent's bufferevents carry the bytes, with TLS or without; http_parser reads them.
// Nothing blocks. A connection has a deadline for everything that depends on the other side (a whole request, the whole
// of an answer being taken, the pause between two requests), and when there are too many, the one closest to its
// deadline gives way, so that clients who never finish a request keep nobody out. REST API process, single-threaded.
#pragma once

#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "restapi/http/http_message.h"
#include "restapi/http/http_parser.h"
#include "restapi/http/http_peer.h"
#include "restapi/http/tls_context.h"

#include <chrono>
#include <cstdint>
#include <memory>
#include <optional>
#include <string_view>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

// A request that is to be answered: as good as a reference, but it does not matter whether the client is still there.
struct HttpTicket {
    uint64_t connection = 0;
    uint64_t request = 0;
};

class HttpConnection;

class HttpServer {
  public:
    class Owner {
      public:
        // To be answered by respond(), at once or later.
        virtual void on_request(HttpTicket ticket, HttpRequest request, const HttpPeer &peer) = 0;
        // A request's head is here, its body still on the way. An answer is the end of it: nobody waits for that body.
        struct HeadVerdict {
            std::optional<HttpResponse> refusal = {};
            size_t body_bytes = SIZE_MAX; // that the body may have, if less than the limits say
            std::string_view advice = {}; // ends the refusal of a body above that; a literal
        };
        virtual HeadVerdict on_head(const HttpRequest &request, const HttpPeer &peer) = 0;
        // What came was no request, or took too long: what is said before the connection is closed.
        virtual HttpResponse on_bad_request(const HttpRequest &request, const HttpPeer &peer, int status,
                                            const std::string &why) = 0;

      protected:
        ~Owner() = default;
    };

    struct Options {
        HttpLimits limits = {};
        std::chrono::milliseconds timeout{30000};
        size_t connections = 1000;
    };

    // `loop` and `owner` must outlive the server.
    HttpServer(EventLoop &loop, Owner &owner, const Options &options);
    ~HttpServer();

    // Bound, listening and non-blocking; must stay open as long as the server, or until close_door(). `door`: the
    // owner's own, tells him where somebody came in.
    void listen(int fd, uint32_t door = 0);
    // Nobody comes in there any more. Who is in stays.
    void close_door(uint32_t door);
    void configure(const Options &options) { options_ = options; }
    // For connections from now on; null for plain HTTP. Whoever comes before that is sent away.
    void use_tls(TlsContext context) {
        tls_ = std::move(context);
        open_ = true;
    }
    SSL_CTX *tls() const { return tls_.get(); }

    // A connection that has been accepted already, by whomever.
    void serve(UniqueFd fd, const HttpPeer &peer);
    size_t connection_count() const { return connections_.size(); }
    // Streams have no end, so they get half of the connections at most.
    size_t most_streams() const { return (options_.connections + 1) / 2; }
    // Whether some answer has not left yet.
    bool has_unsent() const;

    void respond(HttpTicket ticket, HttpResponse response);
    // More of a response that is a stream. False: the client has gone, or does not keep up and was cut off.
    [[nodiscard]] bool stream(HttpTicket ticket, std::string_view data);
    void end_stream(HttpTicket ticket);
    bool is_waiting(HttpTicket ticket) const;
    // The same, but asks the client, if it has hung up or looks like it: the next time tells.
    [[nodiscard]] bool is_still_waiting(HttpTicket ticket) const;

    // Between two turns of the loop: forgets the connections that have ended.
    void reap();

  private:
    friend class HttpConnection;

    struct Listener {
        Listener(HttpServer *owner, int descriptor, uint32_t where) : server(owner), fd(descriptor), door(where) {}
        HttpServer *server;
        int fd;
        uint32_t door;
        IoEvent event;
        void on_readable(short) { server->accept_from(*this); }
    };

    void accept_from(Listener &listener);
    bool make_room();
    HttpConnection *find(HttpTicket ticket) const;
    void closed(HttpConnection &connection);
    void go_on_later(HttpConnection &connection);
    void on_more();
    void on_tick();

    EventLoop &loop_;
    Owner &owner_;
    Options options_;
    TlsContext tls_;
    bool open_ = false;
    std::vector<std::unique_ptr<Listener>> listeners_;
    std::unordered_map<uint64_t, std::unique_ptr<HttpConnection>> connections_;
    std::vector<std::unique_ptr<HttpConnection>> graveyard_;
    std::vector<uint64_t> more_; // connections with further requests that have been read
    TimerEvent more_timer_;
    TimerEvent tick_;
    uint64_t last_id_ = 0;
};

} // namespace pgbalancer
