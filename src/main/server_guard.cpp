#include "main/server_guard.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/files.h"
#include "common/log.h"
#include "config/other_site.h"
#include "failover/commands.h"
#include "failover/successor.h"
#include "main/operations/hold_policy.h"
#include "main/process/child_process.h"
#include "main/process/subprocess.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <array>
#include <fcntl.h>
#include <poll.h>
#include <sys/socket.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kGuardPoll = 100ms;
constexpr std::chrono::seconds kLongestActionDelay = 30s;
constexpr int kGuardBacklog = 16;
constexpr int kGuardAnswerMs = 5000;

// The answer to a connection is one packet: the format's version, and "yes", or "no" with the reason.
constexpr std::string_view kStartPermitted = "1 yes";
constexpr std::string_view kStartDeclined = "1 no ";
// What `pgbalancer-server fence` prints if the server was running.
constexpr std::string_view kFencedLine = "the server was stopped";

std::string guard_socket_path(const std::string &work_dir) { return work_dir + "/pgbalancer.guard"; }

// Lists all members. A witness connects to the servers too, because it votes on whether the primary is lost.
std::string member_hosts(const Config &config) {
    std::string hosts;
    for (const PeerConfig &peer : config.peers) {
        hosts += (hosts.empty() ? "" : ",") + peer.hostname;
    }
    return hosts;
}

// Runs in the action's process. Returns the exit code.
int run_guard_action(const Config &config, std::string_view name, EnvironmentVariables variables) {
    std::string last_line;
    const auto on_line = [&](std::string_view line) {
        last_line = line;
        const bool is_fenced = name == "fence" && line == kFencedLine;
        log_at(is_fenced ? LogLevel::warning : LogLevel::info, "guard_primary: {}: {}", name, line);
        if (const Status noted = is_fenced ? set_pending_start(config.work_dir, true) : Ok{}; !noted) {
            log_at(LogLevel::error, "guard_primary: the server will not be started again: {}", noted.error().message);
        }
    };
    const bool starts = name == "start" || name == "resume"; // crash recovery may take any time
    const Status ended =
        run_shell_command({.text = expand_command(server_command(server_program_path(), name), {}).text,
                           .environment = std::move(variables),
                           .timeout = starts ? 0ms : config.failover_command_timeout,
                           .on_line = on_line},
                          command_service_socket());
    if (!ended) {
        log_at(LogLevel::error, "guard_primary: \"{} {}\" {}{}{}", kServerProgram, name, ended.error().message,
               last_line.empty() ? "" : ": ", last_line);
    }
    return ended ? 0 : 1;
}

} // namespace

ServerGuard::~ServerGuard() { stop_listening(); }

void ServerGuard::check(bool is_stopping) {
    const int node = is_stopping ? -1 : guarded_node(parts_.config);
    if (node < 0) {
        policy_.reset();
        timer_.disarm();
        stop_listening();
        return;
    }
    if (!policy_) {
        policy_.emplace();
        timer_.arm<&ServerGuard::on_timer>(parts_.loop, kGuardPoll, this, true);
    }
    listen();
    const GuardView now = view(node);
    policy_->observe(now);
    fence(node, now);
    start(node, now);
    admit(node);
}

bool ServerGuard::owes_fence() const {
    const int node = guarded_node(parts_.config);
    // Without a policy, this pgbalancer is starting or stopping, and does not know what its server does.
    return node >= 0 && (policy_ ? policy_->owes_fence(view(node)) : (parts_.shared.hold() & kHoldFailover) != 0);
}

// ---- What the policy sees ----

NamedNode ServerGuard::named_node(int node, bool &is_promised) const {
    const Promotion &promotion = parts_.nodes.promotion();
    const bool is_unfinished = promotion.is_promised() || promotion.stage == PromotionStage::promoted;
    const bool is_own = promotion.node == parts_.nodes.id(node);
    // A switchover that goes back must be able to start the old primary.
    is_promised = is_unfinished && (is_own || (parts_.shared.hold() & kHoldFailover) != 0);
    if (is_promised) {
        return is_own ? NamedNode::own : NamedNode::other;
    }
    const int primary = parts_.nodes.agreed_primary();
    return primary < 0 ? NamedNode::none : primary == node ? NamedNode::own : NamedNode::other;
}

GuardView ServerGuard::view(int node) const {
    const SharedState &shared = parts_.shared;
    const Config &config = parts_.config;
    GuardView now{.now_us = monotonic_now_us(),
                  .writes_until_us = shared.watchdog().writes_until_us,
                  .failover_holds = (shared.hold() & kHoldFailover) != 0,
                  .switchover_holds = (shared.hold() & kHoldSwitchover) != 0,
                  .has_primary = parts_.nodes.primary() >= 0,
                  .in_maintenance = shared.in_maintenance(),
                  .others_can_fail_over = config.peers.size() >= 3 && promotes_standbys(config) &&
                                          !is_standby_cluster(config) && config.backends[node].allow_to_failover &&
                                          !shared.in_maintenance()};
    now.named = named_node(node, now.is_promised);
    if (Operation last; shared.read_operation(shared.last_operation(), last)) {
        now.is_worked_on = last.state == OperationState::running && (last.node == node || is_promotion(last.kind));
    }
    if (WatchdogView peers; shared.watchdog().view.read(peers)) {
        now.is_voter = peers.peers[config.pgbalancer_node_id].voter;
    }
    // A joining machine's server belongs to another cluster until its recovery.
    const uint64_t cluster = parts_.nodes.lineage().history.system_identifier;
    if (NodeObservation seen; shared.read_observation(node, seen) && seen.outcome == CheckOutcome::answered &&
                              !seen.in_recovery && seen.system_identifier == cluster) {
        now.seen_as_primary_us = seen.asked_monotonic_us;
    }
    return now;
}

// ---- Actions ----

void ServerGuard::Action::postpone() {
    delay = std::clamp<std::chrono::seconds>(2 * delay, 1s, kLongestActionDelay);
    next_at = monotonic_now() + delay;
}

void ServerGuard::Action::hasten() {
    delay = 0s;
    next_at = 0ns;
}

void ServerGuard::admit(int node) {
    if (admit_.pid != 0) {
        return;
    }
    if (std::string hosts = member_hosts(parts_.config); hosts != hosts_) {
        hosts_ = std::move(hosts);
        are_admitted_ = false;
        admit_.hasten();
    }
    if (!are_admitted_ && admit_.is_due()) {
        run(admit_, "admit", node);
    }
}

void ServerGuard::fence(int node, const GuardView &now) {
    const FenceReason reason = policy_->decide_fence(now);
    if (reason == FenceReason::none || !fence_.is_due()) {
        return;
    }
    log_at(LogLevel::notice, "guard_primary: making sure that {} does not run as a primary, because {}",
           node_label(parts_.config.backends[node]),
           reason == FenceReason::cut_off ? "this member has lost contact with the majority"
                                          : "the members have chosen another primary");
    run(fence_, "fence", node);
    if (fence_.pid != 0) {
        policy_->begin_fence();
    }
}

void ServerGuard::start(int node, const GuardView &now) {
    if (!is_start_pending(node)) {
        start_.hasten();
        return;
    }
    const StartRole role = policy_->decide_start(now);
    if (role == StartRole::none || !start_.is_due()) {
        return;
    }
    log_at(LogLevel::notice, "guard_primary: starting {} as {}", node_label(parts_.config.backends[node]),
           role == StartRole::primary ? "the primary" : "a standby");
    run(start_, role == StartRole::primary ? "resume" : "start", node);
}

// Also ends the pending start of a server that runs, so that the server stays stopped if an administrator stops it.
bool ServerGuard::is_start_pending(int node) {
    if (fence_.pid != 0 || access(pending_start_path(parts_.config.work_dir).c_str(), F_OK) != 0) {
        pending_since_us_ = 0;
        return false;
    }
    pending_since_us_ = pending_since_us_ == 0 ? monotonic_now_us() : pending_since_us_;
    NodeObservation seen;
    const bool runs = parts_.shared.read_observation(node, seen) && seen.outcome == CheckOutcome::answered &&
                      seen.asked_monotonic_us > pending_since_us_;
    if (runs) {
        (void)set_pending_start(parts_.config.work_dir, false); // repeated at the next check if it fails
    }
    return !runs;
}

void ServerGuard::run(Action &action, std::string_view name, int node) {
    const Config &config = parts_.config;
    const int primary = parts_.nodes.agreed_primary();
    const auto body = [&] {
        EnvironmentVariables variables = command_environment(
            config, {.node = &config.backends[node],
                     .primary = primary < 0 || primary == node ? nullptr : &config.backends[primary],
                     .system_identifier = parts_.nodes.lineage().history.system_identifier});
        std::erase_if(variables, [](const auto &variable) { return variable.first == "PGBALANCER_MEMBER_HOSTS"; });
        variables.emplace_back("PGBALANCER_MEMBER_HOSTS", member_hosts(config));
        return run_guard_action(config, name, std::move(variables));
    };
    const Result<pid_t> pid =
        fork_child(parts_.title, {.role = "guard", .keep = {}, .body = body, .leftover_files = {}});
    if (pid) {
        action.pid = *pid;
    } else {
        log_at(LogLevel::error, "guard_primary: {}", pid.error().message);
        action.postpone();
    }
}

bool ServerGuard::reap(pid_t pid, int wait_status) {
    const std::array actions{&admit_, &fence_, &start_};
    const auto *found = std::ranges::find(actions, pid, &Action::pid);
    if (found == actions.end()) {
        return false;
    }
    Action &action = **found;
    const bool succeeded = wait_status == 0;
    action.pid = 0;
    action.postpone();
    if (&action == &admit_) {
        are_admitted_ = succeeded;
    } else if (&action == &fence_ && policy_) {
        policy_->end_fence(succeeded, monotonic_now_us());
    }
    if (succeeded && &action == &fence_) {
        fence_.hasten();
    }
    return true;
}

// ---- Questions from `pgbalancer may-start` ----

void ServerGuard::listen() {
    if (listener_) {
        return;
    }
    if (auto listener = listen_private_socket(guard_socket_path(parts_.config.work_dir), kGuardBacklog)) {
        listener_ = std::move(*listener);
        questions_.arm<&ServerGuard::on_question>(parts_.loop, listener_.get(), EV_READ, this);
    } else if (listen_errors_.allow()) {
        log_at(LogLevel::error, "guard_primary: the server cannot start as a primary: {}", listener.error().message);
    }
}

void ServerGuard::stop_listening() {
    if (listener_) {
        questions_.disarm();
        listener_.reset();
        unlink(guard_socket_path(parts_.config.work_dir).c_str());
    }
}

void ServerGuard::on_question(short) {
    bool wrong_account = false;
    const UniqueFd client = accept_private_socket(listener_.get(), wrong_account);
    const int node = guarded_node(parts_.config);
    if (!client || node < 0 || !policy_) {
        return;
    }
    const GuardView now = view(node);
    policy_->observe(now);
    const std::string_view why = policy_->why_no_primary(now);
    const std::string answer = fmt::format("{}{}", why.empty() ? kStartPermitted : kStartDeclined, why);
    if (!why.empty()) {
        log_at(LogLevel::warning, "guard_primary: {} may not start as a primary, because {}",
               node_label(parts_.config.backends[node]), why);
    }
    (void)send(client.get(), answer.data(), answer.size(), MSG_DONTWAIT | MSG_NOSIGNAL); // no answer means no
}

Status ask_server_guard(const std::string &work_dir) {
    const Result<UniqueFd> guard = connect_private_socket(guard_socket_path(work_dir));
    if (!guard) {
        return Error{"pgbalancer is not running"};
    }
    pollfd readable{.fd = guard->get(), .events = POLLIN, .revents = 0};
    std::array<char, 512> packet{};
    const ssize_t size =
        poll(&readable, 1, kGuardAnswerMs) > 0 ? recv(guard->get(), packet.data(), packet.size(), MSG_DONTWAIT) : 0;
    const std::string_view answer(packet.data(), static_cast<size_t>(std::max<ssize_t>(size, 0)));
    if (answer == kStartPermitted) {
        return Ok{};
    }
    return Error{answer.starts_with(kStartDeclined) ? std::string(answer.substr(kStartDeclined.size()))
                                                    : "pgbalancer does not answer"};
}

// Root calls this for a directory of pgbalancer's account, so it follows no link.
Status set_pending_start(const std::string &work_dir, bool is_pending) {
    const std::string path = pending_start_path(work_dir);
    if (!is_pending) {
        return remove_file(path);
    }
    const UniqueFd file(open(path.c_str(), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0644));
    return file ? sync_entry(path) : errno == EEXIST ? Status(Ok{}) : system_error("could not create", path);
}

} // namespace pgbalancer
