// connection_record.h: what a worker reports about one of its clients or server connections.
//
// A record is plain data, so it can be sent to another process of the same program. Only the worker that owns a
// connection can make its record; worker_survey.h collects the records of all workers.
#pragma once

#include "common/network.h"
#include "shm/primitives.h"

#include <cstdint>

namespace pgbalancer {

class ServerConnection;
class Session;

struct ConnectionRecord {
    enum class State : uint8_t {
        login,   // a client that has not authenticated yet, or a server connection that is being opened
        idle,    // a client without a server connection, or a server connection that is free
        waiting, // a client that waits for a server connection
        active,  // a client and the server connection that it has leased
        tested,  // a server connection that runs a query of pgbalancer's own
    };
    enum class Replication : uint8_t { none, logical, physical };

    bool is_server = false;
    State state = State::login;
    Replication replication = Replication::none;
    bool close_needed = false;        // a server connection that is closed instead of being reused
    uint32_t number = 0;              // see SharedState::next_connection_number()
    uint32_t linked_number = 0;       // of the other connection of a lease; 0 = none
    uint32_t remote_pid = 0;          // the server process, or a client's process on a Unix-domain socket; else 0
    uint32_t prepared_statements = 0; // named ones
    int64_t connected_us = 0;         // wall clock, like the next
    int64_t request_us = 0;           // the last traffic
    int64_t wait_us = 0;              // how long a waiting client has waited
    PeerSocket remote;
    PeerSocket local;
    FixedText<64> database; // the name that clients use; empty if not known yet, like `user`
    FixedText<64> user;
    FixedText<64> application_name;
    FixedText<72> encryption; // as Endpoint::encryption()
};

ConnectionRecord record_of(const Session &session);
ConnectionRecord record_of(ServerConnection &server);

} // namespace pgbalancer
