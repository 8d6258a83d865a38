// consensus.h: one order of commands, agreed with the other peers and kept on disk: all that the watchdog asks of a
// consensus engine.
//
// Everything happens in the event loop of the watchdog process. Functions given to an engine are called later, once,
// never from within the call that takes them; after stop() none is called but the one given there.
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
    // Who takes part. An identity is never used again: who has lost his disk comes back as another member.
    struct Member {
        uint64_t id = 0;     // not 0
        std::string address; // what the transport knows it by; unique
        bool votes = true;
    };

    enum class Role : uint8_t { follower, candidate, leader };
    enum class Outcome : uint8_t {
        committed,
        refused, // not the leader, or not possible now: nothing has happened
        unknown, // leadership was lost on the way: it may have been committed, or yet be
    };
    using Done = std::function<void(Outcome)>;

    class Observer {
      public:
        // The next committed command, in its order; after a start those of before come again. The leader's own `Done`
        // follows, before the next command.
        virtual void on_command(uint64_t index, std::string_view command) = 0;
        // Role, term, leader or members have changed.
        virtual void on_change() = 0;
        // The disk, or the engine, has failed for good: the process should end, and begin anew.
        virtual void on_failure(const Error &why) = 0;

      protected:
        ~Observer() = default;
    };

    virtual ~Consensus() = default;

    // Before start(), in an empty directory: a new cluster, whose only member is this one.
    virtual Status found() = 0;
    // Before start(), in a directory that is not empty: the other members will never come back, and this one goes on
    // without them, with everything that its log has.
    virtual Status outlive() = 0;
    virtual Status start() = 0;
    virtual void stop(std::function<void()> done) = 0;

    // After a vote for a successor that the leader has asked for, term() is the new term and leader() the old leader.
    virtual Role role() const = 0;
    virtual uint64_t term() const = 0;               // the latest in which this one has voted, or heard from somebody
    virtual uint64_t leader() const = 0;             // identity; 0 = none is known
    virtual std::vector<Member> members() const = 0; // as its log has them, committed or not

    // The last command that its disk had at the start, agreed or not; 0 = none.
    virtual uint64_t last_command_at_start() const = 0;
    // How many messages of a leader in a row, with entries or without, have left this member short of what is
    // committed, and have brought it no closer. A slow disk does not count.
    virtual uint64_t useless_appends() const = 0;

    // Until this time (monotonic_now_us) no vote for another leaves this one, and it does not stand for election,
    // unless the leader itself has asked for a successor. An earlier time than before changes nothing. Leases rest on
    // it (lease_policy.h): what was promised to a leader must hold whatever the engine's timers and terms do meanwhile.
    virtual void abstain(int64_t until_us) = 0;

    // -- The leader; others refuse.
    virtual void propose(std::string_view command, Done done) = 0;
    // Committed: this one led when it was asked, whatever has become of it since, and knows everything that was agreed
    // before. Once a term: it is an entry of the log, which only grows.
    virtual void confirm(Done done) = 0;
    // Committed when it has everything and votes. One change of members at a time; a second is refused.
    virtual void add(const Member &member, Done done) = 0;
    // It keeps its place, and counts in no majority until it is added again.
    virtual void retire(uint64_t id, Done done) = 0;
    virtual void remove(uint64_t id, Done done) = 0;
    // Another voter is to lead; 0 = any. Committed: this one does not lead any more.
    virtual void transfer(uint64_t id, Done done) = 0;
};

} // namespace pgbalancer
