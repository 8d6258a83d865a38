// session_signals.cpp: pg_cancel_backend() and pg_terminate_backend() with a process id that pgbalancer has made up for
// a client.
//
// No server process has that id. The session asks the server whether its user may signal the target's role. The signal
// is then routed like a cancel request, and the statement is answered when the signal has arrived.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/lone_statement.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "sql/about_clients.h"

namespace pgbalancer {

namespace {

using Signal = Interception::Signal;

// How long check_signal() waits for a server connection when the role may signal the target anyway.
constexpr std::chrono::milliseconds kLongestWaitToCheck{1000};

// Answers to signal_question().
constexpr std::string_view kAllowed = "tt";
constexpr std::string_view kRoleDenied = "tf";

// Builds the query for whether the user may call the function and signal `role` (manual: Server Signaling Functions).
std::string signal_question(bool terminates, std::string_view role) {
    const std::string function = terminates ? "2096" : "2171"; // function OIDs from pg_proc.dat
    return "SELECT pg_catalog.has_function_privilege(" + function + R"sql(::pg_catalog.oid, 'EXECUTE'),
  EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname OPERATOR(pg_catalog.=) CURRENT_USER AND rolsuper)
  OR EXISTS (SELECT FROM pg_catalog.pg_roles WHERE NOT rolsuper
    AND (pg_catalog.pg_has_role(oid, 'USAGE') OR pg_catalog.pg_has_role('pg_signal_backend', 'USAGE'))
    AND rolname OPERATOR(pg_catalog.=) )sql" +
           unconverted_literal(role) + ")";
}

} // namespace

Session::Step Session::intercept_signal(const LoneStatement &lone, const BackendSignal &signal) {
    const std::optional<uint32_t> pid = signal.pid ? signal.pid : lone.integer_parameter(signal.cast);
    if (!pid || *pid < kLowestOwnPid || (signal.pid && lone.parameter)) {
        return Step::next;
    }
    if (const auto step = hinders_answer(lone, signal.column)) {
        return *step;
    }
    Interception &state = interception_of(lone);
    if (state.signal == Signal::done) {
        return answer_lone(lone, signal.column, nullptr);
    }
    const auto target = worker_.shared().find_client(*pid);
    if (!target) {
        // The target may be moving between workers, so look again. If it is still missing, the server answers.
        return std::exchange(state.looked_twice, true) ? Step::next : pause(kHandoverTime);
    }
    if (!state.checked) {
        return check_signal(signal, target->info.server_user.view());
    }
    if (*state.checked == kRoleDenied) {
        const Error denied{signal.terminates ? "permission denied to terminate process"
                                             : "permission denied to cancel query",
                           "42501"};
        return answer_lone(lone, signal.column, &denied);
    }
    if (*state.checked != kAllowed) {
        return Step::next; // the user may not call the function; the server reports that error
    }
    if (target->cancel_key == registration_.cancel_key() && !signal.terminates) {
        const Error cancelled{"canceling statement due to user request", "57014"};
        return answer_lone(lone, signal.column, &cancelled);
    }
    state.cancel_key = target->cancel_key;
    state.terminates = signal.terminates;
    // Send the signal from a timer, because it may resume another session of this worker, or end this session.
    state.timer.arm<&Session::send_signal>(worker_.loop(), std::chrono::microseconds(0), this);
    intake_.await(Wait::exchange);
    return Step::wait;
}

// Checks the privilege on the server. Applications cancel slow statements, which may hold all server connections. A
// role may always signal itself, and a superuser any role, so these skip the check if it would have to wait.
Session::Step Session::check_signal(const BackendSignal &signal, std::string_view role) {
    const bool may_anyway = role == pool_->user() || settings_.was_told("is_superuser", "on");
    if (server_ == nullptr && may_anyway && !settings_.has_role()) {
        const bool all_taken =
            worker_.counters().active_connections.load(std::memory_order_relaxed) >= worker_.shared().sizes().max_pool;
        if (all_taken || worker_.pools().bars(worker_.pools().primary())) {
            interception_->checked = kAllowed;
            return pause({});
        }
        if (!interception_->timer.pending()) {
            interception_->timer.arm<&Session::stop_waiting_to_check>(worker_.loop(), kLongestWaitToCheck, this);
        }
    }
    return check_at_server(signal_question(signal.terminates, role));
}

void Session::stop_waiting_to_check() {
    if (is_open() && waiting()) {
        worker_.pools().withdraw(*this);
        interception_->checked = kAllowed;
        resume(Wait::lease);
    }
}

void Session::send_signal() {
    if (is_open()) {
        interception_->signal = Signal::sent;
        worker_.route_cancel(*this, interception_->cancel_key, interception_->terminates);
    }
}

void Session::on_signal_done() {
    if (!interception_ || interception_->signal != Signal::sent) {
        return;
    }
    if (intake_.waits_for(Wait::exchange)) {
        interception_->signal = Signal::done;
        end_pause();
    } else {
        interception_->signal = Signal::unsent; // the server connection was lost, and perhaps the statement with it
    }
}

} // namespace pgbalancer
