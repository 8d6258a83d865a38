// position_sample.h: one server's answer to the query for its WAL position. A plain value.
#pragma once

#include "common/words.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

// A row of pg_stat_replication.
struct WalSenderRow {
    std::string application_name;
    std::string state;
    std::string sync_state;
    uint64_t flushed_lsn = 0; // the position that the standby has flushed; 0 if unknown

    // Compares names without case, as synchronous_standby_names does. A removed node's empty name never matches.
    bool is_from(const std::string &node_name) const {
        return !node_name.empty() && same_word(application_name, node_name);
    }
};

struct PositionSample {
    int64_t asked_us = 0; // monotonic time just before the query was sent
    bool in_recovery = false;
    // On a primary, the end of all written WAL, flushed or not. On a standby, the replay position. 0 if unknown.
    uint64_t lsn = 0;
    // The timeline that a primary writes, or that a standby receives. 0 if unknown.
    uint32_t timeline = 0;

    // Set only for a standby:
    uint64_t received_lsn = 0;
    int32_t receiver_pid = 0; // process ID of the working WAL receiver; 0 if there is none
    // Age of the last replayed commit: the standby's clock minus the primary's commit time. -1 if there is none.
    int64_t replay_age_us = -1;

    // Set only for a primary:
    std::vector<WalSenderRow> senders;
    // A user without pg_monitor sees only the senders' names. These are the ones that synchronous_standby_names lists.
    std::vector<std::string> hidden_candidates;
    uint32_t num_sync = 0;    // number of synchronous standbys that a commit waits for
    uint64_t flushed_lsn = 0; // no commit beyond this position was acknowledged, except with synchronous_commit = off
    // The WAL writer has flushed whole pages and not the rest, so flushed_lsn may lie within a record.
    bool flushed_pages_only = false;
};

} // namespace pgbalancer
