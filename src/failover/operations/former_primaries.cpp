#include "failover/former_primaries.h"

#include "common/log.h"
#include "config/other_site.h"
#include "failover/commit_holders.h"
#include "failover/conditions.h"
#include "failover/operations/steps.h"
#include "shm/node_report.h"

namespace pgbalancer {

namespace {

constexpr const char *kReadOnlySetting = "default_transaction_read_only";

// The setting does not reach a transaction that has begun. A commit that waits for a standby gets no success either.
constexpr const char *kEndWriters =
    "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' "
    "AND pid <> pg_backend_pid() AND (backend_xid IS NOT NULL OR state = 'idle in transaction')";

// After `attach --force`, the replaced primary can have the later timeline.
bool is_replaced_primary(const NodeSnapshot &node) {
    return node.role == NodeRole::primary && (node.fault == NodeFault::older_timeline ||
                                              (node.fault == NodeFault::second_primary && node.former_primary));
}

bool must_be_read_only(const RunningOperation &op, int node) {
    return is_replaced_primary(op.snapshot(node)) && wanted_synchronous_mode(op.config) != SynchronousMode::off &&
           !is_standby_cluster(op.config) && !op.shared.in_maintenance() && op.backend(node).allow_to_failover &&
           op.backend(op.operation.node).allow_to_failover;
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

Status update_setting(RunningOperation &op, const ServerQuery &query) {
    enum Column : uint8_t { kIsStandby, kList, kReadOnly, kColumns };
    const int node = query.node;
    const auto *row = query.row(kColumns);
    if (row == nullptr) {
        return query.answer || !must_be_read_only(op, node)
                   ? Status(Ok{})
                   : make_error("{}: {}", op.name(node), query.answer.error().message);
    }
    const bool is_own = (*row)[kReadOnly] == "own";
    if (node == op.operation.node || (*row)[kIsStandby] == "t") {
        return is_own ? make_writable(op, node) : Ok{};
    }
    const bool is_due = must_be_read_only(op, node) && !is_own && (*row)[kReadOnly] != "true";
    return is_due ? make_read_only(op, node, !(*row)[kList].empty()) : Ok{};
}

} // namespace

Status end_read_only(RunningOperation &op, int node) {
    const Result<AlteredValue> value = altered_value(op, node, kReadOnlySetting);
    return value && *value == kOwnReadOnly ? make_writable(op, node) : Ok{};
}

// Of two lone pgbalancers, the second may have the outdated view.
bool has_former_primaries(const SharedState &shared) {
    bool found = false;
    for (int node = 0; !found && node < shared.node_count(); node++) {
        const NodeSnapshot seen = current_snapshot(shared, node);
        found = seen.former_primary || is_replaced_primary(seen) || last_answers(shared, node)["read_only"] == "own";
    }
    return found && !shared.synchronous().status.read().is_second;
}

bool run_former_primaries_round(OperationContext context, bool has_failed) {
    const auto surroundings = real_surroundings(context);
    RunningOperation op(context, *surroundings);
    const auto statement = [](int) {
        return fmt::format("SELECT pg_is_in_recovery(), current_setting('synchronous_standby_names'), ({})",
                           kReadOnlyQuery);
    };
    bool is_done = true;
    for (const ServerQuery &query : op.query_nodes(reachable_nodes(op, op.operation.node), statement, kStatementTime)) {
        if (op.reporter.must_stop() || !op.leads() || is_becoming_standby(op.shared, query.node)) {
            continue;
        }
        if (const Status done = update_setting(op, query); !done) {
            log_at(has_failed ? LogLevel::debug : LogLevel::warning, "could not change {} of {}", kReadOnlySetting,
                   done.error().message);
            is_done = false;
        }
    }
    return is_done;
}

} // namespace pgbalancer
