// position_sample.h: what one server said about its place in the write-ahead log. A value.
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
    uint64_t flushed_lsn = 0; // by the standby; 0 = not known

    // The names in synchronous_standby_names are compared in the same way. A node that was removed has none.
    bool is_from(const std::string &node_name) const {
        return !node_name.empty() && same_word(application_name, node_name);
    }
};

struct PositionSample {
    int64_t asked_us = 0; // monotonic, before the question was sent
    bool in_recovery = false;
    // Of a primary: the end of all it has written, on disk or not. Of a standby: of what it has replayed. 0 = not
    // known.
    uint64_t lsn = 0;
    // Of a primary: the timeline it writes. Of a standby: the one it receives. 0 = not known.
    uint32_t timeline = 0;

    // Of a standby:
    uint64_t received_lsn = 0;
    int32_t receiver_pid = 0; // its WAL receiver, if it works; 0 = none
    int64_t replay_age_us =
        -1; // since the commit of the transaction replayed last, by the clocks of two servers; -1 = none

    // Of a primary:
    std::vector<WalSenderRow> senders;
    // A user without pg_monitor sees only the senders' names. These are the ones that synchronous_standby_names lists.
    std::vector<std::string> hidden_candidates;
    uint32_t num_sync = 0;    // for how many synchronous standbys a commit waits
    uint64_t flushed_lsn = 0; // nothing beyond it was acknowledged by then, unless by synchronous_commit = off
    // The WAL writer has flushed whole pages and not the rest, so flushed_lsn may lie within a record.
    bool flushed_pages_only = false;
};

} // namespace pgbalancer
