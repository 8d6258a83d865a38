#include "main/event_command.h"

#include "common/clock.h"
#include "common/log.h"
#include "failover/successor.h"
#include "main/process/child_process.h"
#include "main/process/subprocess.h"
#include "shm/names.h"

#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kMaxWaiting = 256;
constexpr int64_t kReturnTimeUs = 10'000'000; // for the health checks to see a server that an operation has started

bool is_lost(const NodeSnapshot &node) {
    return node.status == NodeStatus::down ||
           (node.status == NodeStatus::quarantined && node.fault != NodeFault::same_server);
}

// Whether an operation other than a failover has stopped the server.
bool is_away_on_purpose(const SharedState &shared, int node) {
    bool is_away = false;
    shared.for_each_operation([&](const Operation &operation) {
        const int stopped = operation.kind == OperationKind::switchover ? operation.old_primary : operation.node;
        is_away |= operation.kind != OperationKind::failover &&
                   (stopped == node || operation.kind == OperationKind::follow) &&
                   (operation.state == OperationState::running || wall_now_us() - operation.ended_us < kReturnTimeUs);
    });
    return is_away;
}

int run_event_command(const Config &config, const EnvironmentVariables &variables) {
    const Status ended =
        run_shell_command({.text = config.event_command,
                           .environment = variables,
                           .timeout = config.failover_command_timeout,
                           .on_line = [](std::string_view line) { log_at(LogLevel::info, "event_command: {}", line); }},
                          command_service_socket());
    if (!ended) {
        log_at(LogLevel::warning, "event_command for {} {}", variables.front().second, ended.error().message);
    }
    return 0;
}

} // namespace

void EventCommand::check() {
    const uint64_t seen = std::exchange(seen_event_, shared_.last_event());
    if (config_.event_command.empty()) {
        lost_.clear();
        waiting_.clear();
        return;
    }
    for (int node = 0; node < shared_.node_count(); node++) {
        check_node(node);
    }
    for (uint64_t number = seen + 1; number <= seen_event_; number++) {
        if (Event event; shared_.read_event(number, event)) {
            check_operation(event);
        }
    }
    failover_failed_ = failover_failed_ && shared_.primary_node() < 0;
    if (pid_ == 0 && !waiting_.empty()) {
        start_next();
    }
}

bool EventCommand::reap(pid_t pid) {
    if (pid != pid_) {
        return false;
    }
    pid_ = 0;
    return true;
}

void EventCommand::check_node(int node) {
    NodeSnapshot now;
    if (!shared_.read_node(node, now) || node >= std::ssize(config_.backends)) {
        return;
    }
    const BackendConfig &backend = config_.backends[static_cast<size_t>(node)];
    if (now.status == NodeStatus::removed) {
        lost_.erase(node);
    } else if (now.status == NodeStatus::up && lost_.erase(node) > 0) {
        add("node_up", node, -1, node_label(backend) + " is up");
    } else if (is_lost(now) && !lost_.contains(node) && !is_away_on_purpose(shared_, node)) {
        lost_.insert(node);
        add("node_down", node, -1,
            fmt::format("{} is {}: {}", node_label(backend), name_of(now.status), now.last_error.view()));
    }
}

// With several pgbalancers, only the one that has run an operation reports it.
void EventCommand::check_operation(const Event &event) {
    const bool is_failover = event.type == EventType::failover;
    const bool changes_site = event.type == EventType::takeover || event.type == EventType::follow;
    if ((!is_failover && !changes_site && event.type != EventType::switchover) || event.peer >= 0 ||
        event.time_us < shared_.start_time_us()) {
        return;
    }
    const bool failed = !event.text.view().starts_with("succeeded");
    if (is_failover && failed && std::exchange(failover_failed_, true)) {
        return;
    }
    const std::string kind(name_of(event.type));
    add(failed ? kind + "_failed" : kind, event.node, event.old_primary, fmt::format("{} {}", kind, event.text.view()));
}

void EventCommand::add(std::string_view event, int node, int old_primary, std::string_view message) {
    EnvironmentVariables variables = {{"PGBALANCER_EVENT", std::string(event)},
                                      {"PGBALANCER_EVENT_MESSAGE", std::string(message)}};
    const auto describe = [&](const std::string &prefix, int index) {
        NodeSnapshot server;
        const bool exists = index >= 0 && shared_.read_node(index, server);
        variables.emplace_back(prefix + "_NUMBER", exists ? to_text(server.id) : "");
        variables.emplace_back(prefix + "_HOST", server.hostname.view());
        variables.emplace_back(prefix + "_PORT", exists ? std::to_string(server.port) : "");
    };
    describe("PGBALANCER_NODE", node);
    describe("PGBALANCER_PRIMARY", shared_.primary_node());
    describe("PGBALANCER_OLD_PRIMARY", old_primary);
    if (waiting_.size() == kMaxWaiting) {
        log_at(LogLevel::warning, "event_command is too slow; skipping the oldest of {} events", kMaxWaiting);
        waiting_.pop_front();
    }
    waiting_.push_back(std::move(variables));
}

void EventCommand::start_next() {
    const Result<pid_t> pid =
        fork_child(title_, {.role = "event",
                            .keep = {},
                            .body = [this] { return run_event_command(config_, waiting_.front()); },
                            .leftover_files = {}});
    if (pid) {
        pid_ = *pid;
    } else {
        log_at(LogLevel::warning, "could not run event_command: {}", pid.error().message);
    }
    waiting_.pop_front();
}

} // namespace pgbalancer
