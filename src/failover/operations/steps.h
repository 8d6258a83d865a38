// steps.h: the operations, and the steps that they share. Each section names its source file. Everything here
// runs in an operation's process, and may block.
#pragma once

#include "failover/conditions.h"
#include "failover/operations/running_operation.h"
#include "failover/successor.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer {

// ---- The operations, each in the source file of that name. They return the process's exit code ----

int run_failover(RunningOperation &op);
int run_switchover(RunningOperation &op);
int run_recovery(RunningOperation &op);
int run_restart(RunningOperation &op);

// ---- recovery.cpp ----

// Rebuilds the node with recovery_command, as a standby of the node `primary`, or of the other site's primary if that
// is -1. Appends the command's warnings about saved WAL to `remarks`, each after "; ".
Status recover_node(RunningOperation &op, int node, int primary, bool has_diverged, std::string &remarks);

// ---- restart.cpp ----

// Fails if the server's files set a limit, such as max_connections, below the value with which the primary runs. The
// server could then not start as a standby. Succeeds if cluster_admin_user may not read the files.
Status check_standby_limits(RunningOperation &op, int node);

// ---- promotion.cpp: choosing a standby, and promoting it ----

// Returns the problems of all nodes (conditions.h). Queries `nodes` now, in parallel. For other nodes, and nodes that
// do not answer, it uses the health process's last answers. A failover skips the costly queries.
std::vector<Problem> survey_conditions(RunningOperation &op, std::span<const int> nodes);

// Queries the standbys that may be promoted, and all synchronous standbys. Repeats until their positions stop changing,
// because WAL from a primary that has just died may still be in transit. A restarted standby gets 3 s to replay its
// WAL, since it cannot report the end position before that. Then chooses the standby to promote.
Succession survey_standbys(RunningOperation &op, bool is_switchover = false);

// The SQLSTATE of an error that means the promotion request was withdrawn: the standby is known to stay in recovery.
inline constexpr std::string_view kPromotionWithdrawn = "57014";

// Promotes with failover_command if it is set, else with SQL. Waits until the server has left recovery. For a standby
// that hangs in its restore_command, see RestoreWatch.
Status promote(RunningOperation &op, int node);
// Promotes with pg_promote(), even if failover_command is set.
Status promote_over_sql(RunningOperation &op, int node, std::chrono::milliseconds timeout);
// Returns true if the node answers that it has left recovery, or has a request to do so. Needs a superuser.
bool has_begun_promotion(RunningOperation &op, int node);
// Waits until a node whose promotion has begun has left recovery.
Status await_promotion(RunningOperation &op, int node, std::chrono::milliseconds timeout);
// For a standby that an earlier operation has asked to promote, after the old primary has returned. Withdraws the
// request, or else waits until the standby has left recovery. Succeeds only in that last case.
Status settle_promotion(RunningOperation &op, int node);

// ---- demotion.cpp: the old primary's part of a switchover ----

struct WalLayout {
    uint32_t timeline = 0;
    uint64_t segment_bytes = 0; // size of a WAL file
    uint64_t page_bytes = 0;
};

// The name, in pg_wal, of the file that holds the byte before the position `end`.
std::string wal_file_before(uint64_t end, const WalLayout &layout);

// Returns true if the node's WAL record that ends at `end` is a shutdown checkpoint.
bool wal_ends_with_shutdown(RunningOperation &op, int node, uint64_t end, const WalLayout &layout);

// The last record that a primary writes in a clean shutdown is a checkpoint. A standby that has received this record
// has all WAL, and can be promoted without asking the old primary.
// Returns true if the record that ends at position `end` is a shutdown checkpoint. `bytes` is the WAL just before
// `end`. Also returns false if the server uses an unknown WAL format.
bool ends_with_shutdown(std::span<const unsigned char> bytes, uint64_t end, const WalLayout &layout);

// Stops the old primary, so that it writes nothing more and all its WAL reaches the successor. Then starts it again as
// a standby.
//
// This uses demote_command, or else SQL (switchover_via_sql). With SQL the server restarts itself at once and follows
// the successor even before the promotion, which does not wait for that restart. With neither, the server keeps
// running, and only pgbalancer's hold on its clients prevents writes. In a hand-over, the server is stopped by SQL, and
// the next boot of its machine starts it.
class Demotion {
  public:
    // As the successor, this makes the primary a standby leader. start() then does not wait for WAL.
    static constexpr int kOtherSite = -1;

    Demotion(RunningOperation &op, int primary, int successor);

    // Points the old primary's primary_conninfo to the successor, and clears its recovery targets. Neither change has
    // an effect until the server is a standby.
    Status prepare();
    // Starts the restart script in advance (with SQL), so that clients need not wait for that. Call it after a
    // checkpoint that the successor has received. Then call either stop() or cancel().
    Status prepare_stop();
    void cancel();
    // Stops the old primary and waits until it writes no more WAL. Returns the LSN, as text, that the successor must
    // receive past. The text is empty if the successor already has all WAL. demote_command
    // may run long after the server's last WAL, mostly because of the archiver. If the command has run for a second and
    // the successor has all WAL, `successor_is_ready` is called once, while the command still runs.
    Result<std::string> stop(const std::function<void()> &successor_is_ready);
    // Starts the old primary as a standby, after the promotion. Waits until it receives WAL from the successor.
    Status start();
    // Returns true if start() failed because the server came back as a primary.
    bool came_back_as_primary() const { return came_back_as_primary_; }
    // Makes the old primary the primary again, from any state. For use before the promotion, or after it has failed.
    Status resume();

    bool leaves_primary_running() const { return method_ == StopMethod::none; }

  private:
    enum class StopMethod { none, command, sql, hand_over };
    enum class Role { unknown, primary, standby };

    Result<std::vector<std::string>> run_command(std::string_view action, std::function<void()> on_tick = {});
    Status query_wal_layout();
    Result<std::string> flushed_position();
    Result<std::string> stop_by_command(const std::function<void()> &successor_is_ready);
    Error stop_second_primary();
    Status send_script_command(const std::string &text);
    Result<std::string> restart_as_standby();
    Result<std::string> stop_until_boot();
    Status resume_after_hand_over();
    bool successor_has_all_wal();
    Role query_role();

    RunningOperation &op_;
    int primary_;
    int successor_;
    StopMethod method_;

    std::string order_; // with SQL: path of the file in which the restart script expects "stop" or "stay"
    WalLayout wal_;
    uint64_t examined_lsn_ = 0; // the successor's receive position that successor_has_all_wal() examined last

    std::string last_byte_; // LSN of the last byte that the old primary has replayed as a standby
    std::chrono::nanoseconds polling_since_{0};
    bool came_back_as_primary_ = false;
};

// ---- following.cpp: making standbys receive WAL from a new primary ----

// Returns the nodes that may have to follow a new primary: all nodes that answer, except the old and the new primary.
// This includes nodes that an operator has taken out of use, and quarantined standbys of this cluster.
std::vector<int> followers(const RunningOperation &op, int new_primary);

// Whether the primary's commits wait for a standby that is not connected. In a switchover, the old primary counts as
// connected.
bool lacks_standbys(RunningOperation &op, int primary);

// Whether a standby that receives from another standby keeps that source, unless commits need its confirmation. Not
// used with follow_primary_command.
enum class Cascading : bool { ended, kept };

// Points `nodes` to the new primary, with follow_primary_command if it is set, else with SQL. With SQL, it waits a
// limited time until they receive on the primary's timeline. Returns a message that names the nodes that neither follow
// nor catch up, with the reasons. The message is empty if there is no such node. `on_poll` is called while it waits.
std::string follow(
    RunningOperation &op, std::span<const int> nodes, int new_primary, Cascading cascading,
    const std::function<void()> &on_poll = [] {});

// Sets primary_conninfo and primary_slot_name, and reloads the server. The slot must already exist.
Status set_primary(RunningOperation &op, int node, const std::string &conninfo, const std::string &slot);

// State of a standby's WAL receiver. A receiver that the primary rejects also appears to work for a moment.
struct ReceiverState {
    bool works = false;    // the receiver streams from the given primary and has received a message
    uint32_t timeline = 0; // the timeline being received
    uint64_t received_lsn = 0;
    bool has_other_sender = false; // the receiver streams, but not from the given primary
};
ReceiverState receiver_state(RunningOperation &op, int node, int primary);

// Returns true if the node now receives WAL from `primary`, and has reached the primary's timeline.
bool receives_from(RunningOperation &op, int node, int primary);

// Returns the connection string for `node` as a standby of `source`; the caller sets the address. It is the first of:
//   - the node's own primary_conninfo,
//   - the source's, with replication_user and replication_password,
//   - the source's as it is, with a warning if it holds the password of cluster_admin_user.
Result<std::string> replication_login(RunningOperation &op, int node, int source);

// For a round: adds backend_application_nameN to the standby's primary_conninfo, unless that has a name by now.
Status name_standby(RunningOperation &op, int node);
// For a round: adds a database to the standby's primary_conninfo, unless that has one. sync_replication_slots needs it.
Status add_database_to_conninfo(RunningOperation &op, int node);
// For a round: replaces another password of replication_user in each server's primary_conninfo. The primary is
// included, because it uses that login after a switchover. Does nothing until the role has replication_password.
Status pass_on_replication_password(RunningOperation &op);

// ---- former_primaries.cpp ----

// Removes pgbalancer's read-only entry (failover/former_primaries.h) from a standby that is about to be promoted.
Status end_read_only(RunningOperation &op, int node);

// ---- restore_command.cpp: a restore_command that hangs, for example when the archive's machine is lost ----

// While the command runs, the standby neither leaves recovery nor connects to a primary, and it reads no configuration.
// Killing the command does not help, because PostgreSQL then shuts down. So the command is *set aside* (replaced by a
// command that finds nothing), and the standby is restarted. The restart also cancels a promotion request. The standby
// keeps all WAL that it has received.
class RestoreWatch {
  public:
    RestoreWatch(RunningOperation &op, int node) : op_(&op), node_(node) {}

    // Call this in a loop that waits for the standby. Queries it at most every 100 ms, and not in the first 100 ms.
    void poll();
    // Returns how long the current run of restore_command has been observed, or 0 if the command is not running.
    std::chrono::nanoseconds running_for() const { return polled_at_ - running_since_; }
    bool hangs() const;
    // Returns a message such as "node 1 (db2:5432) hangs in its restore_command".
    std::string cause() const;

    // Returns true if bypass() can make the standby run without its restore_command.
    bool can_bypass() const;
    // Calls set_aside() and restart(). Logs a warning if either fails.
    Status bypass();
    Status set_aside();
    // Restarts the standby with restart_command, else through restart_after_crash. Waits until it answers again.
    // `on_stopped` is called before that wait, when a promotion request is gone.
    Status restart(const std::function<void()> &on_stopped = [] {});

  private:
    Status begin_restart();

    RunningOperation *op_;
    int node_;
    std::chrono::nanoseconds polled_at_ = monotonic_now();
    std::chrono::nanoseconds running_since_ = polled_at_;
    std::string run_;         // identifies the current run of restore_command; empty if it is not running
    std::string startup_pid_; // process ID of the standby's startup process
    int server_version_ = 0;
    bool restarts_after_crash_ = false;
};

// Re-enables a restore_command that this operation or an earlier one has set aside. Otherwise does nothing.
void reenable_restore_command(RunningOperation &op, int node);

// ---- replication_slots.cpp ----

// A standby's physical slot is on the server that the standby receives from, so it must move when that server changes.
// A standby that uses a slot keeps the slot's name (primary_slot_name). A standby without a slot gets none.

// Returns the server's primary_slot_name: the slot that it uses, or would use as a standby.
Result<std::string> slot_name(RunningOperation &op, int node);
// Returns the slot name for a primary that becomes a standby of `successor`. This is its own primary_slot_name, if that
// is set and the primary has no slot of that name. Otherwise it is the successor's primary_slot_name, which the
// successor no longer needs. With use_slots, its node slot comes before the successor's.
Result<std::string> slot_after_demotion(RunningOperation &op, int primary, int successor);

enum class HoldWal : bool { when_used, now };

// Creates the slot on `source` unless it exists, and returns the name that `node` must use. The name differs from
// `name` if another standby uses that slot. It is empty, with a logged warning, if the slot cannot be created.
std::string provide_slot(RunningOperation &op, int node, int source, const std::string &name, HoldWal hold);

// Sets primary_slot_name with ALTER SYSTEM. The value takes effect at the server's next reload.
Status set_slot(RunningOperation &op, int node, const std::string &name);

// Drops a slot that was created with HoldWal::when_used, if no standby has ever used it.
void drop_unused_slot(RunningOperation &op, int source, const std::string &name);

// Cleans up inactive slots on standbys, which only retain WAL. Drops the slots of servers that now receive from the
// primary, and logs a warning about the others. Also drops a former primary's failover slots, and without use_slots the
// slot of another site.
void clean_up_slots(RunningOperation &op, int primary);

// ---- failover_slots.cpp ----

// Failover slots are logical slots that standbys keep copies of (failover = true). Servers before 17 have none.

// Waits until the successor's copies of the slots are usable and include what the consumers have confirmed so far. A
// slot is ignored if the successor has no copy and sync_replication_slots is off there.
Status await_failover_slots(RunningOperation &op, int primary, int successor, std::chrono::milliseconds timeout);

// Drops a former primary's own failover slots, because they keep it from copying the new primary's slots of that name.
void drop_stale_failover_slots(RunningOperation &op, int standby, int primary);

// For a round, and for a recovery, during which no round runs. Once the primary has a failover slot, sets each server's
// synchronized_standby_slots (awaited_slots_policy.h), and removes what keeps a standby from copying the slots. Without
// use_slots, only takes the node slots out of that setting. The node `rebuilt` is about to be stopped.
Status keep_failover_slots(RunningOperation &op, int rebuilt = -1);

// ---- node_slots.cpp ----

// Returns the primary, and then the other nodes that a round asks.
std::vector<int> reachable_nodes(const RunningOperation &op, int primary);

// Returns the slot that use_slots keeps for `node` on `source`, or an empty name if there is none.
std::string node_slot_on(RunningOperation &op, int node, int source);

// ---- open_transactions.cpp: the transactions that delay a switchover or a restart ----

struct OpenTransaction {
    int32_t pid = 0;
    std::string start; // distinguishes the transactions of one server process
    std::string text;  // user, database, process ID and age
};
using Transactions = std::vector<OpenTransaction>;

// Returns the transactions on a standby for which its WAL replay waits.
Transactions replay_blockers(RunningOperation &op, int standby);
// Returns the end of an error message, beginning with ": ". It is empty if there are no transactions.
std::string name_transactions(const RunningOperation &op, const Transactions &transactions);
// Ends the server processes that still run these transactions, logs each, and returns their number.
size_t terminate_transactions(RunningOperation &op, int node, const Transactions &transactions);
// Returns a text such as "; 2 transactions were ended", or an empty text for 0.
std::string terminated_remark(size_t count);

// Waits until no client of a pgbalancer has a transaction on a server. Each of the two waits lasts at most
// switchover_drain_timeout. Clients that bypass pgbalancer never prevent the operation.
class TransactionDrain {
  public:
    // With `terminates`, a transaction that outlasts a wait is ended, but only after the hold has begun.
    TransactionDrain(RunningOperation &op, int node, bool terminates) : op_(op), node_(node), terminates_(terminates) {}

    // Before the hold: waits for the transactions that are open now. Fails if a client of this pgbalancer keeps one.
    // Other transactions may belong to a watchdog peer's client, a direct client or the pool. Only a hold shows whether
    // they matter, so await_rest() gives them one second.
    Status await_old();

    // Waits at most the given time. Returns true if the server is unused, or the operation must stop.
    using AwaitIdle = std::function<bool(std::chrono::milliseconds)>;
    // During the hold: waits for the remaining transactions.
    Status await_rest(const AwaitIdle &await_idle);
    Status await_hold(HoldReason reason); // await_rest() for the primary

    size_t terminated() const { return terminated_; }

  private:
    Transactions query_open() const;
    Error timeout_error(const Transactions &remaining) const;

    RunningOperation &op_;
    int node_;
    bool terminates_;
    Transactions old_; // the transactions that have outlasted await_old()
    size_t terminated_ = 0;
};

// ---- shutdown_delays.cpp: keeping a primary's shutdown short while clients wait ----

// A primary's shutdown ends only when its archiver has tried every finished segment, the last one included. These
// two functions are called before clients are held. A running archive_command is never killed: it could leave half a
// file in the archive. The functions do nothing if cluster_admin_user may not see the archiver's state.

// For a switchover: waits until the segments written so far are archived. Fails if the archiver fails, or finishes no
// segment within failover_command_timeout. The archive would then keep a gap, because a standby does not archive. With
// archive_mode = always it does, so the function does not wait.
Status await_archiver(RunningOperation &op, int primary);

// For a restart: disables a slow or failing archive_command until the server is restarted or reloaded. Returns an error
// if the command that is already running does not end within failover_command_timeout.
Status pause_slow_archiver(RunningOperation &op, int primary);

// A primary's shutdown also ends only when every receiver has confirmed all WAL. A logical consumer may confirm minutes
// later, and a hanging receiver never does. Ending the WAL senders beforehand does not help, because receivers
// reconnect at once. No statement can run during the shutdown. So a small shell process on the server ends the senders.
//
// Call this after a checkpoint, before clients are held. Waits a limited time for the receivers to catch up. If the
// server is then stopped while this operation is connected, its WAL senders are ended after one second. Senders are
// spared if their physical receiver has confirmed the checkpoint, as standbys do at once.
void limit_senders_at_shutdown(RunningOperation &op, int primary);

} // namespace pgbalancer
