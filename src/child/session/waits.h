// waits.h: what a session can wait for, and what each event means for such a wait.
//
// Session::await() begins a wait. Several can apply at once. Meanwhile the session reads nothing from its client, and
// its next message stays in the buffer. A wait ends in one of two ways. Whatever was awaited calls Session::resume(),
// or end_wait() if it has more to do first. Or an event drops the wait, which then withdraws from its queue or timer.
// README.md names the one handler of each event.
//
// A new kind needs a row here and two cases in waits.cpp. The compiler asks for all three.
#pragma once

#include <cstdint>

namespace pgbalancer {

enum class Wait : uint8_t {
    lease,         // a server connection, or a login check
    hold,          // the end of a hold on the session's own connection
    replay,        // a standby's replay (replay_waits.h)
    own_query,     // the answer to pgbalancer's own query on the leased connection
    sequences,     // sequence values that another connection is saving
    listener,      // the end of a listener's move (listeners.h)
    interception,  // other clients to disconnect, or to get a signal (interception.cpp)
    schema_change, // the next attempt of a schema change (schema_change.h)
    ready,         // the end of the current statement or batch
    outcome,       // the replies to earlier messages
    queue,         // fewer replies to be outstanding
    server,        // the server to accept more bytes
    client,        // the client to read its replies
    console,       // the end of a console command
    lookup,        // auth_query, a host name, the members of roles, LDAP or PAM
    refusal,       // the end of login_failure_delay
    cancel,        // the client's cancel request to take effect
};
using Waits = uint32_t; // one bit for each kind
constexpr Waits bit_of(Wait kind) { return Waits{1} << static_cast<unsigned>(kind); }

struct WaitRules {
    enum class Cancel : uint8_t {
        fails,     // the waiting statement
        postponed, // until the statement is sent
        forwarded, // to the schema change or to the server, if either runs something
    };
    enum class Limit : uint8_t {
        pool,      // query_wait_timeout or failover_hold_timeout, and query_timeout
        statement, // query_timeout
        none,      // only the limits of the phase, or of the running statement
    };
    // When the client is found to have disconnected. `later` spares a ready session with a half-closed socket.
    enum class Disconnect : uint8_t { at_once, later, never };

    Cancel cancel;
    Limit limit;
    Disconnect disconnect;
    bool ends_with_lease;
    bool moves; // the session may go to another worker, and wait again there
};

constexpr WaitRules rules_of(Wait kind) {
    using enum WaitRules::Cancel;
    using enum WaitRules::Limit;
    using enum WaitRules::Disconnect;
    switch (kind) { // NOLINTBEGIN(bugprone-branch-clone): a table
    case Wait::lease: return {fails, pool, at_once, false, true};
    case Wait::hold: return {fails, pool, later, true, false};
    case Wait::replay: return {fails, statement, later, true, false};
    case Wait::own_query: return {postponed, statement, later, true, false};
    case Wait::sequences: return {postponed, statement, later, true, false};
    case Wait::listener: return {postponed, statement, later, true, false};
    case Wait::interception: return {postponed, statement, later, true, false};
    case Wait::schema_change: return {forwarded, statement, later, false, false};
    case Wait::ready: return {forwarded, statement, later, true, false};
    case Wait::outcome: return {forwarded, statement, later, true, false};
    case Wait::queue: return {forwarded, none, later, true, false};
    case Wait::server: return {forwarded, none, later, true, false};
    case Wait::client: return {forwarded, none, later, false, false};
    case Wait::console: return {postponed, none, later, false, false};
    case Wait::lookup: return {forwarded, none, at_once, false, false};
    case Wait::refusal: return {forwarded, none, never, false, false};
    case Wait::cancel: return {forwarded, none, at_once, false, false};
    } // NOLINTEND(bugprone-branch-clone)
    return {};
}

// The kinds that have this value in this column.
template <auto Column, auto Value>
inline constexpr Waits kWaitsWith = [] {
    Waits found = 0;
    for (uint8_t kind = 0; kind < uint8_t{8 * sizeof found}; kind++) {
        found |= rules_of(Wait{kind}).*Column == Value ? bit_of(Wait{kind}) : 0;
    }
    return found;
}();
inline constexpr Waits kLeaseWaits = kWaitsWith<&WaitRules::ends_with_lease, true>;

} // namespace pgbalancer
