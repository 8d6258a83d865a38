// A write that one instance acknowledges is seen by the reads of all others, despite failing links, late messages, and
// processes that are suspended or restarted.
#include "simulation/watchdog/simulation.h"
#include "watchdog/mandate/commit_notice.h"

#include <algorithm>
#include <cstdio>
#include <list>
#include <random>
#include <string>
#include <utility>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr int64_t kPeriod = 120 * kMs;
constexpr int64_t kPromise = 480 * kMs;

struct Message {
    int64_t arrives;
    int from;
    int to;
    uint64_t process; // of the sender, and that it answers
    uint64_t to_process;
    int64_t sent;
    int64_t echo;
    bool speaks;
    int64_t silence;
    int64_t granted;
    Voters unable;
};

// A watchdog process, its part of shared memory, and workers that write and read.
struct Instance {
    int64_t clock = 0; // ahead of the world's
    uint64_t process = 1;
    CommitNotice notice;
    PerPeer<int64_t> heard_stamp{};
    PerPeer<int64_t> heard{};
    PerPeer<uint64_t> heard_process{};
    PerPeer<int64_t> answered{};
    PerPeer<int64_t> granted{}; // of the leader
    Voters answers_due = 0;
    int64_t granted_us = 0;
    int64_t last_heartbeat = 0;
    bool spoke = false;
    int64_t stands_still_until = 0;
    // Shared memory
    int64_t writes_until = 0;
    int64_t speaks_until = 0;
    int64_t wanted = -kMs * kMs * kMs;
    CommitNotice::Quiet quiet{.since_us = 0, .until_us = 0};
    // Workers; by the world's clock. 0 = none.
    int64_t waits_to_tell = 0; // when what is not acknowledged yet was committed
    int64_t told = 0;          // likewise, of what has been
};

// Instance 0 leads all the time.
class World {
  public:
    World(int size, uint64_t seed) : random_(seed), instances_(static_cast<size_t>(size)), cut_(instances_.size()) {
        for (Instance &instance : instances_) {
            instance.clock = static_cast<int64_t>(random_() % 1000) * 1000 * kMs;
        }
    }

    int64_t now = 100'000 * kMs;
    std::string problem;
    int told = 0;
    int read = 0; // on standbys
    int64_t longest_wait = 0;
    int writer = -1; // nobody else writes; -1 = everybody may

    void run(int64_t until, int writes_in_thousand) {
        for (; now < until && problem.empty(); now += 100 + static_cast<int64_t>(random_() % 400)) {
            deliver();
            for (int i = 0; i < size(); i++) {
                if (at(i).stands_still_until <= now && random_() % 60 == 0) {
                    turn(i);
                }
                work(i, writes_in_thousand);
            }
        }
    }
    void disturb() {
        const int i = pick(size());
        switch (pick(5)) {
        case 0: cut_[static_cast<size_t>(i)] ^= voter(pick(size())); break;
        case 1: heal(); break;
        case 2: at(i).stands_still_until = now + pick(3000) * kMs; break;
        case 3: restart(i); break;
        default: slow_ = pick(3) == 0 ? 700 * kMs : 2 * kMs; break;
        }
    }
    void link(int one, int other, bool there) {
        Voters &links = cut_[static_cast<size_t>(one)];
        links = there ? links & ~voter(other) : links | voter(other);
    }
    void delay(int from, int to, int64_t us) { delays_[static_cast<size_t>(from)][static_cast<size_t>(to)] = us; }
    void heal() {
        std::ranges::fill(cut_, Voters{0});
        slow_ = 500;
    }

  private:
    int size() const { return static_cast<int>(instances_.size()); }
    Instance &at(int i) { return instances_[static_cast<size_t>(i)]; }
    int pick(int count) { return static_cast<int>(random_() % static_cast<uint64_t>(count)); }

    void restart(int i) {
        Instance &was = at(i);
        Instance anew;
        anew.clock = was.clock;
        anew.process = was.process + 1;
        anew.writes_until = std::min(was.writes_until, now + was.clock + kWriteMandateUs);
        anew.speaks_until = was.speaks_until;
        anew.wanted = was.wanted;
        anew.quiet = was.quiet;
        anew.waits_to_tell = was.waits_to_tell;
        anew.told = was.told;
        if (i != 0) { // the leader's account would be lost
            was = anew;
        }
    }

    void deliver() {
        for (auto message = messages_.begin(); message != messages_.end();) {
            if (message->arrives > now || at(message->to).stands_still_until > now) {
                ++message;
                continue;
            }
            on_heartbeat(*message);
            message = messages_.erase(message);
        }
    }

    void on_heartbeat(const Message &m) {
        Instance &self = at(m.to);
        const auto from = static_cast<size_t>(m.from);
        const int64_t clock = now + self.clock;
        if (m.process != self.heard_process[from]) {
            self.heard_process[from] = m.process;
            self.answered[from] = 0;
        }
        self.heard_stamp[from] = m.sent;
        self.heard[from] = now;
        self.answered[from] = m.to_process == self.process ? m.echo : 0;
        if (self.notice.on_heartbeat(m.from,
                                     {.sent_us = m.sent, .silence_us = m.silence, .answered_us = self.answered[from]},
                                     m.to == 0, clock)) {
            self.answers_due |= voter(m.from);
        }
        if (m.from == 0) {
            self.notice.on_leader_report(m.unable & ~voter(m.to), self.answered[from], kPromise, clock);
            self.granted_us = m.to_process == self.process ? std::max(self.granted_us, m.granted) : self.granted_us;
        }
        if (m.to == 0) {
            grants_[from] = {m.sent, clock};
        }
        turn(m.to);
    }

    Voters unable() const {
        Voters all = 0;
        for (int i = 1; i < size(); i++) {
            const bool writes = now + instances_[0].clock < writes_end(grants_[static_cast<size_t>(i)].second, 0);
            all |= writes ? 0 : voter(i);
        }
        return all;
    }

    void turn(int number) {
        Instance &self = at(number);
        const int64_t clock = now + self.clock;
        self.writes_until = number == 0 ? clock + kWriteMandateUs : writes_until(self.granted_us, 0);
        if (number == 0) {
            self.notice.set_unable(unable(), kPromise, clock);
        }
        CommitNotice::Input need{.others = (voter(size()) - 1) & ~voter(number),
                                 .global = true,
                                 .wanted_us = self.wanted,
                                 .writes_until_us = self.writes_until,
                                 .promise_us = kPromise,
                                 .may_acknowledge_until_us = self.speaks_until,
                                 .answered_us = self.answered};
        self.notice.turn(need, clock);
        self.quiet = self.notice.quiet();
        self.speaks_until = self.notice.may_acknowledge_until_us();
        const bool all = self.notice.speaks() != self.spoke || now - self.last_heartbeat >= kPeriod;
        for (int i = 0; i < size(); i++) {
            if (i == number || (!all && (self.answers_due & voter(i)) == 0)) {
                continue;
            }
            const auto to = static_cast<size_t>(i);
            const bool alive = now - self.heard[to] < 900 * kMs;
            const int64_t way = delays_[static_cast<size_t>(number)][to] +
                                static_cast<int64_t>(random_() % static_cast<uint64_t>(slow_));
            const Message m{.arrives = std::max(now + way, last_arrival_[static_cast<size_t>(number)][to] + 1),
                            .from = number,
                            .to = i,
                            .process = self.process,
                            .to_process = self.heard_process[to],
                            .sent = clock,
                            .echo = self.heard_stamp[to],
                            .speaks = self.notice.speaks(),
                            .silence = alive ? self.notice.promise_to(i, clock) : 0,
                            .granted = number == 0 ? grants_[to].first : 0,
                            .unable = number == 0 ? unable() : 0};
            last_arrival_[static_cast<size_t>(number)][to] = m.arrives;
            if ((cut_[static_cast<size_t>(number)] & voter(i)) == 0 && (cut_[to] & voter(number)) == 0) {
                messages_.push_back(m);
            }
        }
        self.answers_due = 0;
        self.spoke = self.notice.speaks();
        self.last_heartbeat = all ? now : self.last_heartbeat;
    }

    // Workers do not stand still with their watchdog process.
    void work(int number, int writes_in_thousand) {
        Instance &self = at(number);
        const int64_t clock = now + self.clock;
        if (pick(1000) < writes_in_thousand && (writer < 0 || writer == number) && clock < self.writes_until &&
            self.waits_to_tell == 0) {
            self.waits_to_tell = now;
            self.wanted = clock;
            if (clock >= self.speaks_until && self.stands_still_until <= now) {
                turn(number); // the bell
            }
        }
        if (self.waits_to_tell != 0 && clock >= self.writes_until) {
            self.waits_to_tell = 0; // nobody hears of it
        }
        if (self.waits_to_tell != 0) {
            self.wanted = clock;
            if (clock < self.speaks_until) {
                longest_wait = std::max(longest_wait, now - self.waits_to_tell);
                self.told = std::exchange(self.waits_to_tell, 0);
                told++;
            }
        }
        if (clock < self.quiet.until_us) {
            read++;
            for (int i = 0; i < size(); i++) {
                // A standby that is fresh until after that moment shows what was committed before it.
                if (i != number && at(i).told > self.quiet.since_us - self.clock) {
                    problem = std::to_string(number) + " does not see what " + std::to_string(i) + " has acknowledged";
                }
            }
        }
    }

    std::mt19937_64 random_;
    std::vector<Instance> instances_;
    std::vector<Voters> cut_;
    std::list<Message> messages_;
    PerPeer<std::pair<int64_t, int64_t>> grants_{}; // by the leader: the peer's stamp, and when
    PerPeer<PerPeer<int64_t>> last_arrival_{};
    PerPeer<PerPeer<int64_t>> delays_{};
    int64_t slow_ = 500;
};

TEST(standbys_are_read_in_a_cluster_with_few_writes) {
    World world(3, 1);
    world.run(world.now + 5'000 * kMs, 0);
    const int idle = std::exchange(world.read, 0);
    world.run(world.now + 10'000 * kMs, 1); // now and then
    const int seldom = std::exchange(world.read, 0);
    const int told = world.told;
    const int64_t wait = world.longest_wait;
    world.run(world.now + 10'000 * kMs, 500);
    printf("%d reads on standbys while idle, %d with %d changes, none told later than after %lld us; %d with %d more\n",
           idle, seldom, told, static_cast<long long>(wait), world.read, world.told - told);
    assert_string_equal(world.problem.c_str(), "");
    assert_true(idle > 30'000 && seldom > 1'000 && told > 10 && wait < 50 * kMs);
    assert_true(world.told - told > 1'000 && world.read < seldom);
}

// What the leader has said of a peer that could not write counts for a moment longer than it is true, and the two that
// this is about may not hear of each other.
TEST(a_returning_peer_misses_no_write) {
    int told = 0;
    for (uint64_t seed = 1; seed <= 200; seed++) {
        World world(3, seed);
        world.writer = 1;
        world.run(world.now + 1'000 * kMs, 0);
        world.link(1, 0, false);
        world.link(1, 2, false);
        world.run(world.now + 3'000 * kMs, 0);
        const int alone = std::exchange(world.read, 0);
        world.link(1, 0, true);
        world.link(1, 2, seed % 2 == 0);
        world.delay(0, 2, seed % 4 == 0 ? 200 * kMs : 0);
        world.run(world.now + 1'500 * kMs, 100);
        if (!world.problem.empty() || alone < 1'000) {
            fail_msg("seed %d: %s", static_cast<int>(seed), world.problem.c_str());
        }
        told += world.told;
    }
    assert_true(told > 1'000);
}

TEST(reads_see_all_writes_under_random_faults) {
    int told = 0;
    int read = 0;
    for (uint64_t seed = 1; seed <= 150; seed++) {
        World world(2 + static_cast<int>(seed % 3), seed);
        for (int i = 0; i < 20; i++) {
            world.run(world.now + static_cast<int64_t>(seed * 7919 % 900) * kMs, i % 3 == 0 ? 0 : 3);
            world.disturb();
        }
        world.heal();
        world.run(world.now + 3'000 * kMs, 1);
        if (!world.problem.empty()) {
            fail_msg("seed %d: %s", static_cast<int>(seed), world.problem.c_str());
        }
        told += world.told;
        read += world.read;
    }
    printf("%d changes, %d reads on standbys\n", told, read);
    assert_true(told > 1'000 && read > 1'000);
}

// The same with whole watchdog processes: leaders change, and clocks run at different rates.
class Clients {
  public:
    Clients(Simulation &world) : world_(world), machines_(static_cast<size_t>(world.size())) {}

    int told = 0;
    int read = 0; // on standbys
    int writes_in_thousand = 0;

    // Of all machines; at least every few milliseconds.
    void work() {
        for (int i = 0; i < world_.size(); i++) {
            if (world_[i].is_up()) {
                write(i);
                look(i);
            } else {
                machines_[static_cast<size_t>(i)].waits = false;
            }
        }
    }

  private:
    struct AtMachine {
        bool waits = false;
        PerPeer<int64_t> committed{}; // what is not acknowledged yet, by each machine's clock
        PerPeer<int64_t> told{};
    };

    int64_t clock_of(int machine) const { return std::as_const(world_[machine]).now_us(); }

    void write(int number) {
        AtMachine &self = machines_[static_cast<size_t>(number)];
        CommitNoticeShm &commit_notice = world_[number].shm().commit_notice;
        const int64_t clock = clock_of(number);
        const bool may_write = world_[number].writes_to() >= 0;
        if (!self.waits && may_write && world_.chance() % 1000 < static_cast<uint64_t>(writes_in_thousand)) {
            self.waits = true;
            for (int i = 0; i < world_.size(); i++) {
                self.committed[static_cast<size_t>(i)] = clock_of(i);
            }
        }
        self.waits = self.waits && may_write;
        if (self.waits) {
            commit_notice.wanted_us = clock;
            if (clock < commit_notice.may_acknowledge_until_us) {
                self.waits = false;
                self.told = self.committed;
                told++;
            } else if (world_[number].runs()) {
                world_[number].core().on_wakeup();
            }
        }
    }

    void look(int number) {
        const CommitNoticeShm &commit_notice = world_[number].shm().commit_notice;
        if (clock_of(number) >= commit_notice.quiet_until_us) {
            return;
        }
        read++;
        for (int i = 0; i < world_.size(); i++) {
            if (i != number &&
                machines_[static_cast<size_t>(i)].told[static_cast<size_t>(number)] > commit_notice.quiet_since_us) {
                world_.problem =
                    std::to_string(number) + " does not see what " + std::to_string(i) + " has acknowledged";
            }
        }
    }

    Simulation &world_;
    std::vector<AtMachine> machines_;
};

TEST(reads_see_all_writes_in_simulated_clusters) {
    std::string problems;
    int told = 0;
    int read = 0;
    const int first = number_from("SIMULATION_SEED", 1);
    const int count = number_from("SIMULATION_COUNT", 8);
    for (int seed = first; seed < first + count; seed++) {
        Simulation world(2 + seed % 3, static_cast<uint64_t>(seed));
        Clients clients(world);
        const auto run = [&](int64_t time_us) { world.until([&] { return clients.work(), false; }, time_us); };
        const auto pick = [&world](int count) {
            return static_cast<int>(world.chance() % static_cast<uint64_t>(count));
        };
        world.start_all();
        run(2 * kSecondUs);
        for (int i = 0; i < 20 && world.problem.empty(); i++) {
            clients.writes_in_thousand = i % 3 == 0 ? 0 : 20;
            const int machine = pick(world.size());
            switch (pick(6)) {
            case 0: world.separate(static_cast<Voters>(world.chance()), true); break;
            case 1: world.cut(machine, pick(world.size()), true); break;
            case 2: world[machine].pause_until(world.now_us() + pick(3000) * kMs); break;
            case 3:
                if (world[machine].runs()) {
                    world[machine].kill_process();
                    world[machine].start_process();
                }
                break;
            default: world.heal(); break;
            }
            run(pick(3000) * kMs);
        }
        if (!world.problem.empty()) {
            problems += "seed " + std::to_string(seed) + ", " + world.problem + "\n";
        }
        told += clients.told;
        read += clients.read;
    }
    printf("%d changes, %d reads on standbys\n", told, read);
    assert_string_equal(problems.c_str(), "");
    assert_true(told > 100 * count && read > 1'000 * count);
}

BEFORE_TESTS { log_only_if_shown(); }
