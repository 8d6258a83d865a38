#include "child/worker/stall_watch.h"

#include "child/session/serving_worker.h"

#include <utility>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kStallCheckInterval{4};
// For how long sessions may pass the hold of an upgrade. That hold ends after one and a half seconds at the latest.
constexpr int64_t kUpgradePassesMs = 1400;
constexpr size_t kMaxExaminedBytes = 8192; // of a message that is examined at each check

// Returns null if the statement is not known. A pinned session waits before it has examined its message.
StatementRef held_statement(Session &session) {
    if (session.pins() == kNotPinned) {
        return session.last_statement();
    }
    const std::string_view data = session.buffer.kept().substr(0, kMaxExaminedBytes);
    FieldReader fields(data.substr(std::min(data.size(), kHeaderBytes)));
    const std::string_view first = fields.string();
    const std::string_view text_or_name = data.starts_with('Q') ? first : fields.string();
    if (fields.ok() && (data.starts_with('Q') || data.starts_with('P'))) {
        return classify_for(session, text_or_name);
    }
    const ClientStatement *bound =
        fields.ok() && data.starts_with('B') ? session.statements.find(text_or_name) : nullptr;
    return bound != nullptr && bound->statement ? bound->statement->statement() : StatementRef();
}

// A pinned session has one lease for all its transactions, so their first statements are not recorded.
bool has_known_kind(const Session &session) { return session.pins() == kNotPinned; }

HeldWork work_of(Session &session) {
    const StatementRef statement = held_statement(session);
    // A read that is routed by itself runs outside its deferred transaction.
    const bool is_single = statement && (statement->what().effects & kTransactionControl) == 0 &&
                           (session.transaction.none() || session.node_choice.is_chosen());
    return {.session = session.identity(),
            .kind = statement && has_known_kind(session) ? statement->shape() : uint16_t{0},
            .is_block = session.logged_in() && !is_single,
            .since_ms = session.waiting_since_ms()};
}

} // namespace

void StallWatch::advance() {
    Pools &pools = worker_.pools();
    SharedState &shared = worker_.shared();
    const int64_t now_ms = worker_.now_ms();
    if (!pools.hold().lets_pass()) {
        stop();
        began_ms_ = 0;
        has_passed_blocks_ = false;
        return;
    }
    if (began_ms_ == 0) {
        began_ms_ = now_ms;
        policy_.emplace(worker_.index(), now_ms);
        is_due_ = true;
    }
    if (!std::exchange(is_due_, false)) {
        return;
    }
    // Nothing passes in the second half of switchover_drain_timeout, so that the hold can end.
    if (pools.hold().has(kHoldsToStop)
            ? !shared.allows_passes() || 2 * (now_ms - began_ms_) >= worker_.config().switchover_drain_timeout.count()
            : now_ms - began_ms_ >= kUpgradePassesMs) {
        stop();
        return;
    }
    StallReport others;
    for (int index = 0; index < shared.worker_count(); index++) {
        if (StallReport one; index != worker_.index() && shared.worker(index).stall.read(one)) {
            add_report(others, one);
        }
    }
    policy_->observe(now_ms, open_blocks(), others);
    pools.set_stalled(is_stalled());
    if (is_stalled()) {
        give_passes();
    }
    has_passed_blocks_ = policy_->has_passed_blocks();
    shared.worker(worker_.index()).stall.write(policy_->report());
    timer_.arm<&StallWatch::on_timer>(worker_.loop(), kStallCheckInterval, this);
}

void StallWatch::stop() {
    policy_.reset();
    passed_blocks_.clear();
    timer_.disarm();
    is_due_ = false;
    worker_.pools().set_stalled(false);
    worker_.shared().worker(worker_.index()).stall.write({});
}

// Leaves out a block that had outlasted switchover_drain_timeout before the hold, and so has not waited for the hold.
std::vector<OpenBlock> StallWatch::open_blocks() {
    Pools &pools = worker_.pools();
    const int64_t old_ms =
        pools.hold().has(kHoldsToStop) ? began_ms_ - worker_.config().switchover_drain_timeout.count() : 0;
    std::erase_if(passed_blocks_, [&pools](uint64_t session) { return !pools.has_pass(session); });
    std::unordered_set<uint64_t> beginning = passed_blocks_;
    std::vector<OpenBlock> blocks;
    for (const ServerConnection *server : pools.slots()) {
        const Session *session = session_of(*server);
        if (session != nullptr && server->block_began_ms() > std::max<int64_t>(old_ms, 0) &&
            pools.is_held(server->node())) {
            beginning.erase(session->identity());
            blocks.push_back({.session = session->identity(),
                              .kind = has_known_kind(*session) ? memory_of(*server).first_shape : uint16_t{0},
                              .is_idle = server->quiet(),
                              .began_ms = server->block_began_ms(),
                              .active_ms = session->activity_ms()});
        }
    }
    for (const uint64_t session : beginning) {
        blocks.push_back({.session = session, .began_ms = worker_.now_ms()});
    }
    return blocks;
}

void StallWatch::give_passes() {
    Pools &pools = worker_.pools();
    std::vector<Session *> sessions;
    std::vector<HeldWork> held;
    worker_.for_each_session([&](Session &session) {
        if (session.is_kept_waiting() && !pools.has_pass(session.identity()) && !session.pool()->is_paused() &&
            !session.is_replication() &&
            pools.is_held(session.server() != nullptr ? session.server()->node() : session.wanted_node())) {
            sessions.push_back(&session);
            held.push_back(work_of(session));
        }
    });
    for (const size_t chosen : policy_->choose(worker_.now_ms(), held)) {
        if (pools.give_pass(*sessions[chosen]) && held[chosen].is_block) {
            passed_blocks_.insert(held[chosen].session);
        }
    }
    pools.serve_passes();
}

} // namespace pgbalancer
