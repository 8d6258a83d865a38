// open_transactions.cpp: waits for the transactions that delay a switchover or a restart, names them, and ends them.
#include "common/log.h"
#include "common/text.h"
#include "failover/operations/steps.h"

#include <algorithm>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kTransactionPoll = 10ms;
constexpr auto kHoldPoll = 1ms;          // short polling interval, because clients are waiting
constexpr auto kTrialHoldTime = 1000ms;  // enough for pgbalancers without open transactions to confirm a hold
constexpr auto kTerminateTime = 2000ms;  // for terminated processes to exit, and for the pgbalancers to notice that
constexpr size_t kNamedTransactions = 3; // an operation's outcome has a limited length

// An aborted transaction has no xact_start, but delays the operation like any other.
constexpr const char *kTransactionStart = "extract(epoch FROM coalesce(a.xact_start, a.state_change))";

// Each pgbalancer has connections of its own to the server, which show its address.
constexpr const char *kFromPgbalancerHost =
    "coalesce(host(a.client_addr), '') IN (SELECT coalesce(host(client_addr), '') FROM pg_stat_activity WHERE "
    "application_name LIKE 'pgbalancer %')";

// PostgreSQL does not say for which snapshot or buffer the replay waits, so every long reader counts.
// pg_blocking_pids() does not work for the startup process.
constexpr const char *kBlocksReplay =
    "EXISTS (SELECT FROM pg_stat_activity s WHERE s.backend_type = 'startup' AND (a.pid IN (SELECT held.pid "
    "FROM pg_locks held JOIN pg_locks wanted USING (database, relation) WHERE held.granted AND NOT wanted.granted AND "
    "wanted.pid = s.pid) OR s.wait_event IN ('RecoveryConflictSnapshot', 'BufferPin') AND "
    "a.backend_xmin IS NOT NULL AND a.xact_start < now() - interval '5 s'))";

// Returns the transactions that meet the SQL condition, oldest first. Returns none if the server does not show them.
Transactions query_transactions(RunningOperation &op, int node, const std::string &condition) {
    const auto rows = op.query(
        node, fmt::format("SELECT a.pid, {0}, a.usename, a.datname, round(extract(epoch FROM clock_timestamp()) - {0}) "
                          "FROM pg_stat_activity a WHERE a.backend_type = 'client backend' AND a.state <> 'idle' AND "
                          "{0} IS NOT NULL AND a.application_name NOT LIKE 'pgbalancer %' AND ({1}) ORDER BY 2",
                          kTransactionStart, condition));
    Transactions found;
    for (const auto &row : rows ? *rows : Rows()) {
        if (row.size() == 5) {
            found.push_back(
                {.pid = number_or_zero<int32_t>(row[0]),
                 .start = row[1],
                 .text = fmt::format("user {}, database {}, PID {}, open for {} s", row[2], row[3], row[0], row[4])});
        }
    }
    return found;
}

bool includes_transaction(const Transactions &transactions, const OpenTransaction &wanted) {
    return std::ranges::any_of(
        transactions, [&](const OpenTransaction &one) { return one.pid == wanted.pid && one.start == wanted.start; });
}

// Calls `visit` with the server's process ID and the slot of each connection that this pgbalancer has to the node.
template <class Visit> void for_each_server_process(const SharedState &shared, int node, Visit visit) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t index = 0; index < shared.used_slots(worker); index++) {
            const ConnectionSlotShm &slot = shared.connection(worker, static_cast<int>(index));
            ConnectionInfo info;
            ConnectionLease lease;
            if (slot.read(info, lease) && info.node == node) {
                visit(info.server_pid, slot);
            }
        }
    }
}

// Returns the SQL condition for the transactions that a hold waits for.
std::string of_pgbalancers(const RunningOperation &op, int node) {
    std::string pids = "0";
    for_each_server_process(op.shared, node, [&](int32_t pid, const auto &) { pids += fmt::format(",{}", pid); });
    return fmt::format("a.pid IN ({}) OR {}", pids, op.config.use_watchdog ? kFromPgbalancerHost : "false");
}

// Returns those of the pgbalancers' transactions that have lasted for switchover_drain_timeout.
Transactions query_overdue(RunningOperation &op, int node) {
    return query_transactions(op, node,
                              fmt::format("({}) AND 1000 * (extract(epoch FROM clock_timestamp()) - {}) >= {}",
                                          of_pgbalancers(op, node), kTransactionStart,
                                          op.config.switchover_drain_timeout.count()));
}

Transactions without(Transactions transactions, const Transactions &others) {
    std::erase_if(transactions, [&](const OpenTransaction &one) { return includes_transaction(others, one); });
    return transactions;
}

} // namespace

Transactions replay_blockers(RunningOperation &op, int standby) {
    return query_transactions(op, standby, kBlocksReplay);
}

std::string name_transactions(const RunningOperation &op, const Transactions &transactions) {
    std::string text;
    for (size_t i = 0; i < std::min(transactions.size(), kNamedTransactions); i++) {
        text += (i == 0 ? ": " : "; ") + transactions[i].text;
    }
    if (transactions.size() > kNamedTransactions) {
        text += fmt::format("; and {} more", transactions.size() - kNamedTransactions);
    }
    return text.empty() || op.terminate ? text : text + " (try again later, or end them with --terminate)";
}

size_t terminate_transactions(RunningOperation &op, int node, const Transactions &transactions) {
    size_t count = 0;
    for (const OpenTransaction &transaction : transactions) {
        if (op.reporter.must_stop()) {
            break;
        }
        // The process may serve another client's transaction by now.
        const auto ended = op.query(
            node, fmt::format("SELECT pg_terminate_backend(a.pid) FROM pg_stat_activity a WHERE a.pid = {} AND "
                              "{}::text = {}",
                              transaction.pid, kTransactionStart, sql_literal(transaction.start)));
        if (!ended) {
            log_at(LogLevel::warning, "could not end a transaction on {}", ended.error().message);
            break;
        }
        if (!ended->empty()) {
            log_at(LogLevel::warning, "ended a transaction on {}: {}", op.name(node), transaction.text);
            count++;
        }
    }
    return count;
}

std::string terminated_remark(size_t count) {
    return count == 0 ? "" : fmt::format("; {} {} ended", count, count == 1 ? "transaction was" : "transactions were");
}

Transactions TransactionDrain::query_open() const { return query_transactions(op_, node_, of_pgbalancers(op_, node_)); }

Error TransactionDrain::timeout_error(const Transactions &remaining) const {
    return make_error("transactions on {} did not end within switchover_drain_timeout{}", op_.name(node_),
                      name_transactions(op_, remaining));
}

Status TransactionDrain::await_old() {
    const auto began = monotonic_now();
    old_ = query_open();
    if (old_.empty()) {
        return Ok{};
    }
    op_.reporter.progress("waiting for old transactions, while clients continue");
    const auto have_ended = [&] {
        Transactions open = query_open();
        std::erase_if(open, [&](const OpenTransaction &one) { return !includes_transaction(old_, one); });
        old_ = std::move(open);
        return old_.empty() || op_.reporter.must_stop();
    };
    (void)op_.await(have_ended, op_.config.switchover_drain_timeout, kTransactionPoll);
    if (op_.reporter.must_stop()) {
        return Error{kStoppedEarly};
    }
    bool has_client = false;
    for_each_server_process(op_.shared, node_, [&](int32_t pid, const ConnectionSlotShm &slot) {
        ConnectionUse use;
        has_client = has_client || (std::ranges::count(old_, pid, &OpenTransaction::pid) > 0 && slot.read(use) &&
                                    std::chrono::milliseconds(use.seen_ms) > began);
    });
    return has_client && !terminates_ ? Status(timeout_error(old_)) : Ok{};
}

Status TransactionDrain::await_rest(const AwaitIdle &await_idle) {
    std::chrono::milliseconds time = op_.config.switchover_drain_timeout;
    if (terminates_ && !old_.empty()) {
        terminated_ += terminate_transactions(op_, node_, old_);
    } else if (!old_.empty() && time > kTrialHoldTime && !await_idle(kTrialHoldTime)) {
        time -= kTrialHoldTime;
        const Transactions open = query_open();
        if (!open.empty() && without(open, old_).empty()) {
            return timeout_error(open);
        }
    }
    bool is_idle = await_idle(time);
    Transactions overdue;
    if (!is_idle) {
        overdue = query_overdue(op_, node_);
        terminated_ += terminates_ ? terminate_transactions(op_, node_, overdue) : 0;
        // Work may pass the hold in the first half of that time (child/worker/stall_policy.h). It gets the whole
        // timeout too, unless an overdue transaction cancels the operation anyway. Those in `old_` may bypass
        // pgbalancer.
        const bool may_succeed = terminates_ || without(overdue, old_).empty();
        if (may_succeed && !without(query_open(), overdue).empty()) {
            is_idle = await_idle(op_.config.switchover_drain_timeout / 2);
        }
    }
    if (!is_idle && terminates_) {
        terminated_ += terminate_transactions(op_, node_, without(query_open(), overdue));
        is_idle = await_idle(kTerminateTime);
    }
    if (op_.reporter.must_stop()) {
        return Error{kStoppedEarly};
    }
    return is_idle ? Status(Ok{}) : timeout_error(query_open());
}

Status TransactionDrain::await_hold(HoldReason reason) {
    const auto is_over = [&] {
        return ((op_.shared.hold() & reason) != 0 && op_.shared.all_held()) || op_.reporter.must_stop();
    };
    return await_rest([&](std::chrono::milliseconds time) { return op_.await(is_over, time, kHoldPoll); });
}

} // namespace pgbalancer
