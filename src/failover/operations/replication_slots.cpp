// replication_slots.cpp: moves the standbys' physical slots to a new primary.
#include "common/log.h"
#include "common/text.h"
#include "failover/node_slots.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"

#include <algorithm>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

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
    const auto queries = op.query_nodes(nodes, [&](int) { return statement; }, kSlotsTime);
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
    if (!own->front().empty() && !is_site_slot(op.config, own->front())) {
        return own->front();
    }
    const std::string kept = node_slot_on(op, primary, successor);
    return kept.empty() ? slot_name(op, successor) : Result<std::string>(kept);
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
            if (keeps_node_slots(op.config) && (name.starts_with(kNodeSlotPrefix) || name.starts_with(kSiteSlotName))) {
                continue;
            }
            // Another site streams only from the primary. Its slot on a former primary would hold back VACUUM.
            if (name.starts_with(kSiteSlotName) || std::ranges::contains(users, name, &SlotUser::slot)) {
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
