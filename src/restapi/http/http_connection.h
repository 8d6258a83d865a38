// http_connection.h: one client connection of the HTTP server: reads a request, sends the response, and repeats.
//
// Owns the socket through its bufferevent. A connection is never destroyed inside one of its own callbacks: the server
// keeps it until the end of the event loop's turn.
#pragma once

#include "common/c_handle.h"
#include "restapi/http/http_server.h"

#include <event2/bufferevent.h>

namespace pgbalancer {

using Bufferevent = CHandle<bufferevent, bufferevent_free>;

class HttpConnection {
  public:
    HttpConnection(HttpServer &server, uint64_t id, Bufferevent stream, const HttpPeer &peer);

    uint64_t id() const { return id_; }
    uint64_t request() const { return requests_; }
    bool waiting() const { return state_ == State::answering || state_ == State::streaming; }
    // Whether the connection is ready for the next request while go_on() is not running to look for one.
    bool is_left_alone() const { return state_ == State::reading && !going_on_; }
    bool can_give_way() const { return state_ == State::reading || state_ == State::lingering; }
    bool is_streaming() const { return state_ == State::streaming; }
    int64_t deadline_ms() const { return deadline_ms_; }
    // Bytes in the output buffer that have not been sent to the client yet.
    size_t unsent() const;

    void respond(HttpResponse response);
    bool stream(std::string_view data);
    void end_stream();
    // Sends "100 Continue" after end of input. Only a write shows whether the client has gone, or has closed just its
    // sending side and still waits. An interim response may be sent at any time (RFC 9110, section 15.2).
    void probe();
    // Processes buffered input, at most a few requests per call.
    void go_on();
    // Called when the deadline has passed.
    void time_out();
    void close();
    uint32_t door() const { return peer_.door; }

  private:
    enum class State : uint8_t {
        reading,   // reading a request, or waiting for one
        answering, // the server's owner is handling the request
        sending,   // sending a response piece by piece
        streaming, // sending a response that has no end
        flushing,  // sending the last response before closing
        lingering, // all is sent; waiting for the client to close, so that it can read everything
        closed,
    };

    static void on_read(bufferevent *, void *self) noexcept;
    static void on_written(bufferevent *, void *self) noexcept;
    static void explain_tls(bufferevent *stream);
    static void on_event(bufferevent *, short what, void *self) noexcept;

    void read_once();
    void refuse(int status, const std::string &why);
    void refuse(HttpResponse response);
    // Lets the server's owner check the request head. Returns false if the request was refused.
    bool look_at_head();
    void send_piece();
    void drained();
    void linger();
    void set_deadline(std::chrono::milliseconds after);

    HttpServer &server_;
    const uint64_t id_;
    HttpPeer peer_;
    HttpParser parser_;
    State state_ = State::reading;
    uint64_t requests_ = 0;
    int64_t deadline_ms_ = 0; // monotonic; 0 = none
    size_t dropped_bytes_ = 0;
    std::vector<std::string> pieces_; // unsent pieces of the response, in reverse order
    bool head_only_ = false;
    bool keep_alive_ = true;
    bool going_on_ = false;
    bool ended_ = false; // the client has closed its sending side
    Bufferevent stream_; // declared last, because its callbacks use all other members
};

} // namespace pgbalancer
