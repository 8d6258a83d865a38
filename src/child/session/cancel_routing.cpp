// cancel_routing.cpp: passing a cancel request to the worker that has the target session, and notifying the sender when
// the request has taken effect.
#include "child/session/serving_worker.h"
#include "common/log.h"

#include <algorithm>
#include <chrono>

namespace pgbalancer {

namespace {

// The most cancel requests that a worker sends to peer pgbalancers in one tick.
constexpr int kMostDistantCancels = 50;
// How long the sender waits for peer pgbalancers, which do not reply. Enough to reach their servers in a local network.
constexpr int64_t kDistantCancelMs = 200;
// The sender waits this much longer than connect_timeout, and then gives up: the target's worker may have died.
constexpr int64_t kLostCancelMs = 2000;

} // namespace

void ServingWorker::route_cancel(const Session &sender, uint64_t key, bool terminates) {
    const CancelBody request{
        .worker = 0, // pass_cancel() fills in this field and the next two
        .worker_generation = 0,
        .session = 0,
        .key_pid = static_cast<uint32_t>(key >> 32),
        .key_secret = static_cast<uint32_t>(key),
        .terminates = terminates,
        .sender = {.identity = sender.identity(),
                   .worker = static_cast<uint32_t>(index()),
                   .worker_generation = shared().worker(index()).generation.load(std::memory_order_relaxed),
                   .session = sender.index()}};
    awaited_cancels_.push_back({request.sender, now_ms() + config().connect_timeout.count() + kLostCancelMs});
    if (!pass_cancel(request)) {
        cancel_again({.request = request, .by_client = sender.is_stranger()});
    }
}

void ServingWorker::terminate_clients(std::string_view database) {
    for (const uint64_t key : shared().cancel_keys_in(database)) {
        CancelBody request{};
        request.key_pid = static_cast<uint32_t>(key >> 32);
        request.key_secret = static_cast<uint32_t>(key);
        request.terminates = true;
        late_cancels_.push_back({.request = request});
    }
    late_cancels_event_.arm<&ServingWorker::on_late_cancels>(loop(), std::chrono::microseconds(0), this);
}

// Retries a cancel request whose key no worker has, because the session may be in a handover. If the retry finds no
// session either, the session has ended or belongs to another pgbalancer.
void ServingWorker::cancel_again(const LateCancel &cancel) {
    late_cancels_.push_back(cancel);
    if (!late_cancels_event_.pending()) {
        late_cancels_event_.arm<&ServingWorker::on_late_cancels>(loop(), kHandoverTime, this);
    }
}

void ServingWorker::on_late_cancels() {
    for (const LateCancel &cancel : std::exchange(late_cancels_, {})) {
        if (!pass_cancel(cancel.request) && !(cancel.by_client && send_to_peers(cancel.request))) {
            on_cancel_done(cancel.request.sender);
        }
    }
}

bool ServingWorker::send_to_peers(const CancelBody &request) {
    // The number of requests is limited: a client needs no login to send wrong keys, and each goes to all peers.
    if (!config().use_watchdog || distant_cancels_ >= kMostDistantCancels) {
        return false;
    }
    distant_cancels_++;
    for (AwaitedCancel &awaited : awaited_cancels_) {
        if (awaited.sender.identity == request.sender.identity) {
            awaited.until_ms = now_ms() + kDistantCancelMs;
        }
    }
    return control().send_body(ControlType::distant_cancel,
                               DistantCancelBody{.key_pid = request.key_pid, .key_secret = request.key_secret});
}

// Delivers the request to the worker that has its session. Returns false if no session has the key.
bool ServingWorker::pass_cancel(CancelBody request) {
    const auto owner = shared().find_cancel_key(uint64_t{request.key_pid} << 32 | request.key_secret);
    if (!owner) {
        return false;
    }
    request.worker = static_cast<uint32_t>(owner->worker);
    request.worker_generation = owner->worker_generation;
    request.session = owner->session;
    if (owner->worker == index()) {
        on_cancel_message(request);
    } else if (!control().send_body(ControlType::cancel, request)) {
        log_at(LogLevel::warning, "could not forward a cancel request to another worker");
        on_cancel_done(request.sender);
    }
    return true;
}

void ServingWorker::on_cancel_message(const CancelBody &body) {
    Session *target = session(body.session);
    const uint64_t key = uint64_t{body.key_pid} << 32 | body.key_secret;
    if (target == nullptr || key == 0 || target->registration.cancel_key() != key) {
        cancel_again({.request = body});
    } else if (body.terminates) {
        target->terminate();
        on_cancel_done(body.sender);
    } else if (!target->cancel(body.sender)) {
        on_cancel_done(body.sender);
    }
}

void ServingWorker::on_cancel_done(const CancelSender &sender) {
    if (sender.identity == 0) {
        return;
    }
    if (sender.worker != static_cast<uint32_t>(index())) {
        (void)control().send_body(ControlType::cancel_done, sender); // if this message is lost, the sender times out
        return;
    }
    const auto awaited = std::ranges::find_if(awaited_cancels_, [&sender](const AwaitedCancel &cancel) {
        return cancel.sender.identity == sender.identity && cancel.sender.worker_generation == sender.worker_generation;
    });
    if (awaited == awaited_cancels_.end()) {
        return;
    }
    awaited_cancels_.erase(awaited);
    Session *waiting = session(sender.session);
    if (waiting != nullptr && waiting->identity() == sender.identity) {
        waiting->on_cancel_done();
        to_clients().flush();
    }
}

void ServingWorker::tick_cancels() {
    distant_cancels_ = 0;
    std::vector<CancelSender> overdue;
    for (const AwaitedCancel &awaited : awaited_cancels_) {
        if (now_ms() >= awaited.until_ms) {
            overdue.push_back(awaited.sender);
        }
    }
    for (const CancelSender &sender : overdue) {
        on_cancel_done(sender);
    }
}

} // namespace pgbalancer
