// model_watchdog.h: stands in for the watchdog processes of three pgbalancers. It keeps the promises of
// watchdog/mandate/leader_mandate.h, which watchdog_core_test verifies. Everything else may be late, or lost with the
// leader.
#pragma once

#include "simulation/cluster/instance.h"
#include "watchdog/mandate/peer_heartbeat.h"
#include "watchdog/members/agreed_state.h"

namespace pgbalancer::test {

class ModelWatchdog {
  public:
    ModelWatchdog(Chance &chance, Instances &instances)
        : chance_(chance), instances_(instances), peers_(instances.size()) {}

    int leader() const { return leader_; }
    const SavedPromise &agreed_promise() const { return promise_; }
    const std::string &agreed_overrides() const { return overrides_; }
    int elections() const { return static_cast<int>(term_); }
    // Returns since when all pgbalancers have been running and connected, under the same leader.
    int64_t all_connected_since_us() const { return all_connected_since_us_; }
    void cut_off(int peer, int64_t until_us) { peers_[peer].cut_off_until_us = until_us; }
    // Called before a pgbalancer ends.
    void on_stop(int peer) {
        if (peer == leader_) {
            depose();
        }
        peers_[peer].told = {};
        peers_[peer].votes.reset();
        all_connected_since_us_ = now_us;
    }
    // Makes the leader hand over to `successor`, or to any pgbalancer (-1).
    void hand_over(int successor) {
        if (leader_ >= 0 && leader_ != successor) {
            instances_[leader_]->shared.watchdog().leads_until_us = mandate_until_us_ = 0;
            depose();
        }
        preferred_ = successor;
    }

    void turn() {
        const auto connected = std::ranges::count_if(kNumbers, [this](int peer) { return is_connected(peer); });
        const bool has_majority = connected >= 2;
        if (leader_ >= 0 && !(has_majority && is_connected(leader_))) {
            depose();
        }
        if (leader_ < 0 || connected < std::ssize(kNumbers)) {
            all_connected_since_us_ = now_us;
        }
        exchange_positions();
        for (const int peer : kNumbers) {
            if (instances_[peer]) {
                update_votes(peer);
            }
        }
        if (leader_ < 0 && has_majority && now_us > mandate_until_us_ && chance_.percent(60)) {
            elect();
        }
        if (leader_ >= 0) {
            lead();
        }
        for (const int peer : kNumbers) {
            if (instances_[peer] && chance_.percent(peer == leader_ ? 90 : 70)) {
                inform(peer);
            }
        }
    }

    // Publishes the view that the REST API reads. It has nothing to complain about but a missing leader.
    void publish_view(int self) {
        WatchdogView view;
        view.state = WatchdogState::standby;
        view.quorum = true;
        view.self = self;
        view.leader = leader_;
        view.reason.set("an election is running");
        for (const int peer : kNumbers) {
            view.peers[peer].state = PeerState::alive;
            view.peers[peer].voter = view.peers[peer].knows_synchronous_mode = true;
            view.peers[peer].heard_us = now_us;
        }
        instances_[self]->shared.watchdog().view.write(view);
    }

  private:
    struct Peer {
        int64_t cut_off_until_us = 0;
        int64_t writes_until_us = 0;
        AgreedBody told{};
        std::optional<NodeVotes> votes;
        NodeVotes::Found found;
    };

    static constexpr std::array kNumbers{0, 1, 2};

    bool is_connected(int peer) const { return instances_[peer] && now_us >= peers_[peer].cut_off_until_us; }

    void exchange_positions() {
        for (const int from : kNumbers) {
            for (const int to : kNumbers) {
                if (from != to && is_connected(from) && is_connected(to)) {
                    PeerHeartbeat heartbeat;
                    NodeVotes(instances_[from]->shared).add_positions(heartbeat);
                    instances_[to]->shared.watchdog().positions[from].write(heartbeat.positions());
                }
            }
        }
    }

    void elect() {
        const int candidate = preferred_ >= 0 && is_connected(preferred_) ? preferred_ : chance_.below(peers_.size());
        if (is_connected(candidate)) {
            leader_ = candidate;
            preferred_ = -1;
            term_++;
            instances_[leader_]->proposal.reset();
            instances_[leader_]->shared.watchdog().complied_revision = 0;
            publish_view(leader_);
            TRACE("pgbalancer {} is elected", leader_);
        }
    }

    // The leader's last proposal may have reached a majority, or not.
    void depose() {
        if (chance_.percent(50)) {
            commit();
        }
        instances_[leader_]->proposal.reset();
        leader_ = -1;
    }

    std::optional<ProposedBody> commit() {
        const auto proposal = std::exchange(instances_[leader_]->proposal, std::nullopt);
        if (!proposal) {
            return std::nullopt;
        }
        const bool is_applied = state_.apply(++index_, proposal->command);
        text_ = state_.text();
        if (proposal->command.contains("holders")) {
            promise_ = read_agreed(text_)->state.nodes.promise;
        }
        if (proposal->command.contains("parameters")) {
            overrides_ = read_agreed(text_)->state.parameters;
        }
        return ProposedBody{.tag = proposal->tag,
                            .outcome = is_applied ? ProposalOutcome::in_force : ProposalOutcome::outdated,
                            .revision = state_.revision()};
    }

    void lead() {
        Instance &leader = *instances_[leader_];
        WatchdogShm &shm = leader.shared.watchdog();
        shm.leads_until_us = mandate_until_us_ = now_us + 800 * kMs;
        bool all_comply = true;
        int informed = 0;
        const uint64_t hold = shm.hold_revision;
        for (const int number : kNumbers) {
            Peer &peer = peers_[number];
            const bool is_heard = is_connected(number);
            const uint64_t complied = is_heard ? instances_[number]->applied.complied : 0;
            if (is_heard && complied == state_.revision() && complied != 0) {
                instances_[number]->shared.watchdog().writes_until_us = peer.writes_until_us = now_us + kWriteMandateUs;
            }
            all_comply = all_comply && (complied >= hold || now_us > peer.writes_until_us);
            informed += peer.told.revision >= hold ? 1 : 0;
            publish_vote(number, shm.votes[number]);
        }
        if (hold != 0 && all_comply && 2 * informed > std::ssize(peers_)) {
            shm.complied_revision = hold;
        }
        if (const auto outcome = chance_.percent(80) ? commit() : std::nullopt) {
            inform(leader_);
            leader.receive(ControlType::proposed, *outcome);
        }
    }

    void publish_vote(int peer, PeerVotesShm &vote) {
        vote.heard_us = is_connected(peer) ? now_us : 0;
        if (is_connected(peer) && peer != leader_) {
            PeerHeartbeat heartbeat;
            heartbeat.known = peers_[peer].found.known;
            heartbeat.sees_primary = peers_[peer].found.sees_primary ? 1 : 0;
            vote.lost[0] = peers_[peer].found.lost[0];
            vote.known[0] = heartbeat.known[0];
            vote.sees_primary = NodeVotes(instances_[leader_]->shared).sees_primary(heartbeat);
        }
    }

    void update_votes(int number) {
        Peer &peer = peers_[number];
        if (!peer.votes) {
            peer.votes.emplace(instances_[number]->shared);
        }
        peer.votes->configure(instances_[number]->machine.config.startup_grace);
        peer.found = peer.votes->update(now_us);
    }

    // Sends the agreed state if it has changed. A pgbalancer that is cut off learns only that it no longer leads.
    void inform(int number) {
        Peer &peer = peers_[number];
        const bool is_current = is_connected(number) && leader_ >= 0;
        const AgreedBody now{
            .revision = is_current ? state_.revision() : peer.told.revision, .term = term_, .leads = number == leader_};
        if (now.revision != peer.told.revision || now.leads != peer.told.leads ||
            (now.leads && now.term != peer.told.term)) {
            peer.told = now;
            known_[number] = is_current ? text_ : known_[number];
            instances_[number]->receive(ControlType::agreed, now, known_[number]);
        }
    }

    Chance &chance_;
    Instances &instances_;
    std::vector<Peer> peers_;
    std::map<int, std::string> known_; // the state that each pgbalancer was sent last
    AgreedState state_;
    std::string text_ = state_.text();
    SavedPromise promise_;
    std::string overrides_;
    uint64_t index_ = 0;
    uint64_t term_ = 0;
    int leader_ = -1;
    int preferred_ = -1;
    int64_t mandate_until_us_ = 0;
    int64_t all_connected_since_us_ = 0;
};

} // namespace pgbalancer::test
