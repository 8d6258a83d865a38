// tls_link.h: a TCP connection with TLS to a peer, or to a caller that claims to be a peer.
//
// Pending output is encrypted a piece at a time. Nothing is read while the owner has paused the link. resume() is the
// only function that calls the owner back before it returns.
#pragma once

#include "watchdog/transport/tls_session.h"
#include "watchdog/transport/uv_handles.h"

namespace pgbalancer {

class TlsLink {
  public:
    class Owner {
      public:
        virtual void on_open() = 0; // the handshake is complete; PeerCredentials checks the identity
        virtual void on_bytes(std::string_view text) = 0;
        virtual void on_room() {} // all pending output was handed to the network
        // The connection has ended; no further call follows. An empty message means that the other side closed it.
        virtual void on_end(const Error &why) = 0;

      protected:
        ~Owner() = default;
    };

    TlsLink(UvHandle<uv_tcp_t> socket, TlsSession session, Owner &owner);
    TlsLink(const TlsLink &) = delete;
    TlsLink &operator=(const TlsLink &) = delete;

    void start();
    void set_owner(Owner &owner) { owner_ = &owner; }
    void write(std::string_view text);
    size_t waiting_bytes() const { return text_.size() - sent_; }
    void pause();
    void resume();
    // Sends the pending output and then closes the connection. The owner gets no further calls.
    void finish();
    void retire();

    uv_loop_t *loop() const { return loop_; }
    const TlsSession &session() const { return session_; }
    const std::string &address() const { return address_; } // of the other side, without its port
    uint64_t heard_at_ms() const { return heard_at_ms_; }   // on the loop's clock

  private:
    void on_read(ssize_t size, const char *bytes);
    void on_written(int status);
    void deliver();
    void flush();
    void end(const Error &why);

    uv_loop_t *loop_;
    UvHandle<uv_tcp_t> socket_; // null once closed
    TlsSession session_;
    Owner *owner_;
    std::string address_;
    std::string text_; // not yet encrypted, from sent_ on
    size_t sent_ = 0;
    uint64_t received_ = 0;
    uint64_t heard_at_ms_ = 0;
    bool open_ = false;
    bool paused_ = false;
    bool writing_ = false;
    bool finishing_ = false;
};
using TlsLinkPtr = RetiredPtr<TlsLink>;

} // namespace pgbalancer
