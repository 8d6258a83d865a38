// position_connection.h: the connection over which one server's WAL position, details and settings are queried.
#pragma once

#include "common/event_loop.h"
#include "health/replication/position_table.h"
#include "health/replication/settings_comparison.h"
#include "pgclient/node_connection.h"
#include "pgclient/optional_functions.h"
#include "shm/node_layout.h"

#include <chrono>
#include <deque>
#include <functional>
#include <libpq-fe.h>
#include <optional>
#include <string>

namespace pgbalancer {

// Parses the rows of the position query into all fields except queried_us. Returns nullopt if they are malformed.
// `refused` are the functions that the query has left out.
std::optional<PositionSample> parse_position(const PGresult &answer, FunctionSet refused = 0);

// PositionConnection is the connection that repeatedly queries one server's WAL position.
//
// At most one query is pending, so a server that does not answer loses only its own samples. A lost connection is
// reopened at most once a second. If the server keeps refusing the login or the query, the interval is ten seconds,
// because the server logs each refusal. Details for monitoring are queried right after a position. The server's
// settings are queried before the first position, and then every second. With Citus, a reload of the server ends the
// connection (see ServerSettings::has_citus()).
//
// The connection has the server's search_path, so its statements must give the schema of each name and operator.
class PositionConnection {
  public:
    class Owner {
      public:
        virtual void on_position(int node, const PositionSample &sample) = 0;
        virtual void on_lsn(int node, const LsnSample &sample) = 0;
        // Called when the connection is lost. Earlier samples may be invalid when the server is back.
        virtual void on_position_lost(int node) = 0;
        virtual void on_details(int node, const NodeDetails &details) = 0;
        virtual void on_settings(int node, ServerSettings settings, int64_t queried_us) = 0;

      protected:
        ~Owner() = default;
    };

    // `node` is the node's index in shared memory. `id` is its number in messages.
    PositionConnection(EventLoop &loop, int node, NodeNumber id, Owner &owner)
        : node_(node), id_(id), owner_(owner),
          connection_(loop, "pgbalancer positions", [this](const auto &failure) { on_failure(failure); }) {
        connection_.keep_search_path();
    }

    // Sets the server to query. With nullopt, no server is queried.
    void configure(std::optional<NodeTarget> target, std::chrono::milliseconds timeout);
    // Sends the query unless one is pending, and connects first if necessary. The answer arrives in on_position().
    void sample_position();
    // Queries only an LsnSample, which costs the server far less. The answer arrives in on_lsn(), unless the
    // server's role or WAL receiver has changed since the last whole sample.
    void sample_lsn();
    bool awaits_lsn() const;
    // Runs a query between two samples, unless the same query is waiting already, or no sample has arrived yet.
    // `on_answer` is not called if the connection is lost.
    void ask(const char *query, NodeConnection::OnResult on_answer);
    FunctionSet refused_functions() const { return refused_.set(); }
    void retry_refused_functions() { refused_.search_soon(); }
    void assume_refusals_of(const PositionConnection &other) { refused_ = other.refused_; }
    // Closes the connection, and calls on_position_lost(). A later sample_position() connects again.
    void close();

  private:
    struct Question {
        const char *query;
        NodeConnection::OnResult on_answer;
    };

    void send_next();
    void check_replay_locks(PositionSample &sample);
    void check_aurora_lag(PositionSample &sample);
    void on_lost();
    void on_failure(const NodeConnection::Failure &failure);
    void prepare();
    void send_query();
    bool search_after_error(const PGresult &answer, std::function<void()> otherwise);
    void search_refused_functions(std::function<void()> if_unchanged);
    void on_position_answer(const PGresult &answer);
    void query_details();
    void on_settings_answer(const PGresult &answer);
    void report_settings(ServerSettings settings);
    void log_error_once(std::string why);

    int node_;
    NodeNumber id_;
    Owner &owner_;
    std::optional<NodeTarget> target_;
    std::chrono::milliseconds timeout_{0};
    std::chrono::nanoseconds began_{0};      // when the current or last login or query began
    std::chrono::nanoseconds opened_{0};     // time of the last connection attempt
    std::chrono::nanoseconds not_before_{0}; // earliest time for the next attempt after repeated refusals
    int64_t queried_us_ = 0;
    std::chrono::nanoseconds details_due_{0};
    std::chrono::nanoseconds aurora_lag_due_{0};
    std::chrono::nanoseconds settings_due_{0};
    std::chrono::nanoseconds searched_{0}; // when an error last caused a search for refused functions
    std::optional<PositionSample> last_;   // the last whole sample on this connection
    std::deque<Question> questions_;
    bool is_asking_ = false;       // the first of questions_ has been sent
    bool position_is_due_ = false; // and a sample waits for its answer
    bool locks_are_refused_ = false;
    RefusedFunctions refused_;
    std::string last_error_; // the last logged error, which is not logged again
    NodeConnection connection_;
};

} // namespace pgbalancer
