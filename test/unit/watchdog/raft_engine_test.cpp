// Engines with their disks, connected over the loopback interface, all in one event loop.
#include "watchdog/consensus/raft_engine.h"

#include "common/clock.h"
#include "common/unique_fd.h"
#include "unit/watchdog/peers.h"

#include <algorithm>
#include <csignal>
#include <cstdlib>
#include <filesystem>
#include <fstream>
#include <functional>
#include <memory>
#include <random>
#include <ranges>
#include <string>
#include <sys/resource.h>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using Outcome = Consensus::Outcome;
using Role = Consensus::Role;

constexpr int64_t kPatienceUs = 30'000'000;
// A leader steps down if its followers are silent for this long, so a busy disk or processor must not take longer.
constexpr int64_t kElectionUs = 1'000'000;

std::string free_address() { return "127.0.0.1:" + std::to_string(test::Listener().port); }

class Loop {
  public:
    Loop() {
        uv_loop_init(&loop_);
        uv_timer_init(&loop_, &tick_);
        uv_timer_start(&tick_, [](uv_timer_t *) {}, 5, 5);
    }
    ~Loop() {
        uv_close(reinterpret_cast<uv_handle_t *>(&tick_), nullptr);
        uv_run(&loop_, UV_RUN_DEFAULT);
        uv_loop_close(&loop_);
    }
    uv_loop_t *get() { return &loop_; }

    template <class Condition> bool run_until(Condition condition, int64_t delay_us = kPatienceUs) {
        const int64_t end = monotonic_now_us() + delay_us;
        while (!condition() && monotonic_now_us() < end) {
            uv_run(&loop_, UV_RUN_ONCE);
        }
        return condition();
    }

  private:
    uv_loop_t loop_{};
    uv_timer_t tick_{};
};

class Peer final : public Consensus::Observer {
  public:
    Peer(Loop &loop, uint64_t id) : loop_(loop), member{.id = id, .address = free_address()} {
        char name[] = "/tmp/pgbalancer-raft-XXXXXX";
        directory = own_directory_ = mkdtemp(name);
    }
    ~Peer() {
        stop();
        std::filesystem::remove_all(own_directory_);
    }

    Status create() {
        commands.clear();
        delivered = last_index = 0;
        transport_.version = 1;
        raft_uv_tcp_init(&transport_, loop_.get());
        auto created = RaftEngine::create({.loop = loop_.get(),
                                           .transport = &transport_,
                                           .directory = directory,
                                           .id = member.id,
                                           .address = member.address,
                                           .election_timeout = std::chrono::milliseconds(kElectionUs / 1000),
                                           .heartbeat = heartbeat,
                                           .kept_entries = kept_entries},
                                          *this);
        if (!created) {
            raft_uv_tcp_close(&transport_);
            return created.error();
        }
        engine = std::move(*created);
        return Ok{};
    }
    Status start() {
        const Status created = create();
        return created ? engine->start() : created;
    }
    // Calls `meanwhile` when the engine no longer answers, but has not yet closed its files.
    void stop(const std::function<void()> &meanwhile = [] {}) {
        if (engine) {
            bool stopped = false;
            engine->stop([&] { stopped = true; });
            meanwhile();
            loop_.run_until([&] { return stopped; });
            engine.reset();
            raft_uv_tcp_close(&transport_);
        }
    }

    // What becomes of a request; nothing within the time: unknown.
    template <class Request> Outcome ask(Request request) {
        bool answered = false;
        Outcome outcome = Outcome::unknown;
        request(*engine, [&](Outcome answer) {
            answered = true;
            outcome = answer;
        });
        const bool too_early = answered;
        return loop_.run_until([&] { return answered; }) && !too_early ? outcome : Outcome::unknown;
    }
    Outcome propose(const std::string &command) {
        return ask([&](Consensus &engine, Consensus::Done done) { engine.propose(command, std::move(done)); });
    }
    Outcome add(const Peer &other) {
        return ask([&](Consensus &engine, Consensus::Done done) { engine.add(other.member, std::move(done)); });
    }
    Outcome retire(const Peer &other) {
        return ask([&](Consensus &engine, Consensus::Done done) { engine.retire(other.member.id, std::move(done)); });
    }
    Outcome remove(const Peer &other) {
        return ask([&](Consensus &engine, Consensus::Done done) { engine.remove(other.member.id, std::move(done)); });
    }
    Outcome transfer(uint64_t id) {
        return ask([&](Consensus &engine, Consensus::Done done) { engine.transfer(id, std::move(done)); });
    }
    Outcome confirm() {
        return ask([&](Consensus &engine, Consensus::Done done) { engine.confirm(std::move(done)); });
    }
    size_t voters() const {
        const std::vector<Consensus::Member> members = engine->members();
        return static_cast<size_t>(std::ranges::count(members, true, &Consensus::Member::votes));
    }
    bool leads() const { return engine && engine->role() == Role::leader; }

    // The state is the list of all commands. Its summary has a line feed before each.
    void on_command(uint64_t index, std::string_view command) override {
        delivered++;
        last_index = index;
        if (command.starts_with('\n')) {
            commands = command.substr(1) | std::views::split('\n') | std::ranges::to<std::vector<std::string>>();
        } else {
            commands.emplace_back(command);
        }
    }
    std::string summary() const override {
        return "\n" + (commands | std::views::join_with('\n') | std::ranges::to<std::string>());
    }
    void on_change() override { changes++; }
    void on_failure(const Error &why) override { failure = why.message; }

  private:
    Loop &loop_;
    std::string own_directory_;
    raft_uv_transport transport_{};

  public:
    Consensus::Member member;
    std::string directory;
    std::unique_ptr<RaftEngine> engine;
    std::chrono::milliseconds heartbeat{20};
    unsigned kept_entries = 1024;
    std::vector<std::string> commands;
    size_t delivered = 0; // since the start
    uint64_t last_index = 0;
    std::string failure;
    int changes = 0;
};

// The first is alone; the others are admitted, with empty disks.
struct Cluster {
    explicit Cluster(size_t size, unsigned kept_entries = 1024) {
        for (size_t i = 0; i < size; i++) {
            peers.push_back(std::make_unique<Peer>(loop, i + 1));
            peers.back()->kept_entries = kept_entries;
        }
        ready = peers[0]->create() && peers[0]->engine->bootstrap() && peers[0]->engine->start() &&
                loop.run_until([&] { return peers[0]->leads(); }) && propose_some(*peers[0], 100);
        for (size_t i = 1; i < size; i++) {
            ready = ready && peers[i]->start() && peers[0]->add(*peers[i]) == Outcome::committed;
        }
    }

    bool propose_some(Peer &leader, size_t count) {
        size_t committed = 0;
        size_t answered = 0;
        for (size_t i = 0; i < count; i++) {
            all.push_back("command " + std::string(all.size() % 20, '.') + std::to_string(all.size()));
            leader.engine->propose(all.back(), [&](Outcome outcome) {
                answered++;
                committed += outcome == Outcome::committed;
            });
        }
        return loop.run_until([&] { return answered == count; }) && committed == count;
    }
    bool is_known_to(const Peer &peer) {
        return loop.run_until([&] { return peer.commands.size() >= all.size(); }) && peer.commands == all;
    }
    Peer *wait_for_leader() {
        const auto leads = [](const auto &peer) { return peer->leads(); };
        loop.run_until([&] { return std::ranges::any_of(peers, leads); });
        const auto leader = std::ranges::find_if(peers, leads);
        return leader == peers.end() ? nullptr : leader->get();
    }

    Loop loop;
    std::vector<std::unique_ptr<Peer>> peers;
    std::vector<std::string> all; // that were proposed
    bool ready = false;
};

// ---- Tests ----

TEST(members_that_are_added_get_everything) {
    bool ready;
    bool known = true;
    {
        Cluster cluster(3);
        ready = cluster.ready;
        for (const auto &peer : cluster.peers) {
            known = known && cluster.is_known_to(*peer) && peer->engine->members().size() == 3;
        }
    }
    assert_true(ready);
    assert_true(known);
}

TEST(commands_survive_leaders_and_restarts) {
    Cluster cluster(3);
    bool good = cluster.ready;
    for (int round = 0; round < 3 && good; round++) {
        Peer *leader = cluster.wait_for_leader();
        good = leader != nullptr && cluster.propose_some(*leader, 7);
        leader->stop();
        Peer *next = cluster.wait_for_leader();
        good = good && next != nullptr && cluster.propose_some(*next, 5) && leader->start() &&
               cluster.is_known_to(*leader);
    }
    // All at once
    for (const auto &peer : cluster.peers) {
        peer->stop();
    }
    for (const auto &peer : cluster.peers) {
        good = good && peer->start();
    }
    good = good && cluster.wait_for_leader() != nullptr;
    for (const auto &peer : cluster.peers) {
        good = good && cluster.is_known_to(*peer);
    }
    assert_true(good);
}

TEST(members_retire_and_return) {
    Cluster cluster(3);
    const auto &peers = cluster.peers;
    Peer &first = *peers[0];
    const bool ready = cluster.ready;
    const Outcome second_retires = first.retire(*peers[1]);
    peers[1]->stop();
    const Outcome again = first.retire(*peers[1]);
    const Outcome third_retires = first.retire(*peers[2]);
    peers[2]->stop();
    const size_t voters = first.voters();
    const Outcome last_retires = first.retire(first);
    const Outcome last_leaves = first.remove(first);
    const bool goes_on = cluster.propose_some(first, 5);
    const bool returns = peers[1]->start() && first.add(*peers[1]) == Outcome::committed &&
                         cluster.is_known_to(*peers[1]) && first.voters() == 2;
    const Outcome leader_retires = first.retire(first);
    const bool is_followed = first.transfer(2) == Outcome::committed &&
                             cluster.loop.run_until([&] { return peers[1]->leads(); }) &&
                             peers[1]->retire(first) == Outcome::committed;
    const bool admits =
        cluster.propose_some(*peers[1], 5) && peers[1]->add(first) == Outcome::committed && cluster.is_known_to(first);
    assert_true(ready);
    assert_int_equal(second_retires, Outcome::committed);
    assert_int_equal(again, Outcome::committed);
    assert_int_equal(third_retires, Outcome::committed);
    assert_int_equal(voters, 1);
    assert_int_equal(last_retires, Outcome::refused);
    assert_int_equal(last_leaves, Outcome::refused);
    assert_true(goes_on);
    assert_true(returns);
    assert_int_equal(leader_retires, Outcome::refused);
    assert_true(is_followed);
    assert_true(admits);
}

TEST(one_change_of_members_at_a_time) {
    Cluster cluster(2);
    Peer &first = *cluster.peers[0];
    Peer stranger(cluster.loop, 9);
    Peer third(cluster.loop, 3);
    bool ready = cluster.ready && third.start();
    std::vector<Outcome> outcomes;
    const auto note = [&](Outcome outcome) { outcomes.push_back(outcome); };
    first.engine->add(third.member, note);
    first.engine->remove(2, note);
    cluster.loop.run_until([&] { return outcomes.size() == 2; });
    const Outcome removed = first.remove(*cluster.peers[1]);
    const Outcome unknown = first.remove(stranger);
    const Outcome retired = first.retire(stranger);
    const Outcome by_a_follower = third.add(stranger);
    const size_t members = first.engine->members().size();
    assert_true(ready);
    assert_int_equal(outcomes.size(), 2);
    assert_int_equal(outcomes[0], Outcome::refused);
    assert_int_equal(outcomes[1], Outcome::committed);
    assert_int_equal(removed, Outcome::committed);
    assert_int_equal(unknown, Outcome::committed);
    assert_int_equal(retired, Outcome::refused);
    assert_int_equal(by_a_follower, Outcome::refused);
    assert_int_equal(members, 2);
}

TEST(leadership_is_handed_over) {
    Cluster cluster(3);
    const auto &peers = cluster.peers;
    const Outcome to_third = peers[0]->transfer(3);
    const bool leads = cluster.loop.run_until([&] { return peers[2]->leads(); });
    const Outcome confirmed = peers[2]->confirm();
    const Outcome from_a_follower = peers[0]->transfer(2);
    peers[1]->stop();
    const Outcome to_nobody = peers[2]->transfer(2);
    const bool goes_on = peers[2]->leads() && cluster.propose_some(*peers[2], 5);
    const Outcome to_any =
        peers[1]->start() && cluster.is_known_to(*peers[1]) ? peers[2]->transfer(0) : Outcome::unknown;
    assert_true(cluster.ready);
    assert_int_equal(to_third, Outcome::committed);
    assert_true(leads);
    assert_int_equal(confirmed, Outcome::committed);
    assert_int_equal(from_a_follower, Outcome::refused);
    assert_int_equal(to_nobody, Outcome::refused);
    assert_true(goes_on);
    assert_int_equal(to_any, Outcome::committed);
}

// A leader that has lost its majority steps down, and the outcome of its last command is unknown.
TEST(without_a_majority_nothing_is_agreed) {
    Cluster cluster(2);
    const auto &peers = cluster.peers;
    // On a slow disk, the leader steps down before stop() returns.
    Outcome lost = Outcome::committed;
    peers[1]->stop([&] { lost = peers[0]->propose("lost"); });
    const bool steps_down = cluster.loop.run_until([&] { return !peers[0]->leads(); });
    const Outcome refused = peers[0]->propose("refused");
    const Outcome unconfirmed = peers[0]->confirm();
    assert_true(cluster.ready);
    assert_int_equal(lost, Outcome::unknown);
    assert_true(steps_down);
    assert_int_equal(refused, Outcome::refused);
    assert_int_equal(unconfirmed, Outcome::refused);
}

TEST(the_survivor_continues_alone_on_request) {
    Cluster cluster(3);
    Peer &first = *cluster.peers[0];
    Peer &survivor = *cluster.peers[1];
    Peer &third = *cluster.peers[2];
    const bool knew = cluster.is_known_to(survivor);
    survivor.stop();
    const std::vector<std::string> known = cluster.all;
    const bool went_on = cluster.propose_some(first, 3) && cluster.is_known_to(third);
    first.stop();
    cluster.all = known;
    const bool alone = survivor.create() && survivor.engine->continue_alone() && survivor.engine->start() &&
                       cluster.loop.run_until([&] { return survivor.engine->members().size() == 1; }) &&
                       cluster.propose_some(survivor, 5) && cluster.is_known_to(survivor);
    survivor.stop();
    const bool stays_alone = survivor.start() && cluster.wait_for_leader() == &survivor && survivor.voters() == 1;
    // One that was not lost at all has other commands for the same places. It forgets them, and must begin anew for
    // that.
    const Outcome returns = survivor.add(third);
    const std::string why = third.failure;
    third.stop();
    const bool agrees = third.start() && survivor.add(third) == Outcome::committed && cluster.is_known_to(third);

    Peer newcomer(cluster.loop, 4);
    const bool nothing = newcomer.create() && !newcomer.engine->continue_alone();
    newcomer.stop();
    assert_true(cluster.ready);
    assert_true(knew);
    assert_true(went_on);
    assert_true(alone);
    assert_true(stays_alone);
    assert_int_equal(returns, Outcome::refused);
    assert_true(why.ends_with("conflicts with the log of the other pgbalancers"));
    assert_true(agrees);
    assert_true(nothing);
}

// Members are absent for a few commands or for many, and join with an empty disk.
TEST(the_log_stays_short) {
    constexpr size_t kKept = 40;
    Cluster cluster(3, kKept);
    std::mt19937 random(1);
    bool good = cluster.ready;
    for (int round = 0; round < 11 && good; round++) {
        Peer *leader = cluster.wait_for_leader();
        Peer &absent = *cluster.peers[(leader->member.id + random() % 2) % 3];
        absent.stop();
        for (size_t left = 1 + random() % 12; left > 0; left--) {
            good = good && cluster.propose_some(*leader, 1 + random() % 30);
        }
        good = good && absent.start() && cluster.is_known_to(absent);
        if (round % 4 == 3) {
            leader->stop();
            good = good && cluster.wait_for_leader() != nullptr && leader->start();
        }
        if (!good) {
            print_error("round %d: member %ju has %zu of %zu commands %s\n", round, absent.member.id,
                        absent.commands.size(), cluster.all.size(), absent.failure.c_str());
        }
    }
    size_t most_delivered = 0;
    size_t most_files = 0;
    for (const auto &peer : cluster.peers) {
        good = good && cluster.is_known_to(*peer);
    }
    const uint64_t last_index = cluster.peers[0]->last_index;
    for (const auto &peer : cluster.peers) {
        peer->stop();
        most_files =
            std::max<size_t>(most_files, std::ranges::distance(std::filesystem::directory_iterator(peer->directory)));
    }
    for (const auto &peer : cluster.peers) {
        good = good && peer->start() && peer->engine->last_command_at_start() == last_index;
    }
    for (const auto &peer : cluster.peers) {
        good = good && cluster.is_known_to(*peer) && peer->last_index == last_index && peer->failure.empty();
        most_delivered = std::max(most_delivered, peer->delivered);
    }
    assert_true(good);
    assert_true(cluster.all.size() > 20 * kKept);
    assert_in_range(most_delivered, 1, 3 * kKept);
    assert_in_range(most_files, 1, 16);
}

// The others' snapshots hold commands that the survivor has lost, and cannot be cut back.
TEST(a_snapshot_that_contradicts_the_leader_is_reported) {
    Cluster cluster(3, 40);
    Peer &first = *cluster.peers[0];
    Peer &survivor = *cluster.peers[1];
    Peer &third = *cluster.peers[2];
    bool good = cluster.ready && cluster.is_known_to(survivor);
    survivor.stop();
    const std::vector<std::string> known = cluster.all;
    good = good && cluster.propose_some(first, 200) && cluster.is_known_to(third);
    first.stop();
    third.stop();
    cluster.all = known;
    good = good && survivor.create() && survivor.engine->continue_alone() && survivor.engine->start() &&
           cluster.loop.run_until([&] { return survivor.engine->members().size() == 1; }) &&
           cluster.propose_some(survivor, 5) && cluster.is_known_to(survivor) && third.start();
    const Outcome returns = survivor.add(third);
    assert_true(good);
    assert_int_equal(returns, Outcome::refused);
    assert_true(third.engine->useless_appends() > 20);
    assert_int_equal(survivor.voters(), 1);
}

// A promise to the leader holds even after the leader has gone.
TEST(an_abstaining_member_neither_votes_nor_stands) {
    Cluster cluster(3);
    const auto &peers = cluster.peers;
    const bool known = cluster.is_known_to(*peers[1]) && cluster.is_known_to(*peers[2]);
    const int64_t until_us = monotonic_now_us() + 15 * kElectionUs / 2;
    peers[1]->engine->abstain(until_us);
    peers[1]->engine->abstain(until_us - 7 * kElectionUs); // changes nothing
    peers[0]->stop();
    const bool waits =
        !cluster.loop.run_until([&] { return peers[1]->leads() || peers[2]->leads(); }, until_us - monotonic_now_us());
    const bool goes_on = cluster.wait_for_leader() != nullptr;
    assert_true(cluster.ready);
    assert_true(known);
    assert_true(waits);
    assert_true(goes_on);
}

// What start() says, in another directory than its own.
std::string why_not(Loop &loop, const std::string &directory) {
    Peer peer(loop, 1);
    peer.directory = directory;
    const Status status = peer.start();
    return status ? "" : status.error().message;
}

TEST(a_directory_that_cannot_be_used_is_an_error) {
    Loop loop;
    Peer peer(loop, 1);
    const bool founded = peer.create() && peer.engine->bootstrap() && peer.engine->start() &&
                         loop.run_until([&] { return peer.leads(); }) && peer.propose("one") == Outcome::committed;
    const std::string missing = why_not(loop, peer.directory + "/none");
    const std::string used = why_not(loop, peer.directory);
    const std::string not_writable = why_not(loop, "/proc");
    peer.stop();
    const bool again = peer.create() && !peer.engine->bootstrap();
    peer.stop();
    for (const auto &file : std::filesystem::directory_iterator(peer.directory)) {
        if (file.path().filename().string().starts_with("0000")) {
            std::fstream(file.path(), std::ios::in | std::ios::out).seekp(-4, std::ios::end).write("none", 4);
        }
    }
    const std::string damaged = why_not(loop, peer.directory);
    const std::string still_damaged = why_not(loop, peer.directory);
    assert_true(founded);
    assert_true(missing.ends_with("No such file or directory"));
    assert_true(used.ends_with("another process is using this directory"));
    assert_true(not_writable.contains("\"/proc\""));
    assert_true(again);
    assert_true(damaged.contains("0000"));
    assert_string_equal(damaged.c_str(), still_damaged.c_str());
}

// While one lives, no file may grow, nor be written to.
class FullDisk {
  public:
    FullDisk() { limit(0); }
    ~FullDisk() { limit(RLIM_INFINITY); }

  private:
    static void limit(rlim_t bytes) {
        rlimit limits{};
        getrlimit(RLIMIT_FSIZE, &limits);
        limits.rlim_cur = std::min(bytes, limits.rlim_max);
        setrlimit(RLIMIT_FSIZE, &limits);
    }
};

TEST(a_cut_snapshot_is_an_error) {
    Cluster cluster(1, 40);
    Peer &peer = *cluster.peers[0];
    const auto is_snapshot = [](const std::filesystem::path &file) {
        return file.filename().string().starts_with("snapshot-") && !file.has_extension();
    };
    const bool has_snapshot = cluster.loop.run_until(
        [&] { return std::ranges::any_of(std::filesystem::directory_iterator(peer.directory), is_snapshot); });
    peer.stop();
    for (const auto &file : std::filesystem::directory_iterator(peer.directory)) {
        if (is_snapshot(file)) {
            std::filesystem::resize_file(file, file.file_size() / 2);
        }
    }
    const std::string damaged = why_not(cluster.loop, peer.directory);
    assert_true(has_snapshot);
    assert_true(damaged.ends_with("the snapshot of the Raft log is damaged, or from a newer version"));
}

TEST(a_failing_disk_is_reported) {
    Cluster cluster(2);
    Peer &first = *cluster.peers[0];
    Peer &second = *cluster.peers[1];
    bool told_at_once;
    bool told_in_time;
    {
        const FullDisk full;
        first.engine->transfer(2, [](Outcome) {});
        told_at_once = cluster.loop.run_until([&] { return !second.failure.empty(); }, 1'000'000);
    }
    const std::string vote = second.failure;
    const bool silent = !cluster.loop.run_until([&] { return second.leads(); }, 5 * kElectionUs);
    second.stop();
    Peer third(cluster.loop, 3);
    third.heartbeat = std::chrono::milliseconds(2);
    const bool ready = third.create() && third.engine->bootstrap() && third.engine->start() &&
                       third.propose("one") == Outcome::committed;
    {
        const FullDisk full;
        third.engine->propose("lost", [](Outcome) {});
        told_in_time = cluster.loop.run_until([&] { return !third.failure.empty(); });
    }
    third.stop();
    assert_true(cluster.ready);
    assert_true(told_at_once);
    assert_true(silent);
    assert_true(ready);
    assert_true(told_in_time);
}

TEST(a_failing_disk_does_not_crash_a_follower) {
    Cluster cluster(2);
    const bool ready = cluster.ready && cluster.peers[0]->propose("stored") == Outcome::committed;
    cluster.peers[0]->engine->propose("refused", [](Outcome) {});
    bool told;
    {
        const FullDisk full;
        told = cluster.loop.run_until([&] { return !cluster.peers[1]->failure.empty(); });
    }
    assert_true(ready);
    assert_true(told);
}

BEFORE_TESTS { signal(SIGXFSZ, SIG_IGN); }
