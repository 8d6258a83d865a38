#include "failover/node_slots.h"

#include "common/log.h"
#include "common/text.h"
#include "failover/conditions.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"

#include <algorithm>
#include <map>

namespace pgbalancer {

namespace {

// One row for each node slot and each slot of another site, or one row without a slot.
constexpr std::string_view kNodeSlotsQuery =
    "SELECT s.system_identifier, pg_is_in_recovery(), current_setting('max_slot_wal_keep_size') <> '-1', "
    "current_setting('primary_slot_name'), "
    "(SELECT pg_last_wal_receive_lsn() - '0/0' FROM pg_stat_wal_receiver WHERE status = 'streaming'), "
    "c.checkpoint_lsn - '0/0', c.redo_lsn - '0/0', "
    "r.slot_name, r.active, r.restart_lsn - '0/0', r.wal_status = 'lost', coalesce(r.xmin, r.catalog_xmin) IS NOT NULL "
    "FROM pg_control_system() s CROSS JOIN pg_control_checkpoint() c LEFT JOIN pg_replication_slots r "
    "ON r.slot_type = 'physical' AND (starts_with(r.slot_name, '{}') OR starts_with(r.slot_name, '{}'))";
constexpr size_t kNodeSlotsColumns = 12;

struct NodeSlot {
    bool active = false;
    uint64_t lsn = 0;        // 0 = the slot keeps no WAL
    bool lost = false;       // it has exceeded max_slot_wal_keep_size
    bool keeps_rows = false; // by hot_standby_feedback
};

struct SlotServer {
    int node = -1;
    std::string cluster;
    bool standby = false;
    bool has_limit = false;
    std::string uses;          // primary_slot_name
    uint64_t received_lsn = 0; // 0 = not streaming
    uint64_t checkpoint_lsn = 0;
    uint64_t redo_lsn = 0;
    std::map<std::string, NodeSlot> slots = {};
};

SlotServer read_slot_server(int node, const Rows &rows) {
    const auto &first = rows.front();
    SlotServer server{.node = node,
                      .cluster = first[0],
                      .standby = first[1] == "t",
                      .has_limit = first[2] == "t",
                      .uses = first[3],
                      .received_lsn = number_or_zero<uint64_t>(first[4]),
                      .checkpoint_lsn = number_or_zero<uint64_t>(first[5]),
                      .redo_lsn = number_or_zero<uint64_t>(first[6])};
    for (const auto &row : rows) {
        if (!row[7].empty()) {
            const bool lost = row[10] == "t";
            server.slots[row[7]] = {.active = row[8] == "t",
                                    .lsn = lost ? 0 : number_or_zero<uint64_t>(row[9]),
                                    .lost = lost,
                                    .keeps_rows = row[11] == "t"};
        }
    }
    return server;
}

class NodeSlots {
  public:
    NodeSlots(RunningOperation &op, LogLevel error_level)
        : op_(op), is_on_(keeps_node_slots(op.config)), error_level_(error_level) {}

    SlotRound run() {
        if (!ask_servers()) {
            return SlotRound::failed;
        }
        const std::map<std::string, uint64_t> wanted = wanted_slots();
        bool any_left = !wanted.empty();
        for (SlotServer &server : servers_) {
            for (const auto &[name, slot] : server.slots) {
                if (!slot.active && !wanted.contains(name)) {
                    drop(server, name);
                }
                any_left = any_left || name.starts_with(kNodeSlotPrefix);
            }
            for (const auto &[name, lsn] : wanted) {
                keep(server, name, server.has_limit ? lsn : 0);
            }
            assign(server);
        }
        return any_left || result_ != SlotRound::settled ? result_ : SlotRound::removed;
    }

  private:
    const SlotServer &primary() const { return servers_.front(); } // or the standby leader
    bool follows(const SlotServer &server) const { return &server != &primary(); }

    // Finds the primary and its standbys. Returns false without the primary.
    bool ask_servers() {
        const std::vector<int> nodes = reachable_nodes(op_, op_.operation.node);
        const auto statement = [](int) { return fmt::format(kNodeSlotsQuery, kNodeSlotPrefix, kSiteSlotName); };
        for (const ServerQuery &query : op_.query_nodes(nodes, statement, kStatementTime)) {
            if (query.answer && !query.answer->empty() && query.answer->front().size() == kNodeSlotsColumns) {
                SlotServer server = read_slot_server(query.node, *query.answer);
                if (op_.snapshot(query.node).status == NodeStatus::quarantined) {
                    server.received_lsn = 0; // it may be a position in another history
                }
                const bool leads = server.standby == is_standby_cluster(op_.config);
                if (servers_.empty() ? leads : server.standby && server.cluster == primary().cluster) {
                    servers_.push_back(std::move(server));
                }
            }
            if (servers_.empty()) {
                log_at(error_level_, "use_slots: {}: {}", op_.name(query.node),
                       query.answer ? "the server has changed its role" : query.answer.error().message);
                return false;
            }
        }
        return true;
    }

    // Returns the slots that must exist, each with the oldest WAL position to keep, or 0 to keep none. After use_slots
    // is turned off, an absent standby keeps its slot, because it cannot stream without it.
    std::map<std::string, uint64_t> wanted_slots() const {
        std::map<std::string, uint64_t> wanted;
        for (int node = 0; node < op_.node_count(); node++) {
            const auto server = std::ranges::find(servers_, node, &SlotServer::node);
            if (op_.backend(node).removed || (!is_on_ && server != servers_.end())) {
                continue;
            }
            const std::string name = node_slot_name(op_.backend(node));
            const auto slot = primary().slots.find(name);
            const uint64_t needed = server != servers_.end() ? needed_by(*server) : 0;
            wanted[name] = needed == 0 && is_on_ && slot != primary().slots.end() ? slot->second.lsn : needed;
        }
        for (const auto &[name, slot] : primary().slots) {
            if (is_on_ && !primary().standby && name.starts_with(kSiteSlotName)) {
                wanted[name] = slot.lsn;
            }
        }
        return wanted;
    }

    // Returns 0 if the server's slot must stay where it is.
    uint64_t needed_by(const SlotServer &server) const {
        if (follows(server)) {
            return server.received_lsn;
        }
        const auto lacks_checkpoint = [&](const SlotServer &other) {
            return follows(other) && other.received_lsn != 0 && other.received_lsn <= server.checkpoint_lsn;
        };
        return std::ranges::any_of(servers_, lacks_checkpoint) ? 0 : server.redo_lsn;
    }

    void keep(SlotServer &server, const std::string &name, uint64_t lsn) {
        const auto found = server.slots.find(name);
        if (found == server.slots.end()) {
            if (is_on_ && server.has_limit) {
                create(server, name, lsn != 0);
            }
            return;
        }
        const NodeSlot &slot = found->second;
        if (slot.active) {
            return;
        }
        // Advancing a slot does not release its rows. A former primary's slots would hold back VACUUM for ever.
        if (slot.lost || (slot.lsn == 0) != (lsn == 0) || (slot.keeps_rows && (follows(server) || lsn > slot.lsn))) {
            if (drop(server, name)) {
                create(server, name, lsn != 0);
            }
        } else if (lsn > slot.lsn) {
            // A standby advances a slot no further than it has replayed, and no slot can go back.
            execute(server,
                    fmt::format("SELECT pg_replication_slot_advance(slot_name, target) FROM "
                                "pg_replication_slots, least('{:X}/{:X}'::pg_lsn, CASE WHEN pg_is_in_recovery() THEN "
                                "pg_last_wal_replay_lsn() END) target WHERE slot_name = {} AND restart_lsn < target",
                                lsn >> 32U, lsn & UINT32_MAX, sql_literal(name)));
        }
    }

    // Sets primary_slot_name. A slot that the operator has chosen stays. A base backup copies another node's slot name.
    void assign(const SlotServer &server) {
        if (!follows(server) && server.standby) {
            return; // see keep_site_slot()
        }
        const std::string own = node_slot_name(op_.backend(server.node));
        const std::string name = is_on_ && primary().slots.contains(own) ? own : "";
        const bool is_ours = server.uses.starts_with(kNodeSlotPrefix) ||
                             (server.uses.empty() && primary().has_limit && streams_from_primary(server));
        if (is_ours && server.uses != name &&
            change(server, "ALTER SYSTEM SET primary_slot_name = " + sql_literal(name),
                   fmt::format("set primary_slot_name to \"{}\"", name))) {
            execute(server, "SELECT pg_reload_conf()");
        }
    }

    bool streams_from_primary(const SlotServer &server) const {
        const Answers own = last_answers(op_.shared, server.node);
        Answers of_primary = last_answers(op_.shared, primary().node);
        return server.received_lsn != 0 && own.contains("standby_name") && !of_primary["sender_names"].empty() &&
               !is_cascading(own, of_primary);
    }

    void create(SlotServer &server, const std::string &name, bool keeps_wal) {
        if (change(server,
                   fmt::format("SELECT pg_create_physical_replication_slot({}, {})", sql_literal(name), keeps_wal),
                   fmt::format("created the replication slot \"{}\"", name))) {
            server.slots[name] = {};
        }
    }

    bool drop(const SlotServer &server, const std::string &name) {
        return change(server, fmt::format("SELECT pg_drop_replication_slot({})", sql_literal(name)),
                      fmt::format("dropped the replication slot \"{}\"", name));
    }

    bool change(const SlotServer &server, const std::string &statement, const std::string &what) {
        if (!execute(server, statement)) {
            return false;
        }
        log_at(LogLevel::info, "{}: {}", op_.name(server.node), what);
        result_ = result_ == SlotRound::failed ? result_ : SlotRound::changed;
        return true;
    }

    bool execute(const SlotServer &server, const std::string &statement) {
        if (op_.reporter.must_stop() || !op_.leads()) {
            return false;
        }
        const Status done = op_.execute(server.node, statement);
        if (!done && done.error().sqlstate != "55006") { // object_in_use: the slot's standby has just connected
            log_at(error_level_, "use_slots: {}", done.error().message);
            result_ = SlotRound::failed;
        }
        return static_cast<bool>(done);
    }

    RunningOperation &op_;
    const bool is_on_;
    const LogLevel error_level_;
    std::vector<SlotServer> servers_; // the primary first
    SlotRound result_ = SlotRound::settled;
};

} // namespace

std::vector<int> reachable_nodes(const RunningOperation &op, int primary) {
    std::vector<int> nodes = {primary};
    for (int node = 0; node < op.node_count(); node++) {
        const NodeSnapshot seen = op.snapshot(node);
        if (node != primary && seen.status != NodeStatus::removed && seen.status != NodeStatus::down &&
            !seen.many_servers) {
            nodes.push_back(node);
        }
    }
    return nodes;
}

SlotRound run_slot_round(OperationContext context, SlotRound previous, bool has_slots) {
    const auto surroundings = real_surroundings(context);
    RunningOperation op(context, *surroundings);
    const LogLevel error_level = previous == SlotRound::failed ? LogLevel::debug : LogLevel::warning;
    // A former primary may still have the other site's slot.
    SlotRound result =
        has_slots || is_standby_cluster(op.config) ? NodeSlots(op, error_level).run() : SlotRound::removed;
    if (const Status kept = has_slots ? keep_failover_slots(op) : Ok{}; !kept) {
        log_at(error_level, "use_slots: {}", kept.error().message);
        result = SlotRound::failed;
    }
    if (const Status kept = is_standby_cluster(op.config) ? keep_site_slot(op, op.operation.node) : Ok{}; !kept) {
        log_at(error_level, "the standby leader has no replication slot at the other site: {}", kept.error().message);
        result = SlotRound::failed;
    }
    for (const int node : standbys_to_name(last_answers(op.shared, op.config))) {
        if (const Status named = name_standby(op, node); !named) {
            log_at(error_level, "synchronous_mode could not name a standby: {}", named.error().message);
            result = SlotRound::failed;
        }
    }
    if (const Status passed = pass_on_replication_password(op); !passed) {
        log_at(error_level, "could not write replication_password into primary_conninfo: {}", passed.error().message);
        result = SlotRound::failed;
    }
    return result;
}

std::string node_slot_on(RunningOperation &op, int node, int source) {
    if (!keeps_node_slots(op.config)) {
        return {};
    }
    const auto row = op.query_row(source, "SELECT slot_name FROM pg_catalog.pg_replication_slots WHERE slot_name = " +
                                              sql_literal(node_slot_name(op.backend(node))));
    return row ? row->front() : "";
}

} // namespace pgbalancer
