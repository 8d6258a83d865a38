#include "main/requests/request_handler.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "main/nodes/cluster_report.h"
#include "main/operations/parameter_keeper.h"
#include "main/requests/watchdog_client.h"
#include "shm/names.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <fmt/core.h>
#include <string>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kPollInterval = 10ms;
// The longest that a detach waits before answering, unless it is `wait_until_detached`. Most transactions are shorter,
// so the answer is usually "detached".
constexpr auto kDetachTimeout = 500ms;
// Shortest time limit of a pause: workers need a moment to report that no transaction is running.
constexpr std::chrono::nanoseconds kMinPauseTimeout = 100ms;
// How long a reconnect waits for idle connections to close. A worker notices the request within 0.1 s.
constexpr auto kReconnectTimeout = 1000ms;
// How long an answer waits for a canceled operation to end.
constexpr auto kCancelTimeout = 10s;
// The longest that an attach waits for the health checks of a server that has just started, or for the members.
constexpr auto kAttachTimeout = 7s;

bool is_about_node(RequestKind kind) {
    switch (kind) {
    case RequestKind::attach:
    case RequestKind::detach:
    case RequestKind::set_weight:
    case RequestKind::promote:
    case RequestKind::recover:
    case RequestKind::enable:
    case RequestKind::hand_over:
    case RequestKind::restart: return true;
    default: return false;
    }
}

// These requests may cancel a running recovery, and are tried again when that has ended.
bool may_cancel_recovery(RequestKind kind) {
    return kind == RequestKind::promote || kind == RequestKind::recover || kind == RequestKind::hand_over ||
           kind == RequestKind::take_over;
}

Operations::Consent consent_of(const RequestBody &request) {
    return {.force = request.force, .terminate = request.terminate, .asks_first = request.asks_first};
}

// Checks the body's size and its bool fields. Copying a byte other than 0 or 1 into a bool is undefined behaviour.
template <class Body> bool has_request_at(const ControlMessage &message, size_t offset) {
    const auto is_bool = [&](size_t field) { return std::to_integer<unsigned>(message.body[offset + field]) <= 1; };
    return message.body.size() == sizeof(Body) && is_bool(offsetof(RequestBody, force)) &&
           is_bool(offsetof(RequestBody, wait_until_detached)) && is_bool(offsetof(RequestBody, terminate)) &&
           is_bool(offsetof(RequestBody, asks_first));
}

// The server connections that were opened before an operator's reconnect request, and are still open.
struct OldConnections {
    int idle = 0;   // closed as soon as their worker sees the request
    int active = 0; // closed when their transactions end
    int pinned = 0; // closed when their pinned sessions release them

    int total() const { return idle + active + pinned; }
};

// Counts the server connections to `node` (-1 = any node) that were opened before the wall-clock time `before_us`.
OldConnections old_connections(const SharedState &shared, int node, int64_t before_us) {
    OldConnections former;
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.used_slots(worker); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (!shared.connection(worker, static_cast<int>(slot)).read(info, lease) ||
                info.create_time_us >= before_us || (node >= 0 && info.node != node)) {
                continue;
            }
            switch (lease.state) {
            case ConnectionState::active: former.active++; break;
            case ConnectionState::pinned: former.pinned++; break;
            default: former.idle++; break;
            }
        }
    }
    return former;
}

// Builds the answer for the operator. `before` is the number of server connections at the time of the request.
std::string reconnection_text(int before, const OldConnections &left) {
    if (before == 0) {
        return "there were no server connections to close";
    }
    std::string text = fmt::format("server connections closed: {}", before - left.total());
    const auto add = [&text](int number, const char *when) {
        text += number == 0 ? "" : fmt::format("; still to be closed: {}{}", number, when);
    };
    add(left.idle, " shortly");
    add(left.active, " when their transactions end");
    add(left.pinned, " when their pinned sessions end or release them");
    return text;
}

bool is_report(RequestKind kind) {
    return kind == RequestKind::show_nodes || kind == RequestKind::show_history ||
           kind == RequestKind::show_operations || kind == RequestKind::show_forecast ||
           kind == RequestKind::show_schedules;
}

// How long an answer waits for all pgbalancers to apply the change. A lost peer delays it by two seconds at most, but a
// live peer may have trouble applying the change.
constexpr std::chrono::microseconds kAgreementTimeout = 15s;

} // namespace

void RequestHandler::answer(Requester &requester, uint64_t tag, const Outcome &outcome, int text) {
    AnswerBody body{};
    body.tag = tag;
    body.code = outcome.code;
    body.operation = outcome.operation;
    body.former_weight = outcome.former_weight;
    body.schedule = outcome.schedule;
    body.not_stored = outcome.not_stored;
    shortened(outcome.message, sizeof body.message - 1).copy(body.message, sizeof body.message - 1);
    if (!requester.take_answer(body, text)) {
        log_at(LogLevel::info, "could not deliver the answer to a request: {}", body.message);
    }
}

std::optional<RequestBody> RequestHandler::read(const ControlMessage &message) {
    const bool good = message.type == ControlType::request && has_request_at<RequestBody>(message, 0);
    return good ? message.body_as<RequestBody>() : std::nullopt;
}

std::optional<PeerRequestBody> RequestHandler::read_forwarded(const ControlMessage &message) {
    const bool good = message.type == ControlType::leader_request &&
                      has_request_at<PeerRequestBody>(message, offsetof(PeerRequestBody, request));
    return good ? message.body_as<PeerRequestBody>() : std::nullopt;
}

void RequestHandler::find_nodes(RequestBody &request, const NodeTable &nodes) {
    for (int32_t *node : {&request.node, &request.leader}) {
        // An unknown node number must become an invalid index, not -1, which means "any node".
        if (*node != -1 && !is_about_peers(request.kind)) {
            const int index = nodes.find_id(NodeNumber{*node});
            *node = index < 0 ? nodes.size() : index;
        }
    }
}

void RequestHandler::handle(const RequestBody &request, const UniqueFd &text, Requester &from) {
    if (is_report(request.kind)) {
        show(request, from);
        return;
    }
    if (is_about_upgrade(request.kind)) {
        const auto [code, message] = service_.on_upgrade_request(request);
        answer(from, request.tag, {.code = code, .message = message});
        return;
    }
    if (request.kind == RequestKind::change_credential && watchdog_ != nullptr) {
        watchdog_->credentials().ask(request, text, from);
        return;
    }
    if (is_for_leader(request.kind)) {
        watchdog_->leader_requests().ask(request, text, from);
        return;
    }
    if (const auto outcome = execute(request, text, from)) {
        conclude(from, request.tag, *outcome);
    }
}

void RequestHandler::forget(const Requester &gone) {
    std::erase_if(waiting_, [&gone](const Waiting &waiting) { return waiting.requester == &gone; });
    std::erase_if(awaiting_agreement_, [&gone](const AwaitedAgreement &request) { return request.requester == &gone; });
    if (parameters_ != nullptr) {
        parameters_->forget(gone);
    }
    if (watchdog_ != nullptr) {
        watchdog_->leader_requests().forget(gone);
        watchdog_->credentials().forget(gone);
    }
}

std::optional<RequestHandler::Outcome> RequestHandler::execute(const RequestBody &request, const UniqueFd &text,
                                                               Requester &from) {
    // resume is allowed during a shutdown, so that paused sessions can still finish.
    if (service_.stopping() && request.kind != RequestKind::stop && request.kind != RequestKind::resume) {
        return unavailable("pgbalancer is shutting down");
    }
    // The last check may be from before the server's start.
    if (request.kind == RequestKind::attach && request.node >= 0 && request.node < nodes_.size() &&
        !nodes_.can_judge(request.node, wall_now_us())) {
        wait({.requester = &from,
              .tag = request.tag,
              .kind = request.kind,
              .node = request.node,
              .deadline = monotonic_now() + kAttachTimeout,
              .asked_us = wall_now_us(),
              .request = request});
        service_.suspect(request.node);
        return std::nullopt;
    }
    if (is_about_node(request.kind)) {
        return execute_on_node(request, from);
    }
    switch (request.kind) {
    case RequestKind::pause: return pause(request, from);
    case RequestKind::resume: return resume();
    case RequestKind::reconnect: return reconnect(request, from);
    case RequestKind::begin_maintenance: return set_maintenance(true);
    case RequestKind::end_maintenance: return set_maintenance(false);
    case RequestKind::show_maintenance: return Outcome{.message = maintenance_text(shared_)};
    case RequestKind::unschedule: return save_schedules(scheduler_.remove(request.schedule));
    case RequestKind::cancel_operation: return cancel(request, from);
    case RequestKind::take_over: return begin_or_wait(request, from, monotonic_now() + kCancelTimeout);
    case RequestKind::follow_site: return follow_site(request, text);
    case RequestKind::reload:
    case RequestKind::set:
    case RequestKind::configure: return reload(request, text, from);
    case RequestKind::change_parameters:
    case RequestKind::ask_servers:
        if (parameters_ == nullptr) {
            return invalid("unknown request");
        }
        parameters_->ask(request, text, from);
        return std::nullopt;
    case RequestKind::reopen_logs: {
        const Status done = service_.reopen_logs();
        return done ? Outcome{.message = "log files were reopened"} : unavailable(done.error().message);
    }
    case RequestKind::stop:
        if (request.mode > ShutDownMode::wait_for_servers) {
            return invalid("unknown stop mode");
        }
        // Answer first, because the shutdown may end the requester's connection.
        answer(from, request.tag, {.message = "pgbalancer is shutting down"});
        service_.stop(request.mode);
        return std::nullopt;
    case RequestKind::share_credentials:
        if (watchdog_ != nullptr) {
            const auto [code, message, serial] = watchdog_->credentials().take(text);
            return Outcome{.code = code, .message = message, .operation = static_cast<uint64_t>(serial)};
        }
        [[fallthrough]];
    case RequestKind::transfer_lead:
    case RequestKind::remove_peer: // with use_watchdog, the watchdog answers these
        return conflict("this request needs the watchdog, but use_watchdog is off");
    default: return invalid("unknown request");
    }
}

// ---- Nodes ----

std::optional<RequestHandler::Outcome> RequestHandler::execute_on_node(const RequestBody &request, Requester &from) {
    const bool any = request.kind == RequestKind::promote && request.node == -1;
    if (!any && (request.node < 0 || request.node >= nodes_.size())) {
        return invalid("no such node");
    }
    Outcome outcome;
    NodeAnswer result;
    switch (request.kind) {
    case RequestKind::attach:
    case RequestKind::enable:
        // Do not attach an old primary while it is being replaced: writes sent to it would be lost.
        if (NodeSnapshot node; operations_.moves_primary() && shared_.read_node(request.node, node) &&
                               node.role == NodeRole::primary && node.status != NodeStatus::up) {
            return conflict("a failover or switchover is in progress: attach the node afterwards");
        }
        result = request.kind == RequestKind::enable ? nodes_.enable(request.node)
                                                     : nodes_.attach(request.node, request.force, request.asks_first);
        break;
    case RequestKind::detach:
        if (operations_.moves_primary()) {
            return conflict("a failover or switchover is in progress: detach the node afterwards");
        }
        group_->begin_hold();
        result = nodes_.detach(request.node, std::chrono::seconds(request.seconds), request.force);
        break;
    case RequestKind::set_weight:
        result = nodes_.set_weight(request.node, request.weight, outcome.former_weight);
        break;
    default: return begin_or_wait(request, from, monotonic_now() + kCancelTimeout);
    }
    service_.on_nodes_changed();
    outcome.code = result.code;
    outcome.message = std::move(result.message);
    const Waiting drained{.requester = &from,
                          .tag = request.tag,
                          .kind = request.kind,
                          .node = request.node,
                          .deadline = request.wait_until_detached ? 0ns : monotonic_now() + kDetachTimeout};
    if (request.kind == RequestKind::detach && outcome.code == AnswerCode::done && !outcome_of(drained)) {
        wait(drained);
        return std::nullopt;
    }
    // A new primary takes effect only when all pgbalancers have held their writes, and the next request may need it.
    if (request.kind == RequestKind::attach && outcome.code == AnswerCode::done && is_becoming_primary(request.node)) {
        wait({.requester = &from,
              .tag = request.tag,
              .kind = request.kind,
              .node = request.node,
              .deadline = monotonic_now() + kAttachTimeout,
              .result = std::move(outcome.message)});
        return std::nullopt;
    }
    outcome.is_lasting = true;
    return request.kind == RequestKind::detach ? with_stop_warnings(std::move(outcome), request.node) : outcome;
}

bool RequestHandler::is_becoming_primary(int node) const {
    return watchdog_ != nullptr && nodes_.cluster().nominee() == node && nodes_.agreed_primary() != node;
}

RequestHandler::Outcome RequestHandler::with_stop_warnings(Outcome outcome, int node) const {
    const std::string warnings = outcome.code == AnswerCode::done ? service_.stop_warnings(node) : "";
    outcome.message += warnings.empty() ? "" : "; warning: " + warnings;
    return outcome;
}

void RequestHandler::warn_not_stored(Outcome &outcome) const {
    if (outcome.code == AnswerCode::done && outcome.is_lasting) {
        const std::string error = shared_.storage_error();
        outcome.message += fmt::format("; the change is in effect, but could not be saved in work_dir ({}), and is "
                                       "lost if pgbalancer restarts before it is saved",
                                       error.empty() ? shared_.state_file_problem() : error);
        outcome.not_stored = true;
    }
}

// ---- Operations ----

// See may_cancel_recovery().
std::optional<RequestHandler::Outcome> RequestHandler::begin_or_wait(const RequestBody &request, Requester &from,
                                                                     std::chrono::nanoseconds deadline) {
    Outcome outcome = begin(request);
    if (outcome.code != AnswerCode::incomplete) {
        return outcome;
    }
    if (monotonic_now() >= deadline) {
        return conflict(outcome.message + "; try again");
    }
    wait({.requester = &from,
          .tag = request.tag,
          .kind = request.kind,
          .node = request.node,
          .deadline = deadline,
          .request = request});
    return std::nullopt;
}

// Starts a promotion, recovery or restart, or schedules it if the request has a start time.
RequestHandler::Outcome RequestHandler::begin(const RequestBody &request) {
    if (request.kind == RequestKind::promote && request.leader != -1 && request.leader != nodes_.primary()) {
        return conflict("the node to switch over from is not the primary");
    }
    if (request.conditions.role > NodeRole::standby) {
        return invalid("the role must be primary or standby");
    }
    if (request.at_us != 0 && (request.kind == RequestKind::promote || request.kind == RequestKind::restart)) {
        return save_schedules(scheduler_.add(request));
    }
    const Operations::Consent consent = consent_of(request);
    const Operations::StartResult begun =
        request.kind == RequestKind::promote     ? operations_.promote(request.node, consent)
        : request.kind == RequestKind::take_over ? operations_.take_over_site(consent)
        : request.kind == RequestKind::hand_over ? operations_.hand_over(request.node)
        : request.kind == RequestKind::recover ? operations_.recover(request.node, consent)
                                               : operations_.restart({.node = request.node,
                                                                      .force = request.force,
                                                                      .conditions = request.conditions,
                                                                      .timeout = std::chrono::seconds(request.seconds),
                                                                      .terminate = request.terminate});
    return store_start(begun);
}

RequestHandler::Outcome RequestHandler::follow_site(const RequestBody &request, const UniqueFd &text) {
    const Result<std::string> servers = read_sealed_text(text);
    if (!servers) {
        return invalid(servers.error().message);
    }
    const Outcome outcome = store_start(operations_.follow_site(*servers, consent_of(request)));
    return outcome.code == AnswerCode::incomplete ? conflict(outcome.message + "; try again") : outcome;
}

RequestHandler::Outcome RequestHandler::store_start(const Operations::StartResult &begun) {
    if (begun.code == AnswerCode::begun) {
        service_.on_nodes_changed();
    }
    return {.code = begun.code, .message = begun.message, .operation = begun.id};
}

std::optional<RequestHandler::Outcome> RequestHandler::cancel(RequestBody request, Requester &from) {
    const Operations::StartResult result = operations_.cancel(request.schedule, request.force);
    service_.on_nodes_changed();
    if (result.code != AnswerCode::begun) {
        return Outcome{.code = result.code, .message = result.message, .operation = result.id};
    }
    request.schedule = result.id;
    wait({.requester = &from,
          .tag = request.tag,
          .kind = request.kind,
          .node = -1,
          .deadline = monotonic_now() + kCancelTimeout,
          .request = request});
    return std::nullopt;
}

// Saves the changed schedules, and then converts the scheduler's answer.
RequestHandler::Outcome RequestHandler::save_schedules(const Scheduler::Answer &result) const {
    service_.on_nodes_changed();
    return {.code = result.code, .message = result.message, .schedule = result.schedule, .is_lasting = true};
}

// ---- Pausing ----

std::optional<RequestHandler::Outcome> RequestHandler::pause(const RequestBody &request, Requester &from) {
    if ((shared_.hold() & kHoldPause) == 0) {
        group_->begin_hold();
        shared_.set_hold(kHoldPause, true);
        paused_at_ = monotonic_now();
        paused_since_us_ = wall_now_us();
        log_at(LogLevel::notice, "paused: new transactions wait");
        record(EventType::paused, 0us);
    }
    const Waiting held{.requester = &from,
                       .tag = request.tag,
                       .kind = request.kind,
                       .node = -1,
                       .deadline = monotonic_now() + std::max<std::chrono::nanoseconds>(
                                                         std::chrono::seconds(request.seconds), kMinPauseTimeout),
                       .asked_to_wait = request.seconds > 0};
    if (auto outcome = outcome_of(held)) {
        return outcome;
    }
    wait(held);
    return std::nullopt;
}

RequestHandler::Outcome RequestHandler::resume() {
    if ((shared_.hold() & kHoldPause) == 0) {
        return {.message = "not paused"};
    }
    shared_.set_hold(kHoldPause, false);
    log_at(LogLevel::notice, "resumed");
    paused_since_us_ = 0;
    record(EventType::resumed, std::chrono::duration_cast<std::chrono::microseconds>(monotonic_now() - paused_at_));
    return {.message = "resumed"};
}

RequestHandler::Outcome RequestHandler::set_maintenance(bool on) {
    if (maintenance_.set(on)) {
        service_.on_nodes_changed(); // starts any operation that maintenance mode held back
    }
    const bool continues = on && operations_.moves_primary();
    return {.message = maintenance_text(shared_) +
                       (continues ? "; the failover or switchover in progress will still finish" : ""),
            .is_lasting = true};
}

void RequestHandler::record(EventType type, std::chrono::microseconds duration) const {
    Event event = new_event(type);
    event.epoch = nodes_.cluster().epoch;
    event.duration_us = duration.count();
    shared_.append_event(event);
}

// ---- New server connections ----

std::optional<RequestHandler::Outcome> RequestHandler::reconnect(const RequestBody &request, Requester &from) {
    if (request.node < -1 || request.node >= nodes_.size()) {
        return invalid("no such node");
    }
    const int64_t now_us = wall_now_us();
    const int before = old_connections(shared_, request.node, now_us).total();
    shared_.renew(Renewal::node, request.node < 0 ? SharedState::kAllNames : SharedState::node_key(request.node));
    wait({.requester = &from,
          .tag = request.tag,
          .kind = request.kind,
          .node = request.node,
          .deadline = monotonic_now() + kReconnectTimeout,
          .asked_us = now_us,
          .connections = before});
    return std::nullopt;
}

// ---- The configuration ----

std::optional<RequestHandler::Outcome> RequestHandler::reload(const RequestBody &request, const UniqueFd &text,
                                                              Requester &from) {
    std::string changes;
    if (request.kind != RequestKind::reload) {
        auto read = read_sealed_text(text);
        if (!read) {
            return invalid(read.error().message);
        }
        changes = std::move(*read);
    }
    waiting_.push_back({.requester = &from,
                        .tag = request.tag,
                        .kind = RequestKind::reload,
                        .node = -1,
                        .deadline = 0ns,
                        .configures = request.kind == RequestKind::configure});
    const Status begun = request.kind == RequestKind::set ? service_.set(changes) : service_.reload(changes);
    if (begun) {
        return std::nullopt;
    }
    std::erase_if(waiting_,
                  [&](const Waiting &waiting) { return waiting.requester == &from && waiting.tag == request.tag; });
    return invalid(begun.error().message);
}

void RequestHandler::on_reloaded(const ReloadProblems &gaps) {
    const auto reloads = std::stable_partition(
        waiting_.begin(), waiting_.end(), [](const Waiting &waiting) { return waiting.kind != RequestKind::reload; });
    const std::vector<Waiting> done(reloads, waiting_.end());
    waiting_.erase(reloads, waiting_.end());
    Outcome outcome{.message = "the configuration is in effect in every process"};
    if (!gaps.outdated.empty()) {
        outcome = unavailable(
            fmt::format("the previous configuration is still in use in {}; see the log for the reason", gaps.outdated));
    } else if (!gaps.unusable.empty()) {
        outcome = invalid(gaps.unusable +
                          "; the previous contents of this file stay in use, and all other changes were applied");
    }
    if (!gaps.missing.empty()) {
        outcome.message += "; " + gaps.missing;
    }
    // Pending parameters come last, because a long message is truncated.
    for (const std::string &name : gaps.pending) {
        outcome.message +=
            (&name == gaps.pending.data() ? ", except for parameters that need a restart: " : ", ") + name;
    }
    if (!gaps.pending.empty() && gaps.can_renew) {
        outcome.message += "; \"pgbalancer upgrade --renew\" applies them without disconnecting clients";
    }
    for (const Waiting &waiting : done) {
        outcome.is_lasting = waiting.configures;
        conclude(*waiting.requester, waiting.tag, outcome, waiting.configures);
    }
}

// ---- Waiting for workers ----

void RequestHandler::wait(Waiting waiting) {
    waiting_.push_back(std::move(waiting));
    if (!poll_timer_.pending()) {
        poll_timer_.arm<&RequestHandler::poll_waiting>(loop_, kPollInterval, this);
    }
}

// Returns the answer to a waiting request, or nullopt to keep waiting. A request that another has undone is a conflict.
std::optional<RequestHandler::Outcome> RequestHandler::outcome_of(const Waiting &waiting) const {
    const bool late = waiting.deadline != 0ns && monotonic_now() >= waiting.deadline;
    if (!waiting.result.empty()) {
        return late || !is_becoming_primary(waiting.node) ? std::optional(Outcome{.message = waiting.result})
                                                          : std::nullopt;
    }
    if (waiting.kind == RequestKind::pause) {
        if (service_.stopping()) {
            return unavailable("pgbalancer is shutting down");
        }
        if ((shared_.hold() & kHoldPause) == 0) {
            return conflict("not paused: another request resumed pgbalancer in the meantime");
        }
        if (shared_.all_held()) {
            return Outcome{.message = "paused: no transaction is running"};
        }
        return late ? std::optional(
                          Outcome{.code = waiting.asked_to_wait ? AnswerCode::incomplete : AnswerCode::done,
                                  .message = "paused: new transactions wait, but some transactions are still running"})
                    : std::nullopt;
    }
    if (waiting.kind == RequestKind::cancel_operation) {
        const Operations::StartResult result = operations_.cancel_outcome(waiting.request.schedule);
        return result.code != AnswerCode::incomplete || late
                   ? std::optional(Outcome{.code = result.code, .message = result.message, .operation = result.id})
                   : std::nullopt;
    }
    if (may_cancel_recovery(waiting.kind)) { // poll_waiting() tries the request again
        return late || !operations_.runs_recovery() ? std::optional(Outcome{}) : std::nullopt;
    }
    if (waiting.kind == RequestKind::attach) { // likewise
        return late || nodes_.can_judge(waiting.node, waiting.asked_us) ? std::optional(Outcome{}) : std::nullopt;
    }
    if (waiting.kind == RequestKind::reconnect) {
        const OldConnections left = old_connections(shared_, waiting.node, waiting.asked_us);
        return left.idle == 0 || late ? std::optional(Outcome{.message = reconnection_text(waiting.connections, left)})
                                      : std::nullopt;
    }
    NodeSnapshot node;
    if (!shared_.read_node(waiting.node, node)) {
        return std::nullopt;
    }
    const bool drains_elsewhere = node.status == NodeStatus::detached && !shared_.peers_comply();
    if ((node.status == NodeStatus::draining || drains_elsewhere) && !late) {
        return std::nullopt;
    }
    const std::string now = fmt::format("node {} is {}{}", node.id, name_of(node.status),
                                        drains_elsewhere ? "; other pgbalancers are still draining the node" : "");
    if (node.status != NodeStatus::draining && node.status != NodeStatus::detached) {
        return conflict(fmt::format("{}, because another request interrupted the drain", now));
    }
    return with_stop_warnings({.message = now, .is_lasting = true}, waiting.node);
}

void RequestHandler::poll_waiting() {
    std::vector<std::pair<Waiting, Outcome>> done;
    std::erase_if(waiting_, [&](const Waiting &waiting) {
        const auto outcome = waiting.kind == RequestKind::reload ? std::nullopt : outcome_of(waiting);
        if (outcome) {
            done.emplace_back(waiting, *outcome);
        }
        return outcome.has_value();
    });
    if (std::ranges::any_of(waiting_, [](const Waiting &waiting) { return waiting.kind != RequestKind::reload; })) {
        poll_timer_.arm<&RequestHandler::poll_waiting>(loop_, kPollInterval, this);
    }
    for (const auto &[waiting, outcome] : done) {
        const bool was_postponed =
            may_cancel_recovery(waiting.kind) || (waiting.kind == RequestKind::attach && waiting.result.empty());
        const std::optional<Outcome> now = !was_postponed ? outcome
                                           : is_for_leader(waiting.kind)
                                               ? unavailable("this pgbalancer is no longer the leader; try again")
                                           : waiting.kind == RequestKind::attach
                                               ? execute_on_node(waiting.request, *waiting.requester)
                                               : begin_or_wait(waiting.request, *waiting.requester, waiting.deadline);
        if (now) {
            conclude(*waiting.requester, waiting.tag, *now);
        }
    }
}

// ---- Reports ----

void RequestHandler::show(const RequestBody &request, Requester &from) const {
    if (request.kind == RequestKind::show_operations && request.schedule != 0) {
        Operation operation; // an unknown operation counts as running: another pgbalancer may just have started it
        const bool ended =
            shared_.read_operation(request.schedule, operation) && operation.state != OperationState::running;
        answer(from, request.tag,
               {.code = !ended                                         ? AnswerCode::begun
                        : operation.state == OperationState::succeeded ? AnswerCode::done
                                                                       : AnswerCode::unavailable,
                .message = fmt::format("{} {}: {}", name_of(operation.kind), name_of(operation.state),
                                       operation.message.view()),
                .operation = request.schedule});
        return;
    }
    const std::string report = request.kind == RequestKind::show_nodes       ? report_nodes(shared_)
                               : request.kind == RequestKind::show_history   ? report_history(shared_)
                               : request.kind == RequestKind::show_forecast  ? operations_.forecast()
                               : request.kind == RequestKind::show_schedules ? report_schedules(shared_)
                                                                             : report_operations(shared_);
    const auto sealed = seal_text(report);
    if (!sealed) {
        answer(from, request.tag, unavailable(sealed.error().message));
        return;
    }
    answer(from, request.tag, {}, sealed->get());
}

// ---- Agreement ----

void RequestHandler::join(WatchdogClient &watchdog) { group_ = watchdog_ = &watchdog; }

bool RequestHandler::is_for_leader(RequestKind kind) const {
    if (watchdog_ == nullptr || service_.stopping()) {
        return false;
    }
    switch (kind) {
    case RequestKind::stop:
    case RequestKind::reload:
    case RequestKind::set:
    case RequestKind::reopen_logs:
    case RequestKind::reconnect:
    case RequestKind::ask_servers:
    case RequestKind::show_maintenance: return false;
    default: return is_about_peers(kind) || !watchdog_->leads();
    }
}

void RequestHandler::conclude(Requester &requester, uint64_t tag, const Outcome &outcome, bool configures) {
    const bool changes =
        outcome.code == AnswerCode::done || outcome.code == AnswerCode::begun || outcome.code == AnswerCode::incomplete;
    // Only the leader accepts new parameters, but its mandate may have lapsed during the reload.
    if (!(configures || group_->leads()) || !changes || service_.stopping()) {
        answer(requester, tag, outcome);
        return;
    }
    awaiting_agreement_.push_back({.requester = &requester,
                                   .tag = tag,
                                   .outcome = outcome,
                                   .change = group_->note_change(),
                                   .deadline = monotonic_now() + kAgreementTimeout,
                                   .configures = configures});
    on_settled();
}

void RequestHandler::on_settled() {
    if (awaiting_agreement_.empty()) {
        return;
    }
    const auto gaps = watchdog_ != nullptr ? watchdog_->gaps() : WatchdogClient::Gaps{};
    std::vector<AwaitedAgreement> settled;
    std::erase_if(awaiting_agreement_, [&](AwaitedAgreement &request) {
        const auto status = group_->status_of(request.change);
        if (status == Agreement::ChangeStatus::lost) {
            request.outcome =
                unavailable("this pgbalancer is no longer the leader; check whether the request took effect");
        } else if (status == Agreement::ChangeStatus::pending || (request.configures && !gaps)) {
            if (monotonic_now() < request.deadline) {
                return false;
            }
            request.outcome.code = AnswerCode::unavailable;
            request.outcome.message += "; but not every pgbalancer has applied the change yet";
        } else if (status == Agreement::ChangeStatus::not_stored) {
            warn_not_stored(request.outcome);
        } else if (request.configures && !gaps->text.empty()) {
            request.outcome.code = gaps->may_have_clients ? AnswerCode::unavailable : request.outcome.code;
            request.outcome.message = fmt::format("the change was accepted, but {}", gaps->text);
        }
        settled.push_back(request);
        return true;
    });
    if (!awaiting_agreement_.empty() && (!gaps || !agreement_timer_.pending())) {
        agreement_timer_.arm<&RequestHandler::on_settled>(loop_, gaps ? kAgreementTimeout : kPollInterval, this);
    }
    for (const AwaitedAgreement &request : settled) {
        answer(*request.requester, request.tag, request.outcome);
    }
}

void RequestHandler::adopt(int64_t paused_since_us, int64_t maintenance_since_us) {
    const bool paused = paused_since_us != 0;
    if (paused != ((shared_.hold() & kHoldPause) != 0)) {
        shared_.set_hold(kHoldPause, paused);
        paused_at_ = monotonic_now();
        log_at(LogLevel::notice, "{}", paused ? "paused: new transactions wait" : "resumed");
    }
    paused_since_us_ = paused_since_us;
    maintenance_.adopt(maintenance_since_us);
}

bool RequestHandler::awaits_others() const {
    return std::ranges::any_of(waiting_, [](const Waiting &waiting) {
        return waiting.kind == RequestKind::pause || waiting.kind == RequestKind::detach;
    });
}

} // namespace pgbalancer
