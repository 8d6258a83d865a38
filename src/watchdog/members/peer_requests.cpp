#include "watchdog/members/peer_requests.h"

#include "shm/watchdog_layout.h"
#include "watchdog/agreed/request_text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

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

void PeerRequests::ask(const PeerRequestBody &request, std::string_view text) {
    if (waiting_.size() >= kMostWaiting || text.size() > kMostTextBytes) {
        refuse(request.ticket, text.size() > kMostTextBytes ? "the request is too long to be forwarded to the leader"
                                                            : "too many requests are waiting for the leader's answer");
        return;
    }
    waiting_.push_back({.ticket = request.ticket,
                        .request = request.request,
                        .text = std::string(text),
                        .since_us = outside_.now_us()});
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

void PeerRequests::cancel(const DistantCancelBody &request) {
    const std::string message =
        PeerMessageWriter(kCancel).put("pid", request.key_pid).put("secret", request.key_secret).take();
    for (int peer = 0; peer < static_cast<int>(kPeerPlaces); peer++) {
        send_(peer, message);
    }
}

bool PeerRequests::on_message(int peer, const PeerMessageReader &message) {
    const auto ticket = message.number<uint64_t>("ticket");
    if (message.kind() == kAsk) {
        const std::optional<RequestBody> request = request_of(message);
        const bool passed =
            request && outside_.tell_body(ControlType::ask_leader,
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
        (void)outside_.tell_body(ControlType::distant_cancel,
                                 DistantCancelBody{.key_pid = message.number<uint32_t>("pid"),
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
    const int64_t now = outside_.now_us();
    for (auto waiting = waiting_.begin(); waiting != waiting_.end();) {
        if (waiting->asked < 0 && leader >= 0) {
            pass_on(*waiting, leader, self);
        }
        if (waiting->asked >= 0 || now - waiting->since_us < kPatienceUs) {
            ++waiting;
            continue;
        }
        refuse(waiting->ticket, leader >= 0 ? std::string_view("the leader cannot be reached") : why_none);
        waiting = waiting_.erase(waiting);
    }
    deliver();
}

void PeerRequests::deliver() {
    while (!answers_.empty() && outside_.tell_body(ControlType::leader_answer, answers_.front().first,
                                                   optional_text(answers_.front().second))) {
        answers_.pop_front();
    }
}

void PeerRequests::pass_on(Waiting &waiting, int leader, int self) {
    if (leader == self) {
        const PeerRequestBody request{.ticket = waiting.ticket, .peer = -1, .request = waiting.request};
        if (outside_.tell_body(ControlType::ask_leader, request, optional_text(waiting.text))) {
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
