#include "watchdog/members/peer_requests.h"

#include <algorithm>
#include <cstring>
#include <iterator>
#include <type_traits>

namespace pgbalancer {

namespace {

template <class Choice> struct Name {
    Choice choice;
    std::string_view name;
};

constexpr Name<RequestKind> kKinds[] = {
    {RequestKind::attach, "attach"},
    {RequestKind::detach, "detach"},
    {RequestKind::set_weight, "set_weight"},
    {RequestKind::promote, "promote"},
    {RequestKind::recover, "recover"},
    {RequestKind::pause, "pause"},
    {RequestKind::resume, "resume"},
    {RequestKind::reload, "reload"},
    {RequestKind::reopen_logs, "reopen_logs"},
    {RequestKind::stop, "stop"},
    {RequestKind::configure, "configure"},
    {RequestKind::show_nodes, "show_nodes"},
    {RequestKind::show_history, "show_history"},
    {RequestKind::show_operations, "show_operations"},
    {RequestKind::show_forecast, "show_forecast"},
    {RequestKind::reconnect, "reconnect"},
    {RequestKind::begin_maintenance, "begin_maintenance"},
    {RequestKind::end_maintenance, "end_maintenance"},
    {RequestKind::show_maintenance, "show_maintenance"},
    {RequestKind::enable, "enable"},
    {RequestKind::restart, "restart"},
    {RequestKind::unschedule, "unschedule"},
    {RequestKind::show_schedules, "show_schedules"},
    {RequestKind::transfer_lead, "transfer_lead"},
    {RequestKind::remove_peer, "remove_peer"},
    {RequestKind::cancel_operation, "cancel_operation"},
    {RequestKind::hand_over, "hand_over"},
    {RequestKind::share_credentials, "share_credentials"},
    {RequestKind::take_over, "take_over"},
    {RequestKind::follow_site, "follow_site"},
    {RequestKind::change_parameters, "change_parameters"},
};

constexpr Name<AnswerCode> kCodes[] = {
    {AnswerCode::done, "done"},
    {AnswerCode::begun, "begun"},
    {AnswerCode::invalid, "invalid"},
    {AnswerCode::conflict, "conflict"},
    {AnswerCode::unavailable, "unavailable"},
    {AnswerCode::incomplete, "incomplete"},
    {AnswerCode::unknown, "unknown"},
    {AnswerCode::loses_commits, "loses_commits"},
};

template <class Names, class Choice> std::string_view name_in(const Names &names, Choice choice) {
    const auto found = std::ranges::find(names, choice, &Name<Choice>::choice);
    return found == std::end(names) ? std::string_view() : found->name;
}

template <class Choice, size_t N>
std::optional<Choice> choice_in(const Name<Choice> (&names)[N], std::string_view name) {
    const auto found = std::ranges::find(names, name, &Name<Choice>::name);
    return found == std::end(names) ? std::nullopt : std::optional(found->choice);
}

// One list of fields serves both writing and reading, so that neither can miss a field.
template <class Each> void for_each_request_field(Each each, auto &request) {
    each("force", request.force);
    each("mode", request.mode);
    each("node", request.node);
    each("seconds", request.seconds);
    each("weight", request.weight);
    each("at", request.at_us);
    each("leader", request.leader);
    each("if_pending", request.conditions.pending);
    each("if_role", request.conditions.role);
    each("if_older_than", request.conditions.older_than);
    each("schedule", request.schedule);
    each("asks_first", request.asks_first);
    each("patient", request.wait_until_detached);
    each("terminate", request.terminate);
}

// An enum value that this release does not know is read as the last known value.
constexpr ShutDownMode last_known(ShutDownMode) { return ShutDownMode::immediate; }
constexpr NodeRole last_known(NodeRole) { return NodeRole::standby; }

constexpr std::string_view kAsk = "ask";
constexpr std::string_view kAnswer = "answer";
constexpr std::string_view kCancel = "cancel";

std::string with_text(PeerMessageWriter &writer, std::string_view text) {
    return text.empty() ? writer.take() : writer.take_with(text);
}

std::optional<std::string_view> optional_text(std::string_view text) {
    return text.empty() ? std::nullopt : std::optional(text);
}

AnswerBody unavailable(std::string_view why) {
    AnswerBody answer{};
    answer.code = AnswerCode::unavailable;
    set_message(answer, why);
    return answer;
}

} // namespace

// ---- The format ----

void put_request(PeerMessageWriter &writer, const RequestBody &request) {
    writer.put("request", name_in(kKinds, request.kind));
    const auto put_field = [&writer]<class T>(const char *name, T value) {
        if constexpr (std::is_enum_v<T>) {
            writer.put(name, static_cast<int>(value));
        } else {
            writer.put(name, value);
        }
    };
    for_each_request_field(put_field, request);
}

std::optional<RequestBody> request_of(const PeerMessageReader &message) {
    const std::optional<RequestKind> kind = choice_in(kKinds, message.text("request"));
    if (!kind) {
        return std::nullopt;
    }
    RequestBody request{};
    request.kind = *kind;
    request.node = request.leader = -1; // a number that the message lacks keeps its value
    const auto read_field = [&message]<class T>(const char *name, T &value) {
        if constexpr (std::is_enum_v<T>) {
            value = std::min(static_cast<T>(message.number<uint8_t>(name)), last_known(value));
        } else {
            message.read(name, value);
        }
    };
    for_each_request_field(read_field, request);
    return request;
}

void put_answer(PeerMessageWriter &writer, const AnswerBody &answer) {
    writer.put("code", name_in(kCodes, answer.code))
        .put("operation", answer.operation)
        .put("former_weight", answer.former_weight)
        .put("message", std::string_view(answer.message, strnlen(answer.message, sizeof answer.message)))
        .put("schedule", answer.schedule);
}

AnswerBody answer_of(const PeerMessageReader &message) {
    AnswerBody answer{};
    answer.code = choice_in(kCodes, message.text("code")).value_or(AnswerCode::unavailable);
    answer.operation = message.number<uint64_t>("operation");
    answer.former_weight = message.number<double>("former_weight");
    set_message(answer, message.text("message"));
    answer.schedule = message.number<uint64_t>("schedule");
    return answer;
}

void set_message(AnswerBody &answer, std::string_view text) {
    memset(answer.message, 0, sizeof answer.message);
    text.copy(answer.message, sizeof answer.message - 1);
}

// ---- Forwarding ----

void PeerRequests::ask(const PeerRequestBody &request, std::string_view text) {
    if (waiting_.size() >= kMaxWaiting || text.size() > kMaxTextBytes) {
        refuse(request.ticket, text.size() > kMaxTextBytes ? "the request is too long to be forwarded to the leader"
                                                           : "too many requests are waiting for the leader's answer");
        return;
    }
    waiting_.push_back({.ticket = request.ticket,
                        .request = request.request,
                        .text = std::string(text),
                        .since_us = environment_.now_us()});
}

void PeerRequests::answer(const PeerAnswerBody &answer, std::string_view text) {
    if (answer.peer < 0) {
        std::erase_if(waiting_, [&answer](const Waiting &waiting) { return waiting.ticket == answer.ticket; });
        answers_.emplace_back(answer, text);
        return;
    }
    PeerMessageWriter writer(kAnswer);
    writer.put("ticket", answer.ticket);
    put_answer(writer, answer.answer);
    send_(answer.peer, with_text(writer, text)); // a disconnected peer asks again, or has noticed the loss
}

void PeerRequests::cancel(const RemoteCancelBody &request) {
    const std::string message =
        PeerMessageWriter(kCancel).put("pid", request.key_pid).put("secret", request.key_secret).take();
    for (int peer = 0; peer < kPeerNumbers; peer++) {
        send_(peer, message);
    }
}

bool PeerRequests::on_message(int peer, const PeerMessageReader &message) {
    const auto ticket = message.number<uint64_t>("ticket");
    if (message.kind() == kAsk) {
        const std::optional<RequestBody> request = request_of(message);
        const bool passed =
            request && environment_.send_body(ControlType::leader_request,
                                              PeerRequestBody{.ticket = ticket, .peer = peer, .request = *request},
                                              optional_text(message.enclosed()));
        if (!passed) {
            answer(
                {.ticket = ticket,
                 .peer = peer,
                 .answer = unavailable(request ? "the watchdog leader is too busy; try again"
                                               : "the leader's version of pgbalancer does not support this request")},
                {});
        }
        return true;
    }
    if (message.kind() == kAnswer) {
        const bool expected = std::erase_if(waiting_, [&](const Waiting &waiting) {
                                  return waiting.ticket == ticket && waiting.asked == peer;
                              }) > 0;
        if (expected) {
            answers_.emplace_back(PeerAnswerBody{.ticket = ticket, .peer = -1, .answer = answer_of(message)},
                                  message.enclosed());
        }
        return true;
    }
    if (message.kind() == kCancel) {
        // If the supervisor cannot take the request now, it is dropped: cancel requests are best effort.
        (void)environment_.send_body(ControlType::remote_cancel,
                                     RemoteCancelBody{.key_pid = message.number<uint32_t>("pid"),
                                                      .key_secret = message.number<uint32_t>("secret")});
        return true;
    }
    return false;
}

void PeerRequests::on_lost(int peer) {
    for (Waiting &waiting : waiting_) {
        if (waiting.asked == peer) {
            refuse(waiting.ticket, "the leader was lost before it answered; check whether the request took effect");
        }
    }
    std::erase_if(waiting_, [peer](const Waiting &waiting) { return waiting.asked == peer; });
}

void PeerRequests::turn(int leader, int self, std::string_view why_none) {
    const int64_t now = environment_.now_us();
    for (auto waiting = waiting_.begin(); waiting != waiting_.end();) {
        if (waiting->asked < 0 && leader >= 0) {
            forward(*waiting, leader, self);
        }
        if (waiting->asked >= 0 || now - waiting->since_us < kTimeoutUs) {
            ++waiting;
            continue;
        }
        refuse(waiting->ticket, leader >= 0 ? std::string_view("the leader cannot be reached") : why_none);
        waiting = waiting_.erase(waiting);
    }
    deliver();
}

void PeerRequests::deliver() {
    while (!answers_.empty() && environment_.send_body(ControlType::leader_answer, answers_.front().first,
                                                       optional_text(answers_.front().second))) {
        answers_.pop_front();
    }
}

void PeerRequests::forward(Waiting &waiting, int leader, int self) {
    if (leader == self) {
        const PeerRequestBody request{.ticket = waiting.ticket, .peer = -1, .request = waiting.request};
        if (environment_.send_body(ControlType::leader_request, request, optional_text(waiting.text))) {
            waiting.asked = self;
        }
        return;
    }
    PeerMessageWriter writer(kAsk);
    writer.put("ticket", waiting.ticket);
    put_request(writer, waiting.request);
    if (send_(leader, with_text(writer, waiting.text))) {
        waiting.asked = leader;
        waiting.text.clear();
    }
}

void PeerRequests::refuse(uint64_t ticket, std::string_view why) {
    answers_.emplace_back(PeerAnswerBody{.ticket = ticket, .peer = -1, .answer = unavailable(why)}, std::string());
}

} // namespace pgbalancer
