// control_channel.h: the messages between the supervisor and its children, and the channel that carries them.
//
// Every child has one socketpair(AF_UNIX, SOCK_SEQPACKET) to the supervisor. Each packet is one message: a
// ControlHeader and its fixed-size body, in the host's byte order. Both ends run the same binary, but length and type
// are still checked. A message with extra bytes or an unknown type ends the child, whether the child sent or received
// it. End of file on a child's side means that the supervisor died, and the child exits at once.
#pragma once

#include "common/network.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "shm/node_layout.h"

#include <cstddef>
#include <cstdint>
#include <cstring>
#include <memory>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <type_traits>
#include <vector>

namespace pgbalancer {

class EventLoop;

// Exit codes of a child.
inline constexpr int kExitNormal = 0;       // the supervisor ordered the shutdown
inline constexpr int kExitRestart = 1;      // the child failed, or the supervisor is gone
inline constexpr int kExitDoNotRestart = 2; // a replacement would fail the same way

enum class ControlType : uint16_t {
    // supervisor → child
    shut_down = 1,   // ShutDownBody
    reload = 2,      // no body; one descriptor (SCM_RIGHTS): a sealed memfd (config/packed_config.h)
    reopen_logs = 3, // no body
    wake_up = 5,     // no body: shared memory has changed. From a worker, it is passed on to all workers
    last_client = 9, // no body; the socket of a client that was waiting at a listener when a shutdown closed it
    // worker or REST API process → supervisor → the process that the body names (Supervisor::relay())
    cancel = 4,          // CancelBody
    cancel_done = 6,     // CancelSender: the reply to `cancel`, sent when the request has taken effect
    survey_question = 7, // see survey.h
    survey_answer = 8,
    // child → supervisor
    ready = 16,          // no body: the child has started and is serving
    node_suspect = 17,   // NodeBody: a connection to the node failed; forwarded to health, which checks it at once
    facts_changed = 18,  // no body: DDL was seen. Reserved; the supervisor ignores it, as shared memory shows it
    reload_done = 19,    // text: the child has applied the latest configuration, except for what the text names
    drained = 20,        // no body: this worker has no more of what the shutdown waits for
    node_report = 21,    // NodeBody, from health only: the node's observation in shared memory has changed
    sync_report = 22,    // no body, from health only: SynchronousShm has news for the supervisor
    reload_refused = 23, // no body, instead of reload_done: the child keeps its old configuration, and logs why
    members = 24,        // MembersBody, from health only: the member list from backend_discovery has changed
    server_needed = 25,  // no body: a client needs a server while the servers are left to sleep
    // REST API process, `pgbalancer ctl` or a worker's console → supervisor, and back
    request = 32, // RequestBody; `configure` adds a sealed memfd: lines of `name = value`, or `name` to reset it
    answer = 33,  // AnswerBody: sent when the request has taken effect, or its operation has started
    // process of an operation → supervisor
    operation_report = 40, // OperationReportBody
    proceed = 41,          // no body, supervisor → operation: answers the steps `promoting` and `following`
    stop_operation = 42,   // no body, supervisor → operation: an operator has canceled it; stop at the next safe point
    // worker → worker, through the receiver's inbox
    session = 48,         // the serialized state of a session, and the client's socket
    open_connection = 49, // AccountBody: open a server connection, so that a session of this account can follow
    tls_client = 50,      // TlsClientBody and the socket of a client that is about to start TLS, and cannot move later
    client = 51,          // no body; the socket of a client that has just connected
    // between the supervisor and the watchdog process; texts come in a sealed memfd
    agreed = 56,   // AgreedBody, watchdog → supervisor; the text is the whole state (watchdog/members/agreed_state.h)
    in_force = 57, // AppliedRevisionBody, supervisor → watchdog: sent when either of its revisions has changed
    propose = 58,  // TagBody, supervisor → watchdog; the text is a command that changes the agreed state
    proposed = 59, // ProposedBody: watchdog → supervisor
    leader_request = 60, // PeerRequestBody and an optional text: a request on its way to the leader's supervisor
    leader_answer = 61,  // PeerAnswerBody and an optional text: the reply to leader_request
    // RemoteCancelBody: a cancel request whose key matches no session of this instance. It travels worker → supervisor
    // → watchdog → each peer's watchdog → that peer's supervisor. Without the watchdog, the health processes carry it.
    remote_cancel = 62,
    leave = 63,         // no body, supervisor → watchdog: leave the cluster for an orderly shutdown, then exit
    ddl_for_peers = 70, // PeerDdlBody, worker → supervisor → health: with peers_via_database, DDL has ended
    // supervisor → worker: no body; one end of a new channel for the next four types. Closing it calls the upgrade off
    upgrade = 72,
    upgrade_order = 73,  // UpgradeOrderBody, supervisor → worker
    upgrade_report = 74, // UpgradeReportBody: the answer to each order except `leave`
    saved_socket = 75,   // no body; one socket. These and the next precede the report of a successful `save`
    saved_state = 76,    // no body; a sealed memfd (child/worker/saved_sessions.h)
};

enum class ShutDownMode : uint8_t {
    smart,
    fast,
    immediate,
    // In pgbouncer's two modes the TCP listeners are closed, but a worker does not exit: it serves the console, and
    // reports `drained` once it has no client, or no server connection. A fast shutdown follows the last report.
    wait_for_clients,
    wait_for_servers, // may follow wait_for_clients; all databases are paused
};
constexpr bool is_waiting(ShutDownMode mode) { return mode >= ShutDownMode::wait_for_clients; }

struct ControlHeader {
    uint16_t type;
    uint16_t reserved;
    uint32_t length; // of the body, in bytes
};

struct ShutDownBody {
    ShutDownMode mode;
};

// A worker, or the REST API process. The replacement of a dead process has another generation.
struct ProcessAddress {
    static constexpr int32_t kRestApi = -1;

    int32_t worker = 0;      // or kRestApi
    uint32_t generation = 0; // WorkerShm::generation, or the process ID of the REST API process
};

// Identifies the session that sent a cancel request and waits for its effect.
struct CancelSender {
    uint64_t identity = 0; // 0: no session waits
    uint32_t worker = 0;
    uint32_t worker_generation = 0;
    uint32_t session = 0;
};

// A cancel request whose key belongs to a session of another worker.
struct CancelBody {
    uint32_t worker;
    uint32_t worker_generation;
    uint32_t session; // index in that worker's session table
    uint32_t key_pid;
    uint32_t key_secret;
    bool terminates = false; // from pg_terminate_backend(): end the session
    CancelSender sender{};
};

// A database and user, with the login secret. The texts end with a zero byte; PostgreSQL's names always fit.
struct AccountBody {
    char database[64];
    char user[64];
    bool only_secret;    // no session follows: the receiver stores the secret and opens no connection
    bool has_client_key; // SCRAM ClientKey (RFC 5802, section 3), needed to log in if the secret is only a verifier
    unsigned char client_key[32];
    char secret[512]; // in pool_passwd's format; empty if pool_passwd has it in clear text or as md5
};

struct TlsClientBody {
    bool has_asked; // the client sent an SSLRequest and awaits the answer; otherwise it began TLS directly
    bool proxied;   // the client came through a proxy, which reported its address as `client`
    PeerSocket client;
};

struct NodeBody {
    int32_t node; // index in the node table
};

// One member found by backend_discovery. The texts end with a zero byte.
struct MemberBody {
    char name[128];
    char host[256]; // empty if the member has no server yet
    char tags[512]; // see DiscoveredNode
    uint16_t port;
};

// The maximum number of discovered members; no real cluster has more.
inline constexpr size_t kMaxMembers = 64;

struct MembersBody {
    uint32_t complete; // 1 = the list is complete, so an unlisted member has been removed
    int32_t leader;    // index in `members`; -1 = no leader, or not known
    uint32_t count;
    MemberBody members[kMaxMembers];
};

enum class RequestKind : uint16_t {
    // Uses node and force. force accepts a node that does not answer now, or declares its data to be the cluster's.
    attach,
    // Uses node, seconds and force. Sessions whose transactions still run after `seconds` (0 = no limit) are ended.
    // force detaches at once, even the primary.
    detach,
    set_weight, // uses node and weight
    // A switchover, or a failover if there is no primary. Uses node (-1 = the most advanced standby), leader and force
    // (writes may be lost).
    promote,
    recover,     // uses node
    pause,       // answered when no transaction is running, or after `seconds`
    resume,      //
    reload,      //
    reopen_logs, //
    stop,        // uses mode
    configure,   // the changes come in a sealed memfd
    // Reports for requesters that cannot read shared memory. The answer is readable text in a sealed memfd.
    show_nodes,
    show_history,
    show_operations,
    show_forecast,
    reconnect, // replaces the server connections to `node` (-1 = all) as they become idle
    begin_maintenance,
    end_maintenance,
    show_maintenance,
    enable, // puts `node` in service without a check; it is used if it belongs to the cluster
    // Uses node, conditions, seconds and force. The server must accept connections again within `seconds` (0 =
    // startup_grace). force restarts it even if its transactions outlast switchover_drain_timeout, or its configuration
    // files have errors.
    restart,
    unschedule, // uses schedule
    show_schedules,
    // In the next two requests, `node` is the number of a pgbalancer. The leader's watchdog process answers them, so
    // the supervisor forwards them with leader_request even if it is the leader.
    transfer_lead, // makes that pgbalancer the leader; -1 = any other
    // Removes a pgbalancer that will not return, so that the majority is counted without it. force does so even if too
    // many are gone for a majority to agree.
    remove_peer,
    // The console's SET. A sealed memfd holds `name = value`, in the names of the configuration file. The value is kept
    // in memory until the next reload.
    set,
    // Uses schedule and force. Answered when the operation has ended, with the state of the cluster, or as `incomplete`
    // after a few seconds. force gives up an agreed promotion although the node may be a primary.
    cancel_operation,
    // Both begin an upgrade of this instance; `renew` keeps the running program. Long transactions are awaited for
    // `seconds`, and then ended with force. With asks_first, the outcome only says what would happen.
    upgrade,
    renew,
    // Answered with `begun` while an upgrade runs, `done` or `conflict` for the last outcome, or else `unknown`.
    show_upgrade,
    // Uses node. A switchover from that primary, whose machine is shutting down. See Operations::hand_over().
    hand_over,
    // With the watchdog: changes a user or an API key on all pgbalancers. A sealed memfd holds the CredentialChange
    // (restapi/credential_file.h). The answer's message is empty, or says which pgbalancers lack the change.
    change_credential,
    share_credentials, // from a supervisor to the leader; see main/requests/shared_credentials.h
    // Gives a standby cluster a primary. Uses force (the other site's primary may answer) and asks_first.
    take_over,
    // Makes this site a standby cluster. A sealed memfd holds the new value of standby_cluster. Uses force, terminate
    // and
    // asks_first.
    follow_site,
    // These two concern PostgreSQL's parameters. Request and answer have a sealed memfd (failover/parameter_task.h).
    change_parameters,
    ask_servers, // lists the parameters, or reloads the server of `node`
};
constexpr bool is_about_upgrade(RequestKind kind) {
    return kind >= RequestKind::upgrade && kind <= RequestKind::show_upgrade;
}

// `pgbalancer upgrade` of a later version sends this to the running version. So its layout and AnswerBody's must stay.
struct RequestBody {
    uint64_t tag; // chosen by the requester, and returned in the answer
    RequestKind kind;
    bool force;
    ShutDownMode mode;
    int32_t node; // index in the node table; over the control socket the node's number, N of backend_*N
    uint32_t seconds;
    double weight;

    // For promote and restart: the start time, in wall-clock microseconds since the Unix epoch; 0 = now. The supervisor
    // stores and publishes a later start (SharedState::schedules()), and answers `done` with the schedule's number. At
    // most one switchover is scheduled: a new one replaces it. At most one restart per node is scheduled: a second is a
    // `conflict` until the first is deleted. A time in the past is `invalid`.
    int64_t at_us = 0;
    // For promote: the node that must be the primary, now and at the scheduled time. Otherwise the answer is
    // `conflict`, or the schedule is dropped and reported. -1 = the current primary. Numbered like `node`.
    int32_t leader = -1;
    // For restart: checked when the restart begins. If a condition does not hold, the operation fails and names it.
    RestartConditions conditions = {};
    // unschedule: Schedule::id. show_operations: Operation::id, to get only its outcome. cancel_operation:
    // Operation::id, or 0 for the operation that is running.
    uint64_t schedule = 0;
    bool wait_until_detached = false; // detach: answer only when the node is detached, however long that takes
    bool terminate = false;           // promote, restart: see OperationContext
    bool asks_first = false;          // answer `loses_commits` instead of doing what may give up commits
};

enum class AnswerCode : uint16_t {
    done,          // in effect: visible in shared memory and to the next statement that is routed
    begun,         // an operation has started; its number is in `operation`
    invalid,       // a value out of range, or a configuration with errors
    conflict,      // not possible in the present state
    unavailable,   // the supervisor is shutting down, or something failed
    incomplete,    // in effect, but a pause still waits for transactions, or a canceled operation has not ended yet
    unknown,       // unschedule: no schedule has that number
    loses_commits, // nothing was done because of RequestBody::asks_first; the message says what would be lost
};

struct AnswerBody {
    uint64_t tag;
    AnswerCode code;
    uint64_t operation;   // id, see Operation in shm/layout.h
    double former_weight; // set_weight: the weight before the change
    char message[512];    // shown to the operator; ends with a zero byte
    uint64_t schedule;    // Schedule::id if the request was scheduled for later; otherwise 0
    bool not_stored;      // the change is in effect but not saved, so a restart would lose it; `message` says so
};

// ---- Upgrades (main/upgrade.h) ----

enum class UpgradeStep : uint8_t {
    watch, // serve as usual, and report only obstacles that have lasted a second
    hold,  // begin nothing new, and wait up to a second for the obstacles to end
    save,  // likewise; then send the sessions, and do nothing until the next order
    leave, // the next program has the sessions
};

struct UpgradeOrderBody {
    UpgradeStep step;
    bool force; // end the sessions that are still obstacles after the wait
};

// An *obstacle* is something that cannot be saved in its present state, such as an open transaction.
struct UpgradeReportBody {
    uint32_t sessions = 0; // that stay connected
    uint32_t relayed = 0;  // of these
    uint32_t replication = 0;
    uint32_t ended = 0; // by force, in this step
    uint32_t obstacles = 0;
    bool has_failed = false;  // another attempt is of no use
    int64_t lasted_ms = 0;    // of the oldest obstacle
    FixedText<256> text = {}; // describes that obstacle, or the failure
};

// ---- The watchdog ----

struct AgreedBody {
    uint64_t revision;
    uint64_t term;
    bool leads; // this instance is the leader, and knows everything that was agreed before
};

struct AppliedRevisionBody {
    uint64_t revision; // the revision of the agreed state that this instance has applied
    uint64_t complied; // the latest revision whose hold all local workers comply with
};

struct TagBody {
    uint64_t tag; // chosen by the supervisor, and returned in ProposedBody
};

enum class ProposalOutcome : uint8_t {
    in_force, // committed, and applied on every peer that serves clients
    outdated, // rejected, because a part that the proposal depends on has changed
    refused,  // rejected, because this instance is not the leader
    unknown,  // leadership was lost meanwhile; the next agreed state shows the outcome
};

struct ProposedBody {
    uint64_t tag;
    ProposalOutcome outcome;
    uint64_t revision; // set if the outcome is in_force
};

// A request for the leader. It names nodes by number, as on the control socket.
struct PeerRequestBody {
    uint64_t ticket; // chosen by the asking supervisor, to match the answer
    int32_t peer;    // the pgbalancer that asks; -1 = this instance
    RequestBody request;
};

struct PeerAnswerBody {
    uint64_t ticket;
    int32_t peer; // the pgbalancer that asked
    AnswerBody answer;
};

struct RemoteCancelBody {
    uint32_t key_pid;
    uint32_t key_secret;
};

struct PeerDdlBody {
    FixedText<512> database; // Database::qualified_name(); empty = any database
    bool brings_state;       // see PendingDdl
    // Instead of DDL that has ended: a statement has begun that needs the database without connections.
    bool needs_idle = false;
    FixedText<64> name = {}; // with needs_idle: the database's name at the server; empty = all
};

// A step that an operation's process reports. The supervisor publishes it (Operation in shm/layout.h) and acts on it.
// An operation whose process exits without reporting `succeeded` or `failed` has failed.
enum class OperationStep : uint16_t {
    progress,  // sets percent and the phase (text); an empty text keeps the phase
    hold,      // text = phase. Hold new transactions on the primary (HoldReason by kind); all_held() shows success
    promoting, // `node` is promoted next; with other pgbalancers, only after the answer ControlType::proceed
    promoted,  // `node` is now the primary, and the held transactions continue there
    release,   // ends the hold without changing the primary
    succeeded, // text = the outcome
    failed,    // text = the reason
    following, // of `follow`: set standby_cluster. ControlType::proceed answers when that is stored and agreed
};

struct OperationReportBody {
    uint64_t id;
    OperationStep step;
    uint8_t percent;
    int32_t node;   // index in the node table
    char text[512]; // ends with a zero byte
};

// ---- The channel ----
// A ControlChannel owns one end of the socketpair. Both ends are non-blocking: the owner of an end registers fd() for
// reading in its event loop, and calls receive() until no message is left.

struct ControlMessage {
    ControlType type{};
    std::vector<std::byte> body;
    UniqueFd fd; // set if the message type carries a descriptor

    // Returns the body as the struct `Body`, or nullopt if the body's length is not exactly the size of that struct.
    template <class Body> std::optional<Body> body_as() const {
        static_assert(std::is_trivially_copyable_v<Body>);
        if (body.size() != sizeof(Body)) {
            return std::nullopt;
        }
        Body value;
        memcpy(&value, body.data(), sizeof value);
        return value;
    }
    // Calls `use` with the body. Returns false, without the call, if the body is not a `Body`.
    template <class Body, class Use> bool with_body(Use use) const {
        const auto value = body_as<Body>();
        if (value) {
            use(*value);
        }
        return value.has_value();
    }
};

class ControlChannel {
  public:
    // Larger bodies are neither sent nor accepted. Long texts are passed in a sealed memfd.
    static constexpr size_t kMaxBodyBytes = 65536;

    struct Pair {
        UniqueFd supervisor_end;
        UniqueFd child_end;
    };
    static Result<Pair> make_pair();

    explicit ControlChannel(UniqueFd fd);
    ControlChannel(ControlChannel &&other) noexcept;
    ControlChannel &operator=(ControlChannel &&other) noexcept;
    ~ControlChannel();
    int fd() const { return fd_.get(); }

    // From now on, messages that do not fit into the socket wait in this process, in order. `loop` sends them later,
    // and must outlive the channel.
    void queue_when_full(EventLoop &loop);
    bool has_queued_messages() const;

    // Sends one message, whole or not at all. Returns false if the peer is gone, which receive() then reports too, or
    // if the socket is full. After queue_when_full(), "full" means that 128 MiB are waiting. `fd` is duplicated into
    // the message; the caller still owns it.
    [[nodiscard]] bool send(ControlType type, std::span<const std::byte> body = {}, int fd = -1);
    template <class Body> [[nodiscard]] bool send_body(ControlType type, const Body &body) {
        static_assert(std::is_trivially_copyable_v<Body> && sizeof(Body) <= kMaxBodyBytes);
        return send(type, std::as_bytes(std::span(&body, 1)));
    }

    // Returns the next message, or nullopt if none is waiting. Fails at end of file (the peer is gone) or on a
    // malformed message; the channel is unusable after that.
    Result<std::optional<ControlMessage>> receive();

  private:
    class SendQueue;

    UniqueFd fd_;
    std::unique_ptr<SendQueue> queue_; // null without queue_when_full()
};

// Copies a text, such as the configuration, into a sealed memfd that no process can change or shrink.
Result<UniqueFd> seal_text(std::string_view text);
// Reads a memfd if it has at least the seals of seal_text(). Does not move the file position, which receivers share.
Result<std::string> read_sealed_text(const UniqueFd &fd);

} // namespace pgbalancer
