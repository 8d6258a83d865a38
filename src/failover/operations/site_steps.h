// site_steps.h: the operations of a standby cluster, and the steps that deal with the other site. Everything here runs
// in an operation's process, and may block.
//
// The other site may admit only replication connections. So its servers get replication commands, and never SQL.
#pragma once

#include "failover/decisions/site_policy.h"
#include "failover/operations/running_operation.h"

#include <string>
#include <vector>

namespace pgbalancer {

// ---- The operations. They return the process's exit code ----

int run_leader_change(RunningOperation &op); // leader_change.cpp: a failover or switchover in a standby cluster
int run_takeover(RunningOperation &op);      // takeover.cpp
int run_follow_site(RunningOperation &op);   // follow_site.cpp

// ---- site_steps.cpp ----

// Asks all servers of standby_cluster in parallel.
std::vector<OtherServer> survey_other_site(RunningOperation &op);

// A node of this site. `history` is empty unless the node has answered as a server of this cluster.
struct OwnServer {
    int node = -1;
    bool answers = false;
    ServerHistory history = {};
};
// Asks the nodes in parallel. Leaves out those that are removed, or are no single server of this cluster.
std::vector<OwnServer> survey_own_site(RunningOperation &op);

// Returns true if the node's primary_conninfo names a server of the other site.
bool points_at_other_site(RunningOperation &op, int node);
// Likewise for a connection string. After a takeover, only a standby leader's application_name shows it.
bool names_other_site(const Config &config, const std::string &conninfo);

// Makes the node stream from the other site's primary, whichever server that is or becomes. Needs no contact with that
// site. A node that already points there keeps its slot. Any other gets its slot from the next round.
Status point_at_other_site(RunningOperation &op, int node);

// Makes a standby leader stream from this one server, even if that is a standby.
Status point_at_server(RunningOperation &op, int node, const ServerAddress &server);

// Waits until the node streams from any server. Returns false after `timeout`, or if the operation must stop.
bool await_streaming(RunningOperation &op, int node, std::chrono::milliseconds timeout);

// For a round: creates the standby leader's slot on the other site's primary, and makes the leader use it.
Status keep_site_slot(RunningOperation &op, int leader);

// Returns true if the slot belongs to a standby leader, and so must not be used within a site.
bool is_site_slot(const Config &config, const std::string &name);

} // namespace pgbalancer
