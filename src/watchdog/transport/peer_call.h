// peer_call.h: a connection that this peer opens to another: dialled, encrypted, both sides sure of each other.
#pragma once

#include "watchdog/transport/peer_credentials.h"
#include "watchdog/transport/peer_dial.h"
#include "watchdog/transport/peer_frames.h"
#include "watchdog/transport/tls_link.h"

#include <functional>

namespace pgbalancer {

// A peer as the others reach it.
struct PeerContact {
    PeerConfig config;
    PeerHost host;
    size_t way = 0; // that it took last, see PeerCredentials

    explicit PeerContact(const PeerConfig &peer) : config(peer), host{peer.hostname, peer.wd_port, {}} {}
};

// What follows is the other side's reason.
inline constexpr std::string_view kItRefuses = "the peer refused the connection: ";

class PeerCall final : private TlsLink::Owner {
  public:
    struct Outcome {
        TlsLinkPtr link;      // null: there is none
        std::string early;    // what has come behind the welcome
        std::string problem;  // why there is none
        bool refused = false; // by who answered, or by us when he did
    };
    using Done = std::function<void(Outcome)>;

    // `done` is called once, from the loop, and may destroy the call. The rest must outlive it.
    PeerCall(uv_loop_t *loop, const PeerCredentials &credentials, PeerContact &contact, Hello hello,
             const PeerPatience &patience, Done done);

  private:
    void dial();
    void on_dialled(UvHandle<uv_tcp_t> socket, const std::string &why);
    void on_open() override;
    void on_bytes(std::string_view bytes) override;
    void on_end(const Error &why) override;
    void on_time_out();
    void fail(const std::string &problem, bool refused);

    uv_loop_t *loop_;
    const PeerCredentials &credentials_;
    PeerContact &contact_;
    Hello hello_;
    PeerPatience patience_;
    Done done_;
    size_t ways_tried_ = 0;
    std::unique_ptr<PeerDial> dial_;
    TlsLinkPtr link_;
    FrameReader frames_;
    UvTimer timer_;
};

} // namespace pgbalancer
