// survey.h: a question to all workers about their connections, and the answers.
//
// Only a connection's own worker can describe or end it. So the asker sends its question to each worker, and adds up
// the answers. A worker asks for its console, and the REST API process for its callers. The supervisor relays both
// questions and answers, and child/console/worker_survey.h answers. Nothing blocks.
//
// An answer is one message. If a worker has more to list, the asker repeats the question for the rest. So a survey has
// at most one message on its way for each worker, however many clients there are.
#pragma once

#include "common/network.h"
#include "common/node_number.h"
#include "ipc/control_channel.h"
#include "ipc/statement_report.h"
#include "shm/primitives.h"
#include "shm/shared_state.h"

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
    FixedText<24> detail;               // what the client waits for, or why it is pinned
    NodeNumber node_id = kNoNodeNumber; // none without a server connection, or if the server is no node
    uint32_t server_pid = 0;            // 0 without a server connection
    int64_t activity_ms = 0;            // how long the activity has lasted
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
        count_stale,  // the server connections that are to be replaced
        count_workers,
        list_statements, // also counts the server connections to databases that use currval() or lastval()
        reset_statements,
        count_admitting, // the workers that still let clients log in
        end_sessions,    // of paused databases
        end_session,     // ends the sessions in `clients`, and lists them as they were before
        cancel_session,  // cancels their statements, and lists them likewise
    };
    static constexpr size_t kMaxClients = 1000;

    Kind kind = Kind::nothing;
    uint64_t database = 0;              // SharedState::name_key() of the name that clients use; 0 = all
    std::vector<uint32_t> clients = {}; // their numbers, sorted
};

struct SurveyResult {
    uint64_t count = 0;
    std::vector<ListedConnection> records; // sorted by number
    std::vector<int> silent_workers; // those that did not answer in time; a worker that has exited is not among them
    std::map<uint64_t, StatementReport> statements; // by key, added up over the workers
    int64_t counted_ms = 0;                         // the time that they cover
};

// The start of both messages. A question continues with client numbers, and an answer with records.
struct SurveyHeader {
    ProcessAddress asker;
    ProcessAddress answerer;
    uint64_t tag = 0;
    int64_t deadline_ms = 0; // monotonic; after this time, the asker may have stopped waiting
    SurveyQuestion::Kind kind = SurveyQuestion::Kind::nothing;
    uint64_t database = 0;
    // Where the answer begins in the worker's tables. In an answer, where the next one begins.
    uint32_t next_session = 0;
    int32_t next_server = 0;
    uint64_t next_statement = 0;
    // -- Only in an answer.
    bool is_complete = false;
    int64_t counted_ms = 0;
    uint64_t count = 0;
};

// A question that a worker has received, and its answer so far.
class SurveyAnswer {
  public:
    static std::optional<SurveyAnswer> to_question(const ControlMessage &message); // nullopt if malformed

    bool has_room() const; // for one more record
    void add(const ListedConnection &record);
    [[nodiscard]] bool add(const StatementReport &statement); // false if there is no room
    bool has_records() const { return !records_.empty(); }
    ControlMessage message() const;

    SurveyHeader header;
    std::vector<uint32_t> clients; // see SurveyQuestion

  private:
    std::string records_;
};

// Returns the process that a question or an answer is for, or nullopt if the message is malformed.
std::optional<ProcessAddress> survey_recipient(const ControlMessage &message);
// Returns 0 if the worker is not running.
uint32_t running_generation(const SharedState &shared, int worker);

// The surveys whose answers one process waits for. Times are monotonic.
class Surveys {
  public:
    // Sends a question towards a worker. If that fails, the worker is reported as silent.
    using Send = std::function<void(int worker, const ControlMessage &question)>;

    Surveys(const SharedState &shared, ProcessAddress self, Send send)
        : shared_(shared), self_(self), send_(std::move(send)) {}

    // `tag` must be new. Returns false if no worker is running; the result is then empty.
    bool ask(uint64_t tag, const SurveyQuestion &question, int64_t now_ms);
    [[nodiscard]] bool add_answer(const ControlMessage &message, int64_t now_ms); // false if it is malformed
    // Call this at least every 100 ms. Returns the result once each worker has answered or exited, or no answer has
    // come for two seconds.
    std::optional<SurveyResult> take_result(uint64_t tag, int64_t now_ms);
    void forget_abandoned(int64_t now_ms); // drops the results that were never taken; call periodically

  private:
    struct OpenSurvey {
        std::vector<uint32_t> clients; // see SurveyQuestion
        SurveyResult result;
        std::map<int, uint32_t> awaited; // the generation of each worker that has not answered completely yet
        int64_t checked_ms = 0;          // the time of the last question, or of the last take_result()
        int64_t waited_ms = 0;           // since the last question
    };
    void send_question(OpenSurvey &survey, SurveyHeader header, int64_t now_ms);

    const SharedState &shared_;
    const ProcessAddress self_;
    const Send send_;
    std::map<uint64_t, OpenSurvey> open_;
};

} // namespace pgbalancer
