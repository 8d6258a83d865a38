// Whole workers share server connections to up to three nodes, under random limits, pins, pauses, reloads and replaced
// workers.
//
// The invariants, as the server and the clients see them:
// - No login exceeds a limit, and a full server is not flooded with logins.
// - No client waits for long while its limits have room, or are filled only by idle connections.
// - No client starves, unless one of its limits is filled by connections that need not give way: pinned ones, and
//   the busy ones of a pool that has fewer connections than the client's pool has pinned. None gets an error.
// - A statement with a hint runs where the hint says, once its worker knows the default isolation level.
// - No place is lost: in the end, the places are those of the server's processes.
// - A steady load opens no connections.
#include "common/text.h"
#include "simulation/pools/simulated_service.h"

#include <random>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr int64_t kLongestWaitMs = 2500;
constexpr int64_t kLongestNeedlessWaitMs = 700;

// 0 = no limit.
struct Limits {
    int pool = 0;
    int database = 0;
    int user = 0; // of u0
    int worker = 32;
    int server = 0;
    int minimum = 0;
};

struct Client : SimulatedPeer {
    int think_ms = 0;        // the mean time between two statements
    int64_t next_ms = 0;     // when the next statement is due
    int64_t asked_ms = 0;    // 0 = no answer is awaited
    int64_t blocked_ms = 0;  // when the client last had a reason to wait
    int64_t shut_out_ms = 0; // when pinned sessions last were such a reason
    bool listens = false;
    bool is_listener = false;        // pins its connection at once, and until the end
    std::string_view only_statement; // empty = random ones
};

enum class Processes : uint8_t { all, in_use, out_of_reach };

unsigned from_environment(const char *name, unsigned otherwise) {
    const char *text = getenv(name);
    return text == nullptr ? otherwise : number_or_zero<unsigned>(text);
}

class Scenario {
  public:
    std::string violation;
    int logins = 0;
    int64_t longest_wait_ms = 0;
    int statements = 0;
    int standby_reads = 0;
    int statement_ms = 10;    // at least
    bool checks_waits = true; // this is slow with long queues
    bool has_pins = false;
    bool has_standby_hints = false;

    Scenario(unsigned seed, const Limits &limits, int workers, bool clients_move, int standbys)
        : random_(seed), limits_(limits), workers_(workers), clients_move_(clients_move), standbys_(standbys),
          service_(configuration(), workers, clients_move) {
        service_.on_login = [this](const ServerProcess &process) { return check_login(process); };
        service_.work_ms = [this](const ServerProcess &process) {
            if (process.received.contains(process.node == 0 ? kWorkOnStandby : kWorkOnPrimary) &&
                (process.node != 0 || !may_lack_isolation(process))) {
                report("a statement runs against its hint");
            }
            statements++;
            standby_reads += process.node != 0 ? 1 : 0;
            return statement_ms + below(20);
        };
        show(fmt::format("{} workers, clients move: {}, server {}\n{}", workers, clients_move, limits.server,
                         configuration()));
    }

    Client &add_client(int database, int user, int worker, int think_ms) {
        Client &client = clients_.emplace_back();
        client.database = fmt::format("d{}", database);
        client.user = fmt::format("u{}", user);
        client.worker = worker;
        client.think_ms = think_ms;
        client.next_ms = simulated_ms() + below(200);
        return client;
    }

    void slow_down_logins(int64_t login_ms) { service_.login_ms = login_ms; }

    void run(int64_t duration_ms) {
        for (int64_t passed_ms = 0; passed_ms < duration_ms && violation.empty(); passed_ms += kStepMs) {
            service_.step();
            now_ms_ = simulated_ms();
            for (Client &client : clients_) {
                act(client);
            }
        }
    }

    void reload(Limits limits) {
        limits.worker = limits_.worker;
        limits.server = limits_.server;
        limits_ = limits;
        show("reload\n" + configuration());
        service_.reload(configuration());
        reloaded_ms_ = now_ms_;
    }

    void pause(bool by_console) {
        for (const bool on : {true, false}) {
            show(on ? "pause" : "resume");
            if (by_console) {
                require(service_.shared().set_hold(kHoldConsolePause, on, "d0"), "a pause");
            } else {
                service_.shared().set_hold(kHoldPause, on);
            }
            excused_ms_ = now_ms_ + (on ? 300 : 0);
            run(on ? below(300) : 0);
        }
    }

    void replace_worker() {
        show("a worker is replaced");
        service_.replace_worker(below(workers_));
        replaced_ms_ = now_ms_;
    }

    auto connections_of(int worker) const {
        return std::ranges::count(service_.processes, worker, &ServerProcess::worker);
    }

    auto pinned_connections() const { return std::ranges::count_if(service_.processes, &ServerProcess::listens); }

    void disconnect_client() { hang_up(*std::next(clients_.begin(), below(static_cast<int>(clients_.size())))); }

    // Lets the clients finish, and compares the places with the server's processes.
    void finish() {
        is_ending_ = true;
        while (violation.empty() && std::ranges::any_of(clients_, [](const Client &c) { return bool{c.fd}; })) {
            run(kStepMs);
        }
        run(120);
        size_t places = 0;
        for (int step = 0; step < 5; step++) { // a worker sees the end of a process one step later
            run(kStepMs);
            places = 0;
            for (int row = 0; row < service_.shared().pool_rows(); row++) {
                places += service_.shared().places_of(row);
            }
            if (places == service_.processes.size()) {
                return;
            }
        }
        report(fmt::format("{} places for {} server processes", places, service_.processes.size()));
    }

  private:
    int below(int end) { return static_cast<int>(random_() % static_cast<unsigned>(end)); }

    void show(const std::string &text) const {
        if (shows_) {
            fmt::print(stderr, "{} ms: {}\n", simulated_ms() % 3600000, text);
        }
    }
    void report(const std::string &text) {
        show(text);
        violation = violation.empty() ? text : violation;
    }

    std::string configuration() const {
        std::string nodes = "sr_check_period = 0\nread_your_writes = off\n";
        for (int i = 0; i <= standbys_; i++) {
            nodes += fmt::format("backend_hostname{0} = '/node{0}'\n", i);
        }
        return nodes +
               fmt::format("client_auth_method = trust\nio_uring = off\n"
                           "log_min_messages = fatal\nstatement_cache_size = 16\ndefault_pool_size = {}\n"
                           "max_db_connections = {}\nuser_name0 = u0\nuser_max_connections0 = {}\nmax_pool = {}\n"
                           "min_pool_size = {}\n",
                           limits_.pool, limits_.database, limits_.user, limits_.worker, limits_.minimum);
    }

    // Whether a request that is still open in this pool was sent before a worker knew the default isolation level.
    bool may_lack_isolation(const ServerProcess &process) {
        const int64_t known_ms = service_.isolation_shown_ms[process.database + process.user] + kStepMs;
        return std::ranges::any_of(clients_, [&](const Client &client) {
            return client.database == process.database && client.user == process.user && client.asked_ms != 0 &&
                   client.asked_ms <= known_ms;
        });
    }

    bool is_in_use(const ServerProcess &process) const {
        return process.listens || now_ms_ - process.busy_until_ms < kIdleMs;
    }

    // Whether the process need not give way to a waiting client, which may pin the next connection too.
    // Under max_pool, only the connections of one worker are compared.
    bool is_out_of_reach(const ServerProcess &process, const SimulatedPeer &client, bool in_one_worker) const {
        const auto count = [&](const SimulatedPeer &pool, bool is_pinned) {
            return std::ranges::count_if(service_.processes, [&](const ServerProcess &other) {
                return other.database == pool.database && other.user == pool.user && other.listens == is_pinned &&
                       (!in_one_worker || other.worker == process.worker);
            });
        };
        const auto unpinned = count(process, false); // a pool's last one gives way only to a pool with no more pins
        return process.listens ||
               (is_in_use(process) && count(client, true) > count(process, true) + (unpinned > 1 ? unpinned : 0));
    }

    // Returns a limit of `peer` that the other server processes fill, or null.
    const char *full_limit(const SimulatedPeer &peer, int worker, int node, Processes counted) const {
        Limits used{.worker = 0};
        for (const ServerProcess &other : service_.processes) {
            const auto counts = [&](bool in_one_worker) {
                return &other != &peer && !other.user.empty() &&
                       (counted == Processes::all ||
                        (counted == Processes::in_use ? is_in_use(other)
                                                      : is_out_of_reach(other, peer, in_one_worker)));
            };
            if (counts(false)) {
                used.pool += other.database == peer.database && other.user == peer.user ? 1 : 0;
                used.database += other.database == peer.database ? 1 : 0;
                used.user += other.user == "u0" && peer.user == "u0" ? 1 : 0;
                used.server += other.node == node ? 1 : 0;
            }
            used.worker += other.worker == worker && counts(true) ? 1 : 0;
        }
        const auto is_full = [&](int Limits::*limit) { return limits_.*limit != 0 && used.*limit >= limits_.*limit; };
        return is_full(&Limits::pool)       ? "pool_size"
               : is_full(&Limits::database) ? "max_db_connections"
               : is_full(&Limits::user)     ? "max_user_connections"
               : is_full(&Limits::server)   ? "max_connections"
               : is_full(&Limits::worker)   ? "max_pool"
                                            : nullptr;
    }

    const char *check_login(const ServerProcess &process) {
        show(fmt::format("worker {} logs in to {} as {} on node {}", process.worker, process.database, process.user,
                         process.node));
        logins++;
        // A login check does not count for max_pool, and shows itself only by running no statement.
        const auto is_pooled_there = [&](const ServerProcess &other) {
            return other.worker == process.worker && other.has_worked && !other.is_exiting;
        };
        if (std::ranges::count_if(service_.processes, is_pooled_there) > limits_.worker) {
            report("a worker exceeds max_pool");
        }
        const char *limit = full_limit(process, -1, process.node, Processes::all);
        if (limit != nullptr && limit == std::string_view("max_connections")) {
            if (++refusals_[{now_ms_ / 100, process.worker, process.database + process.user}] > 40) {
                report("a full server gets logins without a pause");
            }
            return "InitProcess";
        }
        if (limit != nullptr && now_ms_ - reloaded_ms_ > 5 * kStepMs) {
            report(fmt::format("a login exceeds {}", limit));
        }
        return nullptr;
    }

    void check_wait(Client &client) {
        for (int worker = 0; worker < workers_; worker++) {
            for (int node = 0; node <= standbys_ && (clients_move_ || worker == client.worker); node++) {
                if (full_limit(client, worker, node, Processes::in_use) != nullptr) {
                    client.blocked_ms = now_ms_;
                }
                if (full_limit(client, worker, node, Processes::out_of_reach) != nullptr) {
                    client.shut_out_ms = now_ms_;
                }
            }
        }
        const int64_t since_ms = std::max(client.asked_ms, excused_ms_);
        const bool starves = now_ms_ - std::max(since_ms, client.shut_out_ms) > kLongestWaitMs;
        if (starves || now_ms_ - std::max(since_ms, client.blocked_ms) > kLongestNeedlessWaitMs) {
            report(fmt::format("a client of {} as {} from worker {} {}", client.database, client.user, client.worker,
                               starves ? "starves" : "waits although its limits have room"));
        }
    }

    static void hang_up(Client &client) {
        client.fd.reset();
        client.asked_ms = 0;
        client.is_closed = client.listens = false;
    }

    void act(Client &client) {
        if (client.is_closed) {
            if (now_ms_ - replaced_ms_ > 2 * kStepMs) {
                report("a client is disconnected: " + visible(client.received));
            }
            hang_up(client);
        } else if (client.asked_ms == 0) {
            if ((now_ms_ >= client.next_ms && !(client.is_listener && client.listens)) || is_ending_) {
                ask(client);
            }
        } else if (!client.received.empty() && client.received.ends_with("\5I")) {
            if (client.received.front() == 'E') {
                report("a client gets an error: " + visible(client.received));
            }
            client.received.clear();
            longest_wait_ms = std::max(longest_wait_ms, now_ms_ - std::exchange(client.asked_ms, 0));
            client.next_ms = now_ms_ + below(client.listens ? 1200 : 2 * client.think_ms + 1);
        } else if (checks_waits && now_ms_ - client.asked_ms > 200 && now_ms_ % (5 * kStepMs) == 0) {
            check_wait(client);
        }
    }

    std::string_view next_statement(const Client &client) {
        if (!client.only_statement.empty()) {
            return client.only_statement;
        }
        const int kind = below(100);
        if (client.listens || client.is_listener || (has_pins && kind == 0)) {
            return client.listens ? "UNLISTEN *" : "LISTEN news";
        }
        if (has_pins && kind == 1) {
            return "SET app.tenant = 1"; // the connection then fits no others
        }
        return kind >= 50 ? kWorkOnPrimary : kind >= 45 && has_standby_hints ? kWorkOnStandby : kWork;
    }

    void ask(Client &client) {
        client.asked_ms = now_ms_;
        if (is_ending_) {
            hang_up(client);
        } else if (!client.fd) {
            service_.connect(client);
        } else {
            const std::string_view sql = next_statement(client);
            client.listens = sql.starts_with("LISTEN");
            std::string message;
            MessageWriter(message).begin('Q').string(sql).end();
            client.send(message);
        }
    }

    const bool shows_ = from_environment("SIMULATION_SHOWS", 0) != 0;
    std::minstd_rand random_;
    Limits limits_;
    const int workers_;
    const bool clients_move_;
    const int standbys_;
    SimulatedService service_;
    std::list<Client> clients_;
    std::map<std::tuple<int64_t, int, std::string>, int> refusals_; // by tenth of a second, worker and pool
    int64_t now_ms_ = 0;
    int64_t excused_ms_ = 0; // the end of the last pause
    int64_t reloaded_ms_ = 0;
    int64_t replaced_ms_ = 0;
    bool is_ending_ = false;
};

struct Dice {
    std::mt19937 random;
    int between(int low, int high) { return low + static_cast<int>(random() % static_cast<unsigned>(high - low + 1)); }
    bool one_in(int times) { return between(1, times) == 1; }
    int standbys() { return one_in(2) ? between(1, 2) : 0; }
    Limits limits() {
        return {.pool = one_in(2) ? between(1, 4) : 0,
                .database = one_in(2) ? between(1, 4) : 0,
                .user = one_in(2) ? between(1, 3) : 0,
                .worker = one_in(3) ? between(1, 4) : 32,
                .minimum = one_in(5) ? 1 : 0};
    }
};

std::string run_disturbed_load(unsigned seed) {
    Dice dice{std::mt19937(seed)};
    const int workers = dice.between(1, 4);
    const int databases = dice.between(1, 4);
    const int users = dice.between(1, 2);
    Limits limits = dice.limits();
    const int listeners = dice.one_in(3) ? dice.between(1, 3) : 0;
    const int standbys = dice.standbys();
    // At a full server, no worker gives up a pool's last busy connection. So the server must have room for these.
    limits.server = dice.one_in(4) ? workers * databases * users + listeners + 1 : 0;
    Scenario scenario(seed, limits, workers, dice.one_in(2), standbys);
    scenario.has_standby_hints = standbys > 0 && limits.server == 0 && dice.one_in(3);
    scenario.has_pins = dice.one_in(3);
    for (int i = dice.between(2, 14) + listeners; i > 0; i--) {
        const int database = dice.between(1, databases) - 1;
        const int user = dice.between(1, users) - 1;
        const int worker = dice.between(1, workers) - 1;
        scenario.add_client(database, user, worker, dice.one_in(3) ? 0 : dice.between(20, 400)).is_listener =
            i <= listeners;
    }
    scenario.slow_down_logins(dice.one_in(2) ? dice.between(4, 20) : 0);
    for (int round = 0; round < 4; round++) {
        scenario.run(dice.between(600, 900));
        switch (dice.between(0, 7)) {
        case 0: scenario.reload(dice.limits()); break;
        case 1: scenario.pause(dice.one_in(2)); break;
        case 2: scenario.replace_worker(); break;
        case 3: scenario.disconnect_client(); break;
        default: break;
        }
    }
    scenario.finish();
    return scenario.violation;
}

// Clients without pauses fill one limit, which allows each worker a connection for each pool, but not for each node.
std::string run_steady_load(unsigned seed) {
    Dice dice{std::mt19937(seed)};
    const int workers = dice.between(1, 3);
    const int users = dice.between(1, 2);
    const int spare = dice.between(0, 3);
    const Limits choices[] = {
        {.pool = workers + spare}, {.database = workers * users + spare}, {.worker = users + spare}};
    const int choice = dice.between(0, 2);
    const bool clients_move = choice == 0 && dice.one_in(2);
    const int standbys = dice.standbys();
    Scenario scenario(seed, choices[choice], workers, clients_move, standbys);
    for (int i = 0; i < 4 * workers * users; i++) {
        Client &client = scenario.add_client(0, i % users, i / users % workers, 0);
        // Spare places follow the load of each node, so that must be steady. Clients that move leave spare places too.
        if (spare > 0 || clients_move) {
            client.only_statement = i < 2 * workers * users ? kWorkOnPrimary : kWork;
        }
    }
    scenario.run(standbys > 0 ? 6000 : 3000); // a standby with few clients claims its share only after a rare long wait
    scenario.logins = 0;
    scenario.run(1000);
    const int logins = scenario.logins;
    scenario.finish();
    return logins > 0 ? fmt::format("a steady load opens {} connections", logins) : scenario.violation;
}

BEFORE_TESTS {
    const bool shows = from_environment("SIMULATION_SHOWS", 0) != 0;
    (void)log_configure({.file = {}, .level = shows ? LogLevel::info : LogLevel::fatal});
}

TEST(random_loads_keep_the_invariants) {
    const unsigned first = from_environment("SIMULATION_SEED", 1);
    const unsigned count = from_environment("SIMULATION_SCHEDULES", 50);
    int failures = 0;
    for (unsigned seed = first; seed < first + count; seed++) {
        const std::string violation = seed % 10 == 0 ? run_steady_load(seed) : run_disturbed_load(seed);
        if (!violation.empty()) {
            fmt::print(stderr, "seed {}: {}\n", seed, violation);
            failures++;
        }
    }
    assert_int_equal(failures, 0);
}

struct Figures {
    std::string violation;
    int logins;
    int64_t longest_wait_ms;
    int standby_reads;
};

// `add_clients` gets the scenario. The waits of the first second do not count.
Figures measure(const Limits &limits, int workers, bool clients_move, auto add_clients, int standbys = 0) {
    Scenario scenario(1, limits, workers, clients_move, standbys);
    scenario.run(200);
    add_clients(scenario);
    scenario.run(1000);
    scenario.longest_wait_ms = 0;
    scenario.run(6000);
    scenario.finish();
    return {scenario.violation, scenario.logins, scenario.longest_wait_ms, scenario.standby_reads};
}

TEST(a_user_under_two_limits_is_served) {
    const Figures figures = measure({.database = 4, .user = 2}, 2, true, [](Scenario &scenario) {
        for (int i = 0; i < 36; i++) {
            scenario.add_client(i % 4, i < 12 ? 0 : 1, i / 4 % 2, i < 12 ? 100 : 10);
        }
    });
    assert_string_equal(figures.violation.c_str(), "");
    assert_in_range(figures.longest_wait_ms, 1, 1000);
}

TEST(an_idle_connection_gives_way_to_another_pool_at_once) {
    const Figures figures = measure({.database = 1}, 2, false, [](Scenario &scenario) {
        scenario.add_client(0, 0, 0, 100);
        scenario.add_client(0, 1, 1, 100);
    });
    assert_string_equal(figures.violation.c_str(), "");
    assert_in_range(figures.longest_wait_ms, 1, 140); // two statements and two logins
}

TEST(many_pools_under_one_limit_do_not_log_in_for_each_statement) {
    Scenario scenario(1, {.database = 3}, 1, false, 0);
    scenario.slow_down_logins(40);
    for (int i = 0; i < 24; i++) {
        scenario.add_client(0, i % 12, 0, 0);
    }
    scenario.run(6000);
    assert_string_equal(scenario.violation.c_str(), "");
    assert_in_range(scenario.logins, 12, scenario.statements / 3);
}

TEST(a_small_pool_of_many_workers_reopens_no_connection) {
    const Figures figures = measure({.pool = 10}, 16, true, [](Scenario &scenario) {
        for (int i = 0; i < 200; i++) {
            scenario.add_client(0, 0, i % 16, 1000);
        }
    });
    assert_string_equal(figures.violation.c_str(), "");
    assert_in_range(figures.logins, 1, 10);
    assert_in_range(figures.longest_wait_ms, 1, 70);
}

// Each connection has six clients, which send statements without a pause.
TEST(long_queues_reopen_few_connections) {
    const struct {
        Limits limits;
        int workers, users, standbys, statement_ms, most_logins_per_1000;
    } cases[] = {
        {{.pool = 24}, 4, 1, 0, 200, 20},    {{.pool = 24}, 2, 1, 2, 150, 150},   {{.worker = 24}, 1, 1, 2, 150, 150},
        {{.worker = 24}, 1, 2, 2, 150, 150}, {{.database = 48}, 4, 2, 1, 40, 70},
    };
    const unsigned first = from_environment("SIMULATION_SEED", 1);
    for (unsigned seed = first; seed <= first + from_environment("SIMULATION_SCHEDULES", 50) / 500; seed++) {
        for (const auto &c : cases) {
            Dice dice{std::mt19937(seed)};
            Scenario scenario(seed, c.limits, c.workers, false, c.standbys);
            scenario.statement_ms = c.statement_ms;
            scenario.checks_waits = false;
            for (int i = 0; i < 6 * std::max(24, c.limits.database); i++) {
                scenario.add_client(0, i % c.users, dice.between(1, c.workers) - 1, 0);
            }
            scenario.run(4000);
            scenario.longest_wait_ms = scenario.logins = scenario.statements = 0;
            scenario.run(4000);
            assert_string_equal(scenario.violation.c_str(), "");
            assert_in_range(1000 * scenario.logins / scenario.statements, 0, c.most_logins_per_1000);
            assert_in_range(scenario.longest_wait_ms, 1, kLongestWaitMs);
        }
    }
}

TEST(a_single_client_at_another_worker_keeps_its_connection) {
    const Figures figures = measure({.pool = 3}, 2, false, [](Scenario &scenario) {
        for (int i = 0; i < 40; i++) {
            scenario.add_client(0, 0, i == 0 ? 1 : 0, 0);
        }
    });
    assert_string_equal(figures.violation.c_str(), "");
    assert_in_range(figures.logins, 3, 6);
}

TEST(a_single_client_that_can_move_joins_the_queue_of_its_pool) {
    std::vector<int64_t> kept;
    const Figures figures = measure({}, 2, true, [&kept](Scenario &scenario) {
        for (int i = 0; i < 4; i++) {
            scenario.add_client(0, 0, i == 3 ? 1 : 0, 0);
            scenario.run(300);
        }
        scenario.reload({.pool = static_cast<int>(scenario.connections_of(0) + scenario.connections_of(1))});
        scenario.run(300);
        kept.push_back(scenario.connections_of(1));
        for (int i = 0; i < 50; i++) {
            scenario.add_client(0, 0, 0, 0);
        }
        scenario.run(2000);
        kept.push_back(scenario.connections_of(1));
    });
    assert_string_equal(figures.violation.c_str(), "");
    assert_true(kept[0] > 0);
    assert_int_equal(kept[1], 0);
}

TEST(pinned_connections_do_not_use_up_the_share_of_a_pool) {
    const auto add_clients = [](Scenario &scenario) {
        scenario.add_client(0, 0, 0, 0).is_listener = true;
        scenario.add_client(0, 0, 0, 0).is_listener = true;
        scenario.run(400);
        for (int i = 0; i < 5; i++) {
            scenario.add_client(0, 1, 0, 0);
        }
        scenario.run(400);
        scenario.add_client(0, 0, 0, 100);
    };
    for (const Limits &limits : {Limits{.database = 4}, Limits{.worker = 4}}) {
        const Figures figures = measure(limits, 1, false, add_clients);
        assert_string_equal(figures.violation.c_str(), "");
        assert_in_range(figures.longest_wait_ms, 1, 400);
    }
}

TEST(a_pool_that_pins_each_connection_leaves_a_busy_pool_its_share) {
    for (const Limits &limits : {Limits{.database = 6}, Limits{.database = 2}, Limits{.worker = 6}}) {
        Scenario scenario(1, limits, 1, false, 0);
        for (int i = 0; i < 19; i++) {
            scenario.add_client(0, i < 12 ? 1 : 0, 0, 0).is_listener = i >= 12;
            scenario.run(i < 12 ? 40 : 600);
        }
        assert_string_equal(scenario.violation.c_str(), "");
        assert_int_equal(scenario.pinned_connections(), limits.database == 2 ? 1 : 4);
    }
}

TEST(a_standby_gets_a_connection_only_if_the_primary_keeps_one) {
    const auto add_client = [](Scenario &scenario) { scenario.add_client(0, 0, 0, 300); };
    for (const int size : {1, 2}) {
        for (const Limits &limits : {Limits{.pool = size}, Limits{.user = size}, Limits{.worker = size}}) {
            const Figures figures = measure(limits, 1, false, add_client, 1);
            assert_string_equal(figures.violation.c_str(), "");
            assert_in_range(figures.logins, size, 2 * size - 1); // at first, the primary may get both places
            assert_int_equal(figures.standby_reads > 0, size > 1);
        }
    }
}

TEST(a_busy_pool_shares_its_connections_with_a_standby) {
    const auto add_clients = [](Scenario &scenario) {
        for (int i = 0; i < 30; i++) {
            scenario.add_client(0, 0, 0, 0);
        }
    };
    const Figures figures = measure({.pool = 4}, 1, false, add_clients, 1);
    assert_string_equal(figures.violation.c_str(), "");
    assert_in_range(figures.logins, 4, 8);
    assert_true(figures.standby_reads > 400);
}
