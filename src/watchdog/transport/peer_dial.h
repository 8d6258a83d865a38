// peer_dial.h: opens a TCP connection to a host without blocking. The host name is resolved for each connection.
//
// The addresses are tried in order. If the lookup fails or hangs, the addresses of the last successful lookup are used.
#pragma once

#include "watchdog/transport/uv_handles.h"

#include <functional>
#include <string>
#include <sys/socket.h>
#include <vector>

namespace pgbalancer {

// Timeouts for connections between peers.
struct PeerPatience {
    std::chrono::milliseconds lookup{500};
    std::chrono::milliseconds address{500};   // for one address to accept the connection
    std::chrono::milliseconds greeting{2000}; // then, for the TLS handshake and the first frame of each side
    std::chrono::milliseconds silence{900};   // for TCP to acknowledge sent data

    static PeerPatience within(std::chrono::milliseconds election_timeout);
};

// Configures a socket between peers to send data at once, and to detect a dead connection quickly.
void set_peer_socket_options(int fd, const PeerPatience &patience);

struct PeerHost {
    std::string name; // or a numeric address
    uint16_t port = 0;
    std::vector<sockaddr_storage> known; // addresses that the last lookup has found
};

class PeerDial {
  public:
    // Called once, from the loop, and may destroy the PeerDial. If `socket` is null, `why` gives the reason.
    using Done = std::function<void(UvHandle<uv_tcp_t> socket, const std::string &why)>;

    // `host` must outlive this object.
    PeerDial(uv_loop_t *loop, PeerHost &host, const PeerPatience &patience, Done done);
    ~PeerDial();
    PeerDial(const PeerDial &) = delete;
    PeerDial &operator=(const PeerDial &) = delete;

  private:
    struct Lookup;

    void look_up();
    void on_found(int status, const addrinfo *found);
    void try_next();
    void on_connected(int status);
    void on_time_out();

    uv_loop_t *loop_;
    PeerHost &host_;
    PeerPatience patience_;
    Done done_;
    Lookup *lookup_ = nullptr; // the lookup in progress; its callback frees it
    std::vector<sockaddr_storage> addresses_;
    size_t next_ = 0;
    std::string why_;
    UvHandle<uv_tcp_t> socket_;
    UvTimer timer_;
};

} // namespace pgbalancer
