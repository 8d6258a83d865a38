#include "cluster/failover.h"

#include "cluster/fencing.h"
#include "cluster/following.h"
#include "cluster/promotion.h"
#include "cluster/standby_survey.h"
#include "common/log.h"

#include <algorithm>
#include <atomic>
#include <thread>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kLetGoTime = 1000ms;
constexpr auto kLookTime = 300ms; // everybody waits
constexpr auto kCheckTime = 1000ms;

bool is_synchronous(Workbench &bench, int primary) {
    const auto row = bench.ask_row(primary, "SELECT pg_catalog.current_setting('synchronous_standby_names')", 1);
    return row && !row->front().empty();
}

// A link may have become whole a moment ago, and health still waits for the answer to a packet that was lost before. So
// the lost primary is asked while the standbys are, with a new connection each time. If it answers, health is waited
// for, which alone decides.
class SecondLook {
  public:
    explicit SecondLook(Workbench &bench) : bench_(bench), primary_(bench.operation.old_primary) {
        if (primary_ >= 0 && bench.snapshot(primary_).status == NodeStatus::down) {
            ended_ = false;
            asking_ = std::jthread([this](const std::stop_token &stop) { ask(stop); });
        }
    }

    bool finds_it_back() {
        const auto in_use = [this] { return bench_.shared.primary_node() >= 0; };
        (void)await([&] { return ended_ || in_use() || monotonic_now() >= began_ + kLookTime; }, kLookTime, 1ms);
        return in_use() || (answers_ && await(in_use, bench_.backend(primary_).health_check_timeout + kCheckTime, 5ms));
    }

  private:
    void ask(const std::stop_token &stop) {
        for (bool silent = true; silent && !stop.stop_requested();) {
            const auto asked_at = monotonic_now();
            const auto recovers = bench_.ask_row(primary_, "SELECT pg_catalog.pg_is_in_recovery()", 1, kLookTime);
            answers_ = recovers && recovers->front() == "f";
            silent = !recovers && monotonic_now() - asked_at >= kLookTime;
        }
        ended_ = true;
    }

    Workbench &bench_;
    const int primary_;
    const std::chrono::nanoseconds began_ = monotonic_now();
    std::atomic<bool> answers_ = false;
    std::atomic<bool> ended_ = true;
    std::jthread asking_; // last: it uses the rest
};

// One that was thought to be lost, and has answered when the successor was chosen, is told as well: it may be the only
// one that commits can wait for.
std::vector<int> all_followers(const Workbench &bench, const Succession &succession) {
    std::vector<int> nodes = followers(bench, succession.successor);
    for (const Assessment &seen : succession.nodes) {
        if (seen.is_there && seen.node != succession.successor && std::ranges::find(nodes, seen.node) == nodes.end()) {
            nodes.push_back(seen.node);
        }
    }
    return nodes;
}

// The succession as it is once the lost primary is out of the way.
Succession fence(Workbench &bench, Succession succession) {
    const int fed = find_fed_standby(bench, succession);
    if (fed < 0) {
        return succession;
    }
    const Result<bool> stopped = stop_living_primary(bench, fed, succession.successor);
    if (!stopped) {
        return {.obstacle = stopped.error().message};
    }
    if (!*stopped) {
        return succession;
    }
    Succession again = survey_standbys(bench);
    if (again.successor < 0) {
        resume_living_primary(bench, succession.successor);
    }
    return again;
}

} // namespace

int run_failover(Workbench &bench) {
    // Should the lost primary only have slept, nobody may be told of what it still does. Workers let go of it at once.
    // What they have told of by then is what the standbys are asked for.
    const auto let_go = [&] { return (bench.shared.hold() & kHoldFailover) != 0 && bench.shared.all_held(); };
    if (!await(let_go, kLetGoTime, 1ms)) {
        log_at(LogLevel::warning, "some workers did not stop using the lost primary in time; the failover continues");
    }
    SecondLook second_look(bench);
    bench.reporter.progress(10, "asking the standbys for their WAL positions");
    Succession succession = survey_standbys(bench);
    if (succession.successor >= 0 && !succession.find(succession.successor)->has_left && !bench.resumes) {
        if (second_look.finds_it_back()) {
            return bench.reporter.fail("the primary is back");
        }
        succession = fence(bench, std::move(succession));
    }
    const int node = succession.successor;
    if (node < 0) {
        return bench.reporter.fail(succession.obstacle);
    }
    if (!succession.find(node)->has_left) {
        bench.reporter.progress(30, "promoting " + bench.name(node));
        if (Status promoted = promote(bench, node); !promoted) {
            return bench.reporter.fail(promoted.error().message);
        }
    }
    // With synchronous replication nothing can be committed before others follow, so nobody is let on before.
    const std::vector<int> others = all_followers(bench, succession);
    const bool synchronous = is_synchronous(bench, node);
    if (!synchronous) {
        bench.reporter.promoted(node);
    }
    bench.reporter.progress(70, "pointing the other standbys to " + bench.name(node));
    const std::string problems = follow(bench, others, node, Cascading::goes_on);
    if (synchronous) {
        bench.reporter.promoted(node);
    }
    return bench.reporter.succeed(bench.name(node) + " is the primary" + (problems.empty() ? "" : "; " + problems) +
                                  succession.warnings);
}

} // namespace pgbalancer
