// peer_call.h: an outgoing connection to a peer: connects, sets up TLS, and authenticates both sides.
#pragma once

#include "watchdog/transport/peer_credentials.h"
#include "watchdog/transport/peer_dial.h"
#include "watchdog/transport/peer_frames.h"
#include "watchdog/transport/tls_link.h"

#include <functional>

namespace pgbalancer {

// How to reach a peer.
struct PeerContact {
    PeerConfig config;
    PeerHost host;
    size_t way = 0; // the index of the key that was used last; see PeerCredentials::ways()

    explicit PeerContact(const PeerConfig &peer) : config(peer), host{peer.hostname, peer.wd_port, {}} {}
};

// This prefix is followed by the peer's reason.
inline constexpr std::string_view kItRefuses = "the peer refuses: ";

class PeerCall final : private TlsLink::Owner {
  public:
    struct Outcome {
        TlsLinkPtr link;      // null if the call failed
        std::string early;    // data that arrived after the Welcome
        std::string problem;  // why the call failed
        bool refused = false; // the peer was reached, but one side refused the other or the handshake timed out
    };
    using Done = std::function<void(Outcome)>;

    // `done` is called once, from the loop, and may destroy the call. `loop`, `credentials` and `contact` must outlive
    // the call.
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
