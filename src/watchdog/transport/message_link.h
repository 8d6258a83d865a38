// message_link.h: the connection that carries messages to and from one peer.
#pragma once

#include "watchdog/transport/peer_frames.h"
#include "watchdog/transport/tls_link.h"

namespace pgbalancer {

class MessageLink final : private TlsLink::Owner {
  public:
    class Owner {
      public:
        virtual void on_frame(const MessageLink &link, std::string_view message) = 0;
        virtual void on_broken(const MessageLink &link, const std::string &why) = 0; // no further call follows

      protected:
        ~Owner() = default;
    };

    // `process` identifies the peer's process; 0 if the peer did not send it.
    MessageLink(int peer, uint64_t process, TlsLinkPtr link, size_t most_bytes, Owner &owner);

    // `early` is the data that arrived before this object existed. The owner may be called at once.
    void start(std::string_view early) { on_bytes(early); }
    // Returns false if the link is closed, the message is too long, or the peer has too much unread data.
    bool send(std::string_view message);

    int peer() const { return peer_; }
    uint64_t process() const { return process_; }
    const TlsLink &link() const { return *link_; }
    uv_loop_t *loop() const { return loop_; }
    void retire() { link_.reset(); }

  private:
    void on_open() override {}
    void on_bytes(std::string_view text) override;
    void on_end(const Error &why) override { owner_.on_broken(*this, why.message); }

    uv_loop_t *loop_;
    int peer_;
    uint64_t process_;
    TlsLinkPtr link_; // null once the link is closed
    size_t most_bytes_;
    Owner &owner_;
    FrameReader frames_;
};
using MessageLinkPtr = RetiredPtr<MessageLink>;

} // namespace pgbalancer
