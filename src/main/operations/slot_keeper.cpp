#include "main/operations/slot_keeper.h"

#include "common/clock.h"
#include "common/log.h"
#include "config/other_site.h"
#include "failover/citus.h"
#include "failover/commit_holders.h"
#include "failover/conditions.h"
#include "failover/former_primaries.h"

#include <algorithm>
#include <sys/wait.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::chrono::seconds kSlotPeriod{10};
constexpr std::chrono::seconds kSlotPeriodAfterNews{1};
constexpr std::chrono::seconds kCitusPeriod{1}; // doubles after each failure, because a round visits every database
constexpr int kMaxCitusDoublings = 8;

} // namespace

void SlotKeeper::check(bool is_stopping, bool has_operation) {
    Operation last;
    const bool may_run = !is_stopping && (!has_operation || (shared_.read_operation(shared_.last_operation(), last) &&
                                                             last.kind == OperationKind::recovery));
    nodes_.note_slots(nodes_.has_slots() || keeps_node_slots(config_));
    if (!may_run || shared_.primary_node() < 0 || shared_.lets_servers_sleep() ||
        (config_.use_watchdog && shared_.watchdog().promotes_until_us() <= monotonic_now_us())) {
        control_.reset();
        forget_citus();
        return;
    }
    check_former_primaries();
    if (!has_operation) {
        check_citus();
        check_slots();
    } else {
        forget_citus();
        if (running_ != Round::former_primaries) {
            control_.reset();
        }
    }
}

void SlotKeeper::check_former_primaries() {
    const auto now = monotonic_now();
    const bool is_due = former_.seen_event != shared_.last_event() || now - former_.began >= kSlotPeriod;
    if (pid_ != 0 || !is_due || now - former_.looked < kSlotPeriodAfterNews) {
        return;
    }
    former_.looked = now;
    if (!has_former_primaries(shared_)) {
        return;
    }
    former_.began = now;
    former_.seen_event = shared_.last_event();
    const Status started = start(Round::former_primaries, "former primaries", [this](OperationContext context) {
        return run_former_primaries_round(std::move(context), former_.has_failed) ? 0 : 1;
    });
    if (!started) {
        log_at(LogLevel::warning, "could not check the former primaries: {}", started.error().message);
    }
}

void SlotKeeper::check_slots() {
    const bool is_regular =
        nodes_.has_slots() || passes_on_replication_password(config_) || is_standby_cluster(config_);
    if (!is_regular && wanted_synchronous_mode(config_) == SynchronousMode::off) {
        if (running_ == Round::slots) {
            control_.reset();
        }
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
    const Status started = start(Round::slots, "slots", [this](OperationContext context) {
        return static_cast<int>(run_slot_round(std::move(context), last_, nodes_.has_slots()));
    });
    if (!started) {
        log_at(LogLevel::warning, "use_slots: {}", started.error().message);
    }
}

void SlotKeeper::check_citus() {
    if (const int primary = shared_.primary_node(); primary != citus_.primary) {
        forget_citus();
        citus_.primary = primary;
    }
    if (pid_ != 0 || citus_.is_done || is_standby_cluster(config_) || monotonic_now() < citus_.not_before) {
        return;
    }
    citus_.not_before = monotonic_now() + kCitusPeriod;
    if (!has_citus(last_answers(shared_, citus_.primary))) {
        return;
    }
    const Status started = start(Round::citus, "citus", [this](OperationContext context) {
        return run_citus_round(std::move(context), citus_.failures > 0) ? 0 : 1;
    });
    if (!started) {
        log_at(LogLevel::warning, "could not check Citus's coordinator: {}", started.error().message);
    }
}

void SlotKeeper::forget_citus() {
    citus_ = {};
    if (running_ == Round::citus) {
        control_.reset();
        running_ = Round::none;
    }
}

Status SlotKeeper::start(Round kind, const char *role, const std::function<int(OperationContext)> &round) {
    auto ends = ControlChannel::make_pair();
    if (!ends) {
        return ends.error();
    }
    const auto body = [&, primary = shared_.primary_node()] {
        CommandRunner no_commands;
        Operation operation;
        operation.node = operation.old_primary = primary;
        return round({.config = config_,
                      .shared = &shared_,
                      .control = std::move(ends->child_end),
                      .operation = operation,
                      .commands = no_commands,
                      .needs_permission = config_.use_watchdog});
    };
    const Result<pid_t> pid = fork_child(
        title_, {.role = role, .keep = {ends->child_end.get()}, .body = body, .leftover_files = {}, .watch = &watch_});
    if (!pid) {
        return pid.error();
    }
    pid_ = *pid;
    running_ = kind;
    control_ = std::move(ends->supervisor_end);
    return Ok{};
}

bool SlotKeeper::reap(pid_t pid, int wait_status) {
    if (pid != pid_) {
        return false;
    }
    pid_ = 0;
    control_.reset();
    const Round ended = std::exchange(running_, Round::none);
    if (ended == Round::slots) {
        last_ = WIFEXITED(wait_status) ? static_cast<SlotRound>(WEXITSTATUS(wait_status)) : SlotRound::failed;
        nodes_.note_slots(nodes_.has_slots() && last_ != SlotRound::removed);
    } else if (ended == Round::former_primaries) {
        former_.has_failed = wait_status != 0;
    } else if (ended == Round::citus) {
        citus_.is_done = WIFEXITED(wait_status) && WEXITSTATUS(wait_status) == 0;
        citus_.not_before = monotonic_now() + kCitusPeriod * (1 << citus_.failures);
        citus_.failures = std::min(citus_.failures + 1, kMaxCitusDoublings);
    }
    return true;
}

} // namespace pgbalancer
