// cancel_peers.h: cancel requests between instances that share a port (peer_id and Config::cancel_peers).
//
// A cancel request comes on a new connection, so it may reach another instance than its session. Each cancel key
// therefore names its instance. The layout is pgbouncer's, so that the two programs can be each other's peers: the
// second and third byte hold the peer_id, and the last two bits count down how often the request may still be passed
// on.
#pragma once

#include "child/base/worker_state.h"
#include "child/protocol/startup.h"
#include "child/server/server_login.h"

#include <list>

namespace pgbalancer {

// Returns a random cancel key for a client of this instance.
CancelRequest make_peer_key(const SharedState &shared, int peer_id);
int peer_id_in(CancelRequest request);
// Returns the key as its client has received it.
CancelRequest original_key(CancelRequest request);

// Passes cancel requests on to peers. One per worker; nothing blocks.
class CancelPeers {
  public:
    explicit CancelPeers(Worker &worker) : worker_(worker), resolver_(worker.loop()) {}

    // Calls Worker::on_cancel_done() when the peer has closed the connection, or at once if there is no such peer.
    void send(CancelRequest request, const CancelSender &sender);
    void tick(); // frees the requests that have ended or timed out

  private:
    struct Request {
        CancelPeers *owner = nullptr;
        CancelRequest key{};
        CancelSender sender{};
        int64_t deadline_ms = 0;
        std::vector<ResolvedAddress> addresses; // those not tried yet
        ResolverTicket resolving;
        UniqueFd fd;
        IoEvent io;
        bool done = false;

        void connect_to_next();
        void on_io(short what);
        void end(std::string_view problem);
    };

    Worker &worker_;
    Resolver resolver_;
    std::list<Request> requests_;
    LogThrottle failures_{10'000};
};

} // namespace pgbalancer
