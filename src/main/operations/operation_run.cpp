#include "main/operations/operation_run.h"

#include "main/process/daemon.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

struct RunTransition {
    RunStage from;
    RunEvent event;
    RunStage to;
};

constexpr RunTransition kRunTransitions[] = {
    {RunStage::idle, RunEvent::propose, RunStage::proposed},
    {RunStage::proposed, RunEvent::withdraw, RunStage::idle},
    {RunStage::proposed, RunEvent::start, RunStage::running},
    {RunStage::proposed, RunEvent::disown, RunStage::idle},
    {RunStage::running, RunEvent::close, RunStage::closed},
    {RunStage::running, RunEvent::disown, RunStage::disowned},
    {RunStage::running, RunEvent::exit, RunStage::idle},
    {RunStage::closed, RunEvent::disown, RunStage::disowned},
    {RunStage::closed, RunEvent::exit, RunStage::idle},
    {RunStage::disowned, RunEvent::replace, RunStage::replaced},
    {RunStage::disowned, RunEvent::exit, RunStage::idle},
    {RunStage::replaced, RunEvent::disown, RunStage::disowned},
    {RunStage::replaced, RunEvent::exit, RunStage::idle},
};

// Runs the operation in its own process, and holds the lock on work_dir meanwhile.
int run_locked(OperationContext context) {
    const auto lock = lock_directory(context.config.work_dir);
    // An operation of an earlier release, which may outlast an upgrade, locks this file instead.
    const auto earlier = find_owner(context.config.work_dir + "/pgbalancer.operation");
    if (!lock || (earlier && *earlier)) {
        context.obstacle = fmt::format("an earlier operation is still running: {}",
                                       lock ? fmt::format("process {}", **earlier) : lock.error().message);
    }
    return run_operation(std::move(context));
}

} // namespace

std::optional<RunStage> next_stage(RunStage stage, RunEvent event) {
    const auto *found = std::ranges::find_if(
        kRunTransitions, [&](const RunTransition &each) { return each.from == stage && each.event == event; });
    return found == std::end(kRunTransitions) ? std::nullopt : std::optional(found->to);
}

bool OperationRun::apply(RunEvent event) {
    const std::optional<RunStage> next = next_stage(stage_, event);
    stage_ = next.value_or(stage_);
    if (stage_ != RunStage::running) {
        link_.reset();
    }
    pid_ = stage_ == RunStage::idle ? 0 : pid_;
    return next.has_value();
}

void OperationRun::propose(OperationOptions options) {
    if (apply(RunEvent::propose)) {
        options_ = std::move(options);
    }
}

Status OperationRun::start(const std::function<OperationContext(UniqueFd, CommandRunner &)> &make) {
    auto ends = ControlChannel::make_pair();
    CommandRunner commands;
    const auto body = [&] {
        commands = [socket = command_service_socket()](const CommandSpec &command) {
            return run_shell_command(command, socket);
        };
        return run_locked(make(std::move(ends->child_end), commands));
    };
    const Result<pid_t> pid = !ends           ? Result<pid_t>(ends.error())
                              : parts_.launch ? parts_.launch(make(std::move(ends->child_end), commands))
                                              : fork_child(parts_.title, {.role = "operation",
                                                                          .keep = {ends->child_end.get()},
                                                                          .body = body,
                                                                          .leftover_files = {},
                                                                          .watch = parts_.watch});
    if (!pid) {
        withdraw();
        return pid.error();
    }
    apply(RunEvent::start);
    pid_ = *pid;
    link_ = std::make_unique<ChildLink>(parts_.loop, std::move(ends->supervisor_end),
                                        static_cast<ChildLink::Owner &>(*this));
    return Ok{};
}

RunStage OperationRun::note_exit() {
    if (link_) {
        link_->drain();
    }
    const RunStage before = stage_;
    apply(RunEvent::exit);
    return before;
}

} // namespace pgbalancer
