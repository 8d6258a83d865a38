#include "failover/failover.h"

#include "common/log.h"
#include "failover/fencing.h"
#include "failover/following.h"
#include "failover/promotion.h"
#include "failover/standby_survey.h"

#include <algorithm>
#include <atomic>
#include <thread>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kLetGoTime = 1000ms;
constexpr auto kLookTime = 300ms; // short, because clients are waiting
constexpr auto kCheckTime = 1000ms;

bool is_synchronous(Workbench &bench, int primary) {
    const auto row = bench.ask_row(primary, "SELECT pg_catalog.current_setting('synchronous_standby_names')", 1);
    return row && !row->front().empty();
}

// SecondLook checks whether the lost primary is back. The network may just have recovered while the health check still
// waits for a lost packet. So a thread queries the primary during the survey of the standbys, with a new connection
// each time. If the primary answers, the failover waits for the health check, which alone decides whether it is back.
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
    std::jthread asking_; // declared last, because the thread uses the other members
};

// Returns the standbys that must follow the successor. This includes a standby that was considered down but answered
// the survey, because it may be the only standby that can confirm commits.
std::vector<int> all_followers(const Workbench &bench, const Succession &succession) {
    std::vector<int> nodes = followers(bench, succession.successor);
    for (const Assessment &seen : succession.nodes) {
        if (seen.is_there && seen.node != succession.successor && std::ranges::find(nodes, seen.node) == nodes.end()) {
            nodes.push_back(seen.node);
        }
    }
    return nodes;
}

// Stops the lost primary if it still sends WAL to a standby, and then chooses the successor again.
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
    // Wait until the workers stop using the lost primary. It may only have been frozen, and clients must not see its
    // later results. The standbys are surveyed afterwards, so the survey covers every commit reported to a client.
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
    // With synchronous replication no commit completes until standbys follow, so clients are held until then.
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
