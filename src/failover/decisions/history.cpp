#include "failover/history.h"

#include "common/text.h"
#include "pgclient/server_text.h"
#include "shm/shared_state.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr uint64_t kFlushedPageBytes = 8192;
// Few records are longer. Without this bound, a primary that flushes only whole pages would leave no position to check.
constexpr uint64_t kLongRecordBytes = 1 << 20;

// Puts `entry` first. The oldest entry of a full list is dropped.
template <class Entry, size_t N> void add_newest(std::array<Entry, N> &list, const Entry &entry) {
    std::shift_right(list.begin(), list.end(), 1);
    list.front() = entry;
}

// Returns the position at which the history has left `timeline`, or 0 if that is not known.
uint64_t end_of(const Forks &forks, uint32_t timeline) {
    const auto found = std::ranges::find(forks.list, timeline, &Fork::timeline);
    return found == forks.list.end() ? 0 : found->lsn;
}

// Returns true if a history file proves that the history has never been on this older timeline.
bool skips(const Forks &forks, uint32_t timeline) {
    return timeline < forks.timeline && timeline > forks.list.back().timeline && end_of(forks, timeline) == 0;
}

// Returns true if two history files disagree about a timeline that either has left. Two servers that are promoted
// independently can reach the same timeline number by different ways.
bool disagree(const Forks &one, const Forks &other) {
    const auto contradicts = [](const Forks &ours, const Forks &theirs) {
        return std::ranges::any_of(theirs.list, [&](const Fork &fork) {
            const uint64_t end = end_of(ours, fork.timeline);
            return fork.timeline != 0 && (end != 0 ? end != fork.lsn : skips(ours, fork.timeline));
        });
    };
    return one.timeline != 0 && other.timeline != 0 && (contradicts(one, other) || contradicts(other, one));
}

// Returns where a server on a newer timeline has left `timeline`, or 0 if that is not known.
uint64_t left_at(const ServerHistory &server, uint32_t timeline) {
    const uint64_t end = end_of(server.forks, timeline);
    return end == 0 && server.timeline == timeline + 1 ? server.promoted_lsn : end;
}

Relation relate_older(const AcceptedHistory &accepted, const ServerHistory &server) {
    const uint64_t end = end_of(accepted.forks, server.timeline);
    if (end != 0 && server.lsn != 0) {
        return server.lsn <= end ? Relation::behind : Relation::diverged;
    }
    // A primary writes its own WAL on a timeline that has ended.
    return server.is_primary || skips(accepted.forks, server.timeline) ? Relation::diverged : Relation::unknown;
}

Relation relate_newer(const AcceptedHistory &accepted, const ServerHistory &server) {
    if (skips(server.forks, accepted.timeline)) {
        return Relation::diverged;
    }
    // A successor need not have the last position. The standbys may follow it before it has been checked.
    const bool succeeds = names_node(accepted.successor()) && (server.id == accepted.successor() || !server.is_primary);
    const uint64_t needed = succeeds ? accepted.promotion.lsn : last_record_end(accepted);
    if (const uint64_t end = left_at(server, accepted.timeline); end != 0) {
        return end >= needed ? Relation::ahead : Relation::diverged;
    }
    if (server.is_primary && server.lsn != 0 && server.lsn < needed) {
        return Relation::diverged;
    }
    return succeeds || needed == 0                  ? Relation::ahead
           : server.lsn != 0 && server.lsn < needed ? Relation::diverged
                                                    : Relation::unknown;
}

} // namespace

ServerHistory history_of(NodeNumber id, const NodeObservation &seen) {
    return {.id = id,
            .is_primary = !seen.in_recovery,
            .system_identifier = seen.system_identifier,
            .timeline = seen.timeline == 0 ? 0 : std::max(seen.timeline, seen.forks.timeline),
            .lsn = seen.lsn,
            .promoted_lsn = seen.promoted_lsn,
            .next_xid = seen.next_xid,
            .timeline_may_lag = seen.timeline_may_lag,
            .forks = seen.forks.timeline >= seen.timeline ? seen.forks : Forks{}};
}

// Each line has a timeline, its end and a reason, separated by tabs. See PostgreSQL's access/transam/timeline.c.
Forks parse_forks(uint32_t timeline, std::string_view text) {
    Forks forks{.timeline = timeline};
    while (!text.empty()) {
        std::string_view line = take_until(text, '\n');
        if (line.empty() || line.starts_with('#')) {
            continue;
        }
        const Fork fork{.timeline = number_or_zero<uint32_t>(take_until(line, '\t')),
                        .lsn = parse_lsn(take_until(line, '\t')).value_or(0)};
        if (fork.timeline <= forks.list.front().timeline || fork.timeline >= timeline || fork.lsn == 0) {
            return {};
        }
        add_newest(forks.list, fork);
    }
    return timeline == 1 || forks.list.front().timeline != 0 ? forks : Forks{};
}

bool may_split_record(uint64_t lsn) { return lsn % kFlushedPageBytes == 0; }

uint64_t last_record_end(const AcceptedHistory &accepted) {
    const uint64_t earliest = accepted.lsn - std::min(accepted.lsn, kLongRecordBytes);
    return may_split_record(accepted.lsn) ? std::clamp(accepted.record_lsn, earliest, accepted.lsn) : accepted.lsn;
}

bool is_foreign(const AcceptedHistory &accepted, const ServerHistory &server) {
    return server.system_identifier != 0 && accepted.system_identifier != 0 &&
           server.system_identifier != accepted.system_identifier;
}

Relation relate(const AcceptedHistory &accepted, const ServerHistory &server) {
    if (is_foreign(accepted, server) || disagree(accepted.forks, server.forks)) {
        return Relation::diverged;
    }
    if (accepted.timeline == 0) {
        return Relation::has_everything;
    }
    if (server.timeline == 0) {
        return Relation::unknown;
    }
    if (server.timeline != accepted.timeline) {
        return server.timeline < accepted.timeline ? relate_older(accepted, server) : relate_newer(accepted, server);
    }
    // A primary that was set back passes the position without any commit when it switches to a new WAL file.
    if (server.is_primary && server.next_xid != 0 && server.next_xid < accepted.next_xid) {
        return Relation::behind;
    }
    const uint64_t needed = server.is_primary ? accepted.lsn : last_record_end(accepted);
    return server.lsn >= needed ? Relation::has_everything : server.lsn == 0 ? Relation::unknown : Relation::behind;
}

bool can_take_over(const AcceptedHistory &accepted, const ServerHistory &promoted) {
    const bool has_used_number =
        promoted.timeline != 0 && promoted.timeline <= accepted.timeline && promoted.id != accepted.writer;
    return !has_used_number && relate(accepted, promoted) != Relation::diverged;
}

bool shows_more(const AcceptedHistory &accepted, const ServerHistory &witness, const ServerHistory &server) {
    const Relation relation = relate(accepted, witness);
    const bool may_continue = relation == Relation::has_everything || relation == Relation::ahead ||
                              (relation == Relation::unknown && witness.timeline > accepted.timeline);
    AcceptedHistory shown = start_anew({}, witness);
    shown.record_lsn = witness.lsn;
    shown.next_xid = witness.next_xid;
    if (!may_continue || server.timeline == 0 || is_foreign(shown, server)) {
        return false;
    }
    if (witness.timeline > server.timeline) {
        return true;
    }
    // A primary's position proves no commit: an old primary writes a checkpoint whenever it starts.
    if (witness.is_primary || (witness.timeline_may_lag && witness.timeline < server.timeline)) {
        return false;
    }
    const Relation to_witness = relate(shown, server);
    return to_witness == Relation::behind || to_witness == Relation::diverged;
}

// ---- Changing the record ----

void add_position(AcceptedHistory &accepted, uint64_t lsn) {
    for (const uint64_t position : {accepted.lsn, lsn}) {
        accepted.record_lsn = std::max(accepted.record_lsn, may_split_record(position) ? 0 : position);
    }
    accepted.lsn = std::max(accepted.lsn, lsn);
}

bool is_same_history(const AcceptedHistory &one, const AcceptedHistory &other) {
    return one.system_identifier == other.system_identifier && one.generation == other.generation &&
           one.timeline == other.timeline && one.writer == other.writer;
}

bool has_only_advanced(const AcceptedHistory &earlier, const AcceptedHistory &later) {
    AcceptedHistory moved = earlier;
    moved.lsn = std::max(moved.lsn, later.lsn);
    moved.record_lsn = later.record_lsn;
    moved.next_xid = later.next_xid;
    return moved == later;
}

void add_progress(AcceptedHistory &accepted, const AcceptedHistory &other) {
    if (other.lsn != accepted.lsn) {
        add_position(accepted, other.lsn);
    }
    accepted.record_lsn = std::max(accepted.record_lsn, other.record_lsn);
    accepted.next_xid = std::max(accepted.next_xid, other.next_xid);
}

AcceptedHistory start_anew(const AcceptedHistory &accepted, const ServerHistory &primary) {
    return {.system_identifier = primary.system_identifier,
            .timeline = primary.timeline,
            .lsn = primary.lsn,
            .forks = primary.forks,
            .writer = primary.id,
            .promotion = accepted.promotion,
            .generation = accepted.generation + 1};
}

AcceptedHistory advance(const AcceptedHistory &accepted, const ServerHistory &primary) {
    const Relation relation = relate(accepted, primary);
    if (relation == Relation::behind || relation == Relation::diverged) {
        return start_anew(accepted, primary);
    }
    AcceptedHistory next = accepted;
    if (primary.timeline > accepted.timeline) {
        next.timeline = primary.timeline;
        next.lsn = next.record_lsn = next.next_xid = 0;
        next.forks.timeline = 0;
        if (const uint64_t end = left_at(primary, accepted.timeline); end != 0 && accepted.timeline != 0) {
            add_newest(next.forks.list, {.timeline = accepted.timeline, .lsn = end});
        }
        if (primary.id == accepted.successor() && accepted.promotion.gives_up_tail && accepted.timeline != 0) {
            add_newest(next.given_up, {.timeline = accepted.timeline,
                                       .writer = accepted.writer,
                                       .lsn = accepted.promotion.lsn,
                                       .time_us = accepted.promotion.time_us,
                                       .is_unacknowledged = accepted.promotion.is_proven});
        }
    }
    next.system_identifier = primary.system_identifier != 0 ? primary.system_identifier : accepted.system_identifier;
    add_position(next, primary.lsn);
    next.forks = primary.forks.timeline != 0 ? primary.forks : next.forks;
    next.writer = primary.id;
    return next;
}

AcceptedHistory merge(const AcceptedHistory &own, const AcceptedHistory &agreed) {
    if (agreed.system_identifier == 0 && agreed.timeline == 0) {
        return own;
    }
    const bool is_same_line = own.generation == agreed.generation &&
                              own.system_identifier == agreed.system_identifier && names_node(own.writer);
    if (is_same_line && own.timeline > agreed.timeline) {
        return own;
    }
    AcceptedHistory merged = agreed;
    merged.promotion = own.promotion;
    if (is_same_line && is_same_history(own, agreed)) {
        add_progress(merged, own);
    }
    return merged;
}

// ---- A standby cluster ----

uint64_t site_key(const Config &config) {
    // 62 bits, because the key is stored as a JSON integer.
    const uint64_t key = SharedState::name_key(config.standby_cluster + " " + config.standby_cluster_slot) >> 2;
    return config.standby_cluster.empty() ? 0 : key + 1;
}

AcceptedHistory advance_with_leader(const AcceptedHistory &accepted, const ServerHistory &leader, bool receives) {
    AcceptedHistory next = accepted;
    next.writer = leader.id;
    next.system_identifier = leader.system_identifier != 0 ? leader.system_identifier : accepted.system_identifier;
    const bool was_rewound =
        leader.timeline != 0 && leader.timeline < accepted.timeline && receives && !leader.timeline_may_lag;
    if (leader.timeline > accepted.timeline || was_rewound) {
        next.timeline = leader.timeline;
        next.forks = {};
        next.generation += was_rewound ? 1 : 0;
    }
    if (leader.forks.timeline == next.timeline) {
        next.forks = leader.forks;
    }
    return next;
}

bool is_past_fork(const OtherSiteState &site, const ServerHistory &standby) {
    const AcceptedHistory theirs{.system_identifier = site.system_identifier,
                                 .timeline = site.timeline,
                                 .forks = site.forks.timeline == site.timeline ? site.forks : Forks{}};
    return standby.timeline != 0 && !is_foreign(theirs, standby) && relate(theirs, standby) == Relation::diverged;
}

// ---- Overwriting a server ----

bool has_own_wal(const AcceptedHistory &accepted, const ServerHistory &diverged) {
    return !names_node(accepted.successor()) && accepted.timeline != 0 && diverged.timeline >= accepted.timeline;
}

const GivenUpTail *find_tail(const AcceptedHistory &accepted, uint32_t timeline) {
    const auto *tail = std::ranges::find(accepted.given_up, timeline, &GivenUpTail::timeline);
    return tail == accepted.given_up.end() || tail->time_us == 0 ? nullptr : tail;
}

std::string_view why_not_overwritten(const AcceptedHistory &accepted, const ServerHistory &server, bool own_wal) {
    if (server.system_identifier == 0 || server.system_identifier != accepted.system_identifier) {
        return "the server is not known to belong to this cluster";
    }
    // Only its files show a standby's timeline for certain.
    if (server.timeline == 0 || (server.forks.timeline == 0 && !(server.is_primary && server.timeline == 1))) {
        return "the server's history could not be read";
    }
    if (own_wal || server.timeline >= accepted.timeline || disagree(accepted.forks, server.forks)) {
        return "the server has WAL of its own, which no failover gave up";
    }
    const GivenUpTail *tail = find_tail(accepted, server.timeline);
    if (tail == nullptr) {
        return "no failover by pgbalancer gave up the server's timeline";
    }
    if (const uint64_t end = end_of(accepted.forks, server.timeline); end < tail->lsn) {
        return end == 0 ? "the primary's history could not be read"
                        : "the primary lacks WAL that it had when it was chosen for promotion";
    }
    if (server.is_primary && server.id != tail->writer) {
        return "the server runs as a primary, but is not the primary that the failover replaced";
    }
    if (server.is_primary && relate(accepted, server) == Relation::behind &&
        server.lsn < end_of(accepted.forks, server.timeline)) {
        return "the server was set back to older data, and may have written WAL of its own since";
    }
    // A primary that was set back can return at the position that it had lost, and then nothing else shows that.
    if (!server.is_primary && server.lsn <= end_of(accepted.forks, server.timeline)) {
        return "the standby has diverged before the WAL that the failover gave up";
    }
    return {};
}

} // namespace pgbalancer
