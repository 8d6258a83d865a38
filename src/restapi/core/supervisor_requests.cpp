#include "restapi/core/supervisor_requests.h"

#include "common/clock.h"
#include "restapi/core/reports.h"
#include "restapi/core/route.h"
#include "restapi/http/http_message.h"
#include "shm/names.h"

#include <algorithm>
#include <cstring>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kRequestLook = 50ms;

} // namespace

HttpResponse refusal_response(const Face &face, const AnswerBody &answer) {
    const std::string message = text_of(answer);
    switch (answer.code) {
    case AnswerCode::invalid: return face.refuse(400, "invalid_value", message);
    case AnswerCode::conflict: return face.refuse(409, "conflict", message);
    case AnswerCode::unknown: return face.refuse(404, "not_found", message);
    default: return face.refuse(503, "unavailable", message);
    }
}

Reply SupervisorRequests::ask(ApiCall &call, RequestBody request, std::chrono::milliseconds patience, Then then,
                              int text) {
    auto only_if_good = [then = std::move(then)](ApiCall &asked, const AnswerBody &answer) -> Reply {
        return is_good(answer) ? then(asked, answer) : refusal_response(*asked.face, answer);
    };
    return ask_anyhow(call, request, patience, std::move(only_if_good), text);
}

Reply SupervisorRequests::ask_anyhow(ApiCall &call, RequestBody request, std::chrono::milliseconds patience, Then then,
                                     int text) {
    request.tag = ++last_tag_;
    if (!control_.send(ControlType::request, std::as_bytes(std::span(&request, 1)), text)) {
        return call.face->refuse(503, "unavailable", "the supervisor is busy; try again later");
    }
    asked_.emplace(request.tag,
                   Asked{.call = std::move(call), .then = std::move(then), .deadline = monotonic_now() + patience});
    look_soon();
    return std::nullopt;
}

bool SupervisorRequests::on_answer(const ControlMessage &message) {
    const auto answer = message.body_as<AnswerBody>();
    if (!answer) {
        return false;
    }
    auto asked = asked_.extract(answer->tag);
    if (asked.empty()) {
        return true; // the answer is late: the caller has already received a timeout error
    }
    ApiCall &call = asked.mapped().call;
    if (Reply reply = asked.mapped().then(call, *answer)) {
        owner_.on_reply(call, std::move(*reply));
    }
    return true;
}

void SupervisorRequests::follow(ApiCall &call, uint64_t operation, std::chrono::seconds patience, Outcome outcome) {
    followed_.push_back({.call = std::move(call),
                         .operation = operation,
                         .outcome = std::move(outcome),
                         .deadline = monotonic_now() + patience});
    look_soon();
}

void SupervisorRequests::look_soon() {
    if (!timer_.pending()) {
        timer_.arm<&SupervisorRequests::look>(loop_, kRequestLook, this);
    }
}

void SupervisorRequests::look() {
    const auto now = monotonic_now();
    end_late_ones(now);
    std::erase_if(followed_, [&](Followed &followed) { return has_ended(followed, now); });
    if (!asked_.empty() || !followed_.empty()) {
        look_soon();
    }
}

void SupervisorRequests::end_late_ones(std::chrono::nanoseconds now) {
    for (auto at = asked_.begin(); at != asked_.end();) {
        if (at->second.deadline > now) {
            ++at;
            continue;
        }
        const ApiCall &call = at->second.call;
        owner_.on_reply(
            call, call.face->refuse(504, "timeout",
                                    "the supervisor did not answer in time; the request may still be carried out"));
        at = asked_.erase(at);
    }
}

bool SupervisorRequests::has_ended(Followed &followed, std::chrono::nanoseconds now) {
    Operation operation;
    const bool known = shared_.read_operation(followed.operation, operation);
    if (known && operation.state != OperationState::running) {
        owner_.on_reply(followed.call, followed.outcome(operation));
        return true;
    }
    if (followed.deadline > now) {
        return false;
    }
    const std::string id = std::to_string(followed.operation);
    owner_.on_reply(
        followed.call,
        json_response(Json::object({{"error", "operation " + id + " is still running; the wait time has expired"},
                                    {"code", "timeout"},
                                    {"status", 504},
                                    {"operation_id", followed.operation}}),
                      504));
    return true;
}

using namespace std::chrono_literals;

namespace {

constexpr auto kEventLook = 100ms;
constexpr int kEventLooksPerBeat = 150;    // a comment every 15 s keeps proxies from closing the connection
constexpr int kEventLooksPerQuestion = 10; // polls between checks of a listener's credentials
constexpr size_t kMostListeners = 100;

} // namespace

bool EventStream::add(const ApiCall &call, uint64_t last_seen) {
    if (listeners_.size() >= std::min(kMostListeners, server_.most_streams())) {
        return false;
    }
    listeners_.push_back({.call = call, .last_seen = std::min(last_seen, shared_.last_event())});
    if (!timer_.pending()) {
        timer_.arm<&EventStream::look>(loop_, kEventLook, this, true);
    }
    return true;
}

void EventStream::look() {
    const bool beat = ++looks_ % kEventLooksPerBeat == 0;
    std::erase_if(listeners_, [&](Listener &listener) { return !tell(listener, beat); });
    if (listeners_.empty()) {
        timer_.disarm();
    }
}

// Sends new events to a listener. Returns false if it has disconnected or is no longer authorized.
bool EventStream::tell(Listener &listener, bool beat) {
    const HttpTicket ticket = listener.call.ticket;
    if (looks_ % kEventLooksPerQuestion == 0 && !owner_.may_go_on(listener.call)) {
        server_.end_stream(ticket);
        return false;
    }
    const uint64_t last = shared_.last_event();
    std::string text = beat ? ":\n\n" : "";
    if (listener.last_seen < last) {
        // A client that was away for long gets only the events that are still in the history.
        shared_.for_each_event([&](const Event &event) {
            if (event.number > listener.last_seen && event.number <= last) {
                text += "id: " + std::to_string(event.number) + "\nevent: " + std::string(name_of(event.type)) +
                        "\ndata: " + event_json(shared_, event).dump() + "\n\n";
            }
        });
    }
    listener.last_seen = last;
    return text.empty() ? server_.is_waiting(ticket) : server_.stream(ticket, text);
}

} // namespace pgbalancer
