// survey.h: a question to all workers about their connections, and the answers.
//
// Only a connection's own worker can describe or end it. So the asker sends its question to each worker, and adds up
// the answers. A worker asks for its console, through the other workers' inboxes. The REST API process asks through the
// supervisor, which only passes the messages on. child/admin/worker_survey.h answers. Nothing blocks.
#pragma once

#include "common/network.h"
#include "ipc/control_channel.h"
#include "shm/primitives.h"
#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <functional>
#include <map>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

// What a worker reports about one of its clients or server connections. Plain data.
struct ConnectionRecord {
    enum class State : uint8_t {
        login,   // a client that has not authenticated yet, or a server connection that is being opened
        idle,    // a client without a server connection, or a server connection that is free
        waiting, // a client that waits for a server connection
        active,  // a client and the server connection that it has leased
        tested,  // a server connection that runs a query of pgbalancer's own
    };
    // What a client is doing. This is finer than State, which has only pgbouncer's words.
    enum class Activity : uint8_t { idle, waiting, active, idle_in_transaction, pinned };
    enum class Replication : uint8_t { none, logical, physical };

    bool is_server = false;
    State state = State::login;
    Replication replication = Replication::none;
    bool close_needed = false;        // a server connection that is closed instead of being reused
    uint32_t number = 0;              // see SharedState::next_connection_number()
    uint32_t linked_number = 0;       // of the other connection of a lease; 0 = none
    uint32_t remote_pid = 0;          // the server process, or a client's process on a Unix-domain socket; else 0
    uint32_t prepared_statements = 0; // named ones
    int64_t connected_us = 0;         // wall clock
    int64_t request_us = 0;           // wall clock; the last traffic
    int64_t wait_us = 0;              // how long a waiting client has waited
    PeerSocket remote;
    PeerSocket local;
    FixedText<64> database; // the name that clients use; empty if not known yet, like `user`
    FixedText<64> user;
    FixedText<64> application_name;
    FixedText<72> encryption; // as Endpoint::encryption()

    // -- Only for clients.
    Activity activity = Activity::idle;
    FixedText<24> detail;    // what the client waits for, or why it is pinned
    int32_t node_id = -1;    // N of backend_*N; -1 without a server connection, or if the server is no node
    uint32_t server_pid = 0; // 0 without a server connection
    int64_t activity_ms = 0; // how long the activity has lasted
};

struct ListedConnection : ConnectionRecord {
    std::string statement = {}; // a client's last statement, without constants; empty if it is not known
};

struct SurveyQuestion {
    enum class Kind : uint8_t {
        nothing, // the answer only shows that the changes are in force
        list_clients,
        list_servers,
        list_sockets, // both, and also the clients that have not authenticated yet
        count_open,   // the server connections that PAUSE waits for
        count_busy,   // those that run a statement or a transaction
        count_stale,  // those that are to be replaced
        count_workers,
        count_admitting, // the workers that still let clients log in
        end_sessions,    // of paused databases
        end_session,     // ends the sessions in `clients`, and lists them as they were before
        cancel_session,  // cancels their statements, and lists them likewise
    };
    static constexpr size_t kMaxClients = 1000;

    Kind kind = Kind::nothing;
    uint64_t database = 0; // SharedState::name_key() of the name that clients use; 0 = all
    uint32_t client_count = 0;
    std::array<uint32_t, kMaxClients> clients = {}; // their numbers, sorted
};

struct SurveyResult {
    uint64_t count = 0;
    std::vector<ListedConnection> records; // sorted by number
    std::vector<int> silent_workers; // those that did not answer in time; a worker that has exited is not among them
};

// The body of ControlType::console. An answer may have several parts, each with its records in a sealed memfd.
struct SurveyMessage {
    static constexpr int kRestApi = -1; // as `asker`

    bool is_answer = false;
    bool is_complete = false; // the last part of an answer
    uint64_t tag = 0;
    int asker = 0;
    int answerer = 0;
    // An inbox outlives its worker, so a replacement can find messages that were meant for its predecessor. The REST
    // API process uses its process ID as its generation.
    uint32_t asker_generation = 0;
    uint32_t answerer_generation = 0;
    int64_t deadline_ms = 0; // monotonic; the asker waits no longer
    SurveyQuestion question = {};
    uint64_t count = 0;
    uint64_t records = 0; // in this part and the earlier ones
};

Result<UniqueFd> seal_records(const std::vector<ListedConnection> &records);
// Returns 0 if the worker is not running.
uint32_t running_generation(const SharedState &shared, int worker);

// The surveys whose answers one process waits for. Times are monotonic.
class Surveys {
  public:
    // Sends a message to the worker that it names as `answerer`. Returns false if that is not possible now.
    using Send = std::function<bool(const SurveyMessage &)>;

    explicit Surveys(const SharedState &shared) : shared_(shared) {}

    // `message` has the asker, the question and a new tag. Call take_result() until it returns the result, which takes
    // at most two seconds.
    void ask(SurveyMessage message, int64_t now_ms, const Send &send);
    std::optional<SurveyResult> take_result(uint64_t tag, int64_t now_ms);
    void forget_abandoned(int64_t now_ms); // drops the results that were never taken; call periodically

    void add_answer(const SurveyMessage &answer, const UniqueFd &fd); // `fd` is from seal_records(), or empty
    void add_answer(const SurveyMessage &answer, std::vector<ListedConnection> records);

  private:
    struct OpenSurvey {
        SurveyResult result;
        std::map<int, uint32_t> awaited;  // the generation of each worker that has not answered completely yet
        std::map<int, uint64_t> received; // the number of records from each worker
        int64_t deadline_ms = 0;
    };

    const SharedState &shared_;
    std::map<uint64_t, OpenSurvey> open_;
};

} // namespace pgbalancer
