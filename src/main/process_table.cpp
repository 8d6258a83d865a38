#include "main/process_table.h"

#include "common/clock.h"
#include "main/supervisor.h"

#include <algorithm>

namespace pgbalancer {

ChildRecord::ChildRecord(ChildKind kind_of_child, int number, Supervisor &supervisor)
    : kind(kind_of_child), index(number), supervisor_(supervisor) {}

void ChildRecord::start(EventLoop &loop, pid_t new_pid, UniqueFd control) {
    pid_ = new_pid;
    forked_at = monotonic_now();
    link_ = std::make_unique<ChildLink>(loop, std::move(control), static_cast<ChildLink::Owner &>(*this));
}

void ChildRecord::end() {
    // The process has been reaped, so its pid may now belong to another process.
    pid_ = 0;
    ready = false;
    timer_.disarm();
    link_->drain();
    link_.reset();
    timer_.disarm();
    reloads_awaited = 0; // the replacement starts with the latest configuration
    outdated = false;
}

void ChildRecord::arm_timer(EventLoop &loop, std::chrono::milliseconds after) {
    timer_.arm<&ChildRecord::on_timer>(loop, after, this);
}

std::string ChildRecord::name() const {
    switch (kind) {
    case ChildKind::worker: return fmt::format("worker {}", index);
    case ChildKind::health: return "health";
    case ChildKind::watchdog: return "watchdog";
    case ChildKind::restapi: return "restapi";
    case ChildKind::authenticator: return "authenticator";
    }
    return {};
}

bool ChildRecord::take_answer(const AnswerBody &answer, int text) {
    return link_ != nullptr && link_->send(ControlType::answer, std::as_bytes(std::span(&answer, 1)), text);
}

void ChildRecord::on_message(ControlMessage message) { supervisor_.on_child_message(*this, std::move(message)); }
void ChildRecord::on_link_lost(const Error &why) { supervisor_.on_child_lost(*this, why); }
void ChildRecord::on_timer() { supervisor_.on_child_timer(*this); }

ProcessTable::ProcessTable(const Counts &counts, Supervisor &supervisor)
    : workers_(counts.workers), first_worker_(counts.watchdog ? 2 : 1) {
    children_.push_back(std::make_unique<ChildRecord>(ChildKind::health, 0, supervisor));
    if (counts.watchdog) {
        children_.push_back(std::make_unique<ChildRecord>(ChildKind::watchdog, 0, supervisor));
    }
    for (int i = 0; i < workers_; i++) {
        children_.push_back(std::make_unique<ChildRecord>(ChildKind::worker, i, supervisor));
    }
    if (counts.restapi) {
        children_.push_back(std::make_unique<ChildRecord>(ChildKind::restapi, 0, supervisor));
    }
    children_.push_back(std::make_unique<ChildRecord>(ChildKind::authenticator, 0, supervisor));
    children_.back()->wanted = false;
}

ChildRecord *ProcessTable::find(pid_t pid) const {
    const auto found = std::ranges::find_if(children_, [pid](const auto &child) { return child->pid() == pid; });
    return found == children_.end() ? nullptr : found->get();
}

ChildRecord *ProcessTable::restapi() const {
    const auto found = std::ranges::find(children_, ChildKind::restapi, &ChildRecord::kind);
    return found == children_.end() ? nullptr : found->get();
}

int ProcessTable::running(ChildKind kind) const {
    return static_cast<int>(std::ranges::count_if(
        children_, [kind](const auto &child) { return child->kind == kind && child->running(); }));
}

int ProcessTable::others_running() const {
    return static_cast<int>(std::ranges::count_if(
        children_, [](const auto &child) { return child->kind != ChildKind::worker && child->running(); }));
}

int ProcessTable::ready(ChildKind kind) const {
    return static_cast<int>(
        std::ranges::count_if(children_, [kind](const auto &child) { return child->kind == kind && child->ready; }));
}

bool ProcessTable::all_ready() const {
    return std::ranges::all_of(children_, [](const auto &child) {
        return child->ready || !child->wanted || (!is_needed_by_clients(child->kind) && child->early_exits > 0);
    });
}

bool ProcessTable::other_worker_left(const ChildRecord &child) const {
    return std::ranges::any_of(children_, [&child](const auto &other) {
        return other->kind == ChildKind::worker && other.get() != &child && !other->abandoned;
    });
}

} // namespace pgbalancer
