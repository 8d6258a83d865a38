// watchdog_core.h: all decisions of the watchdog process for this pgbalancer, separated from the process's I/O.
//
// Most events (messages from a peer, the supervisor or the engine) are only recorded. Promises, grants, proposals and
// requests about peers are handled at once. turn() acts on all recorded events together, and on timeouts; it runs after
// every event, and every kTick. A test can run many Participants in one process with a simulated clock.
#pragma once

#include "shm/shared_state.h"
#include "shm/watchdog_layout.h"
#include "watchdog/agreed_state.h"
#include "watchdog/commit_notice.h"
#include "watchdog/leader_lease.h"
#include "watchdog/membership.h"
#include "watchdog/peer_heartbeat.h"
#include "watchdog/peer_network.h"
#include "watchdog/peer_requests.h"

#include <array>
#include <chrono>
#include <string>
#include <string_view>

namespace pgbalancer {

// ClusterLog logs the state of the other pgbalancers: which one leads, which are lost, and why there is no leader.
//
// A state that keeps changing is logged only every ten seconds, with its value at that time.

class Chronicle {
  public:
    // `obstacle` says why this pgbalancer knows no leader; it is empty if there is a leader.
    void tell(const WatchdogView &view, std::string_view obstacle, int64_t now_us);

  private:
    struct Subject {
        bool is_due(int64_t now_us); // true if a line may be logged now; counts that line
        int64_t spent_until_us = 0;  // rate limit: each line costs one interval, and a short burst is allowed
    };

    void tell_peer(const WatchdogView &view, size_t number, int64_t now_us);
    void tell_clock(const PeerView &peer, size_t number);

    std::array<PeerState, kPeerPlaces> peers_{}; // the states last logged
    std::array<Subject, kPeerPlaces> peer_subjects_;
    std::array<bool, kPeerPlaces> clock_told_{}; // a warning about the peer's clock has been logged
    int32_t leader_ = -1;
    uint64_t term_ = 0;
    std::string obstacle_;
    int64_t leaderless_since_us_ = 0;
    Subject leader_subject_;
    Subject obstacle_subject_;
};

class Participant final : public PeerNetwork::Observer, private Consensus::Observer {
  public:
    static constexpr std::chrono::milliseconds kTick{20};

    struct Start {
        Config config;
        std::optional<MemberRecord> record; // nullopt if the disk holds no record
        std::string agreed;                 // the agreed state as last saved; may be empty
    };
    Participant(Start start, SharedState &shared, Surroundings &outside);
    Participant(const Participant &) = delete;
    Participant &operator=(const Participant &) = delete;
    // Destroy a Participant only after its engine, if any, has stopped, or when the process is exiting.
    ~Participant() = default;

    // Call before the first turn(). `network` must outlive this object.
    void use(PeerNetwork &network) { network_ = &network; }
    void configure(const Config &config);
    void turn();
    // Returns true if an event has occurred since the last turn().
    bool has_news() const { return news_; }
    Consensus *engine() const { return enrolment_.engine(); }

    // PeerNetwork
    void on_connected(int peer) override;
    void on_lost(int peer) override;
    void on_message(int peer, std::string_view message) override;
    void on_refusal(const std::string &text) override { kept_out_.note(text, outside_.now_us()); }

    // The supervisor
    void on_in_force(const InForceBody &body);
    void on_proposal(uint64_t tag, std::string_view command);
    void on_question(const PeerRequestBody &request, std::string_view text);
    void on_answer(const PeerAnswerBody &answer, std::string_view text);
    void on_cancel(const DistantCancelBody &request);
    void on_leave();
    // Called when a worker wants to acknowledge a write to its client.
    void on_bell() { news_ = true; }

  private:
    // Consensus
    void on_command(uint64_t index, std::string_view command) override;
    void on_change() override { news_ = true; }
    void on_failure(const Error &why) override;

    void hear(int peer, Pulse pulse);
    static bool is_about_peers(RequestKind kind);
    bool knows(int peer) const;
    AnswerBody carry_out(const RequestBody &request);

    // participant_turn.cpp
    void follow_engine();
    void replace_old_log();
    void renew_leases();
    void renew_lead();
    int64_t address_free_now() const;
    uint64_t final_hold() const;
    bool is_known_to_most(uint64_t revision) const;
    bool has_forgotten() const;
    void keep_silence();
    int64_t nobody_led() const;
    void lead();
    void leave();
    void remember_agreed();
    void store_agreed();
    void tell_supervisor();
    void send_pulses();
    Pulse common_pulse() const;
    void show();
    void show_votes(int number);
    bool is_member(int number) const;

    int64_t promise_us() const {
        return promise_length_us(std::chrono::microseconds(config_.wd_election_timeout).count());
    }
    bool leads() const { return lead_.begun() && confirmed_ && memory_.founded && !resignation_.resigns(); }
    int leader() const; // the leader's number, if this pgbalancer knows and reaches the leader; otherwise -1
    Voters voters() const;
    Resignation::View resignation_view() const;
    std::string obstacle() const;
    std::string why_nobody_leads() const;
    std::string hindrance() const;

    Config config_;
    SharedState &shared_;
    WatchdogShm &shm_;
    Surroundings &outside_;
    PeerNetwork *network_ = nullptr;
    const uint64_t process_;
    const int64_t started_us_;

    int64_t now_us_;
    bool news_ = true;
    PeerTable peers_;
    Accord accord_;
    Enrolment enrolment_;
    Roster roster_;
    Lead lead_;
    Silence silence_;
    bool confirming_ = false;
    bool confirmed_ = false; // as the leader of this term, this pgbalancer has applied all earlier commands
    Resignation resignation_;
    PeerRequests requests_;
    KeptOut kept_out_;
    NodeVotes node_votes_;
    Chronicle chronicle_;
    int shown_leader_ = -1;
    int64_t leader_since_us_ = 0;
    int64_t majority_seen_us_;
    int64_t shown_us_;

    // As a follower
    Promises promises_;
    int64_t granted_us_ = 0;   // the latest of our time stamps for which a leader granted the right to write
    PerPeer<bool> promised_{}; // whether the peer's last pulse made this pgbalancer give it a promise
    FormerLead former_;        // the most recent leader that sent a pulse
    int former_leader_ = -1;
    OldLogWatch old_log_;
    bool joins_anew_ = false; // no more promises are made; the directory is emptied when the last promise has ended

    Following own_;
    NodeVotes::Found found_;
    bool leaving_ = false;
    AgreedMemory memory_;        // the latest agreed state that this pgbalancer uses
    bool caught_up_ = false;     // `memory_` follows the engine; until then it holds the state saved before the start
    AgreedBody told_{};          // what was last sent to the supervisor
    int64_t store_again_us_ = 0; // when `memory_` is written next; 0 = it is on the disk
    LogThrottle disk_{60'000};

    Pulse last_pulse_; // the last pulse that was sent to all peers
    int64_t pulsed_us_ = 0;
    Voters answers_due_ = 0; // the peers that get a pulse in this turn
};

} // namespace pgbalancer
