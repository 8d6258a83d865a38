#include "restapi/core/supervisor_requests.h"

#include "common/clock.h"
#include "restapi/core/api_server.h"
#include "restapi/core/reports.h"
#include "restapi/core/route.h"
#include "restapi/http/http_message.h"
#include "shm/names.h"

#include <algorithm>
#include <cstring>
#include <unistd.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kRequestPollInterval = 50ms;
constexpr auto kSurveyRelayTime = 1s;
constexpr auto kEventPollInterval = 100ms;
constexpr int kPollsPerKeepalive = 150;  // a comment every 15 s keeps proxies from closing the connection
constexpr int kPollsPerAccessCheck = 10; // checked repeatedly, because tokens expire and keys are revoked
constexpr size_t kMaxEventListeners = 100;

HttpResponse refusal_response(const ApiCall &call, const AnswerBody &answer) {
    switch (answer.code) {
    case AnswerCode::invalid: return call.error(400, "invalid_value", message_of(answer));
    case AnswerCode::conflict: return call.error(409, "conflict", message_of(answer));
    case AnswerCode::loses_commits: return call.error(409, "loses_commits", message_of(answer));
    case AnswerCode::unknown: return call.error(404, "not_found", message_of(answer));
    default: return call.error(503, "unavailable", message_of(answer));
    }
}

} // namespace

SupervisorRequests::SupervisorRequests(EventLoop &loop, ControlChannel &control, ApiServer &api)
    : loop_(loop), control_(control), api_(api),
      surveys_(api.shared(), {ProcessAddress::kRestApi, static_cast<uint32_t>(getpid())},
               [&control](int, const ControlMessage &question) { (void)control.send(question.type, question.body); }) {}

// A survey has a message for each worker, so a few at once fill the socket of a healthy supervisor for a moment.
bool SupervisorRequests::is_supervisor_stuck() const {
    return control_.has_queued_messages() && monotonic_now() >= may_queue_until_;
}

Reply SupervisorRequests::send(ApiCall &call, RequestBody request, OnAnswer on_success, int text) {
    auto handler = [on_success = std::move(on_success)](ApiCall &waiting, const AnswerBody &answer) -> Reply {
        return is_success(answer) ? on_success(waiting, answer) : refusal_response(waiting, answer);
    };
    return send_unchecked(call, request, std::move(handler), text);
}

Reply SupervisorRequests::send_unchecked(ApiCall &call, RequestBody request, OnAnswer handler, int text) {
    request.tag = ++last_tag_;
    if (is_supervisor_stuck() || !control_.send(ControlType::request, std::as_bytes(std::span(&request, 1)), text)) {
        return call.error(503, "unavailable", "the supervisor is busy; try again later");
    }
    const std::chrono::seconds pause_wait(request.kind == RequestKind::pause ? request.seconds : 0);
    const auto deadline = monotonic_now() + api_.config().rest_api_timeout + pause_wait;
    requests_.emplace(request.tag, PendingRequest{std::move(call), std::move(handler), deadline});
    schedule_poll();
    return std::nullopt;
}

bool SupervisorRequests::on_answer(const ControlMessage &message) {
    if (message.type == ControlType::survey_answer) {
        const bool is_valid = surveys_.add_answer(message, monotonic_now_us() / 1000);
        finish_surveys();
        return is_valid;
    }
    const auto answer = message.body_as<AnswerBody>();
    if (message.type != ControlType::answer || !answer) {
        return false;
    }
    auto pending = requests_.extract(answer->tag);
    if (pending.empty()) {
        return true; // the answer is late: the caller has already received a timeout error
    }
    const Result<std::string> text = message.fd ? read_sealed_text(message.fd) : std::string();
    answer_text_ = text ? *text : "";
    ApiCall &call = pending.mapped().call;
    if (Reply reply = pending.mapped().handler(call, *answer)) {
        api_.respond(call, std::move(*reply));
    }
    return true;
}

Reply SupervisorRequests::wait_for_operation(ApiCall &call, uint64_t operation, std::chrono::seconds timeout,
                                             OnEnd on_end) {
    operations_.push_back({std::move(call), operation, std::move(on_end), monotonic_now() + timeout});
    schedule_poll();
    return std::nullopt;
}

Reply SupervisorRequests::ask_workers(ApiCall &call, const SurveyQuestion &question, OnSurvey handler) {
    const uint64_t tag = ++last_tag_;
    if (!control_.has_queued_messages()) {
        may_queue_until_ = monotonic_now() + kSurveyRelayTime;
    }
    if (is_supervisor_stuck() ||
        (!surveys_.ask(tag, question, monotonic_now_us() / 1000) && surveys_.take_result(tag, 0))) {
        return call.error(503, "unavailable", "no worker can be asked now; try again later");
    }
    surveyed_.emplace(tag, PendingSurvey{std::move(call), std::move(handler)});
    schedule_poll();
    return std::nullopt;
}

void SupervisorRequests::finish_surveys() {
    for (auto next = surveyed_.begin(); next != surveyed_.end();) {
        const auto entry = next++;
        if (const auto result = surveys_.take_result(entry->first, monotonic_now_us() / 1000)) {
            PendingSurvey pending = std::move(surveyed_.extract(entry).mapped());
            if (Reply reply = pending.handler(pending.call, *result)) {
                api_.respond(pending.call, std::move(*reply));
            }
        }
    }
}

void SupervisorRequests::schedule_poll() {
    if (!timer_.pending()) {
        timer_.arm<&SupervisorRequests::poll>(loop_, kRequestPollInterval, this);
    }
}

void SupervisorRequests::poll() {
    const auto now = monotonic_now();
    std::erase_if(requests_, [&](const auto &entry) { return finish_if_late(entry.second, now); });
    std::erase_if(operations_, [&](const PendingOperation &pending) { return finish_if_ended(pending, now); });
    finish_surveys();
    if (!requests_.empty() || !operations_.empty() || !surveyed_.empty()) {
        schedule_poll();
    }
}

bool SupervisorRequests::finish_if_late(const PendingRequest &pending, std::chrono::nanoseconds now) {
    constexpr std::string_view kMessage = "the supervisor did not answer in time; the request may still be carried out";
    if (pending.deadline <= now) {
        api_.respond(pending.call, pending.call.error(504, "timeout", kMessage));
    }
    return pending.deadline <= now;
}

bool SupervisorRequests::finish_if_ended(const PendingOperation &pending, std::chrono::nanoseconds now) {
    Operation operation;
    if (api_.shared().read_operation(pending.operation, operation) && operation.state != OperationState::running) {
        api_.respond(pending.call, pending.on_end(operation));
        return true;
    }
    if (pending.deadline > now) {
        return false;
    }
    const auto message = fmt::format("operation {} is still running; the wait time has expired", pending.operation);
    api_.respond(pending.call,
                 json_response(error_json(504, "timeout", message).set("operation_id", pending.operation), 504));
    return true;
}

// ---- EventStream ----

bool EventStream::add(const ApiCall &call, uint64_t last_seen) {
    if (listeners_.size() >= std::min(kMaxEventListeners, api_.http().max_streams())) {
        return false;
    }
    listeners_.push_back({.call = call, .last_seen = std::min(last_seen, api_.shared().last_event())});
    if (!timer_.pending()) {
        timer_.arm<&EventStream::poll>(loop_, kEventPollInterval, this, true);
    }
    return true;
}

void EventStream::poll() {
    const bool keepalive = ++polls_ % kPollsPerKeepalive == 0;
    std::erase_if(listeners_, [&](Listener &listener) { return !send_events(listener, keepalive); });
    if (listeners_.empty()) {
        timer_.disarm();
    }
}

// Sends new events to a listener. Returns false if it has disconnected or is no longer authorized.
bool EventStream::send_events(Listener &listener, bool keepalive) {
    const HttpTicket ticket = listener.call.ticket;
    if (polls_ % kPollsPerAccessCheck == 0 && !api_.is_still_authorized(listener.call)) {
        api_.http().end_stream(ticket);
        return false;
    }
    const uint64_t last = api_.shared().last_event();
    std::string text = keepalive ? ":\n\n" : "";
    if (listener.last_seen < last) {
        // A client that was away for long gets only the events that are still in the history.
        api_.shared().for_each_event([&](const Event &event) {
            if (event.number > listener.last_seen && event.number <= last) {
                text += fmt::format("id: {}\nevent: {}\ndata: {}\n\n", event.number, name_of(event.type),
                                    event_json(api_.shared(), event).dump());
            }
        });
    }
    listener.last_seen = last;
    return text.empty() ? api_.http().is_waiting(ticket) : api_.http().stream(ticket, text);
}

} // namespace pgbalancer
