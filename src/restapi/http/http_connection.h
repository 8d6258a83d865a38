// http_connection.h: one client of the HTTP server: reads a request, waits for its answer, sends it, and again.
//
// Owns the socket through its bufferevent. Never destroyed inside one of its own callbacks: the server keeps it until
// the end of the turn.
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
    // It can take the next request, and nobody is about to look whether it has come.
    bool is_left_alone() const { return state_ == State::reading && !going_on_; }
    bool can_give_way() const { return state_ == State::reading || state_ == State::lingering; }
    bool is_streaming() const { return state_ == State::streaming; }
    int64_t deadline_ms() const { return deadline_ms_; }
    // Bytes on their way to the client.
    size_t unsent() const;

    void respond(HttpResponse response);
    bool stream(std::string_view data);
    void end_stream();
    // Whoever has closed its connection looks like one that has closed its sending side and waits for the answer, until
    // it is told something. An interim answer can be told to anybody at any time (RFC 9110, section 15.2).
    void probe();
    // Reads what has arrived, a few requests at a time.
    void go_on();
    // The deadline has passed.
    void time_out();
    void close();
    uint32_t door() const { return peer_.door; }

  private:
    enum class State : uint8_t {
        reading,   // a request, or waiting for one
        answering, // the owner has it
        sending,   // an answer in pieces
        streaming, // an answer without an end
        flushing,  // the last answer is on its way
        lingering, // all is sent; waits for the client to close, so that it surely has read it
        closed,
    };

    static void on_read(bufferevent *, void *self) noexcept;
    static void on_written(bufferevent *, void *self) noexcept;
    static void explain_tls(bufferevent *stream);
    static void on_event(bufferevent *, short what, void *self) noexcept;

    void read_once();
    void refuse(int status, const std::string &why);
    void refuse(HttpResponse response);
    // False: the request was refused.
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
    std::vector<std::string> pieces_; // of the answer, what has not been handed on, in reverse
    bool head_only_ = false;
    bool keep_alive_ = true;
    bool going_on_ = false;
    bool ended_ = false; // the client sends nothing more
    Bufferevent stream_; // last: its callbacks use all of the above
};

} // namespace pgbalancer
