// Seeded applications run into a hold. Each thread repeats a request, which may need a second connection.
#include "child/worker/stall_policy.h"

#include <algorithm>
#include <cstdio>
#include <random>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

struct Application {
    enum class Inner : uint8_t { none, statement, block };
    Inner inner = Inner::block;
    int threads = 6;
    int outer_kinds = 1;
    int inner_kinds = 1; // 0: inner blocks begin like the outer ones
    int pause_ms = 50;   // in the outer block, before the inner work
    int rounds = 1;      // of an outer statement, the pause and the inner work
    int bystanders = 0;  // further threads, which run short blocks
    int delay_ms = 0;    // on a busy machine, every fourth step takes up to this much longer
};

class HeldApplication {
  public:
    HeldApplication(const Application &app, unsigned seed, bool lets_pass)
        : app_(app), random_(seed), lets_pass_(lets_pass), threads_(static_cast<size_t>(app.threads + app.bystanders)) {
        for (Thread &thread : threads_) {
            thread.due_ms = 1 + below(app.pause_ms + 100);
        }
    }

    // Returns how long the hold waits for the open blocks, or kLimitMs.
    int64_t wait_ms() {
        for (now_ms_ = 1; now_ms_ < kHoldMs + kLimitMs; now_ms_++) {
            for (size_t i = 0; i < threads_.size(); i++) {
                advance(threads_[i], static_cast<int>(i) >= app_.threads);
            }
            if (now_ms_ >= kHoldMs && std::ranges::none_of(threads_, &Thread::is_open)) {
                break;
            }
            // As in StallWatch, nothing passes in the second half.
            if (now_ms_ >= kHoldMs && now_ms_ < kHoldMs + kLimitMs / 2 && lets_pass_ && now_ms_ % 4 < kWorkers) {
                poll(static_cast<size_t>(now_ms_ % 4));
            }
        }
        return now_ms_ - kHoldMs;
    }

  private:
    static constexpr int64_t kHoldMs = 3000;
    static constexpr int64_t kLimitMs = 5000;
    static constexpr int kWorkers = 3;
    enum class State : uint8_t { thinks, outer_waits, outer_runs, pauses, inner_waits, inner_runs, resumes, commits };
    struct Thread {
        State state = State::thinks;
        int64_t due_ms = 0;
        int rounds = 0;
        OpenBlock outer;
        HeldWork next; // the work that waits, or the inner work that runs
        bool waits() const { return state == State::outer_waits || state == State::inner_waits; }
        bool is_open() const { return state > State::outer_waits; }
    };

    int below(int limit) { return static_cast<int>(random_() % static_cast<unsigned>(limit)); }
    void enter(Thread &thread, State state, int ms) {
        thread.state = state;
        thread.due_ms = now_ms_ + ms + (app_.delay_ms > 0 && below(4) == 0 ? below(app_.delay_ms) : 0);
    }
    // Any connection may serve either role. A session's number also gives its worker.
    void request(Thread &thread, State state, int kind, bool is_block) {
        thread.state = state;
        thread.next = {sessions_ += 1 + below(kWorkers), static_cast<uint16_t>(kind), is_block, now_ms_};
        if (now_ms_ < kHoldMs) {
            start(thread);
        }
    }
    void start(Thread &thread) {
        if (thread.state == State::outer_waits) {
            thread.outer = {thread.next.session, thread.next.kind, false, now_ms_, now_ms_};
            thread.rounds = app_.rounds;
        }
        thread.next.since_ms = now_ms_;
        enter(thread, thread.state == State::outer_waits ? State::outer_runs : State::inner_runs, 1 + below(10));
    }
    void advance(Thread &thread, bool is_bystander) {
        if (thread.waits() || now_ms_ < thread.due_ms) {
            return;
        }
        if (thread.state == State::thinks) {
            request(thread, State::outer_waits, is_bystander ? 1000 + below(5) : below(app_.outer_kinds), true);
        } else if (thread.state == State::outer_runs) {
            thread.outer.is_idle = true;
            thread.outer.active_ms = now_ms_;
            is_bystander ? enter(thread, State::commits, 1) : enter(thread, State::pauses, app_.pause_ms);
        } else if (thread.state == State::pauses && app_.inner != Application::Inner::none) {
            request(thread, State::inner_waits, app_.inner_kinds == 0 ? 0 : 500 + below(app_.inner_kinds),
                    app_.inner == Application::Inner::block);
        } else if (thread.state == State::commits) {
            enter(thread, State::thinks, below(60));
        } else if (thread.state == State::inner_runs) {
            enter(thread, State::resumes, 0);
        } else {
            thread.outer.is_idle = false;
            thread.outer.active_ms = now_ms_;
            enter(thread, --thread.rounds > 0 ? State::outer_runs : State::commits, 2);
        }
    }
    void poll(size_t worker) {
        std::vector<OpenBlock> blocks;
        std::vector<HeldWork> held;
        std::vector<Thread *> waiting;
        for (Thread &thread : threads_) {
            const HeldWork &next = thread.next;
            if (thread.is_open() && thread.outer.session % kWorkers == worker) {
                blocks.push_back(thread.outer);
            }
            if (next.session % kWorkers == worker && thread.waits()) {
                held.push_back(next);
                waiting.push_back(&thread);
            } else if (next.session % kWorkers == worker && thread.state == State::inner_runs && next.is_block) {
                blocks.push_back({next.session, next.kind, false, next.since_ms, next.since_ms});
            }
        }
        StallReport others;
        for (size_t i = 0; i < kWorkers; i++) {
            add_report(others, i == worker ? StallReport() : policies_[i].report());
        }
        policies_[worker].observe(now_ms_, std::move(blocks), others);
        if (policies_[worker].is_stalled()) {
            for (const size_t chosen : policies_[worker].choose(now_ms_, held)) {
                start(*waiting[chosen]);
            }
        }
    }

    Application app_;
    std::mt19937 random_;
    bool lets_pass_;
    std::vector<Thread> threads_;
    StallPolicy policies_[kWorkers] = {{0, kHoldMs}, {1, kHoldMs}, {2, kHoldMs}};
    int64_t now_ms_ = 0;
    uint64_t sessions_ = 0;
};

constexpr unsigned kSeeds = 20;
using enum Application::Inner;

} // namespace

TEST(a_hold_ends_although_open_blocks_wait_for_a_second_connection) {
    const std::pair<Application, int64_t> cases[] = {
        {{.inner = statement}, 150},
        {{.inner = statement, .threads = 50, .outer_kinds = 200, .bystanders = 10}, 150},
        {{.inner = statement, .pause_ms = 1, .rounds = 20}, 600},
        {{}, 600},
        {{.threads = 50}, 600},
        {{.pause_ms = 150}, 600},
        {{.pause_ms = 1, .rounds = 10}, 1200},
        {{.threads = 20, .inner_kinds = 20, .bystanders = 10}, 1500},
        {{.threads = 50, .outer_kinds = 200}, 1200},
        {{.inner_kinds = 0}, 1500},
        {{.inner_kinds = 0, .pause_ms = 1}, 1500},
        {{.inner_kinds = 0, .bystanders = 4}, 2500},
        {{.inner_kinds = 0, .delay_ms = 50}, 1800},
        {{.inner_kinds = 0, .delay_ms = 150}, 2000},
        {{.threads = 20, .inner_kinds = 20, .bystanders = 10, .delay_ms = 50}, 1500},
    };
    int late = 0;
    int number = 0;
    for (const auto &[app, limit_ms] : cases) {
        int64_t longest_ms = 0;
        for (unsigned seed = 0; seed < kSeeds; seed++) {
            longest_ms = std::max(longest_ms, HeldApplication(app, seed, true).wait_ms());
        }
        if (longest_ms > limit_ms) {
            printf("case %d: %d ms\n", number, static_cast<int>(longest_ms));
            late++;
        }
        number++;
    }
    assert_int_equal(late, 0);
}

TEST(blocks_that_only_pause_delay_a_hold_little_or_not_at_all) {
    const std::pair<Application, int64_t> cases[] = {
        {{.inner = none, .bystanders = 4}, 0},
        {{.inner = none, .threads = 2, .outer_kinds = 9, .pause_ms = 380, .bystanders = 4}, 0},
        {{.inner = none, .threads = 30, .outer_kinds = 9, .pause_ms = 900, .bystanders = 4}, 0},
        {{.inner = none, .threads = 3, .pause_ms = 700}, 900},
        {{.inner = none, .threads = 3, .outer_kinds = 9, .pause_ms = 700, .bystanders = 4}, 2100},
    };
    int late = 0;
    int number = 0;
    for (const auto &[app, limit_ms] : cases) {
        int64_t longest_ms = 0;
        for (unsigned seed = 0; seed < kSeeds; seed++) {
            longest_ms = std::max(longest_ms, HeldApplication(app, seed, true).wait_ms() -
                                                  HeldApplication(app, seed, false).wait_ms());
        }
        if (longest_ms > limit_ms) {
            printf("case %d: %d ms\n", number, static_cast<int>(longest_ms));
            late++;
        }
        number++;
    }
    assert_int_equal(late, 0);
}

TEST(a_block_that_has_passed_and_begins_late_shows_no_pause) {
    const OpenBlock outer{.session = 1, .is_idle = true, .began_ms = 900, .active_ms = 900};
    const HeldWork inner[] = {{.session = 2, .is_block = true, .since_ms = 1000}};
    StallPolicy policy(0, 1000);
    policy.observe(1100, {outer}, {});
    policy.observe(1400, {outer}, {});
    const size_t passing = policy.choose(1400, inner).size();
    policy.observe(1700, {outer, {.session = 2, .is_idle = true, .began_ms = 1690, .active_ms = 1695}}, {});
    assert_int_equal(passing, 1);
    assert_int_equal(policy.report().pause_ms, 0);
}
