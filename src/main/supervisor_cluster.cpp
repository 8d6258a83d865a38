// supervisor_cluster.cpp: the supervisor's work for the cluster: it runs the decisions about nodes and operations,
// saves their results, and exchanges messages with the watchdog process.
#include "common/clock.h"
#include "common/log.h"
#include "failover/conditions.h"
#include "main/supervisor.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::milliseconds kShortestIdleTime = 1s; // workers note their use of servers only at each tick

} // namespace

// ---- Nodes ----

std::string Supervisor::stop_warnings(int node) const { return absence_warnings(shared_, config_, node); }

void Supervisor::on_nodes_changed() {
    update_status();
    check_nodes();
    state_.save();
}

// Retries the writes to work_dir that have failed.
void Supervisor::check_storage() {
    files_.tick();
    state_.tick();
    if (status_outdated_) {
        update_status();
    }
    const bool fails = !shared_.storage_error().empty();
    if (std::exchange(storage_failed_, fails) && !fails && watchdog_) {
        watchdog_->on_configured(); // agreed parameters that were refused here are tried again
    }
}

// Runs the decisions about nodes, operations and schedules, and arms a timer for the next one that depends on time.
void Supervisor::check_nodes() {
    if (nodes_.check()) {
        update_status();
    }
    for (int node = 0; node < nodes_.size(); node++) {
        if (nodes_.cluster().needs_check(node)) {
            suspect(node);
        }
    }
    const NextCheck operation = operations_.check();
    const NextCheck schedule = scheduler_.check();
    check_sleep();
    node_timer_.disarm();
    if (const NextCheck next = earliest(nodes_.next_check(), earliest(operation, schedule))) {
        const auto wait = std::chrono::duration_cast<std::chrono::microseconds>(*next - monotonic_now());
        node_timer_.arm<&Supervisor::check_nodes>(loop_, std::max<std::chrono::microseconds>(wait, 1ms), this);
    }
}

bool Supervisor::forward_node_suspect(const ControlMessage &message) {
    const auto body = message.body_as<NodeBody>();
    if (!body || body->node < 0 || body->node >= nodes_.size()) {
        return false;
    }
    suspect(body->node);
    return true;
}

// Asks the health process to check the node at once.
void Supervisor::suspect(int node) {
    // If health is not running, skip the request: health checks every node when it restarts.
    ChildRecord &health = children_.health();
    if (health.running() && !health.link()->send_body(ControlType::node_suspect, NodeBody{.node = node})) {
        log_at(LogLevel::warning, "could not request an immediate health check of a node: the health process is not "
                                  "reading its control channel");
    }
}

// ---- Servers that sleep ----

// Implements sleep_after_idle. While the servers are left to sleep, the health process is silent and workers are held.
// The first client that needs a server starts the checks again, and the hold ends when the primary has been checked.
void Supervisor::check_sleep() {
    const auto microseconds = [](auto time) { return std::chrono::microseconds(time).count(); };
    const int64_t now_us = monotonic_now_us();
    const int primary = nodes_.primary();
    const bool is_waking = (shared_.hold() & kHoldSleep) != 0 && !shared_.lets_servers_sleep();
    // Without a primary the checks continue, because a load balancer may send no client until there is one.
    if (config_.sleep_after_idle == 0ms || is_waking || primary < 0 || operations_.running()) {
        shared_.note_use(now_us);
    }
    const int64_t idle_us = now_us - shared_.last_use_us();
    const bool is_idle = idle_us >= microseconds(std::max(config_.sleep_after_idle, kShortestIdleTime));
    NodeObservation seen;
    const uint64_t checks = primary >= 0 && shared_.read_observation(primary, seen) ? seen.checks : 0;
    if (is_idle != shared_.lets_servers_sleep()) {
        woken_us_ = now_us;
        checks_at_waking_ = checks;
        set_sleep(is_idle);
    } else if (is_waking &&
               (checks != checks_at_waking_ || now_us - woken_us_ >= microseconds(config_.startup_grace))) {
        if (primary >= 0) {
            (void)nodes_.observe(primary); // the health process's report may still be on its way
        }
        shared_.set_hold(kHoldSleep, false);
    }
}

void Supervisor::set_sleep(bool on) {
    log_at(LogLevel::notice, "{}",
           on ? "no client has needed a server for sleep_after_idle; the servers are left to sleep"
              : "a server is needed again; waking the servers");
    shared_.let_servers_sleep(on);
    shared_.set_hold(kHoldSleep, true);
    if (ChildRecord &health = children_.health(); health.running()) {
        (void)health.link()->send(ControlType::wake_up); // if this fails, health has unread messages to wake it
    }
}

// ---- The other pgbalancers ----

// Handles a message that concerns the other pgbalancers. Returns false if it is invalid, or this child may not send it.
bool Supervisor::handle_peer_message(const ChildRecord &child, ControlMessage &message) {
    const auto pass_to_health = [&] {
        if (ChildRecord &health = children_.health(); health.running()) {
            (void)health.link()->send(message.type, message.body);
        }
    };
    if (message.type == ControlType::ddl_for_peers && child.kind == ChildKind::worker &&
        message.body_as<PeerDdlBody>()) {
        pass_to_health();
        return true;
    }
    if (message.type == ControlType::remote_cancel) {
        const auto body = message.body_as<RemoteCancelBody>();
        const bool is_from_peer = child.kind == ChildKind::watchdog || child.kind == ChildKind::health;
        if (!body || (child.kind != ChildKind::worker && !is_from_peer)) {
            return false;
        }
        if (is_from_peer) {
            cancel_for_peer(*body);
        } else if (!config_.use_watchdog) {
            pass_to_health();
        } else {
            (void)send_to_watchdog(ControlType::remote_cancel, message.body,
                                   -1); // no watchdog: the request is dropped
        }
        return true;
    }
    if (child.kind != ChildKind::watchdog || !watchdog_) {
        return false;
    }
    const bool delays_shutdown = stopping_ && watchdog_->awaits_agreed_result();
    const bool is_valid = watchdog_->handle(message);
    if (delays_shutdown) {
        continue_shutdown();
    }
    return is_valid;
}

void Supervisor::cancel_for_peer(const RemoteCancelBody &request) {
    // A session has no key in the table during its handover. The first worker then looks for it again a little later.
    const CancelOwner owner =
        shared_.find_cancel_key(uint64_t{request.key_pid} << 32 | request.key_secret).value_or(CancelOwner{});
    ChildRecord &worker = children_.worker(owner.worker);
    if (worker.running() &&
        !worker.link()->send_body(ControlType::cancel, CancelBody{.worker = static_cast<uint32_t>(owner.worker),
                                                                  .worker_generation = owner.worker_generation,
                                                                  .session = owner.session,
                                                                  .key_pid = request.key_pid,
                                                                  .key_secret = request.key_secret})) {
        log_at(LogLevel::warning,
               "a cancel request from another pgbalancer was dropped: {} is not reading its control channel",
               worker.name());
    }
}

bool Supervisor::send_to_watchdog(ControlType type, std::span<const std::byte> body, int text) {
    ChildRecord *watchdog = children_.watchdog();
    return watchdog != nullptr && watchdog->running() && watchdog->link()->send(type, body, text);
}

} // namespace pgbalancer
