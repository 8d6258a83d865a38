#include "child/worker/stall_policy.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Most holds have ended before a block is idle for this long, and nothing passes them.
constexpr int64_t kStalledMs = 100;
// How long the open blocks must stand still before a block passes. A needless block delays the hold, so the first
// block waits longest, and so does a choice that is probably wrong.
constexpr int64_t kLongStandstillMs = 300;
constexpr int64_t kOuterStandstillMs = 60;
constexpr int64_t kShortStandstillMs = 20; // a block that is idle for this long also makes its kind outer
// A busy application may need this long to go on after its inner work. That is no sign that the work was needless.
constexpr int64_t kShortestPauseMs = 200;

// These two are added to the time at which a block began to wait, for its rank.
constexpr int64_t kOuterHandicapMs = 100;
constexpr int64_t kEarlyHandicapMs = 3'600'000; // it waited before the last block became idle
constexpr int64_t kRanksPerMs = 4096;           // so that no two workers have the same rank

} // namespace

void add_report(StallReport &sum, const StallReport &one) {
    sum.first_begin_ms = std::min(sum.first_begin_ms, one.first_begin_ms);
    sum.first_idle_ms = std::min(sum.first_idle_ms, one.first_idle_ms);
    sum.last_idle_ms = std::max(sum.last_idle_ms, one.last_idle_ms);
    sum.is_running = sum.is_running || one.is_running;
    sum.best_rank = std::min(sum.best_rank, one.best_rank);
    sum.stage = std::max(sum.stage, one.stage);
    sum.moved_ms = std::max(sum.moved_ms, one.moved_ms);
    sum.ended_ms = std::max(sum.ended_ms, one.ended_ms);
    sum.pause_ms = std::max(sum.pause_ms, one.pause_ms);
    sum.chosen_kind = one.chosen_ms > sum.chosen_ms ? one.chosen_kind : sum.chosen_kind;
    sum.chosen_ms = std::max(sum.chosen_ms, one.chosen_ms);
    sum.outer_kinds |= one.outer_kinds;
}

StallReport StallPolicy::report() const {
    StallReport report = all_;
    report.first_begin_ms = own_.first_begin_ms;
    report.first_idle_ms = own_.first_idle_ms;
    report.last_idle_ms = own_.last_idle_ms;
    report.is_running = own_.is_running;
    report.best_rank = own_.best_rank;
    return report;
}

void StallPolicy::observe(int64_t now_ms, std::vector<OpenBlock> blocks, const StallReport &others) {
    const bool was_running = own_.is_running || others.is_running;
    own_ = {};
    for (const OpenBlock &block : blocks) {
        own_.first_begin_ms = std::min(own_.first_begin_ms, block.began_ms);
        own_.is_running = own_.is_running || !block.is_idle;
        if (block.is_idle) {
            own_.first_idle_ms = std::min(own_.first_idle_ms, block.active_ms);
            own_.last_idle_ms = std::max(own_.last_idle_ms, block.active_ms);
        }
    }
    all_ = report();
    add_report(all_, others);
    others_best_rank_ = others.best_rank;
    std::ranges::sort(blocks, {}, &OpenBlock::session);
    note_progress(now_ms, blocks, !was_running && now_ms - all_.moved_ms >= kShortStandstillMs);
    blocks_ = std::move(blocks);
    for (const OpenBlock &block : blocks_) {
        if (block.is_idle && now_ms - block.active_ms >= kShortStandstillMs) {
            all_.outer_kinds.set(block.kind % StallReport::kKinds);
        }
    }
    if (all_.stage == Stage::nothing && now_ms - std::max(all_.first_idle_ms, hold_began_ms_) >= kStalledMs) {
        all_.stage = Stage::statements;
        all_.moved_ms = all_.ended_ms = now_ms;
    }
}

// An idle block that goes on after a standstill has needed no other block. So the application pauses for that long.
void StallPolicy::note_progress(int64_t now_ms, std::span<const OpenBlock> blocks, bool stood_still) {
    for (const OpenBlock &before : blocks_) {
        const auto now = std::ranges::lower_bound(blocks, before.session, {}, &OpenBlock::session);
        const bool has_ended = now == blocks.end() || now->session != before.session;
        if (!has_ended && now->active_ms == before.active_ms) {
            continue;
        }
        const int64_t pause_ms = now_ms - std::max(before.active_ms, all_.ended_ms);
        if (stood_still && before.is_idle && all_.stage != Stage::nothing && pause_ms >= kShortestPauseMs) {
            all_.pause_ms = std::max(all_.pause_ms, pause_ms);
        }
        all_.moved_ms = now_ms;
        all_.ended_ms = has_ended ? now_ms : all_.ended_ms;
    }
    all_.moved_ms = std::max(all_.moved_ms, own_.last_idle_ms);
}

int64_t StallPolicy::rank_of(const HeldWork &block) const {
    const int64_t handicap_ms =
        (is_outer(block.kind) ? kOuterHandicapMs : 0) + (block.since_ms < all_.last_idle_ms ? kEarlyHandicapMs : 0);
    return (block.since_ms + handicap_ms) * kRanksPerMs + worker_;
}

int64_t StallPolicy::standstill_for(const HeldWork &block) const {
    const bool is_new_stage = all_.stage < (is_outer(block.kind) ? Stage::outer_kinds : Stage::blocks);
    const int64_t least_ms = is_new_stage || block.since_ms < all_.last_idle_ms ? kLongStandstillMs
                             : is_outer(block.kind)                             ? kOuterStandstillMs
                                                                                : kShortStandstillMs;
    return std::max(least_ms, 4 * all_.pause_ms);
}

std::vector<size_t> StallPolicy::choose(int64_t now_ms, std::span<const HeldWork> held) {
    // Inner work is never older than its outer block.
    const auto may_be_inner = [this](const HeldWork &work) { return work.since_ms >= all_.first_begin_ms; };
    const HeldWork *best = nullptr;
    for (const HeldWork &work : held) {
        if (work.is_block && may_be_inner(work) && rank_of(work) < own_.best_rank) {
            own_.best_rank = rank_of(work);
            best = &work;
        }
    }
    if (best != nullptr && own_.best_rank < others_best_rank_ && all_.last_idle_ms != 0 &&
        now_ms - all_.moved_ms >= standstill_for(*best)) {
        all_.stage = std::max(all_.stage, is_outer(best->kind) ? Stage::outer_kinds : Stage::blocks);
        all_.moved_ms = now_ms;
        if (!is_outer(best->kind)) {
            all_.chosen_kind = best->kind;
            all_.chosen_ms = now_ms;
        }
    } else {
        best = nullptr;
    }
    const bool has_new_kind = std::exchange(followed_ms_, all_.chosen_ms) != all_.chosen_ms;
    std::vector<size_t> passing;
    for (size_t i = 0; i < held.size(); i++) {
        const HeldWork &work = held[i];
        const bool is_chosen =
            &work == best || (has_new_kind && work.kind == all_.chosen_kind && work.since_ms <= all_.chosen_ms);
        if (may_be_inner(work) && (!work.is_block || is_chosen)) {
            passing.push_back(i);
            if (work.is_block) {
                blocks_.push_back({.session = work.session}); // it may have ended before the next observation
            }
        }
    }
    return passing;
}

} // namespace pgbalancer
