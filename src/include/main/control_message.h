// control_message.h: what the supervisor and its children say to each other.
//
// Every child has one socketpair(AF_UNIX, SOCK_SEQPACKET) to the supervisor: a packet is a message,
// a message is a ControlHeader and its fixed-size body, in the host's byte order. Both ends are the same binary of the
// same fork tree, but length and type are checked all the same; a message with leftovers or an unknown type is fatal to
// the receiver if it is a child, and to the child if the supervisor receives it. End of file on a child's side means
// the supervisor died: exit at once.
#pragma once

#include "common/auth_address.h"
#include "shm/restart_conditions.h"

#include <cstddef>
#include <cstdint>

namespace pgbalancer {

enum class ControlType : uint16_t {
    // supervisor → child
    shut_down = 1,   // ShutDownBody
    reload = 2,      // no body; one descriptor (SCM_RIGHTS): a sealed memfd with the configuration's text
    reopen_logs = 3, // no body
    cancel = 4,      // CancelBody: also worker → supervisor, which passes it to the owner
    look = 5,        // no body, to workers: nodes or `hold` in shared memory have changed, and some may be asleep
    cancel_done = 6, // CancelSender: the way back of `cancel`, when the request has had its effect
    // child → supervisor
    ready = 16,          // no body: the child serves
    node_suspect = 17,   // NodeBody: a connection to that node failed; passed on to health, which probes it at once
    facts_changed = 18,  // no body: DDL was seen (the supervisor bumps nothing; it is in shared memory). Reserved.
    reload_done = 19,    // text: the latest configuration is in force here, but for this; usually empty
    drained = 20,        // no body: smart shutdown, the last session of this worker has gone
    node_report = 21,    // NodeBody, from health only: the node's observation in shared memory has changed
    sync_report = 22,    // no body, from health only: NodeShm::synchronous has changed
    reload_refused = 23, // no body: in place of reload_done; what was in force stays so, and the log says why
    members = 24,        // MembersBody, from health only: what backend_discovery was answered is another now
    // whoever acts for an operator (REST API process, `pgbalancer ctl`) → supervisor, and back
    request = 32, // RequestBody; with RequestKind::configure a sealed memfd: lines of `name = value`, or `name` alone
                  // to forget it
    answer = 33,  // AnswerBody: once what was asked for is in force, or has been begun
    // process of an operation → supervisor
    operation_report = 40, // OperationReportBody
    proceed = 41,          // no body: supervisor → process of an operation, which has asked
    // worker → worker, through the receiver's inbox
    session = 48,         // what child/session/session_handover.cpp writes, and the client's socket
    open_connection = 49, // AccountBody: such a session may come, if a server takes its login
    tls_client = 50,      // TlsClientBody, and its socket: it is about to be encrypted, and stays then
    client = 51,          // no body, and its socket: it has just connected
    // between the supervisor and the watchdog process; texts come in a sealed memfd
    agreed = 56, // AgreedBody, text: the agreed state (watchdog/agreed/agreed_state.h), whole: watchdog → supervisor
    in_force = 57,      // InForceBody: supervisor → watchdog, after each `agreed`, and when it has changed
    propose = 58,       // TagBody, text: a command for the agreed state: supervisor → watchdog
    proposed = 59,      // ProposedBody: watchdog → supervisor
    ask_leader = 60,    // PeerRequestBody, perhaps a text: a request for the leader's supervisor; on its way there, too
    leader_answer = 61, // PeerAnswerBody, perhaps a text: the way back
    distant_cancel = 62, // DistantCancelBody: a cancel request whose key no session of this instance has: worker →
                         // supervisor → watchdog → that of each peer → supervisor there
    leave = 63, // no body, supervisor → watchdog: this instance stops in good order; its process ends when done
};

enum class ShutDownMode : uint8_t { smart, fast, immediate };

struct ControlHeader {
    uint16_t type;
    uint16_t reserved;
    uint32_t length; // of the body
};

struct ShutDownBody {
    ShutDownMode mode;
};

// The session that waits until its cancel request has had its effect.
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
    bool terminates = false; // pg_terminate_backend(): the session ends
    CancelSender sender{};
};

// Texts end with a zero byte: PostgreSQL's names are no longer.
struct AccountBody {
    char database[64];
    char user[64];
    bool only_secret;    // no session is to come: the receiver takes the secret and opens no connection
    bool has_client_key; // SCRAM's (RFC 5802, section 3): who has only a verifier needs it to log in
    unsigned char client_key[32];
    char secret[512]; // as in pool_passwd; empty: that has it in clear text or as md5
};

struct TlsClientBody {
    bool has_asked; // and is to be answered; otherwise it has begun by itself
    bool proxied;   // by one who has said that it is `client`
    PeerSocket client;
};

struct NodeBody {
    int32_t node; // index in the node table
};

// Texts end with a zero byte.
struct MemberBody {
    char name[128];
    char host[256]; // empty: it has no server yet
    char tags[512]; // see DiscoveredNode
    uint16_t port;
};

// More are no cluster.
inline constexpr size_t kMostMembers = 64;

struct MembersBody {
    uint32_t complete; // 1: a member that is not listed is gone
    int32_t leader;    // index; -1: nobody leads, or nobody knows
    uint32_t count;
    MemberBody members[kMostMembers];
};

enum class RequestKind : uint16_t {
    attach,     // node, force (also one that does not answer now, or whose data are to be taken for the cluster's)
    detach,     // node, seconds (to let transactions end; then their sessions are ended; 0 = no limit), force (at once,
                // and the primary, too)
    set_weight, // node, weight
    promote,    // node (-1: the most advanced standby), leader, force (writes may be lost). A switchover, or a failover
                // without primary
    recover,    // node
    pause,      // seconds (answered when nothing is under way any more, or after this time)
    resume,     //
    reload,     //
    reopen_logs, //
    stop,        // mode
    configure,   // a descriptor
    // For who cannot read shared memory: answered with a sealed memfd, text for people.
    show_nodes,
    show_history,
    show_operations,
    show_forecast,
    reconnect, // node (-1: all): server connections are made anew as they become idle
    begin_maintenance,
    end_maintenance,
    show_maintenance,
    enable,     // node: it is in service, whatever it answers now, and used if it belongs to the cluster
    restart,    // node, conditions, seconds (within which it must take connections again; 0 = startup_grace), force
                // (also if transactions there do not end within switchover_drain_timeout, or its files have mistakes)
    unschedule, // schedule
    show_schedules,
    // `node` is the number of another pgbalancer. The supervisor passes them on with ask_leader, also if it leads
    // itself: the leader's watchdog process answers.
    transfer_lead, // it is to lead; -1: any other
    remove_peer,   // it will not come back: the majority counts without it. force: also if no majority can agree on it,
                   // since so many are gone for ever
};

struct RequestBody {
    uint64_t tag; // the requester's own; comes back with the answer
    RequestKind kind;
    bool force;
    ShutDownMode mode;
    int32_t node; // index in the node table; over the control socket the node's number, N of backend_*N
    uint32_t seconds;
    double weight;

    // promote, restart: when; microseconds since the Unix epoch, by the wall clock. 0 = now. What is to be done later
    // is kept by the supervisor and published (SharedState::schedules()); the answer is `done`, with its number. There
    // is one switchover at most: a new one takes the former one's place. There is one restart per node at most: a
    // second is a `conflict` until the first is deleted. A time that has passed is `invalid`.
    int64_t at_us = 0;
    // promote: the node that must be the primary, now and when the time has come; else it is a `conflict`, or reported
    // and dropped. -1 = whichever is the primary now. Named as `node` is.
    int32_t leader = -1;
    // restart: when they do not hold, the operation fails and says which. They count when the time has come.
    RestartConditions conditions = {};
    uint64_t schedule = 0; // unschedule: Schedule::id. show_operations: Operation::id, for its outcome alone
    bool patient = false;  // detach: the answer comes when the node is detached, however long that takes
};

enum class AnswerCode : uint16_t {
    done,        // in force: visible in shared memory and in the next statement that is routed
    begun,       // an operation runs: `operation`
    invalid,     // a value out of range, or a configuration with errors
    conflict,    // not possible in the present state
    unavailable, // the supervisor is going down, or something failed
    incomplete,  // of pause: in force, but something was still under way when `seconds` were over
    unknown,     // of unschedule: there is none with that number
};

struct AnswerBody {
    uint64_t tag;
    AnswerCode code;
    uint64_t operation;   // id, see Operation in shm/layout.h
    double former_weight; // of set_weight
    char message[512];    // for a person; ends with a zero byte
    uint64_t schedule;    // what is to be done later: Schedule::id; else 0
    bool not_stored;      // the change is in force, but a restart would forget it; `message` says so
};

// ---- The watchdog ----

struct AgreedBody {
    uint64_t revision;
    uint64_t term;
    bool leads; // this instance does, and knows everything that was agreed before
};

struct InForceBody {
    uint64_t revision; // of the agreed state that this instance goes by
    uint64_t complied; // of the latest whose hold every worker here complies with
};

struct TagBody {
    uint64_t tag; // the supervisor's own; comes back
};

enum class ProposalOutcome : uint8_t {
    in_force, // committed, and in force on every peer that serves
    outdated, // something that it was decided on has changed
    refused,  // this instance does not lead: nothing has happened
    unknown,  // leadership was lost on the way: the agreed state will tell
};

struct ProposedBody {
    uint64_t tag;
    ProposalOutcome outcome;
    uint64_t revision; // with in_force
};

// Nodes go by their numbers, as over the control socket.
struct PeerRequestBody {
    uint64_t ticket; // of who asks
    int32_t peer;    // who asks; -1 = this instance
    RequestBody request;
};

struct PeerAnswerBody {
    uint64_t ticket;
    int32_t peer; // who has asked
    AnswerBody answer;
};

struct DistantCancelBody {
    uint32_t key_pid;
    uint32_t key_secret;
};

// What the process of an operation has come to. The supervisor publishes it (Operation in shm/layout.h) and does what
// the step asks of it; one that ends without `succeeded` or `failed` has failed.
enum class OperationStep : uint16_t {
    progress, // percent, text = phase; empty: still the same
    hold, // text = phase. Hold new transactions on the primary (HoldReason by kind); all_held() tells when that is so
    promoting, // with other pgbalancers: may `node` be promoted? Answered with ControlType::proceed
    promoted,  // `node` takes writes from now on: it is the primary, and what was held goes on there
    release,   // what was held goes on where it was
    succeeded, // text = the outcome
    failed,    // text = why
};

struct OperationReportBody {
    uint64_t id;
    OperationStep step;
    uint8_t percent;
    int32_t node;   // index in the node table
    char text[512]; // ends with a zero byte
};

} // namespace pgbalancer
