// replication_slots.cpp: moves the standbys' physical slots to a new primary, and keeps logical failover slots usable.
#include "common/log.h"
#include "common/text.h"
#include "failover/node_slots.h"
#include "failover/operations/steps.h"

#include <algorithm>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kCopyPoll = 20ms;
constexpr auto kDropPoll = 1ms;
constexpr auto kDropTime = 5000ms;

// The column is read through to_jsonb(), because servers before PostgreSQL 17 lack it.
constexpr const char *kFailoverSlots =
    " FROM pg_replication_slots s WHERE to_jsonb(s) ->> 'failover' = 'true' AND NOT temporary";

Status await_copy(RunningOperation &op, int successor, const std::string &name, const std::string &confirmed,
                  std::chrono::milliseconds timeout) {
    // A copy is temporary until the consumer has passed the point at which the copy was made.
    const std::string statement = fmt::format(
        "SELECT current_setting('sync_replication_slots'), count(*) > 0, bool_or(NOT temporary AND invalidation_reason "
        "IS NULL AND confirmed_flush_lsn >= {}) FROM pg_replication_slots WHERE synced AND slot_name = {}",
        sql_literal(confirmed), sql_literal(name));
    Status answered = Ok{};
    const auto settled = [&] {
        const auto row = op.query_row(successor, statement, 3);
        if (!row) {
            answered = row.error();
            return true;
        }
        const bool has_worker = (*row)[0] == "on";
        if ((*row)[2] == "t" || (!has_worker && (*row)[1] == "f")) {
            return true;
        }
        // The slot sync worker sleeps for up to 30 s. A reload wakes it.
        (void)(has_worker ? reload_server(op, successor) : op.execute(successor, "SELECT pg_sync_replication_slots()"));
        return false;
    };
    if (!op.await(settled, timeout, kCopyPoll)) {
        return make_error("{} has no up-to-date copy of the failover slot \"{}\"", op.name(successor), name);
    }
    return answered;
}

// Ends the slot's user before the drop, because a consumer may have reconnected to the former primary.
Status drop_even_if_active(RunningOperation &op, int standby, const std::string &name) {
    const std::string slot = " FROM pg_replication_slots WHERE NOT synced AND slot_name = " + sql_literal(name);
    Status dropped = Ok{};
    const auto over = [&] {
        (void)op.execute(standby, "SELECT pg_terminate_backend(active_pid)" + slot);
        dropped = op.execute(standby, "SELECT pg_drop_replication_slot(slot_name)" + slot);
        return dropped || dropped.error().sqlstate != "55006"; // object_in_use
    };
    (void)op.await(over, kDropTime, kDropPoll);
    return dropped;
}

// Drops a former primary's own failover slots, because they keep it from copying the new primary's slots of that name.
void drop_stale_failover_slots(RunningOperation &op, int standby, int primary) {
    const auto originals =
        op.query(standby, fmt::format("SELECT slot_name{} AND to_jsonb(s) ->> 'synced' = 'false'", kFailoverSlots));
    for (const auto &slot : originals ? *originals : Rows()) {
        const std::string &name = slot.front();
        const auto replaced = op.query_row(
            primary, fmt::format("SELECT count(*){} AND slot_name = {}", kFailoverSlots, sql_literal(name)));
        if (!replaced || replaced->front() == "0") {
            continue;
        }
        if (const Status dropped = drop_even_if_active(op, standby, name); dropped) {
            log_at(LogLevel::notice, "{}: dropped the failover slot \"{}\", because the primary now has that slot",
                   op.name(standby), name);
        } else {
            log_at(LogLevel::warning, "could not drop the outdated failover slot \"{}\" on {}", name,
                   dropped.error().message);
        }
    }
}

} // namespace

Status await_failover_slots(RunningOperation &op, int primary, int successor, std::chrono::milliseconds timeout) {
    const auto slots =
        op.query(primary, fmt::format("SELECT slot_name, confirmed_flush_lsn{} AND confirmed_flush_lsn IS NOT NULL "
                                      "AND to_jsonb(s) ->> 'invalidation_reason' IS NULL",
                                      kFailoverSlots));
    if (!slots) {
        return slots.error();
    }
    const auto deadline = monotonic_now() + timeout;
    for (const auto &slot : *slots) {
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
        if (Status copied = await_copy(op, successor, slot.front(), slot.back(), left); !copied) {
            return copied;
        }
    }
    return Ok{};
}

// ---- Physical slots ----

namespace {

constexpr auto kSlotsTime = 2000ms; // short timeout, because the operation can do without these answers
constexpr std::string_view kOwnSlotPrefix = "pgbalancer_";

constexpr const char *kIdleSlots =
    " FROM pg_catalog.pg_replication_slots WHERE slot_type = 'physical' AND NOT temporary AND NOT active";

struct SlotUser {
    int node = -1;
    bool standby = false;
    // The slot that a standby uses on the primary. For the primary, the slot that it would use as a standby.
    std::string slot;
};

// Returns the slot of each server that answers and has the primary's system identifier.
std::vector<SlotUser> slot_users(RunningOperation &op, int primary) {
    const ServerAddress address = op.address(primary);
    std::string statement =
        fmt::format("SELECT s.system_identifier, pg_catalog.pg_is_in_recovery(), CASE WHEN "
                    "pg_catalog.pg_is_in_recovery() THEN (SELECT slot_name FROM pg_catalog.pg_stat_wal_receiver WHERE "
                    "status = 'streaming' AND sender_host = {} AND sender_port = {}) ELSE "
                    "pg_catalog.current_setting('primary_slot_name') END FROM pg_catalog.pg_control_system() s",
                    sql_literal(address.host), address.port);
    std::vector<int> nodes = {primary};
    for (int node = 0; node < op.node_count(); node++) {
        const NodeStatus status = op.snapshot(node).status;
        const bool changes = node == op.operation.node || node == op.operation.old_primary;
        if (node != primary && status != NodeStatus::removed && (changes || status != NodeStatus::down)) {
            nodes.push_back(node);
        }
    }
    const auto queries = op.query_nodes(
        nodes, [&](int) { return statement; }, kSlotsTime);
    std::vector<SlotUser> users;
    std::string cluster;
    for (size_t i = 0; i < nodes.size(); i++) {
        if (queries[i].row(3) == nullptr) {
            continue;
        }
        const auto &row = *queries[i].row(3);
        cluster = nodes[i] == primary ? row[0] : cluster;
        if (row[0] == cluster) {
            users.push_back({.node = nodes[i], .standby = row[1] == "t", .slot = row[2]});
        }
    }
    return users;
}

// An active slot is not proof of another standby: its WAL sender may not have noticed yet that its standby is gone.
bool is_used_by_another(RunningOperation &op, int node, int source, const std::string &name) {
    const auto active = op.query_row(
        source, "SELECT pg_catalog.count(*) FROM pg_catalog.pg_replication_slots WHERE active AND slot_name = " +
                    sql_literal(name));
    return active && active->front() != "0" && std::ranges::any_of(slot_users(op, source), [&](const SlotUser &user) {
               return user.standby && user.node != node && user.slot == name;
           });
}

// Drops the inactive physical slots that meet the SQL condition. A failure is ignored: the slots only retain WAL.
void drop_idle_slots(RunningOperation &op, int node, const std::string &condition) {
    (void)op.execute(
        node, fmt::format("SELECT pg_catalog.pg_drop_replication_slot(slot_name){} AND {}", kIdleSlots, condition));
}

} // namespace

Result<std::string> slot_name(RunningOperation &op, int node) {
    auto row = op.query_row(node, "SELECT pg_catalog.current_setting('primary_slot_name')");
    return row ? Result<std::string>(std::move(row->front())) : row.error();
}

Result<std::string> slot_after_demotion(RunningOperation &op, int primary, int successor) {
    const auto own = op.query_row(
        primary,
        "SELECT CASE WHEN EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE slot_name = s.name) THEN '' "
        "ELSE s.name END FROM (SELECT pg_catalog.current_setting('primary_slot_name') AS name) s");
    if (!own) {
        return own.error();
    }
    if (std::string kept = node_slot_on(op, primary, successor); own->front().empty() && !kept.empty()) {
        return kept;
    }
    return own->front().empty() ? slot_name(op, successor) : Result<std::string>(own->front());
}

std::string provide_slot(RunningOperation &op, int node, int source, const std::string &name, HoldWal hold) {
    if (name.empty()) {
        return {};
    }
    std::string own =
        is_used_by_another(op, node, source, name) ? std::string(kOwnSlotPrefix) + to_text(op.backend(node).id) : name;
    const std::string is_it = "slot_name = " + sql_literal(own);
    // Drop an existing slot whose WAL has been removed, because no standby can use it.
    drop_idle_slots(op, source, "wal_status = 'lost' AND " + is_it);
    const Status made =
        op.execute(source, fmt::format("SELECT pg_catalog.pg_create_physical_replication_slot({}, {}) WHERE NOT "
                                       "EXISTS (SELECT FROM pg_catalog.pg_replication_slots WHERE {})",
                                       sql_literal(own), hold == HoldWal::now ? "true" : "false", is_it));
    if (!made && !made.error().sqlstate.empty()) { // no SQLSTATE means no answer, so the slot may exist
        log_at(LogLevel::warning, "{} will stream without a replication slot: {}", op.name(node), made.error().message);
        return {};
    }
    return own;
}

Status set_slot(RunningOperation &op, int node, const std::string &name) {
    const Result<std::string> present = slot_name(op, node);
    if (!present) {
        return present.error();
    }
    return *present == name ? Status(Ok{})
                            : op.execute(node, "ALTER SYSTEM SET primary_slot_name = " + sql_literal(name));
}

void drop_unused_slot(RunningOperation &op, int source, const std::string &name) {
    if (!name.empty()) {
        drop_idle_slots(op, source, "restart_lsn IS NULL AND slot_name = " + sql_literal(name));
    }
}

void clean_up_slots(RunningOperation &op, int primary) {
    const std::vector<SlotUser> users = slot_users(op, primary);
    for (const SlotUser &standby : users) {
        if (!standby.standby) {
            continue;
        }
        drop_stale_failover_slots(op, standby.node, primary);
        const auto idle = op.query(
            standby.node,
            fmt::format("SELECT slot_name, pg_catalog.pg_wal_lsn_diff(greatest(pg_catalog.pg_last_wal_receive_lsn(), "
                        "pg_catalog.pg_last_wal_replay_lsn()), restart_lsn){}",
                        kIdleSlots),
            kSlotsTime);
        for (const auto &slot : idle ? *idle : Rows()) {
            const std::string &name = slot[0];
            if (keeps_node_slots(op.config) && name.starts_with(kNodeSlotPrefix)) {
                continue;
            }
            if (std::ranges::find(users, name, &SlotUser::slot) != users.end()) {
                drop_idle_slots(op, standby.node, "slot_name = " + sql_literal(name));
            } else if (number_or_zero<uint64_t>(slot[1]) > 0) {
                log_at(LogLevel::warning,
                       "{} keeps {} bytes of WAL for the replication slot \"{}\", which is not in use; drop the slot "
                       "if it is not needed",
                       op.name(standby.node), slot[1], name);
            }
        }
    }
}

} // namespace pgbalancer
