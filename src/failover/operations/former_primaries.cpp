// former_primaries.cpp: makes a replaced primary that runs again read-only, for the clients that connect to it
// directly.
//
// The server is not stopped, because an operator may need its rows, and auto_recovery needs a server that answers. The
// setting is stored, so it also holds after a restart while pgbalancer is down. A recovery keeps the entry,
// so a round removes it from a standby, and so does a promotion.
#include "common/log.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "failover/conditions.h"
#include "failover/node_slots.h"
#include "failover/operations/steps.h"

namespace pgbalancer {

namespace {

constexpr const char *kReadOnlySetting = "default_transaction_read_only";
// PostgreSQL reads this as true. The spelling tells pgbalancer's entry from an operator's, also in the condition
// read_only.
constexpr std::string_view kOwnReadOnly = "tru";

// The setting does not reach a transaction that has begun. A commit that waits for a standby gets no success either.
constexpr const char *kEndWriters =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' "
    "AND pid <> pg_backend_pid() AND (backend_xid IS NOT NULL OR state = 'idle in transaction')";

// Of two lone pgbalancers, the second may have the outdated view.
bool manages_former_primaries(const SharedState &shared, const Config &config) {
    return wanted_synchronous_mode(config) != SynchronousMode::off && !is_standby_cluster(config) &&
           !shared.synchronous().status.read().is_second;
}

// Only the timeline proves which of two primaries was replaced.
bool is_replaced_primary(const NodeSnapshot &node) {
    return node.status == NodeStatus::quarantined && node.role == NodeRole::primary &&
           node.fault == NodeFault::older_timeline;
}

Status make_read_only(RunningOperation &op, int node, bool has_list) {
    Status done = alter_setting(op, node, kReadOnlySetting, std::string(kOwnReadOnly));
    // A client can override the setting, as by BEGIN READ WRITE. Its commit must then wait.
    if (done && !has_list && commit_holders(op.shared).needs_proof) {
        done = alter_setting(op, node, "synchronous_standby_names", std::string(kAwaitNoStandby));
    }
    done = done ? reload_server(op, node) : done;
    if (done) {
        log_at(LogLevel::warning, "{} was replaced, but runs as a primary; it is read-only until it is recovered",
               op.name(node));
    }
    return done ? op.execute(node, kEndWriters) : done;
}

Status make_writable(RunningOperation &op, int node) {
    const Status done = alter_setting(op, node, kReadOnlySetting, std::nullopt);
    return done ? reload_server(op, node) : done;
}

} // namespace

Status end_read_only(RunningOperation &op, int node) {
    const Result<AlteredValue> value = altered_value(op, node, kReadOnlySetting);
    return value && *value == kOwnReadOnly ? make_writable(op, node) : Ok{};
}

bool has_former_primaries(const SharedState &shared, const Config &config) {
    bool found = false;
    for (int node = 0; !found && node < shared.node_count(); node++) {
        const NodeSnapshot seen = current_snapshot(shared, node);
        found = seen.former_primary || is_replaced_primary(seen) || last_answers(shared, node)["read_only"] == "own";
    }
    return found && manages_former_primaries(shared, config);
}

Status keep_former_primaries_read_only(RunningOperation &op) {
    const int primary = op.operation.node;
    const auto statement = [](int) {
        return fmt::format("SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names'), setting, "
                           "setting ~* '^(on|t|y|1)' FROM (SELECT) one LEFT JOIN pg_file_settings ON name = '{}' "
                           "ORDER BY seqno DESC LIMIT 1",
                           kReadOnlySetting);
    };
    enum Column : uint8_t { kIsStandby, kList, kSetting, kIsReadOnly, kColumns };
    Status result = Ok{};
    for (const ServerQuery &query : op.query_nodes(reachable_nodes(op, primary), statement, kStatementTime)) {
        const int node = query.node;
        const bool is_replaced = is_replaced_primary(op.snapshot(node)) && !op.shared.in_maintenance() &&
                                 op.backend(node).allow_to_failover && op.backend(primary).allow_to_failover;
        const auto *row = query.row(kColumns);
        Status done = Ok{};
        if (op.reporter.must_stop() || !op.leads()) {
            break;
        }
        if (row == nullptr) {
            done =
                is_replaced && !query.answer ? make_error("{}: {}", op.name(node), query.answer.error().message) : done;
        } else if (node == primary || (*row)[kIsStandby] == "t") {
            done = (*row)[kSetting] == kOwnReadOnly ? make_writable(op, node) : done;
        } else if (is_replaced && (*row)[kIsReadOnly] != "t") {
            done = make_read_only(op, node, !(*row)[kList].empty());
        }
        result = result ? done : result;
    }
    return result;
}

} // namespace pgbalancer
