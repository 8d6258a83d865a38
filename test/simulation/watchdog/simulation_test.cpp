// Simulated clusters: C-Raft with its own simulated disks and network, the agreed state, and supervisors that fail
// over.
//
// Each schedule comes from a number: members crash and start again, messages are lost and late, members retire and
// return, and primaries fail. Then everything is mended, and what had to be true is looked at.
// SIMULATION_SCHEDULES=1000 and SIMULATION_SEED=1 say how many, and where they begin.
#include "simulation/watchdog/simulated_mandates.h"
#include "simulation/watchdog/simulated_peer.h"

#include <algorithm>
#include <cstdlib>
#include <memory>
#include <random>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer::test;

constexpr raft_time kTroubleMs = 20'000;  // of each schedule
constexpr raft_time kPatienceMs = 60'000; // for the end, when all is well again
constexpr raft_time kSupervisorMs = 40;   // between two looks at the state

class Schedule {
  public:
    explicit Schedule(unsigned seed) : random_(seed) {
        raft_fixture_init(&cluster_);
        const unsigned size = below(3) == 0 ? 5 : 3;
        for (unsigned i = 0; i < size; i++) {
            peers_.push_back(std::make_unique<SimulatedPeer>(truth_, world_));
            peers_[i]->join(cluster_, i);
        }
        raft_configuration members{};
        raft_fixture_configuration(&cluster_, size, &members);
        raft_fixture_bootstrap(&cluster_, &members);
        raft_configuration_close(&members);
        raft_fixture_start(&cluster_);
    }
    Schedule(const Schedule &) = delete;
    Schedule &operator=(const Schedule &) = delete;
    ~Schedule() { raft_fixture_close(&cluster_); }

    // What went wrong; empty: nothing.
    std::string run() {
        while (cluster_.time < kTroubleMs && truth_.wrong.empty()) {
            step();
            if (cluster_.time >= next_trouble_) {
                next_trouble_ = cluster_.time + 50 + below(1000);
                make_trouble();
            }
        }
        const raft_time end = cluster_.time + kPatienceMs;
        while (!is_well() && cluster_.time < end && truth_.wrong.empty()) {
            if (cluster_.time >= next_trouble_) {
                next_trouble_ = cluster_.time + 300;
                mend();
            }
            step();
        }
        truth_.expect(is_well(), "it does not come to rest");
        look_back();
        return truth_.wrong;
    }

    int failures() const { return world_.failures; }
    size_t renewals() const { return mandates_.renewals(); }
    size_t commands() const { return truth_.steps.size(); }
    int received_snapshots() const {
        return std::ranges::fold_left(peers_, 0,
                                      [](int sum, const auto &peer) { return sum + peer->log().received_snapshots(); });
    }

  private:
    unsigned below(unsigned limit) { return static_cast<unsigned>(random_() % limit); }

    void step() {
        raft_fixture_step(&cluster_);
        for (unsigned i = 0; i < peers_.size(); i++) {
            if (peers_[i]->leads()) {
                const auto [known, first] = truth_.leaders.try_emplace(peers_[i]->raft()->current_term, i);
                truth_.expect(known->second == i, "two leaders in a term");
            }
        }
        truth_.expect(mandates_.turn(), "two mandates at a time");
        if (cluster_.time >= next_look_) {
            next_look_ = cluster_.time + kSupervisorMs;
            for (const auto &peer : peers_) {
                peer->settle();
                peer->supervise(random_);
            }
        }
    }

    void make_trouble() {
        const unsigned one = below(static_cast<unsigned>(peers_.size()));
        const unsigned other =
            (one + 1 + below(static_cast<unsigned>(peers_.size()) - 1)) % static_cast<unsigned>(peers_.size());
        SimulatedPeer &peer = *peers_[one];
        switch (below(12)) {
        case 0:
        case 1:
            if (peer.alive()) {
                peer.crash(cluster_);
            }
            break;
        case 2:
        case 3:
        case 4: restart_settled(); break;
        case 5: cut(one, other); break;
        case 10:
            for (unsigned i = 0; i < peers_.size(); i++) {
                cut(one, i);
            }
            break;
        case 6: connect(); break;
        case 7:
            raft_fixture_set_network_latency(&cluster_, one, 1 + below(below(2) == 0 ? 20 : 600));
            raft_fixture_set_randomized_election_timeout(&cluster_, one, 1000 + below(1000));
            break;
        case 8:
            if (world_.lost.empty()) {
                world_.fail_primary();
            }
            break;
        case 9:
            for (const auto &leader : peers_) {
                leader->step_down(one);
            }
            break;
        default:
            for (const auto &leader : peers_) {
                leader->change_role(one, below(2) == 0 ? RAFT_SPARE : RAFT_VOTER);
            }
        }
    }

    void cut(unsigned from, unsigned to) {
        if (from != to && peers_[from]->alive() && peers_[to]->alive()) {
            raft_fixture_saturate(&cluster_, from, to);
        }
    }
    void restart_settled() {
        for (const auto &peer : peers_) {
            if (!peer->alive() && peer->is_settled(cluster_)) {
                // While writes are under way, later ones would overtake them, which no disk does to C-Raft.
                raft_fixture_set_disk_latency(&cluster_, peer->place(), 1 + below(100));
                peer->restart(cluster_);
            }
        }
    }
    void connect() {
        for (unsigned i = 0; i < peers_.size(); i++) {
            for (unsigned j = 0; j < peers_.size(); j++) {
                if (i != j && peers_[i]->alive() && peers_[j]->alive()) {
                    raft_fixture_desaturate(&cluster_, i, j);
                }
            }
        }
    }
    void mend() {
        restart_settled();
        connect();
        for (unsigned i = 0; i < peers_.size(); i++) {
            raft_fixture_set_network_latency(&cluster_, i, 15);
            raft_fixture_set_randomized_election_timeout(&cluster_, i, 1000 + below(1000));
            for (const auto &leader : peers_) {
                leader->change_role(i, RAFT_VOTER);
            }
        }
    }

    bool is_well() const {
        const auto is_current = [&](const auto &peer) {
            return peer->alive() && peer->applied() + 3 >= truth_.steps.rbegin()->first &&
                   peer->log().size() <= 3 * kKeptEntries;
        };
        return world_.lost.empty() && !truth_.steps.empty() && std::ranges::all_of(peers_, is_current);
    }

    void look_back() {
        for (const auto &[index, command] : truth_.acknowledged) {
            const auto step = truth_.steps.find(index);
            truth_.expect(step != truth_.steps.end() && step->second.command == command,
                          "an acknowledged command is lost: " + command);
        }
        truth_.expect(world_.promoted.size() == static_cast<size_t>(world_.failures), "a failure without a promotion");
        for (const auto &[epoch, nodes] : world_.promoted) {
            truth_.expect(nodes.size() == 1, "two nodes promoted in epoch " + std::to_string(epoch));
        }
    }

    std::mt19937 random_;
    Truth truth_;
    World world_;
    std::vector<std::unique_ptr<SimulatedPeer>> peers_;
    raft_fixture cluster_{};
    SimulatedMandates mandates_{cluster_, peers_, random_};
    raft_time next_trouble_ = 2000;
    raft_time next_look_ = 0;
};

unsigned from_environment(const char *name, unsigned otherwise) {
    const char *text = getenv(name);
    return text == nullptr ? otherwise : static_cast<unsigned>(strtoul(text, nullptr, 10));
}

TEST(random_schedules_keep_the_invariants) {
    const unsigned first = from_environment("SIMULATION_SEED", 1);
    const unsigned count = from_environment("SIMULATION_SCHEDULES", 200);
    int failures = 0;
    size_t commands = 0;
    size_t renewals = 0;
    int snapshots = 0;
    unsigned wrong = 0;
    for (unsigned seed = first; seed < first + count; seed++) {
        Schedule schedule(seed);
        const std::string what = schedule.run();
        if (!what.empty()) {
            print_error("SIMULATION_SEED=%u: %s\n", seed, what.c_str());
            wrong++;
        }
        failures += schedule.failures();
        commands += schedule.commands();
        snapshots += schedule.received_snapshots();
        renewals += schedule.renewals();
    }
    print_message("%u schedules, %zu commands, %zu renewals of mandates, %d failures of a primary, %d snapshots sent\n",
                  count, commands, renewals, failures, snapshots);
    assert_int_equal(wrong, 0);
    assert_true(failures > static_cast<int>(count) / 2);
    assert_true(renewals > count * 100);
    assert_true(snapshots > static_cast<int>(count) / 4);
}

// A follower has a command that the only voter lost in its crash. The voter's next command must not be taken for it.
TEST(the_only_voter_begins_a_new_term) {
    Truth truth;
    World world;
    raft_fixture cluster{};
    raft_fixture_init(&cluster);
    SimulatedPeer voter(truth, world);
    SimulatedPeer follower(truth, world);
    voter.join(cluster, 0);
    follower.join(cluster, 1);
    raft_configuration members{};
    raft_fixture_configuration(&cluster, 1, &members);
    raft_fixture_bootstrap(&cluster, &members);
    raft_configuration_close(&members);
    raft_fixture_start(&cluster);

    raft_fixture_set_disk_latency(&cluster, 0, 150);
    voter.propose({"a"}, R"("a":"lost")");
    const raft_index lost = voter.raft()->last_stored + 1;
    while (follower.raft()->last_stored < lost && cluster.time < 100) {
        raft_fixture_step(&cluster);
    }
    const bool is_ahead = follower.raft()->last_stored == lost && voter.raft()->last_stored < lost;
    voter.crash(cluster);
    while (!voter.is_settled(cluster)) {
        raft_fixture_step(&cluster);
    }
    voter.restart(cluster);
    voter.propose({"a"}, R"("a":"instead")");
    while (follower.applied() < lost && cluster.time < kPatienceMs) {
        raft_fixture_step(&cluster);
    }
    const std::string state = follower.state().text();
    raft_fixture_close(&cluster);
    assert_true(is_ahead);
    assert_string_equal(truth.wrong.c_str(), "");
    assert_true(state.contains("instead"));
}
