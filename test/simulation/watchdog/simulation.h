// simulation.h: a cluster of pgbalancers in one process, with a time of its own. Clocks differ and run at
// different rates; messages are late, processes are stopped, killed and started again, links are cut, also one way
// only.
//
// What is real: everything between messages and shared memory (watchdog_core.h). What is not: the consensus
// engine (model_engine.h), the network, and supervisors that have only one thing to decide: now and then the
// leader makes another server the primary. After that moment nobody may write to the one before. The supervisors also
// hold the virtual address, by the real decide_address().
#pragma once

#include "common/text.h"
#include "main/address/address_policy.h"
#include "simulation/watchdog/model_engine.h"
#include "watchdog/watchdog_core.h"

#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <queue>
#include <set>

namespace pgbalancer::test {

constexpr int64_t kMs = 1000;
constexpr int64_t kSecondUs = 1'000'000;

// Returns the value of an environment variable, such as SIMULATION_SEED.
inline int number_from(const char *name, int otherwise) {
    const char *value = getenv(name);
    return value == nullptr ? otherwise : parse_number<int>(value).value_or(otherwise);
}

class Simulation;

// What the supervisor tells the next program in an upgrade; see Inheritance.
struct Bequest {
    uint64_t led_term = 0;
    int64_t led_until_us = 0;
};

// One machine: its disk, its shared memory, the supervisor, and the watchdog process while there is one.
class Machine final : private Environment, private PeerNetwork, private ModelEngine::World {
  public:
    Machine(Simulation &simulation, int number, const Config &config);

    // The whole instance, or the watchdog process alone.
    void start(std::optional<Bequest> bequest = std::nullopt);
    void start_process();
    void kill();
    void kill_process();
    void pause_until(int64_t time_us) { paused_until_us_ = time_us; }
    void leave();
    // For an upgrade (simulated_upgrade.h). The machine stays up, and start() runs the next program.
    void end_program();
    int life() const { return life_; }
    bool allows_upgrade() const { return !leaves_ && hold_ == 0; }
    // The file that is never synced is as it was before its last change, or empty.
    void lose_power() {
        kill();
        agreed_ = life_ % 2 == 0 ? "" : agreed_before_;
    }
    void lose_disk() {
        lose_directory();
        has_joined_ = false;
    }
    void lose_directory() {
        disk_ = {};
        record_.reset();
        agreed_.clear();
    }

    struct Snapshot {
        ModelDisk disk;
        std::optional<MemberRecord> record;
        std::string agreed;
    };
    Snapshot snapshot() const { return {.disk = disk_, .record = record_, .agreed = agreed_}; }
    void restore(const Snapshot &snapshot) {
        disk_ = snapshot.disk;
        record_ = snapshot.record;
        agreed_ = snapshot.agreed;
    }

    int64_t now_us() const override;
    int64_t wall_us() const override { return simulation_now() + wall_offset_us; }
    bool runs() const { return core_ != nullptr; }
    bool is_up() const { return up_; }
    bool has_address() const { return address_until_us_ > simulation_now(); }
    bool leads() const { return up_ && shared_.watchdog().leads_until_us > now_us(); }
    // To which primary a client could write here; -1: to none.
    int64_t writes_to() const {
        return up_ && shared_.watchdog().writes_until_us > now_us() && hold_ == 0 && primary_ >= 0 ? primary_ : -1;
    }
    WatchdogView view() const {
        WatchdogView view;
        (void)shared_.watchdog().view.read(view);
        return view;
    }
    WatchdogShm &shm() { return shared_.watchdog(); }
    uint64_t revision() const { return told_.revision; }
    const std::string &state() const { return state_; }
    WatchdogCore &core() { return *core_; }
    bool ended_in_order() const { return ended_in_order_; }
    int address_drops = 0; // how often the supervisor has decided to drop the address, which disconnects its clients
    int slow_ms = 5;       // for the supervisor to follow
    bool stands_still = false; // the supervisor: it takes nothing over
    bool is_busy = false;      // with an operation for which others wait, while it leads
    int64_t wall_offset_us = 1'800'000'000 * kSecondUs;
    void supervise();
    int64_t simulation_now() const;

    // A request of an operator here; its answer is in `answers`, by its ticket.
    uint64_t ask(RequestKind kind, int node = -1, bool force = false);
    std::map<uint64_t, AnswerBody> answers;
    int questions = 0; // that came here because this one leads
    std::vector<uint32_t> cancels;
    // What the health process finds.
    void find_primary(bool lost);

  private:
    friend class Simulation;

    // Surroundings
    Result<std::unique_ptr<Consensus>> open_engine(uint64_t member, Consensus::Observer &observer) override;
    Status save_member(const MemberRecord &record) override {
        record_ = record;
        return Ok{};
    }
    Status save_agreed(std::string_view text) override {
        if (SavedAgreedState::from_text(text).command != SavedAgreedState::from_text(agreed_).command) {
            agreed_before_ = agreed_;
        }
        agreed_ = text;
        return Ok{};
    }
    Status save_joined() override {
        has_joined_ = true;
        return Ok{};
    }
    bool send_to_supervisor(ControlType type, std::span<const std::byte> body,
                            std::optional<std::string_view> text) override;
    void end(Exit how) override;

    // PeerNetwork
    bool is_connected(int peer) const override;
    bool send(int peer, std::string_view message) override;
    Status configure(const Config &) override { return Ok{}; }
    raft_uv_transport *engine_transport() override { return nullptr; }
    void close(std::function<void()> done) override { done(); }

    // ModelEngine::World
    void send(uint64_t to, ModelMessage message) override;
    void later(std::function<void()> call) override;
    std::mt19937_64 &chance() override;

    void in_process(int64_t delay_us, std::function<void()> call);
    void tick();
    void clear_memory();
    void adopt(const AgreedBody &body, const std::string &text);
    void promote();
    void hold_address();
    void propose(const std::string &command);

    Simulation &simulation_;
    const int number_;
    const Config config_;
    const int64_t clock_offset_us_;
    const double clock_rate_;

    ModelDisk disk_;
    std::optional<MemberRecord> record_;
    std::string agreed_;
    std::string agreed_before_;
    bool has_joined_ = false;

    static SharedState make_shared();
    SharedState shared_;
    bool up_ = false;
    bool is_between_programs_ = false;
    bool leaves_ = false;
    int life_ = 0; // of the instance
    std::unique_ptr<WatchdogCore> core_;
    ModelEngine *engine_ = nullptr;
    int process_ = 0; // counts them: what was for an earlier one is for nobody
    int64_t paused_until_us_ = 0;
    std::optional<Exit> ends_;
    bool ended_in_order_ = false;
    int64_t could_write_us_ = 0; // when this program last had the right to write

    // The supervisor
    int64_t heard_us_ = 0; // when the last message of the watchdog process arrives
    AgreedBody told_{};
    std::string state_;
    int64_t primary_ = -1;
    int64_t hold_ = 0;
    uint64_t hold_revision_ = 0;
    uint64_t tag_ = 0;
    int64_t waits_until_us_ = 0; // for the answer to a proposal
    uint64_t ticket_ = 0;
    int64_t address_until_us_ = 0; // in the kernel, by the simulation's time
    int64_t address_set_us_ = 0;
    int64_t inherited_until_us_ = 0; // until then, the former program's address waits for a new mandate
};

class Simulation {
  public:
    // `priorities`: 1 where there is none.
    Simulation(int size, uint64_t seed, std::vector<int> priorities = {}) : chance(seed) {
        priorities.resize(static_cast<size_t>(size), 1);
        Config config;
        config.use_watchdog = true;
        config.read_your_writes = ReadYourWrites::global;
        for (int i = 0; i < size; i++) {
            config.peers.push_back(
                {.id = i, .hostname = "host" + std::to_string(i), .priority = priorities[static_cast<size_t>(i)]});
        }
        cut_.assign(static_cast<size_t>(size * size), 0);
        connected_ = std::vector<bool>(static_cast<size_t>(size * size), false);
        for (int i = 0; i < size; i++) {
            config.pgbalancer_node_id = i;
            machines_.push_back(std::make_unique<Machine>(*this, i, config));
        }
        after(10 * kMs, [this] { look_at_links(); });
    }

    int size() const { return static_cast<int>(machines_.size()); }
    Machine &operator[](int number) { return *machines_[static_cast<size_t>(number)]; }
    void start_all() {
        for (auto &machine : machines_) {
            machine->start();
        }
    }

    // A random number below `count`.
    int pick(int count) { return static_cast<int>(chance() % static_cast<uint64_t>(count)); }
    int64_t now_us() const { return now_us_; }
    void after(int64_t delay_us, std::function<void()> call) {
        events_.push({now_us_ + std::max<int64_t>(delay_us, 0), ++order_, std::move(call)});
    }
    // False: something that must never be has been.
    bool run_for(int64_t time_us) {
        return until([] { return false; }, time_us), problem.empty();
    }
    bool until(const std::function<bool()> &holds, int64_t time_us = 20 * kSecondUs) {
        const int64_t end = now_us_ + time_us;
        int64_t looked_us = -1;
        while (problem.empty() && !events_.empty() && events_.top().at_us <= end) {
            Event event = events_.top();
            events_.pop();
            now_us_ = event.at_us;
            event.call();
            if (now_us_ - looked_us >= 2 * kMs) {
                looked_us = now_us_;
                check_caller();
                if (holds()) {
                    return true;
                }
            }
        }
        now_us_ = end;
        return false;
    }

    // One way. Messages wait for the link; if that takes too long, the connection ends.
    void cut(int from, int to, bool off) { cut_at(from, to) = off ? std::max<int64_t>(now_us_, 1) : 0; }
    void separate(Voters group, bool off) {
        for (int i = 0; i < size(); i++) {
            for (int j = 0; j < size(); j++) {
                if (((group >> i) & 1) != ((group >> j) & 1)) {
                    cut(i, j, off);
                }
            }
        }
    }
    void heal() { std::ranges::fill(cut_, 0); }

    int leader() const {
        int found = -1;
        for (int i = 0; i < static_cast<int>(machines_.size()); i++) {
            found = machines_[static_cast<size_t>(i)]->leads() ? i : found;
        }
        return found;
    }
    // One leads, everybody that is up may write, and goes by the same.
    bool is_whole() const {
        const int first = leader();
        return first >= 0 && std::ranges::all_of(machines_, [&](const auto &machine) {
                   return !machine->up_ ||
                          (machine->writes_to() >= 0 &&
                           machine->told_.revision == machines_[static_cast<size_t>(first)]->told_.revision);
               });
    }

    std::mt19937_64 chance;
    std::string problem;
    int promotions = 0;
    bool promotes = true;
    bool remembers = true;         // false: heartbeats lack PeerHeartbeat::progress, as in older versions
    bool has_two_clusters = false; // two leaders and two addresses are expected
    int64_t primary = 0;           // as it is
    int64_t most_delay_us = 3 * kMs;
    bool shows = getenv("SIMULATION_SHOWS") != nullptr;

    void show(const std::string &what) const {
        if (shows) {
            fprintf(stderr, "%.3f %s\n", static_cast<double>(now_us_) / 1e6, what.c_str());
        }
    }
    void note_problem(const std::string &what) {
        if (problem.empty()) {
            problem = std::to_string(now_us_ / kMs) + " ms: " + what;
        }
    }

  private:
    friend class Machine;

    struct Event {
        int64_t at_us;
        uint64_t order;
        std::function<void()> call;
        bool operator<(const Event &other) const {
            return at_us != other.at_us ? at_us > other.at_us : order > other.order;
        }
    };

    int64_t &cut_at(int from, int to) { return cut_[static_cast<size_t>(from * size() + to)]; }
    std::vector<bool>::reference connected(int a, int b) {
        return connected_[static_cast<size_t>(std::min(a, b) * size() + std::max(a, b))];
    }
    int64_t delay() { return 100 + static_cast<int64_t>(chance() % static_cast<uint64_t>(most_delay_us)); }

    void look_at_links() {
        constexpr int64_t kPatienceUs = 900 * kMs;
        for (int i = 0; i < size(); i++) {
            for (int j = i + 1; j < size(); j++) {
                const int64_t since = std::max(cut_at(i, j), cut_at(j, i));
                const bool alive = (*this)[i].runs() && (*this)[j].runs();
                if (connected(i, j) && (!alive || (since != 0 && now_us_ - since > kPatienceUs))) {
                    disconnect(i, j);
                } else if (!connected(i, j) && alive && since == 0) {
                    connected(i, j) = true;
                    (*this)[i].in_process(0, [this, i, j] { (*this)[i].core_->on_connected(j); });
                    (*this)[j].in_process(0, [this, i, j] { (*this)[j].core_->on_connected(i); });
                }
            }
        }
        after(10 * kMs, [this] { look_at_links(); });
    }
    void disconnect(int i, int j) {
        connected(i, j) = false;
        connection_[{i, j}]++;
        connection_[{j, i}]++;
        for (const auto &[here, there] : {std::pair(i, j), std::pair(j, i)}) {
            if ((*this)[here].runs()) {
                (*this)[here].in_process(0,
                                         [this, here = here, there = there] { (*this)[here].core_->on_lost(there); });
            }
        }
    }
    // In order, as long as the connection lives.
    void carry(int from, int to, std::function<void()> arrive, bool in_order) {
        const int connection = connection_[{from, to}];
        int64_t &last = last_arrival_[{from, to}];
        const int64_t at = std::max(now_us_ + delay(), in_order ? last : 0);
        last = in_order ? at : last;
        after(at - now_us_, [=, this, arrive = std::move(arrive)]() mutable {
            if (connection != connection_[{from, to}]) {
                return;
            }
            if (cut_at(from, to) != 0) {
                if (in_order) {
                    after(20 * kMs, [=, this, arrive = std::move(arrive)]() mutable {
                        if (connection == connection_[{from, to}]) {
                            carry(from, to, std::move(arrive), true);
                        }
                    });
                }
                return;
            }
            arrive();
        });
    }

    void check_caller() {
        int leaders = 0;
        int addresses = 0;
        std::string writers;
        for (const auto &machine : machines_) {
            leaders += machine->leads() ? 1 : 0;
            addresses += machine->has_address() ? 1 : 0;
            const int64_t to = machine->writes_to();
            if (to >= 0 && to != primary) {
                writers += " " + std::to_string(machine->number_) + " writes to " + std::to_string(to) + ", not to " +
                           std::to_string(primary);
            }
            // Workers count their wait for a new right from the end of the old one.
            const int64_t until_us = machine->shm().writes_until_us;
            if (until_us < machine->could_write_us_) {
                note_problem("the right to write ends at a time when it was still held");
            }
            machine->could_write_us_ = until_us > machine->now_us() ? machine->now_us() : machine->could_write_us_;
        }
        if (leaders > 1 && !has_two_clusters) {
            note_problem("two lead");
        }
        if (addresses > 1 && !has_two_clusters) {
            note_problem("two have the address");
        }
        if (!writers.empty()) {
            note_problem("after a promotion" + writers);
        }
    }

    int64_t now_us_ = 1000 * kSecondUs;
    uint64_t order_ = 0;
    std::priority_queue<Event> events_;
    std::vector<std::unique_ptr<Machine>> machines_;
    std::vector<int64_t> cut_; // since when; 0 = it is not
    std::vector<bool> connected_;
    std::map<std::pair<int, int>, int> connection_;
    std::map<std::pair<int, int>, int64_t> last_arrival_;
};

// Whether all machines that are up know these voters.
inline bool has_voters(Simulation &world, Voters voters) {
    for (int i = 0; i < world.size(); i++) {
        const WatchdogView view = world[i].view();
        for (int j = 0; world[i].is_up() && j < world.size(); j++) {
            if (view.peers[static_cast<size_t>(j)].voter != ((voters & voter(j)) != 0)) {
                return false;
            }
        }
    }
    return true;
}

inline void log_only_if_shown() {
    if (getenv("SIMULATION_SHOWS") == nullptr) {
        (void)log_configure({.destination = LogDestination::standard_error, .file = {}, .level = LogLevel::fatal});
    }
}

// ---- Machine ----

inline SharedState Machine::make_shared() {
    return std::move(*SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1}));
}

inline Machine::Machine(Simulation &simulation, int number, const Config &config)
    : simulation_(simulation), number_(number), config_(config),
      clock_offset_us_(static_cast<int64_t>(simulation.chance() % 1'000'000'000)),
      clock_rate_(1 + (static_cast<double>(simulation.chance() % 2001) - 1000) / 1e5), shared_(make_shared()) {}

inline int64_t Machine::simulation_now() const { return simulation_.now_us(); }
inline int64_t Machine::now_us() const {
    return clock_offset_us_ + static_cast<int64_t>(static_cast<double>(simulation_.now_us()) * clock_rate_);
}

inline void Machine::clear_memory() {
    told_ = {};
    state_.clear();
    primary_ = -1;
    hold_ = 0;
    hold_revision_ = 0;
    waits_until_us_ = 0;
    leaves_ = false;
    std::destroy_at(&shm());
    std::construct_at(&shm());
    shm().writes_until_us = 0;
    could_write_us_ = 0;
}

inline void Machine::start(std::optional<Bequest> bequest) {
    up_ = true;
    is_between_programs_ = false;
    life_++;
    ended_in_order_ = false;
    clear_memory();
    shm().upgraded_in_term = bequest ? static_cast<int64_t>(bequest->led_term) : -1;
    const int64_t led_until_us = bequest ? bequest->led_until_us : 0;
    inherited_until_us_ = led_until_us == 0 ? 0 : led_until_us + std::chrono::microseconds(kAddressMaxLifetime).count();
    shm().address_here = has_address();
    start_process();
    supervise();
}

inline void Machine::end_program() {
    kill_process();
    is_between_programs_ = true;
    life_++;
    clear_memory();
}

inline void Machine::start_process() {
    if (is_between_programs_) {
        return;
    }
    process_++;
    ends_.reset();
    paused_until_us_ = 0;
    core_ = std::make_unique<WatchdogCore>(
        WatchdogCore::Start{.config = config_, .record = record_, .agreed = agreed_, .has_joined = has_joined_},
        shared_, static_cast<Environment &>(*this));
    core_->use(*this);
    tick();
}

inline void Machine::kill_process() {
    process_++;
    core_.reset();
    engine_ = nullptr;
    for (int i = 0; i < simulation_.size(); i++) {
        if (i != number_ && simulation_.connected(i, number_)) {
            simulation_.disconnect(i, number_);
        }
    }
}

inline void Machine::kill() {
    kill_process();
    up_ = false;
    life_++;
}

inline void Machine::leave() {
    leaves_ = true;
    in_process(0, [this] { core_->on_leave(); });
}

// Now, or when the process goes on; never if it has ended by then.
inline void Machine::in_process(int64_t delay_us, std::function<void()> call) {
    simulation_.after(std::max(delay_us, paused_until_us_ - simulation_.now_us()),
                      [this, process = process_, call = std::move(call)]() mutable {
                          if (process != process_ || !core_) {
                              return;
                          }
                          if (simulation_.now_us() < paused_until_us_) {
                              in_process(0, std::move(call));
                              return;
                          }
                          call();
                          if (core_ && core_->has_events() && !ends_) {
                              core_->turn();
                          }
                          if (ends_) {
                              const Exit how = *ends_;
                              kill_process();
                              if (how == Exit::reset) {
                                  lose_directory();
                              }
                              if (how == Exit::normal) {
                                  up_ = false;
                                  life_++;
                                  ended_in_order_ = true;
                              } else {
                                  simulation_.after(20 * kMs, [this, process = process_] {
                                      if (process == process_) {
                                          start_process();
                                      }
                                  });
                              }
                          }
                      });
}

inline void Machine::tick() {
    in_process(20 * kMs, [this] {
        if (engine_ != nullptr) {
            engine_->tick();
        }
        core_->turn();
        if (!ends_) {
            tick();
        }
    });
}

inline Result<std::unique_ptr<Consensus>> Machine::open_engine(uint64_t member, Consensus::Observer &observer) {
    auto engine =
        std::make_unique<ModelEngine>(static_cast<ModelEngine::World &>(*this), disk_, member,
                                      std::chrono::microseconds(config_.wd_election_timeout).count(), observer);
    engine_ = engine.get();
    return std::unique_ptr<Consensus>(std::move(engine));
}

inline void Machine::end(Exit how) { ends_ = ends_.value_or(how); }

inline bool Machine::is_connected(int peer) const { return simulation_.connected(number_, peer); }

inline bool Machine::send(int peer, std::string_view message) {
    if (peer >= simulation_.size() || peer == number_ || !is_connected(peer)) {
        return false;
    }
    std::string sent(message);
    if (auto heartbeat = simulation_.remembers ? std::nullopt : PeerHeartbeat::from_text(message)) {
        heartbeat->progress = {};
        sent = heartbeat->text();
    }
    simulation_.carry(
        number_, peer,
        [&there = simulation_[peer], from = number_, text = std::move(sent)] {
            there.in_process(0, [&there, from, text] { there.core_->on_message(from, text); });
        },
        true);
    return true;
}

inline void Machine::send(uint64_t to, ModelMessage message) {
    const int peer = peer_of(to);
    if (peer < 0 || peer >= simulation_.size() || !simulation_.connected(number_, peer)) {
        return;
    }
    simulation_.carry(
        number_, peer,
        [&there = simulation_[peer], to, message = std::move(message)] {
            there.in_process(0, [&there, to, message] {
                // Whoever has another identity by now is not who was meant.
                if (there.engine_ != nullptr && there.record_ && there.record_->member == to) {
                    there.engine_->on_message(message);
                }
            });
        },
        false);
}

inline void Machine::later(std::function<void()> call) { in_process(10, std::move(call)); }
inline std::mt19937_64 &Machine::chance() { return simulation_.chance; }

// ---- The supervisor ----

inline bool Machine::send_to_supervisor(ControlType type, std::span<const std::byte> body,
                                        std::optional<std::string_view> text) {
    heard_us_ =
        std::max(heard_us_, simulation_.now_us() + 200 +
                                static_cast<int64_t>(simulation_.chance() % static_cast<uint64_t>(slow_ms * kMs)));
    const int64_t delay = heard_us_ - simulation_.now_us();
    if (type == ControlType::agreed) {
        AgreedBody agreed;
        memcpy(&agreed, body.data(), sizeof agreed);
        simulation_.after(delay, [this, life = life_, agreed, state = std::string(*text)] {
            if (life == life_ && agreed.revision >= told_.revision) {
                adopt(agreed, state);
            }
        });
    } else if (type == ControlType::proposed) {
        simulation_.after(delay, [this] { waits_until_us_ = 0; });
    } else if (type == ControlType::leader_request) {
        PeerRequestBody question;
        memcpy(&question, body.data(), sizeof question);
        questions++;
        AnswerBody answer{};
        answer.code = AnswerCode::done;
        answer.operation = static_cast<uint64_t>(question.request.node);
        in_process(delay, [=, this] {
            core_->on_answer({.ticket = question.ticket, .peer = question.peer, .answer = answer}, "text");
        });
    } else if (type == ControlType::leader_answer) {
        PeerAnswerBody answer;
        memcpy(&answer, body.data(), sizeof answer);
        answers[answer.ticket] = answer.answer;
    } else if (type == ControlType::remote_cancel) {
        RemoteCancelBody cancel;
        memcpy(&cancel, body.data(), sizeof cancel);
        cancels.push_back(cancel.key_pid);
    }
    return true;
}

inline uint64_t Machine::ask(RequestKind kind, int node, bool force) {
    PeerRequestBody question{};
    question.ticket = ++ticket_;
    question.peer = -1;
    question.request.kind = kind;
    question.request.node = node;
    question.request.force = force;
    in_process(0, [this, question] { core_->on_request(question, {}); });
    return question.ticket;
}

inline void Machine::find_primary(bool lost) {
    NodeSnapshot node;
    node.status = lost ? NodeStatus::down : NodeStatus::up;
    shared_.publish_nodes(std::span(&node, 1), 0);
    NodeObservation seen;
    seen.outcome = lost ? CheckOutcome::failed : CheckOutcome::answered;
    shared_.publish_observation(0, seen);
}

// A number of the agreed state, and the revision it has.
inline std::pair<int64_t, uint64_t> agreed_number(const std::string &state, const std::string &name) {
    const size_t place = state.find("\"" + name + "\":{\"revision\":");
    long long revision = 0;
    long long value = 0;
    if (place != std::string::npos) {
        sscanf(state.c_str() + place + name.size() + 3, "{\"revision\":%lld,\"value\":%lld", &revision, &value);
    }
    return {value, static_cast<uint64_t>(revision)};
}

inline void Machine::adopt(const AgreedBody &body, const std::string &text) {
    if (stands_still) {
        simulation_.after(5 * kMs, [=, this, life = life_] {
            if (life == life_ && body.revision >= told_.revision) {
                adopt(body, text);
            }
        });
        return;
    }
    told_ = body;
    state_ = text;
    simulation_.show(std::to_string(number_) + " adopts " + std::to_string(body.revision) +
                     (body.leads ? " and leads" : "") + ": hold " + std::to_string(agreed_number(text, "hold").first) +
                     ", primary " + std::to_string(agreed_number(text, "primary").first));
    primary_ = agreed_number(text, "primary").first;
    std::tie(hold_, hold_revision_) = agreed_number(text, "hold");
    if (core_) {
        in_process(100, [this, revision = told_.revision] {
            core_->on_applied_revision({.revision = revision, .complied = revision});
        });
    }
}

inline void Machine::propose(const std::string &command) {
    waits_until_us_ = simulation_.now_us() + 5 * kSecondUs;
    in_process(100, [this, command] { core_->on_proposal(++tag_, command); });
}

inline void Machine::supervise() {
    simulation_.after(5 * kMs, [this, life = life_] {
        if (life == life_) {
            promote();
            hold_address();
            supervise();
        }
    });
}

// As VirtualAddress::update(), but a supervisor may be slow to drop the address. The kernel then removes it.
inline void Machine::hold_address() {
    WatchdogShm &shm = shared_.watchdog();
    inherited_until_us_ = now_us() < shm.leads_until_us ? 0 : inherited_until_us_;
    if (now_us() < inherited_until_us_) {
        return;
    }
    const AddressStep step = decide_address({.now_us = now_us(),
                                             .leads_until_us = shm.leads_until_us,
                                             .free_from_us = shm.address_free_us,
                                             .here = shm.address_here,
                                             .tried_us = address_set_us_});
    if (step == AddressStep::take || step == AddressStep::refresh) {
        address_set_us_ = now_us();
        address_until_us_ =
            simulation_.now_us() + std::chrono::microseconds(kAddressLifetime).count() + simulation_.pick(510) * kMs;
        shm.address_here = true;
    } else if (step == AddressStep::drop && (!has_address() || simulation_.pick(50) == 0)) {
        address_until_us_ = 0;
        shm.address_here = false;
    }
    address_drops += step == AddressStep::drop ? 1 : 0;
}

// In three steps, each of which another leader may find done: all hold, the server is promoted, all go on with it.
inline void Machine::promote() {
    WatchdogShm &shm = shared_.watchdog();
    if (!told_.leads) {
        shm.hold_revision = 0;
        return;
    }
    if (is_busy) {
        shm.hold_revision = 1;
        return;
    }
    shm.hold_revision = hold_ != 0 ? hold_revision_ : 0;
    if (waits_until_us_ > simulation_.now_us()) {
        // An operation does not wait for its hold to be answered: it looks who complies.
        if (hold_ == 0 || hold_ <= simulation_.primary) {
            return;
        }
    }
    if (hold_ == 0) {
        if (simulation_.promotes && simulation_.chance() % 100 == 0) {
            propose(R"({"expect":{"hold":)" + std::to_string(hold_revision_) + R"(},"set":{"hold":)" +
                    std::to_string(simulation_.primary + 1) + "}}");
        }
        return;
    }
    if (hold_ > simulation_.primary) {
        const int64_t mandate = shm.promotes_until_us();
        if (now_us() >= mandate) {
            return;
        }
        simulation_.primary = hold_;
        simulation_.show(std::to_string(number_) + " promotes " + std::to_string(hold_) + ", mandate for " +
                         std::to_string((mandate - now_us()) / kMs) + " ms");
        simulation_.promotions++;
        simulation_.check_caller();
    }
    propose(R"({"set":{"primary":)" + std::to_string(hold_) + R"(,"hold":0}})");
}

} // namespace pgbalancer::test
