#include "main/requests/leader_requests.h"

#include "common/clock.h"
#include "common/text.h"

#include <algorithm>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kEarlyPollInterval = 10ms;
constexpr auto kEarlyTimeout = 2s;

AnswerBody refusal(uint64_t tag, std::string_view why) {
    AnswerBody answer{};
    answer.tag = tag;
    answer.code = AnswerCode::unavailable;
    shortened(why, sizeof answer.message - 1).copy(answer.message, sizeof answer.message - 1);
    return answer;
}

} // namespace

// The Requester for one request that another pgbalancer has forwarded. Sends the answer back through the watchdog.
class LeaderRequests::Peer final : public Requester {
  public:
    Peer(const Send &send, uint64_t ticket, int peer) : send_(send), ticket_(ticket), peer_(peer) {}

    bool take_answer(const AnswerBody &answer, int text) override {
        answered_ = true;
        const PeerAnswerBody body{.ticket = ticket_, .peer = peer_, .answer = answer};
        return send_(ControlType::leader_answer, std::as_bytes(std::span(&body, 1)), text);
    }
    bool answered() const { return answered_; }

  private:
    const Send &send_;
    uint64_t ticket_;
    int peer_;
    bool answered_ = false;
};

LeaderRequests::LeaderRequests(EventLoop &loop, const NodeTable &nodes, RequestHandler &requests,
                               std::function<bool()> leads, Send send)
    : loop_(loop), nodes_(nodes), requests_(requests), leads_(std::move(leads)), send_(std::move(send)) {}
LeaderRequests::~LeaderRequests() = default;

void LeaderRequests::ask(const RequestBody &request, const UniqueFd &text, Requester &from) {
    PeerRequestBody body{.ticket = ++last_ticket_, .peer = -1, .request = request};
    if (!is_about_peers(request.kind)) {
        for (int32_t *node : {&body.request.node, &body.request.leader}) {
            if (*node < -1 || *node >= nodes_.size()) {
                AnswerBody answer = refusal(request.tag, "no such node");
                answer.code = AnswerCode::invalid;
                (void)from.take_answer(answer, -1);
                return;
            }
            if (*node != -1 && !misnumbered_.empty()) {
                (void)from.take_answer(
                    refusal(request.tag, fmt::format("the node number is ambiguous: {}", misnumbered_)), -1);
                return;
            }
            *node = to_integer(nodes_.id(*node));
        }
    }
    if (!send_(ControlType::leader_request, std::as_bytes(std::span(&body, 1)), text.get())) {
        (void)from.take_answer(refusal(request.tag, "the watchdog process is restarting; try again"), -1);
        return;
    }
    forwarded_.push_back({.ticket = body.ticket, .requester = &from, .tag = request.tag});
}

bool LeaderRequests::take_answer(const ControlMessage &message) {
    const auto body = message.body_as<PeerAnswerBody>();
    if (!body) {
        return false;
    }
    const auto found = std::ranges::find(forwarded_, body->ticket, &Forwarded::ticket);
    if (found != forwarded_.end()) {
        const Forwarded question = *found;
        forwarded_.erase(found);
        AnswerBody answer = body->answer;
        answer.tag = question.tag;
        answer.message[sizeof answer.message - 1] = '\0';
        (void)question.requester->take_answer(answer, message.fd.get());
    }
    return true;
}

void LeaderRequests::forget(const Requester &gone) {
    std::erase_if(forwarded_, [&gone](const Forwarded &question) { return question.requester == &gone; });
}

void LeaderRequests::on_watchdog_gone() {
    for (const Forwarded &question : std::exchange(forwarded_, {})) {
        (void)question.requester->take_answer(
            refusal(question.tag,
                    "the watchdog process exited before the answer arrived; check whether the request took effect"),
            -1);
    }
}

// ---- Requests forwarded to this instance ----

bool LeaderRequests::take_request(ControlMessage message) {
    const auto question = RequestHandler::read_forwarded(message);
    if (!question) {
        return false;
    }
    if (leads_()) {
        execute(*question, message.fd);
    } else {
        early_.push_back(
            {.question = *question, .text = std::move(message.fd), .deadline = monotonic_now() + kEarlyTimeout});
        poll_early();
    }
    return true;
}

void LeaderRequests::poll_early() {
    const bool leads = leads_();
    for (Early &early : std::exchange(early_, {})) {
        if (leads) {
            execute(early.question, early.text);
        } else if (monotonic_now() < early.deadline) {
            early_.push_back(std::move(early));
        } else {
            Peer refused(send_, early.question.ticket, early.question.peer);
            (void)refused.take_answer(
                refusal(early.question.request.tag, "the watchdog has no leader at the moment; try again"), -1);
        }
    }
    if (!early_.empty()) {
        early_timer_.arm<&LeaderRequests::poll_early>(loop_, kEarlyPollInterval, this);
    }
}

void LeaderRequests::execute(const PeerRequestBody &question, const UniqueFd &text) {
    Peer &peer = *peers_.emplace_back(std::make_unique<Peer>(send_, question.ticket, question.peer));
    RequestBody request = question.request;
    RequestHandler::find_nodes(request, nodes_);
    requests_.handle(request, text, peer);
}

void LeaderRequests::free_answered() {
    std::erase_if(peers_, [](const auto &peer) { return peer->answered(); });
}

} // namespace pgbalancer
