// consensus.h: the interface to a consensus engine, which keeps one ordered log of commands, agreed with the other
// peers and stored on disk.
//
// Everything runs in the event loop of the watchdog process. A callback is called once and later, never from within the
// call that takes it. After stop(), only the callback given to stop() is called.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <functional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Consensus {
  public:
    // A member of the cluster. An identity is never reused: a peer that lost its disk returns as a new member.
    struct Member {
        uint64_t id = 0;     // not 0
        std::string address; // the member's address for the transport; unique
        bool votes = true;
    };

    enum class Role : uint8_t { follower, candidate, leader };
    enum class Outcome : uint8_t {
        committed,
        refused, // this member is not the leader, or the request is not possible now; nothing has happened
        unknown, // leadership was lost meanwhile: the request may be committed, now or later
    };
    using Done = std::function<void(Outcome)>;

    class Observer {
      public:
        // Delivers the next committed command, in log order. After a start, earlier commands are delivered again. On
        // the leader, the proposal's `Done` is called next, before the next command.
        virtual void on_command(uint64_t index, std::string_view command) = 0;
        // Returns one command that gives any observer the result of all commands delivered so far. The engine may keep
        // and deliver it in their place, with the index of the last one.
        virtual std::string summary() const = 0;
        // Role, term, leader or members have changed.
        virtual void on_change() = 0;
        // The disk or the engine has failed permanently. The process should exit and be restarted.
        virtual void on_failure(const Error &why) = 0;

      protected:
        ~Observer() = default;
    };

    virtual ~Consensus() = default;

    // Creates a new cluster with this member as the only member. Call before start(), with an empty directory.
    virtual Status bootstrap() = 0;
    // Makes this member continue alone with its whole log, because the other members will never return. Call before
    // start(), with a directory that is not empty.
    virtual Status continue_alone() = 0;
    virtual Status start() = 0;
    virtual void stop(std::function<void()> done) = 0;

    // After a vote for a successor that the leader has asked for, term() is the new term and leader() the old leader.
    virtual Role role() const = 0;
    virtual uint64_t term() const = 0;   // the latest term in which this member has voted or received a message
    virtual uint64_t leader() const = 0; // identity; 0 = none is known
    virtual std::vector<Member> members() const = 0; // according to this member's log, committed or not

    // Index of the last command that was on disk at the start, committed or not; 0 if there was none.
    virtual uint64_t last_command_at_start() const = 0;
    // The number of consecutive messages from a leader, with or without entries, that left this member behind the
    // leader's commit index and brought no progress. A slow disk does not count.
    virtual uint64_t useless_appends() const = 0;

    // Until this time (monotonic_now_us), this member votes for no other member and does not stand for election, unless
    // the leader itself has asked for a successor. The time can only be extended. Mandates depend on this
    // (leader_mandate.h): a promise to a leader must hold regardless of the engine's timers and terms.
    virtual void abstain(int64_t until_us) = 0;

    // Acts as if this member had led `term`, and had asked itself to be the successor. Call it right after start(), and
    // only if an earlier process of this member has led that term. Does nothing if a later term is known.
    virtual void succeed_itself(uint64_t term) = 0;

    // -- Requests for the leader. Other members refuse them.
    virtual void propose(std::string_view command, Done done) = 0;
    // If the outcome is `committed`, this member was the leader at the time of the call and has all earlier commands;
    // it may have lost leadership since. Call once per term: each call adds an entry to the log.
    virtual void confirm(Done done) = 0;
    // Committed when the new member has the whole log and votes. A second, concurrent change of members is refused.
    virtual void add(const Member &member, Done done) = 0;
    // The member stays in the cluster, but counts in no majority until it is added again.
    virtual void retire(uint64_t id, Done done) = 0;
    virtual void remove(uint64_t id, Done done) = 0;
    // Hands leadership to the voter `id`, or to any voter if `id` is 0. Committed when this member no longer leads.
    virtual void transfer(uint64_t id, Done done) = 0;
};

} // namespace pgbalancer
