#include "watchdog/leases/resignation.h"

#include "common/log.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr int64_t kAddressPatienceUs = 500'000;
// A requested handover waits at most this long for an operation: a stuck operation may be the reason for the request.
constexpr int64_t kOperationPatienceUs = 30'000'000;
constexpr int64_t kLongestCalmUs = 3'600'000'000;

const char *text_of(ResignReason reason) {
    switch (reason) {
    case ResignReason::none: return "by request";
    case ResignReason::leaving: return "this pgbalancer is shutting down";
    case ResignReason::unfit:
        return "this pgbalancer is a witness, cannot hold the virtual address, reaches none of trusted_servers, or has "
               "a stalled supervisor";
    case ResignReason::sees_more: return "most pgbalancers have lost the primary, but this pgbalancer still reaches it";
    case ResignReason::priority: return "that pgbalancer has a higher priority";
    }
    return "";
}

} // namespace

bool Resignation::request(int successor, const View &view) {
    if (successor < 0) {
        for (int i = 0; i < static_cast<int>(kPeerPlaces); i++) {
            const LeadContender &peer = view.peers[static_cast<size_t>(i)];
            const bool better = successor < 0 || peer.priority > view.peers[static_cast<size_t>(successor)].priority;
            successor = i != view.self && peer.able && !peer.unfit && better ? i : successor;
        }
    }
    if (resigns() || successor < 0 || successor == view.self || !view.peers[static_cast<size_t>(successor)].able) {
        return false;
    }
    request_ = {.successor = successor, .at_us = view.now_us};
    return true;
}

void Resignation::resign(Successor successor, const View &view) {
    wanted_ = successor;
    resigned_us_ = view.now_us;
    lease_until_us_ = view.lease_until_us;
}

void Resignation::turn(Consensus &engine, const View &view, const std::function<uint64_t(int)> &member_of) {
    if (!resigns() && request_ && (!view.operation || view.now_us - request_->at_us >= kOperationPatienceUs)) {
        resign({.reason = ResignReason::none, .peer = request_->successor}, view);
    } else if (!resigns()) {
        const Successor now = choose_successor(view.self, view.voters, view.peers, view.needs_consensus);
        if (now.reason != wanted_.reason) {
            since_us_ = view.now_us;
        }
        wanted_ = now;
        const bool due = now.peer >= 0 && view.now_us - since_us_ >= patience_us(now.reason, view.confirm_us, calm_us_);
        // A running operation finishes first, unless the leader is shutting down.
        const bool waits = (view.operation && now.reason != ResignReason::leaving) ||
                           (view.recovery && now.reason == ResignReason::priority);
        if (!due || waits) {
            return;
        }
        if (now.reason == ResignReason::priority) {
            calm_us_ = std::min(2 * calm_us_, kLongestCalmUs);
        }
        resign(now, view);
    }
    // An operation that was started under the lease may continue until the lease ends.
    const bool released = !view.address_here || view.now_us - resigned_us_ >= kAddressPatienceUs;
    if (asked_ || !released || (view.operation && view.now_us < lease_until_us_)) {
        return;
    }
    log_at(LogLevel::notice, "handing leadership to pgbalancer {}: {}", wanted_.peer, text_of(wanted_.reason));
    asked_ = true;
    engine.transfer(member_of(wanted_.peer), [this](Consensus::Outcome outcome) {
        asked_ = false;
        if (outcome != Consensus::Outcome::committed) {
            end();
        }
    });
}

void Resignation::end() {
    request_.reset();
    resigned_us_ = 0;
    since_us_ = 0;
    wanted_ = {};
}

} // namespace pgbalancer
