// agreement.h: keeps the supervisor's state in step with the state that the pgbalancers agree on, by exchanging
// messages with the watchdog process.
//
// The watchdog always sends the whole agreed state, so a missed change does no harm. A follower adopts that state. The
// leader proposes its local differences, one proposal at a time, each on the condition that the same parts have not
// changed meanwhile. A new leader first adopts the agreed state. Only the Site interprets the parts. Supervisor only.
#pragma once

#include "common/event_loop.h"
#include "ipc/control_message.h"
#include "main/agreement/agreed_text.h"

#include <cstdint>
#include <optional>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Agreement {
  public:
    enum class Share : uint8_t {
        all,    // adopt the whole agreed state: this instance follows, or has just become the leader
        verdict // on the leader: adopt only the decisions that must be agreed before they take effect
    };

    // The interface to this instance's local state.
    class Site {
      public:
        // Returns the local state, which is proposed if this instance is the leader.
        virtual ClusterState present() const = 0;
        virtual std::vector<Event> events_after(uint64_t number) const = 0; // only events that concern the peers
        virtual uint64_t last_event() const = 0;
        virtual void adopt(const AgreedText &agreed, Share share, bool leads) = 0;
        // in_force(): every local process has applied the adopted state. complies(): no local work that the adopted
        // state holds back is still running.
        virtual bool in_force() const = 0;
        virtual bool complies() const = 0;
        // Called when everything in present() is agreed: after each change, and also at other times.
        virtual void on_agreement() = 0;
        // Called when a result of fate() has changed.
        virtual void on_settled() = 0;
        // Sends a message to the watchdog process, with `text` unless that is empty. Returns false on failure.
        virtual bool tell_watchdog(ControlType type, std::span<const std::byte> body, const std::string &text) = 0;

      protected:
        ~Site() = default;
    };

    // `loop` and `site` must outlive this object. `self` is the number of this pgbalancer.
    Agreement(EventLoop &loop, Site &site, int self) : loop_(loop), site_(site), self_(self) {}

    // -- Messages from the watchdog process, and its exit.
    void on_agreed(const AgreedBody &body, std::string_view text);
    void on_proposed(const ProposedBody &body);
    void on_watchdog_gone();

    // Proposes local changes, and reports the applied revision to the watchdog. Call it after every turn of the loop.
    void look();

    // Returns true if this instance is the leader and knows all earlier agreements. Check the lease too before acting.
    bool leads() const { return leads_; }
    const AgreedText &agreed() const { return agreed_; }

    // Returns a number that stands for all local changes so far. Pass it to fate() to learn whether they are agreed.
    uint64_t note_change() { return ++asked_; }
    enum class Fate : uint8_t {
        open,
        in_force, // applied on every pgbalancer that serves clients
        lost,     // this instance lost the leadership, so the change may or may not be agreed
    };
    Fate fate(uint64_t change) const;

  private:
    // A proposal that is not yet in effect on every pgbalancer.
    struct Proposal {
        uint64_t tag;
        uint64_t covers; // the last note_change() number that the proposal includes
    };

    void begin_to_lead(uint64_t term);
    void cease_to_lead();
    void propose();
    void settle();
    void tell_progress();
    void propose_again();

    EventLoop &loop_;
    Site &site_;
    const int self_;

    AgreedText agreed_;
    bool leads_ = false;
    uint64_t term_ = 0;           // the latest term in which this instance was the leader
    uint64_t first_revision_ = 0; // the first revision that this instance can have proposed in its term
    uint64_t told_event_ = 0;     // the latest local event that was agreed, or does not concern the peers

    std::optional<Proposal> uncommitted_; // the proposal in progress; the next one waits for it
    std::vector<Proposal> proposals_;
    uint64_t last_tag_ = 0;
    uint64_t asked_ = 0;
    uint64_t settled_ = 0;
    uint64_t lost_ = 0;

    InForceBody told_{};
    std::chrono::microseconds look_delay_{0};
    TimerEvent look_timer_; // polls, because no message announces that the workers comply
    TimerEvent retry_timer_;
};

} // namespace pgbalancer
