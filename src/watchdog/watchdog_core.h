// watchdog_core.h: all decisions of the watchdog process for this pgbalancer, separated from the process's I/O.
//
// Most events (messages from a peer, the supervisor or the engine) are only recorded. Promises, grants, proposals and
// requests about peers are handled at once. turn() acts on all recorded events together, and on timeouts; it runs after
// every event, and every kTick. A test can run many WatchdogCores in one process with a simulated clock.
#pragma once

#include "shm/shared_state.h"
#include "shm/watchdog_layout.h"
#include "watchdog/mandate/commit_notice.h"
#include "watchdog/mandate/leader_mandate.h"
#include "watchdog/mandate/peer_heartbeat.h"
#include "watchdog/members/agreed_state.h"
#include "watchdog/members/membership.h"
#include "watchdog/members/peer_network.h"
#include "watchdog/members/peer_requests.h"

#include <array>
#include <chrono>
#include <string>
#include <string_view>

namespace pgbalancer {

// ClusterLog logs the state of the other pgbalancers: which one leads, which are lost, and why there is no leader.
//
// A state that keeps changing is logged only every ten seconds, with its value at that time.

class ClusterLog {
  public:
    // `obstacle` says why this pgbalancer knows no leader; it is empty if there is a leader.
    void update(const WatchdogView &view, std::string_view obstacle, int64_t now_us);

  private:
    struct RateLimit {
        bool is_due(int64_t now_us); // true if a line may be logged now; counts that line
        int64_t spent_until_us = 0;  // rate limit: each line costs one interval, and a short burst is allowed
    };

    void log_peer(const WatchdogView &view, size_t number, int64_t now_us);
    void log_clock(const PeerView &peer, size_t number);

    std::array<PeerState, kPeerSlots> peers_{}; // the states last logged
    std::array<RateLimit, kPeerSlots> peer_limits_;
    std::array<bool, kPeerSlots> clock_logged_{}; // a warning about the peer's clock has been logged
    int32_t leader_ = -1;
    uint64_t term_ = 0;
    std::string obstacle_;
    int64_t leaderless_since_us_ = 0;
    RateLimit leader_limit_;
    RateLimit obstacle_limit_;
};

class WatchdogCore final : public PeerNetwork::Observer, private Consensus::Observer {
  public:
    static constexpr std::chrono::milliseconds kTick{20};

    struct Start {
        Config config;
        std::optional<MemberRecord> record; // nullopt if the disk holds no record
        std::string agreed;                 // the agreed state as last saved; may be empty
        bool has_joined = false;            // see Environment::save_joined()
        bool is_unreadable = false;         // the disk holds a record that cannot be read
    };
    WatchdogCore(Start start, SharedState &shared, Environment &environment);
    WatchdogCore(const WatchdogCore &) = delete;
    WatchdogCore &operator=(const WatchdogCore &) = delete;
    // Destroy a WatchdogCore only after its engine, if any, has stopped, or when the process is exiting.
    ~WatchdogCore() = default;

    // Call before the first turn(). `network` must outlive this object.
    void use(PeerNetwork &network) { network_ = &network; }
    void configure(const Config &config);
    void turn();
    // Returns true if an event has occurred since the last turn().
    bool has_events() const { return has_events_; }
    Consensus *engine() const { return join_.engine(); }

    // PeerNetwork
    void on_connected(int peer) override;
    void on_lost(int peer) override;
    void on_message(int peer, std::string_view message) override;
    void on_refusal(const std::string &text) override { refusals_.note(text, environment_.now_us()); }

    // The supervisor
    void on_applied_revision(const AppliedRevisionBody &body);
    void on_proposal(uint64_t tag, std::string_view command);
    void on_request(const PeerRequestBody &request, std::string_view text);
    void on_answer(const PeerAnswerBody &answer, std::string_view text);
    void on_cancel(const RemoteCancelBody &request);
    void on_leave();
    // Called when a worker wants to acknowledge a write to its client.
    void on_wakeup() { has_events_ = true; }

  private:
    // Consensus
    void on_command(uint64_t index, std::string_view command) override;
    std::string summary() const override { return proposal_queue_.state().summary(); }
    void on_change() override { has_events_ = true; }
    void on_failure(const Error &why) override;

    void on_heartbeat(int peer, PeerHeartbeat heartbeat);
    void learn_contacts();
    static bool is_about_peers(RequestKind kind);
    bool knows(int peer) const;
    AnswerBody execute(const RequestBody &request);

    // The steps of turn(), and the status reports
    void follow_engine();
    void replace_old_log();
    bool can_be_replaced() const;
    bool can_elect() const;
    void renew_mandates();
    void renew_leader_mandate();
    int64_t address_free_now() const;
    uint64_t final_hold() const;
    bool is_known_to_majority(uint64_t revision) const;
    bool may_lack_state() const;
    void update_commit_notice();
    int64_t leaderless_at() const;
    void act_as_leader();
    void leave();
    void save_agreed();
    void write_agreed();
    void send_to_supervisor();
    void send_heartbeats();
    PeerHeartbeat common_heartbeat() const;
    void publish_status();
    void publish_votes(int number);
    bool is_member(int number) const;

    int64_t promise_us() const {
        return promise_length_us(std::chrono::microseconds(config_.wd_election_timeout).count());
    }
    bool leads() const { return mandate_.begun() && confirmed_ && saved_.founded && !step_down_.has_begun(); }
    // Returns true if this pgbalancer must neither lead nor write, whatever its engine says; see why_cannot_follow().
    bool is_barred() const { return join_.rival() >= 0 || has_forgotten(); }
    bool has_forgotten() const;
    bool has_old_log() const { return old_log_.found() || has_forgotten(); }
    int leader() const; // the leader's number, if this pgbalancer knows and reaches the leader; otherwise -1
    Voters voters() const;
    StepDown::View step_down_view() const;
    std::string obstacle() const;
    std::string why_no_leader() const;
    std::string why_cannot_follow() const;

    Config config_;
    std::string contacts_; // a contacts_message() that waits for the next turn
    SharedState &shared_;
    WatchdogShm &shm_;
    Environment &environment_;
    PeerNetwork *network_ = nullptr;
    const uint64_t process_;
    const int64_t started_us_;

    int64_t now_us_;
    bool has_events_ = true;
    PeerTable peers_;
    ProposalQueue proposal_queue_;
    PeerJoin join_;
    MembershipManager peer_list_;
    LeaderMandate mandate_;
    CommitNotice commit_notice_;
    bool confirming_ = false;
    bool confirmed_ = false; // as the leader of this term, this pgbalancer has applied all earlier commands
    StepDown step_down_;
    PeerRequests requests_;
    RecentRefusals refusals_;
    NodeVotes node_votes_;
    ClusterLog log_;
    int published_leader_ = -1;
    int64_t leader_since_us_ = 0;
    int64_t majority_seen_us_;
    int64_t published_us_;

    // As a follower
    Promises promises_;
    int64_t granted_us_ = 0;   // the latest of our time stamps for which a leader granted the right to write
    PerPeer<bool> promised_{}; // whether the peer's last heartbeat made this pgbalancer give it a promise
    PreviousLeader former_;    // the most recent leader that sent a heartbeat
    int former_leader_ = -1;
    StaleLogDetector old_log_;
    PerPeer<Progress> progress_{}; // of the peers; copied to `saved_` from time to time
    uint64_t remembered_ = 0;      // a revision that this member had according to a peer, and that `saved_` lacked
    bool old_log_logged_ = false;
    bool rejoins_ = false; // no more promises are made; the directory is emptied when the last promise has ended

    AppliedRevisions own_;
    NodeVotes::Found found_;
    bool leaving_ = false;
    SavedAgreedState saved_;    // the latest agreed state that this pgbalancer uses
    bool caught_up_ = false;    // `saved_` follows the engine; until then it holds the state saved before the start
    AgreedBody sent_{};         // what was last sent to the supervisor
    int64_t save_retry_us_ = 0; // when `saved_` is written next; 0 = it is on the disk
    int64_t written_us_ = 0;
    LogThrottle disk_{60'000};

    PeerHeartbeat last_heartbeat_; // the last heartbeat that was sent to all peers
    int64_t heartbeat_sent_us_ = 0;
    Voters answers_due_ = 0; // the peers that get a heartbeat in this turn
};

} // namespace pgbalancer
