// failover_slots.cpp: keeps logical failover slots usable when the primary changes.
#include "common/log.h"
#include "common/text.h"
#include "config/other_site.h"
#include "failover/decisions/awaited_slots_policy.h"
#include "failover/node_slots.h"
#include "failover/operations/steps.h"

#include <algorithm>
#include <fmt/format.h>
#include <map>

namespace pgbalancer {

// ---- The standbys' copies ----

namespace {

using namespace std::chrono_literals;

constexpr auto kCopyPoll = 20ms;
constexpr auto kDropPoll = 1ms;
constexpr auto kDropTime = 5000ms;

// The column is read through to_jsonb(), because servers before PostgreSQL 17 lack it.
constexpr const char *kFailoverSlots =
    " FROM pg_replication_slots s WHERE to_jsonb(s) ->> 'failover' = 'true' AND NOT temporary";

// A copy is temporary until the primary's slot has passed the point at which the copy was made. The slot gets there
// only when its consumer confirms a later snapshot record, which an idle primary does not write.
void log_snapshot(RunningOperation &op, int primary) {
    (void)op.execute(primary, "SELECT pg_catalog.pg_log_standby_snapshot()");
}

Status await_copy(RunningOperation &op, int primary, int successor, const std::string &name,
                  const std::string &confirmed, std::chrono::milliseconds timeout) {
    const std::string statement = fmt::format(
        "SELECT current_setting('sync_replication_slots'), count(*) > 0, bool_or(NOT temporary AND invalidation_reason "
        "IS NULL AND confirmed_flush_lsn >= {}), bool_or(temporary) FROM pg_replication_slots "
        "WHERE synced AND slot_name = {}",
        sql_literal(confirmed), sql_literal(name));
    Status answered = Ok{};
    const auto settled = [&] {
        const auto row = op.query_row(successor, statement, 4);
        if (!row) {
            answered = row.error();
            return true;
        }
        const bool has_worker = (*row)[0] == "on";
        if ((*row)[2] == "t" || (!has_worker && (*row)[1] == "f")) {
            return true;
        }
        if ((*row)[3] == "t") {
            log_snapshot(op, primary);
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

} // namespace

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
        if (Status copied = await_copy(op, primary, successor, slot.front(), slot.back(), left); !copied) {
            return copied;
        }
    }
    return Ok{};
}

// ---- With use_slots ----

namespace {

// Servers before PostgreSQL 17 lack the setting, and return no row. Lists are sorted and separated by commas.
constexpr const char *kSlotSyncQuery =
    "SELECT system_identifier, pg_is_in_recovery(), (SELECT string_agg(slot[1], ',' ORDER BY slot[1] COLLATE \"C\") "
    "FROM regexp_matches(lower(setting), '[a-z0-9_]+', 'g') slot), "
    "source <> 'command line' AND current_setting('allow_alter_system')::bool, current_setting('primary_slot_name'), "
    "EXISTS (SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'), current_setting('sync_replication_slots'), "
    "current_setting('max_slot_wal_keep_size') <> '-1', current_setting('synchronous_standby_names') <> '' AND "
    "NOT EXISTS (SELECT FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')), slots.* "
    "FROM pg_settings, pg_control_system(), (SELECT string_agg(slot_name, ',') FILTER (WHERE active), "
    "bool_or(fields ->> 'failover' = 'true' AND NOT temporary), bool_or(fields ->> 'synced' = 'true' AND temporary) "
    "FROM pg_replication_slots r, to_jsonb(r) fields) slots WHERE name = 'synchronized_standby_slots'";
constexpr size_t kSlotSyncColumns = 12;

struct SlotSync {
    std::string cluster;
    bool standby = false;
    SlotNames awaited;
    bool may_alter = false;
    std::string own_slot;
    bool receives = false;
    bool copies_slots = false;
    bool has_limit = false; // without max_slot_wal_keep_size, a server has no node slots
    bool commits_wait = false;
    SlotNames active;
    bool has_failover_slots = false;
    bool has_temporary_copy = false;
};

SlotNames split_slot_names(std::string_view list) {
    SlotNames names;
    while (!list.empty()) {
        names.emplace_back(take_until(list, ','));
    }
    return names;
}

SlotSync read_slot_sync(const std::vector<std::string> &row) {
    return {.cluster = row[0],
            .standby = row[1] == "t",
            .awaited = split_slot_names(row[2]),
            .may_alter = row[3] == "t",
            .own_slot = row[4],
            .receives = row[5] == "t",
            .copies_slots = row[6] == "on",
            .has_limit = row[7] == "t",
            .commits_wait = row[8] == "t",
            .active = split_slot_names(row[9]),
            .has_failover_slots = row[10] == "t",
            .has_temporary_copy = row[11] == "t"};
}

bool is_node_slot(const std::string &name) { return name.starts_with(kNodeSlotPrefix); }

class FailoverSlots {
  public:
    FailoverSlots(RunningOperation &op, int rebuilt) : op_(op), primary_(op.operation.old_primary), rebuilt_(rebuilt) {}

    Status run() {
        ask({primary_});
        if (!servers_.contains(primary_)) {
            return Ok{};
        }
        const SlotSync &first = servers_.at(primary_);
        const bool is_on = keeps_node_slots(op_.config);
        if (is_on && !(first.has_failover_slots && first.has_limit) &&
            std::ranges::none_of(first.awaited, is_node_slot)) {
            return Ok{};
        }
        // The primary is asked again, so that a standby that has connected meanwhile does not seem to cascade.
        ask(reachable_nodes(op_, primary_));
        if (is_on) {
            keep();
        } else {
            remove_node_slots();
        }
        return result_;
    }

  private:
    // Stores the answers of the primary and its standbys.
    void ask(const std::vector<int> &nodes) {
        const auto statement = [](int) { return kSlotSyncQuery; };
        for (const ServerQuery &query : op_.query_nodes(nodes, statement, kStatementTime)) {
            if (query.row(kSlotSyncColumns) == nullptr) {
                continue;
            }
            SlotSync server = read_slot_sync(*query.row(kSlotSyncColumns));
            if (query.node == primary_ && !server.standby) {
                active_.insert(active_.end(), server.active.begin(), server.active.end());
                servers_[primary_] = std::move(server);
            } else if (query.node != primary_ && server.standby && server.cluster == servers_.at(primary_).cluster) {
                servers_[query.node] = std::move(server);
            }
        }
    }

    void keep() {
        std::vector<SlotsOfNode> nodes;
        nodes.reserve(static_cast<size_t>(op_.node_count()));
        for (int node = 0; node < op_.node_count(); node++) {
            nodes.push_back({.node_slot = node_slot_name(op_.backend(node)),
                             .own_slot = servers_.contains(node) ? servers_.at(node).own_slot
                                                                 : last_answers(op_.shared, node)["own_slot"],
                             .use = use_of(node)});
        }
        const SlotSync &primary = servers_.at(primary_);
        const SlotNames awaited = decide_awaited_slots(primary.awaited, nodes, primary.commits_wait);
        set_awaited(primary_, awaited);
        for (const auto &[node, server] : servers_) {
            if (server.standby) {
                set_awaited(node,
                            decide_slots_after_promotion(server.awaited, nodes, static_cast<size_t>(node), awaited));
            }
            if (streams_from_primary(node) && server.copies_slots) {
                help_to_copy(node, server);
            }
        }
    }

    void remove_node_slots() {
        for (const auto &[node, server] : servers_) {
            SlotNames others = server.awaited;
            std::erase_if(others, is_node_slot);
            set_awaited(node, others);
        }
    }

    bool streams_from_primary(int node) const {
        const auto server = servers_.find(node);
        return server != servers_.end() && server->second.receives &&
               std::ranges::count(active_, server->second.own_slot) > 0;
    }

    SlotUse use_of(int node) const {
        if (node == primary_ || op_.backend(node).removed) {
            return node == primary_ ? SlotUse::primary : SlotUse::removed;
        }
        const NodeStatus status = op_.snapshot(node).status;
        if (node == rebuilt_ || op_.backend(node).tags.nofailover() ||
            (status != NodeStatus::up && status != NodeStatus::connecting)) {
            return SlotUse::absent;
        }
        if (streams_from_primary(node)) {
            return SlotUse::streams;
        }
        return servers_.contains(node) && servers_.at(node).receives ? SlotUse::absent : SlotUse::reconnects;
    }

    void set_awaited(int node, const SlotNames &names) {
        if (servers_.at(node).awaited == names || !servers_.at(node).may_alter || !may_change()) {
            return;
        }
        const std::string list = fmt::format("{}", fmt::join(names, ","));
        const Status set = alter_setting(op_, node, "synchronized_standby_slots", list);
        if (set) {
            log_at(LogLevel::info, "{}: set synchronized_standby_slots to \"{}\"", op_.name(node), list);
        }
        note(set ? reload_server(op_, node) : set);
    }

    void help_to_copy(int node, const SlotSync &standby) {
        if (!may_change()) {
            return;
        }
        if (standby.may_alter) {
            note(add_database_to_conninfo(op_, node));
        }
        // A former primary may have become a standby without an operation, for example at its next boot.
        drop_stale_failover_slots(op_, node, primary_);
        if (standby.has_temporary_copy) {
            log_snapshot(op_, primary_);
        }
    }

    bool may_change() { return !op_.reporter.must_stop() && op_.leads(); }
    void note(const Status &done) { result_ = result_ ? done : result_; }

    RunningOperation &op_;
    const int primary_;
    const int rebuilt_;
    std::map<int, SlotSync> servers_; // by node
    SlotNames active_;                // the slots that were in use on the primary in either of its answers
    Status result_ = Ok{};
};

} // namespace

Status keep_failover_slots(RunningOperation &op, int rebuilt) {
    return is_standby_cluster(op.config) ? Ok{} : FailoverSlots(op, rebuilt).run();
}

} // namespace pgbalancer
