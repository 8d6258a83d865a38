// lock_policy.h: follows the chains of lock waits at a server, and chooses the session to stop. Pure.
#pragma once

#include "health/diagnosis/wait_policy.h"
#include "health/diagnosis/wait_text.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// A server is asked for its locks when a statement has run there for this long.
inline constexpr int64_t kSlowStatementMs = 2000;

// The cause of a lock wait: a server process that waits for no lock itself, or a prepared transaction (`pid` is 0).
struct LockHolder {
    int node = 0;
    int32_t pid = 0;
    const HeldConnection *own = nullptr; // null if the process is not pgbalancer's
    const ServerProcess *process = nullptr;
    uint32_t prepared_xid = 0;
    const PreparedTransaction *prepared = nullptr; // the oldest one that blocks a process; null if it has just ended
    HeldList blocked = {};

    bool is_other_client() const { return own == nullptr && process != nullptr && !process->user.empty(); }
    bool has_lasted() const {
        return own != nullptr       ? own->held_ms >= kStuckMs
               : process != nullptr ? process->transaction_ms < 0 || process->transaction_ms >= kStuckMs
                                    : prepared != nullptr && prepared->age_ms >= kStuckMs;
    }
};

// Returns the holders that block connections of the queue, the worst first. A deadlock has no holder.
std::vector<LockHolder> find_lock_holders(const QueueFacts &facts);
size_t count_blocked(const std::vector<LockHolder> &holders);

// Whether the session waits for a lock, or may do so because the server's locks are not known. Stopping such a session
// frees nothing for long: the application sends the statement again.
bool may_be_victim(const HeldConnection &held, const ServerActivity &server);

// Writes the part of an explanation that concerns locks. `start` begins the sentence, as in "3 wait".
class LockExplainer : public wait_text::ExplanationWriter {
  public:
    explicit LockExplainer(const QueueFacts &facts) : ExplanationWriter(WaitCause::lock_holder), facts_(facts) {}

    void explain_lock_holders(const std::vector<LockHolder> &holders, std::string start);
    // Returns false if the server has answered, or no transaction has been idle for `idle_ms`.
    bool guess_lock_holder(const HeldList &running, std::string start, int64_t idle_ms);
    void say_if_locks_unknown(int node);

  protected:
    // Like advise_stopping(), but spares possible victims. Stops no session if a commit waits for a standby: if
    // canceled, that commit would report success.
    void advise_stopping_safely(HeldList culprits, std::string_view durable);

    bool awaits_standby(const HeldConnection &held) const;

    const QueueFacts &facts_;

  private:
    void explain_prepared_holder(const LockHolder &holder, const std::string &start, const std::string &end);
    void say_chain(const LockHolder &holder);
    void advise_cheaper(const LockHolder &holder);
    std::string name_in_chain(int node, int32_t pid) const;
};

// Explains lasting waits for locks while the pool has room. `facts.connections` are the running statements of one
// database at `facts.node`; the facts about limits and pools are not used. The hint is the reason for a degraded
// health, and is empty unless several sessions have waited long.
std::optional<WaitExplanation> explain_lock_queue(const QueueFacts &facts);

// Explains commits that wait long for a synchronous standby of the server.
std::optional<WaitExplanation> explain_waiting_commits(int node, const ServerActivity &server,
                                                       std::span<const HeldConnection> all,
                                                       std::span<const AwaitedStandby> standbys);

// Returns what each of the node's sessions waits for at the server, if it waits.
std::vector<ServerWait> find_server_waits(int node, const ServerActivity &server, std::span<const HeldConnection> all);

} // namespace pgbalancer
