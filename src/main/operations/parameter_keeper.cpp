#include "main/operations/parameter_keeper.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "config/described_changes.h"

#include <algorithm>
#include <sys/wait.h>
#include <utility>

namespace pgbalancer {

namespace {

// While work is left, the period between rounds is a quarter of the time since the last event, within these limits.
constexpr std::chrono::nanoseconds kShortestParameterPeriod = std::chrono::milliseconds(500);
constexpr std::chrono::nanoseconds kLongestParameterPeriod = std::chrono::seconds(30);
constexpr size_t kMaxParameterRequests = 32;

} // namespace

void ParameterKeeper::refuse(Job &job, AnswerCode code, std::string_view why) {
    if (Requester *requester = std::exchange(job.requester, nullptr)) {
        AnswerBody answer{};
        answer.tag = job.task.request ? job.task.request->tag : 0;
        answer.code = code;
        shortened(why, sizeof answer.message - 1).copy(answer.message, sizeof answer.message - 1);
        (void)requester->take_answer(answer, -1);
    }
}

void ParameterKeeper::ask(const RequestBody &request, const UniqueFd &text, Requester &from) {
    const auto read = read_sealed_text(text);
    Job job{.task = {.request = request, .text = read ? *read : ""}, .requester = &from};
    if (!read || request.node >= std::ssize(parts_.config.backends)) {
        refuse(job, AnswerCode::invalid, read ? "no such node" : read.error().message);
    } else if (waiting_.size() >= kMaxParameterRequests) {
        refuse(job, AnswerCode::unavailable, "too many requests are waiting for the servers; try again later");
    } else {
        waiting_.push_back(std::move(job));
    }
}

void ParameterKeeper::forget(const Requester &gone) {
    std::erase_if(waiting_, [&gone](const Job &job) { return job.requester == &gone; });
    running_.requester = running_.requester == &gone ? nullptr : running_.requester;
}

// A recovery may take hours, and touches only its own node.
std::string ParameterKeeper::why_no_change() const {
    if (!parts_.config.backend_discovery.empty()) {
        return "another tool manages the servers of backend_discovery; change the parameters there";
    }
    if (parts_.config.use_watchdog && parts_.shared.watchdog().promotes_until_us() <= monotonic_now_us()) {
        return "this pgbalancer is not the leader at the moment; try again";
    }
    if (parts_.operations.running() && !parts_.operations.runs_recovery()) {
        return "a failover, switchover or restart is in progress; try again afterwards";
    }
    return parts_.shared.primary_node() < 0 ? "there is no primary that could check the values" : "";
}

bool ParameterKeeper::is_round_due() {
    if (parts_.config.server_parameters.empty() || parts_.shared.lets_servers_sleep()) {
        return false;
    }
    const auto now = monotonic_now();
    if (std::exchange(seen_event_, parts_.shared.last_event()) != seen_event_ ||
        known_ != parts_.config.server_parameters) {
        news_at_ = now;
    }
    const auto period = last_ == ParameterRound::settled && news_at_ < began_
                            ? kLongestParameterPeriod
                            : std::clamp((now - news_at_) / 4, kShortestParameterPeriod, kLongestParameterPeriod);
    return now - began_ >= period && why_no_change().empty();
}

void ParameterKeeper::check(bool is_stopping) {
    if (pid_ != 0) {
        if (running_.changes() && !is_stopped_ && (is_stopping || !why_no_change().empty())) {
            is_stopped_ = link_->send(ControlType::stop_operation);
        }
        return;
    }
    while (pid_ == 0 && !waiting_.empty()) {
        Job job = std::move(waiting_.front());
        waiting_.pop_front();
        if (const std::string why = job.changes() ? why_no_change() : ""; !why.empty()) {
            refuse(job, AnswerCode::conflict, why);
        } else {
            start(std::move(job));
        }
    }
    if (pid_ == 0 && !is_stopping && is_round_due()) {
        start({});
    }
    if (parts_.config.use_watchdog && parts_.shared.watchdog().promotes_until_us() <= monotonic_now_us()) {
        last_.reset();
    }
}

void ParameterKeeper::start(Job job) {
    job.task.previous = last_;
    auto ends = ControlChannel::make_pair();
    const auto body = [&] {
        CommandRunner no_commands;
        Operation operation;
        operation.node = operation.old_primary = parts_.shared.primary_node();
        return static_cast<int>(run_parameter_task({.config = parts_.config,
                                                    .shared = &parts_.shared,
                                                    .control = std::move(ends->child_end),
                                                    .operation = operation,
                                                    .commands = no_commands,
                                                    .needs_permission = parts_.config.use_watchdog},
                                                   job.task));
    };
    const Result<pid_t> pid = !ends ? ends.error()
                                    : fork_child(parts_.title, {.role = "parameters",
                                                                .keep = {ends->child_end.get()},
                                                                .body = body,
                                                                .leftover_files = {},
                                                                .watch = &parts_.watch});
    if (job.changes()) {
        known_ = parts_.config.server_parameters;
        began_ = monotonic_now();
    }
    if (!pid) {
        log_at(LogLevel::warning, "could not ask the servers for their parameters: {}", pid.error().message);
        refuse(job, AnswerCode::unavailable, pid.error().message);
        return;
    }
    pid_ = *pid;
    link_ = std::make_unique<ChildLink>(parts_.loop, std::move(ends->supervisor_end),
                                        static_cast<ChildLink::Owner &>(*this));
    running_ = std::move(job);
    is_stopped_ = false;
}

void ParameterKeeper::on_message(ControlMessage message) {
    auto answer = message.body_as<AnswerBody>();
    const auto request = RequestHandler::read(message);
    if (message.type == ControlType::answer && answer && running_.requester != nullptr && running_.task.request) {
        answer->tag = running_.task.request->tag;
        (void)std::exchange(running_.requester, nullptr)->take_answer(*answer, message.fd.get());
    } else if (request && request->kind == RequestKind::configure) {
        if (known_ == parts_.config.server_parameters) {
            parts_.requests.handle(*request, message.fd, *this);
            known_ = parts_.config.server_parameters;
        } else {
            Job outdated{.requester = this};
            refuse(outdated, AnswerCode::conflict, kOverridesHaveChanged);
        }
    }
}

bool ParameterKeeper::take_answer(const AnswerBody &answer, int) {
    return link_ != nullptr && link_->send_body(ControlType::answer, answer);
}

bool ParameterKeeper::reap(pid_t pid, int wait_status) {
    if (pid != pid_) {
        return false;
    }
    link_->drain();
    link_.reset();
    pid_ = 0;
    parts_.requests.forget(*this);
    refuse(running_, AnswerCode::unavailable, "the request was interrupted; check whether it took effect");
    if (running_.changes()) {
        last_ = WIFEXITED(wait_status) ? static_cast<ParameterRound>(WEXITSTATUS(wait_status)) : ParameterRound::failed;
    }
    return true;
}

} // namespace pgbalancer
