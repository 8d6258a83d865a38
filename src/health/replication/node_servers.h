// node_servers.h: the servers that answer at one node's address, with a PositionConnection to each.
//
// Usually there is one server. Behind a load balancer or a provider's reader endpoint there are several standbys. They
// are reported as one standby that has only what all of them have. The sample lists the servers that it covers, and
// workers read only from those.
//
// The address decides which server a login reaches. So when a worker reports a server that is not covered, new
// connections are tried until one reaches it. A server that many logins in a row have not reached is given up.
#pragma once

#include "common/event_loop.h"
#include "health/replication/position_connection.h"
#include "shm/shared_state.h"

#include <chrono>
#include <memory>
#include <optional>
#include <vector>

namespace pgbalancer {

// Returns the sample of a standby that has only what both standbys have. Pure.
PositionSample combine_samples(PositionSample one, const PositionSample &other);

class NodeServers {
  public:
    // `owner` gets the calls that a single PositionConnection would make. Keeps all references.
    NodeServers(EventLoop &loop, SharedState &shared, int node, NodeNumber id, PositionConnection::Owner &owner);
    ~NodeServers();

    // Sets the address to query. With nullopt, no server is queried. `is_flagged` is backend_flag MANY_SERVERS.
    void configure(std::optional<NodeTarget> target, std::chrono::milliseconds timeout, bool is_flagged);
    void sample_positions();
    // See PositionConnection. The owner gets the lowest position of all servers. ask() goes to the first server.
    void sample_lsn();
    bool awaits_lsn() const;
    size_t covered() const; // the number of servers that have answered
    void ask(const char *query, NodeConnection::OnResult on_answer);
    FunctionSet refused_functions() const;
    void retry_refused_functions();

  private:
    struct Link;

    void add_link();
    bool wants_another_link();
    bool belongs_to_node(const PositionSample &sample) const;
    bool take_first_sample(Link &link, const PositionSample &sample);
    void on_position(Link &link, const PositionSample &sample);
    void on_lost(Link &link);
    void report_position();
    void report_lsn(LsnSample sample);
    void report_settings();

    EventLoop &loop_;
    SharedState &shared_;
    int node_;
    NodeNumber id_;
    PositionConnection::Owner &owner_;
    std::optional<NodeTarget> target_;
    std::chrono::milliseconds timeout_{0};
    bool is_flagged_ = false;
    std::vector<std::unique_ptr<Link>> links_; // never empty; at most one is still connecting
    uint64_t wanted_server_ = 0;               // the server that a worker has reported
    size_t tries_left_ = 0;                    // logins that may still be spent on finding wanted_server_
    std::chrono::nanoseconds added_at_{0};     // when the last link was added
};

} // namespace pgbalancer
