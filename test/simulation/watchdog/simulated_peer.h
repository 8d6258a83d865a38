// simulated_peer.h: a pgbalancer in a simulated cluster: C-Raft with the fixture's disk and network, the agreed state,
// and a supervisor that fails over. And the servers it looks after.
#pragma once

#include "simulation/watchdog/simulated_log.h"
#include "watchdog/mandate/leader_mandate.h"
#include "watchdog/members/agreed_state.h"

#include <algorithm>
#include <map>
#include <memory>
#include <random>
#include <set>
#include <span>
#include <string>
#include <vector>

// See raft_guard.h for this macro.
#define static_assert(...)
extern "C" {
#include <raft/fixture.h>
}
#undef static_assert

namespace pgbalancer::test {

inline constexpr unsigned kNodes = 3;            // PostgreSQL servers
inline constexpr raft_time kSettledDiskMs = 200; // every write that was begun has ended
inline constexpr raft_time kPromiseMs = 800;     // not to vote; of an election time-out of 1 s

inline constexpr unsigned kKeptEntries = 4; // few, so that members often need the leader's snapshot

// The servers, as they are. Nobody in the simulation knows but by looking whether one answers.
struct World {
    std::set<int> lost;
    int primary = 0;
    int epoch = 0;
    int failures = 0;
    std::map<int, std::set<int>> promoted; // in which epoch which nodes

    void fail_primary() {
        lost.insert(primary);
        failures++;
    }
    void promote(int of_epoch, int node) {
        promoted[of_epoch].insert(node);
        if (of_epoch > epoch) {
            epoch = of_epoch;
            primary = node;
            lost.clear();
        }
    }
};

// What all have in common: the order of commands, and what it has led to.
struct Truth {
    struct Step {
        std::string command;
        std::string state;
        int epoch;
    };
    std::map<uint64_t, Step> steps;
    std::map<uint64_t, std::string> acknowledged;
    std::map<raft_term, unsigned> leaders;
    std::string wrong; // the first thing that was

    void expect(bool right, const std::string &otherwise) {
        if (!right && wrong.empty()) {
            wrong = otherwise;
        }
    }
};

inline int number_in(const Json &object, const char *name) {
    return static_cast<int>(object.member(name).integer().value_or(0));
}

class SimulatedPeer {
  public:
    SimulatedPeer(Truth &truth, World &world) : truth_(truth), world_(world) {
        fsm_.version = 1;
        fsm_.data = this;
        fsm_.apply = [](raft_fsm *fsm, const raft_buffer *entry, void **) {
            static_cast<SimulatedPeer *>(fsm->data)->apply({static_cast<const char *>(entry->base), entry->len});
            return 0;
        };
        fsm_.snapshot = [](raft_fsm *fsm, raft_buffer **data, unsigned *count) -> int {
            const auto *peer = static_cast<SimulatedPeer *>(fsm->data);
            if (!peer->alive_ || !peer->guard_.may_take_snapshot(*peer->raft_)) {
                return RAFT_BUSY;
            }
            *data = static_cast<raft_buffer *>(raft_malloc(sizeof(raft_buffer)));
            **data = raft_copy_of(peer->state_.summary());
            *count = 1;
            return 0;
        };
        fsm_.restore = [](raft_fsm *fsm, raft_buffer *data) {
            static_cast<SimulatedPeer *>(fsm->data)->state_.apply(0, text_in(*data));
            raft_free(data->base);
            return 0;
        };
    }

    void join(raft_fixture &cluster, unsigned place) {
        place_ = place;
        raft_fixture_grow(&cluster, &fsm_);
        raft_ = raft_fixture_get(&cluster, place);
        log_.install(*raft_->io);
        plain_ = *raft_->io;
        configure();
    }
    void crash(raft_fixture &cluster) {
        raft_fixture_kill(&cluster, place_);
        for (unsigned i = 0; i < cluster.n; i++) {
            if (i != place_) {
                raft_fixture_disconnect(&cluster, place_, i); // what it still writes is answered to nobody
            }
        }
        alive_ = false;
        crashed_at_ = cluster.time;
        stored_ = raft_->last_stored;
    }
    bool is_settled(const raft_fixture &cluster) const { return cluster.time >= crashed_at_ + kSettledDiskMs; }
    // With what was on disk when it crashed; the state begins anew.
    void restart(raft_fixture &cluster) {
        const std::string address = raft_->address;
        raft_io *io = raft_->io;
        raft_close(raft_, nullptr);
        state_ = AgreedState();
        busy_ = confirming_ = steps_down_ = wants_back_ = false;
        confirmed_ = 0;
        *io = plain_;
        guard_ = {};
        raft_init(raft_, io, &fsm_, place_ + 1, address.c_str());
        configure();
        log_.lose_after(stored_);
        abstain(cluster.time + kPromiseMs); // it does not remember what it has promised
        alive_ = true;
        raft_start(raft_);
        for (unsigned i = 0; i < cluster.n; i++) {
            if (i != place_) {
                raft_fixture_reconnect(&cluster, place_, i);
            }
        }
        raft_fixture_revive(&cluster, place_);
    }

    unsigned place() const { return place_; }
    bool alive() const { return alive_; }
    bool leads() const { return alive_ && raft_->state == RAFT_LEADER; }
    raft_index applied() const { return alive_ ? raft_->last_applied : 0; }
    struct raft *raft() { return raft_; }
    const AgreedState &state() const { return state_; }
    const SimulatedLog &log() const { return log_; }

    // What a supervisor does that leads: everything it knows comes from the agreed state.
    void supervise(std::mt19937 &random) {
        if (!leads() || busy_) {
            return;
        }
        const Json cluster = value("cluster");
        const Json operation = value("operation");
        const int epoch = number_in(cluster, "epoch");
        const int primary = number_in(cluster, "primary");
        const std::string step(operation.member("step").string().value_or("ended"));
        const int node = number_in(operation, "node");
        if (cluster.is_null()) {
            propose({"cluster"}, R"("cluster":{"epoch":1,"primary":0})");
        } else if (step == "promoting") {
            world_.promote(number_in(operation, "epoch"), node);
            propose({"cluster", "operation"}, R"("cluster":{"epoch":)" + std::to_string(epoch + 1) + R"(,"primary":)" +
                                                  std::to_string(node) + "}," + operation_text("ended", epoch, node));
        } else if (step == "begun") {
            const bool own = number_in(operation, "peer") == static_cast<int>(place_);
            propose({"operation"}, operation_text(own ? "promoting" : "ended", epoch, node));
        } else if (world_.lost.contains(primary)) {
            // Each has another opinion of who should follow.
            const int next = (primary + 1 + static_cast<int>(place_) % (kNodes - 1)) % static_cast<int>(kNodes);
            propose({"cluster", "operation"}, operation_text("begun", epoch, next));
        } else if (random() % 4 == 0) {
            propose({"nodes"}, R"("nodes":{"weight":)" + std::to_string(random() % 100) + "}");
        }
    }

    // Only if nobody has changed these names meanwhile.
    void propose(const std::vector<std::string> &names, const std::string &values) {
        std::string command = R"({"expect":{)";
        for (const std::string &name : names) {
            const auto found = state_.values().find(name);
            command += (name == names[0] ? "\"" : ",\"") + name +
                       "\":" + std::to_string(found == state_.values().end() ? 0 : found->second.revision);
        }
        command += R"(},"set":{)" + values + "}}";
        command.resize((command.size() + 7) / 8 * 8, ' ');
        auto request = std::make_unique<Request>();
        request->peer = this;
        request->command = command;
        request->request.data = request.get();
        const raft_buffer entry = {.base = raft_malloc(command.size()), .len = command.size()};
        std::ranges::copy(command, static_cast<char *>(entry.base));
        const auto on_end = [](struct raft_apply *ended, int status, void *) {
            const std::unique_ptr<Request> own(static_cast<Request *>(ended->data));
            own->peer->busy_ = false;
            if (status == 0 && own->peer->alive_) {
                own->peer->truth_.acknowledged[ended->index] = own->command;
            }
        };
        busy_ = true;
        if (raft_apply(raft_, &request->request, &entry, 1, on_end) == 0) {
            request.release();
        } else {
            busy_ = false;
            raft_free(entry.base);
        }
    }

    bool follows(unsigned leader) const {
        return alive_ && raft_->state == RAFT_FOLLOWER && raft_->follower_state.current_leader.id == leader + 1;
    }
    Voters voters() const {
        Voters voters = 0;
        for (const raft_server &server : std::span(raft_->configuration.servers, raft_->configuration.n)) {
            voters |= server.role == RAFT_VOTER ? voter(static_cast<int>(server.id) - 1) : 0;
        }
        return voters;
    }
    void abstain(raft_time until) { guard_.abstain(until); }

    // As RaftEngine does: something of this term must be committed first.
    void change_role(unsigned place, int role) {
        if (leads() && place != place_ && confirmed_ != raft_->current_term) {
            confirm();
        } else if (leads() && place != place_) {
            raft_assign(raft_, &change_, place + 1, role, [](raft_change *, int) {});
        }
    }

    // Who hands leadership over has no mandate any more, and gets one again only if that has come to nothing for good.
    bool steps_down() const { return steps_down_; }
    void step_down(unsigned successor) {
        transfer_.data = this;
        const auto on_end = [](struct raft_transfer *transfer) {
            auto *peer = static_cast<SimulatedPeer *>(transfer->data);
            peer->confirmed_ = 0;
            peer->wants_back_ = true;
        };
        if (leads() && !steps_down_ && raft_transfer(raft_, &transfer_, successor + 1, on_end) == 0) {
            steps_down_ = true;
        }
    }
    // To be called now and then.
    void settle() {
        if (steps_down_ && wants_back_ && (!leads() || confirmed_ == raft_->current_term)) {
            steps_down_ = wants_back_ = false;
        } else if (steps_down_ && wants_back_) {
            confirm();
        }
    }

  private:
    struct Request {
        struct raft_apply request;
        SimulatedPeer *peer;
        std::string command;
    };

    void confirm() {
        if (confirming_) {
            return;
        }
        barrier_.data = this;
        const auto on_end = [](struct raft_barrier *barrier, int status) {
            auto *peer = static_cast<SimulatedPeer *>(barrier->data);
            peer->confirming_ = false;
            peer->confirmed_ = status == 0 ? peer->raft_->current_term : 0;
        };
        confirming_ = raft_barrier(raft_, &barrier_, on_end) == 0;
    }

    void configure() {
        raft_->tracer = nullptr;
        raft_set_election_timeout(raft_, 1000);
        raft_set_heartbeat_timeout(raft_, 100);
        raft_set_pre_vote(raft_, true);
        guard_.install(*raft_, kKeptEntries);
        raft_set_capacity_threshold(raft_, 0);
    }

    Json value(const std::string &name) const {
        const auto found = state_.values().find(name);
        return found == state_.values().end() ? Json() : *Json::parse(found->second.json);
    }
    std::string operation_text(const std::string &step, int epoch, int node) const {
        return R"("operation":{"step":")" + step + R"(","epoch":)" + std::to_string(epoch) + R"(,"node":)" +
               std::to_string(node) + R"(,"peer":)" + std::to_string(place_) + "}";
    }

    void apply(std::string_view command) {
        if (!alive_) {
            return;
        }
        const uint64_t index = raft_->last_applied + 1;
        const uint64_t before = state_.revision();
        state_.apply(index, command);
        truth_.expect(state_.revision() >= before && state_.revision() <= index, "a revision went back");
        const Truth::Step step = {
            .command = std::string(command), .state = state_.text(), .epoch = number_in(value("cluster"), "epoch")};
        const auto [known, first] = truth_.steps.try_emplace(index, step);
        truth_.expect(known->second.command == step.command, "two commands at index " + std::to_string(index));
        truth_.expect(known->second.state == step.state, "two states at index " + std::to_string(index));
        truth_.expect(known == truth_.steps.begin() || std::prev(known)->second.epoch <= step.epoch,
                      "an epoch went back");
    }

    Truth &truth_;
    World &world_;
    unsigned place_ = 0;
    raft_fsm fsm_{};
    struct raft *raft_ = nullptr;
    SimulatedLog log_;
    raft_io plain_{}; // without the guard
    RaftIoGuard guard_;
    AgreedState state_;
    raft_change change_{};
    struct raft_barrier barrier_{};
    struct raft_transfer transfer_{};
    bool steps_down_ = false;
    bool wants_back_ = false;
    bool confirming_ = false;
    raft_term confirmed_ = 0;
    bool busy_ = false; // with a proposal
    bool alive_ = true;
    raft_time crashed_at_ = 0;
    raft_index stored_ = 0; // of its log when it crashed
};

} // namespace pgbalancer::test
