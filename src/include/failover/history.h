// history.h: how a server relates to the history that pgbalancer has accepted (AcceptedHistory), and how that record
// advances. Accepting a primary, promoting a standby and overwriting a server all ask relate(). Pure.
//
// A timeline's number proves nothing: two servers that are promoted unknown to each other choose the same number, and a
// server with a higher number may have left the accepted timeline before its last commits.
#pragma once

#include "config/config.h"
#include "shm/node_layout.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

// What a server shows of its history. A value of 0 is not known.
struct ServerHistory {
    NodeNumber id = kNoNodeNumber;
    bool is_primary = false;
    uint64_t system_identifier = 0;
    uint32_t timeline = 0;
    uint64_t lsn = 0; // for this field and the next four, see NodeObservation
    uint64_t promoted_lsn = 0;
    uint64_t next_xid = 0;
    bool timeline_may_lag = false;
    Forks forks = {};
};
ServerHistory history_of(NodeNumber id, const NodeObservation &seen);

// Parses the text of the history file of `timeline`. Timeline 1 has no file. Returns no forks if the text is invalid.
Forks parse_forks(uint32_t timeline, std::string_view text);

// Returns true if a flush or receive position may lie inside a WAL record, because it is at the end of a page.
bool may_split_record(uint64_t lsn);

// Returns the position that a standby's replay reaches if it has all accepted WAL. A record that the primary has
// flushed only in part holds no commit, and no standby can replay it or begin a timeline after it.
uint64_t last_record_end(const AcceptedHistory &accepted);

enum class Relation : uint8_t {
    unknown,        // the server shows too little; this never counts as good
    has_everything, // the server is on the accepted timeline, at or after the last position seen
    behind,         // the server is on the accepted history, but before the last position or transaction seen
    ahead,          // the server has everything, and continues on a newer timeline
    diverged,       // the server has left the accepted history before its end, or belongs to another cluster
};
// Every server of the cluster has everything of a record without a timeline.
Relation relate(const AcceptedHistory &accepted, const ServerHistory &server);

// Returns true if both system identifiers are known, and differ.
bool is_foreign(const AcceptedHistory &accepted, const ServerHistory &server);

// Returns false if the successor has left recovery with a history that can never replace the accepted one. That happens
// if it had missed an earlier promotion, and got a timeline number that is already in use.
bool can_take_over(const AcceptedHistory &accepted, const ServerHistory &promoted);

// Returns true if `witness` shows that the cluster has got further than `server`. The record alone may not show that:
// pgbalancer may have been stopped meanwhile.
bool shows_more(const AcceptedHistory &accepted, const ServerHistory &witness, const ServerHistory &server);

// ---- Changing the record ----
//
// None of these functions changes AcceptedHistory::promotion.

// Takes in a flush position of the primary on the accepted timeline.
void add_position(AcceptedHistory &accepted, uint64_t lsn);

// Returns true if the positions of the two records can be compared.
bool is_same_history(const AcceptedHistory &one, const AcceptedHistory &other);

// Takes in how far `other` has got, which must be a record of the same timeline and writer.
void add_progress(AcceptedHistory &accepted, const AcceptedHistory &other);

// Returns true if `later` is `earlier`, except that the position may have advanced.
bool has_only_advanced(const AcceptedHistory &earlier, const AcceptedHistory &later);

// Returns the record after a check of the primary in use. If that primary does not continue the accepted history, it
// was imposed by an operator or another manager, and the result is that of start_anew().
AcceptedHistory advance(const AcceptedHistory &accepted, const ServerHistory &primary);

// Returns a record of the next generation that knows only the WAL that `primary` shows.
AcceptedHistory start_anew(const AcceptedHistory &accepted, const ServerHistory &primary);

// Returns a pgbalancer's record after it has received the agreed one. Its own may have advanced further.
AcceptedHistory merge(const AcceptedHistory &own, const AcceptedHistory &agreed);

// ---- A standby cluster ----
//
// The other site answers for the data. So the record has no positions, and only shows the standby leader's history.

// Identifies the other site's servers and slot, for AcceptedHistory::followed_site. 0 = this is no standby cluster.
uint64_t site_key(const Config &config);

// Like advance(), after a check of the standby leader. Only a leader that `receives` proves an older timeline.
AcceptedHistory advance_with_leader(const AcceptedHistory &accepted, const ServerHistory &leader, bool receives);

// Returns true if the standby has replayed WAL that the other site has given up, so that it can never follow that site.
bool is_past_fork(const OtherSiteState &site, const ServerHistory &standby);

// ---- Overwriting a server ----

// Returns true if no later failover can give up the WAL of a server that has been found diverged. The caller remembers
// that for as long as the server stays diverged, because a later timeline may hide it.
bool has_own_wal(const AcceptedHistory &accepted, const ServerHistory &diverged);

// Returns the tail of this timeline that was given up at a known time, or null.
const GivenUpTail *find_tail(const AcceptedHistory &accepted, uint32_t timeline);

// Returns why a second primary or a diverged standby may not be overwritten without a request. The text is empty if all
// that the server alone holds is the tail that a recorded failover gave up. `own_wal` is the remembered result of
// has_own_wal(). Only the server's WAL shows commits after GivenUpTail::time_us, so recovery_command must look for
// those.
std::string_view why_not_overwritten(const AcceptedHistory &accepted, const ServerHistory &server, bool own_wal);

} // namespace pgbalancer
