#include "health/details_question.h"

#include "common/number_text.h"
#include "pgclient/connection.h"

#include <algorithm>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

const char *const kDetailsQuestion =
    "SELECT (1000000 OPERATOR(pg_catalog.*) "
    "pg_catalog.date_part('epoch', pg_catalog.pg_postmaster_start_time()))::pg_catalog.int8, "
    "(SELECT pg_catalog.bool_or(s.pending_restart) FROM pg_catalog.pg_settings s), "
    "(1000000 OPERATOR(pg_catalog.*) "
    "pg_catalog.date_part('epoch', pg_catalog.pg_last_xact_replay_timestamp()))::pg_catalog.int8, "
    "CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_is_wal_replay_paused() END, "
    "pg_catalog.current_setting('restore_command') OPERATOR(pg_catalog.<>) '', "
    "r.usename, r.application_name, r.client_addr, r.state, r.sync_state, r.sync_priority, r.pid "
    "FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_replication r ON true";

namespace {

enum DetailsColumn {
    kPostmasterStart,
    kPendingRestart,
    kReplayedCommit,
    kReplayPaused,
    kHasArchive,
    kReceiverUser,
    kReceiverApplication,
    kReceiverAddress,
    kReceiverState,
    kReceiverSyncState,
    kReceiverSyncPriority,
    kSenderPid,
    kDetailsColumns
};

} // namespace

NodeDetails read_details_answer(const PGresult &answer) {
    NodeDetails details;
    const int rows = PQntuples(&answer);
    if (rows < 1 || PQnfields(&answer) != kDetailsColumns) {
        return details;
    }
    const auto text = [&answer](int row, DetailsColumn column) { return result_value(answer, row, column); };
    const auto number = [&text](int row, DetailsColumn column) { return number_or_zero<int64_t>(text(row, column)); };
    details.postmaster_start_us = number(0, kPostmasterStart);
    details.pending_restart = text(0, kPendingRestart) == "t";
    details.replayed_commit_us = number(0, kReplayedCommit);
    details.replay_paused = text(0, kReplayPaused) == "t";
    details.has_archive = text(0, kHasArchive) == "t";
    for (int row = 0; row < rows && details.receivers < kShownReceivers; row++) {
        if (text(row, kSenderPid).empty()) {
            continue; // the outer join's empty row: the server has no WAL sender
        }
        WalReceiver &receiver = details.receiver[details.receivers++];
        receiver.user.set(text(row, kReceiverUser));
        receiver.application_name.set(text(row, kReceiverApplication));
        receiver.address.set(text(row, kReceiverAddress));
        receiver.state.set(text(row, kReceiverState));
        receiver.sync_state.set(text(row, kReceiverSyncState));
        receiver.sync_priority = static_cast<int32_t>(number(row, kReceiverSyncPriority));
    }
    return details;
}

} // namespace pgbalancer
