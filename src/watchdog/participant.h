// participant.h: this pgbalancer among those that agree: everything the watchdog process decides, without the process.
//
// Told of what happens (messages of peers, of the supervisor, of the engine), it notes that and does nothing; turn()
// then does what follows from all of it, and what is due by the clock: after every event, and every kTick. So it never
// acts on half of what is known, and a test can have many of them in one process, with a time of its own.
#pragma once

#include "shm/shared_state.h"
#include "watchdog/agreed/chronicle.h"
#include "watchdog/agreed/node_votes.h"
#include "watchdog/leases/agreed_memory.h"
#include "watchdog/leases/lead.h"
#include "watchdog/leases/promises.h"
#include "watchdog/leases/resignation.h"
#include "watchdog/leases/silence.h"
#include "watchdog/members/enrolment.h"
#include "watchdog/members/member_policy.h"
#include "watchdog/members/peer_requests.h"
#include "watchdog/members/roster.h"
#include "watchdog/peer_network.h"
#include "watchdog/transport/kept_out.h"

#include <chrono>

namespace pgbalancer {

class Participant final : public PeerNetwork::Observer, private Consensus::Observer {
  public:
    static constexpr std::chrono::milliseconds kTick{20};

    struct Start {
        Config config;
        std::optional<MemberRecord> record; // nothing: an empty disk
        std::string agreed;                 // as was remembered last; may be empty
    };
    Participant(Start start, SharedState &shared, Surroundings &outside);
    Participant(const Participant &) = delete;
    Participant &operator=(const Participant &) = delete;
    // The engine, if there is one, has stopped, or the process ends anyway.
    ~Participant() = default;

    // Before the first turn; outlives this.
    void use(PeerNetwork &network) { network_ = &network; }
    void configure(const Config &config);
    void turn();
    // Something has happened since the last one.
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
    // A worker has something to acknowledge.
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
    int leader() const; // that this one knows of and hears; -1 = none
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
    bool confirmed_ = false; // in this term: it knows everything that was agreed before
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
    int64_t granted_us_ = 0;   // the latest stamp of ours with which we may write
    PerPeer<bool> promised_{}; // to whom, with his last pulse
    FormerLead former_;        // whom this one has heard of last
    int former_leader_ = -1;
    OldLogWatch old_log_;
    bool joins_anew_ = false; // no more promises: the directory is emptied when the last one has ended

    Following own_;
    NodeVotes::Found found_;
    bool leaving_ = false;
    AgreedMemory memory_;        // the latest agreed state that counts here
    bool caught_up_ = false;     // it is the engine's; until then what was known before the start
    AgreedBody told_{};          // last, to the supervisor
    int64_t store_again_us_ = 0; // when `memory_` is written next; 0 = it is on the disk
    LogThrottle disk_{60'000};

    Pulse last_pulse_; // as all peers got it
    int64_t pulsed_us_ = 0;
    Voters answers_due_ = 0; // to whom a pulse goes now
};

} // namespace pgbalancer
