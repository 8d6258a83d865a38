// site_policy.h: whether this site may follow another site or take over from it, by the answers of that site's servers.
// Pure.
#pragma once

#include "config/other_site.h"
#include "failover/history.h"

#include <span>
#include <string>

namespace pgbalancer {

// A server of the other site, as a replication connection has shown it.
struct OtherServer {
    enum class State : uint8_t {
        silent,
        refuses, // the server runs, but has not told its role
        standby,
        primary,
    };
    SiteServer address;
    State state = State::silent;
    std::string error = {};     // why the server is silent or refuses
    ServerHistory history = {}; // `lsn` is the end of the WAL that the server can send

    bool answers() const { return state == State::standby || state == State::primary; }
    std::string name() const;
};

// Returns the primary on the latest timeline, or null. A replaced primary may still be running.
const OtherServer *find_other_primary(std::span<const OtherServer> servers);

// Returns true if `one` has later WAL than `other`.
bool has_later_wal(const ServerHistory &one, const ServerHistory &other);

// Returns true if `node` runs as a primary, or has WAL that is not in the history of `primary`.
bool needs_rewind(const ServerHistory &node, const ServerHistory &primary);

// Returns why this site must not follow `servers` unless it is forced to, or an empty text. `own` is this site's
// primary, or else its most advanced standby.
std::string why_not_followed(const ServerHistory &own, std::span<const OtherServer> servers);

// Returns why this site must not take over unless it is forced to, or an empty text. `sender` is the server outside
// this site from which the standby leader streams, or null. `timeline` is the latest that this site knows.
std::string why_not_taken_over(std::span<const OtherServer> servers, const SiteServer *sender, uint32_t timeline);

} // namespace pgbalancer
