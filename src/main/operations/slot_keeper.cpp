#include "main/operations/slot_keeper.h"

#include "common/clock.h"
#include "common/log.h"
#include "failover/conditions.h"

#include <sys/wait.h>

namespace pgbalancer {

namespace {

constexpr std::chrono::seconds kSlotPeriod{10};
constexpr std::chrono::seconds kSlotPeriodAfterNews{1};

} // namespace

void SlotKeeper::check(bool may_run) {
    nodes_.note_slots(nodes_.has_slots() || keeps_node_slots(config_));
    const bool is_regular = nodes_.has_slots() || passes_on_replication_password(config_);
    const bool is_needed = is_regular || config_.synchronous_mode != SynchronousMode::off;
    if (!is_needed || !may_run || shared_.primary_node() < 0 || shared_.lets_servers_sleep() ||
        (config_.use_watchdog && shared_.watchdog().promotes_until_us() <= monotonic_now_us())) {
        control_.reset();
        return;
    }
    const bool has_news = last_ == SlotRound::changed || seen_event_ != shared_.last_event();
    if (pid_ != 0 || monotonic_now() - began_ < (has_news ? kSlotPeriodAfterNews : kSlotPeriod)) {
        return;
    }
    began_ = monotonic_now();
    seen_event_ = shared_.last_event();
    if (!is_regular && standbys_to_name(last_answers(shared_, config_)).empty()) {
        return;
    }
    if (const Status started = start(); !started) {
        log_at(LogLevel::warning, "use_slots: {}", started.error().message);
    }
}

Status SlotKeeper::start() {
    auto ends = ControlChannel::make_pair();
    if (!ends) {
        return ends.error();
    }
    const auto round = [&, primary = shared_.primary_node()] {
        CommandRunner no_commands;
        Operation operation;
        operation.node = operation.old_primary = primary;
        return static_cast<int>(run_slot_round({.config = config_,
                                                .shared = &shared_,
                                                .control = std::move(ends->child_end),
                                                .operation = operation,
                                                .commands = no_commands,
                                                .needs_permission = config_.use_watchdog},
                                               last_, nodes_.has_slots()));
    };
    const Result<pid_t> pid = fork_child(
        title_,
        {.role = "slots", .keep = {ends->child_end.get()}, .body = round, .leftover_files = {}, .watch = &watch_});
    if (!pid) {
        return pid.error();
    }
    pid_ = *pid;
    control_ = std::move(ends->supervisor_end);
    return Ok{};
}

bool SlotKeeper::reap(pid_t pid, int wait_status) {
    if (pid != pid_) {
        return false;
    }
    pid_ = 0;
    control_.reset();
    last_ = WIFEXITED(wait_status) ? static_cast<SlotRound>(WEXITSTATUS(wait_status)) : SlotRound::failed;
    nodes_.note_slots(nodes_.has_slots() && last_ != SlotRound::removed);
    return true;
}

} // namespace pgbalancer
