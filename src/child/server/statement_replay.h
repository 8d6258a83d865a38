// statement_replay.h: StatementReplay makes a client's prepared statements available on its leased server connection.
//
// A statement is prepared on first use under a name chosen by pgbalancer, so that sessions can share it. It is closed
// when other statements need the room. A statement that SQL refers to is prepared under the client's own name. To
// refuse a message, pgbalancer makes the server fail at that position and replaces the error with its own.
// A StatementReplay object lives for one client message. It sends messages and queues their replies, but never waits.
#pragma once

#include "child/protocol/pipeline.h"
#include "child/state/prepared_statement.h"
#include "sql/classification.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

class ServerConnection;

// Makes the server fail at this position and skip the rest of the batch. The client receives the given error.
void force_error(ServerConnection &server, std::string_view sqlstate, std::string_view message,
                 std::string_view detail = {}, std::string_view hint = {});

// True if the server evaluates the statement's literals at Parse. It does not for COMMIT, SET or most DDL.
bool is_analyzed(const Classification &what);
// Whether DDL can change the statement's parameters or columns.
bool depends_on_catalog(const PreparedStatement &statement);

// Sends Bind and Execute for a statement without parameters, using the unnamed portal.
void send_execute(ServerConnection &server, std::string_view name, std::optional<std::string_view> parameter = {});
// Both send Parse, Bind and Execute for the unnamed statement. The second also expects their replies.
void send_unnamed(ServerConnection &server, std::string_view text, std::optional<std::string_view> parameter = {});
void run_unnamed(ServerConnection &server, std::string_view text, Purpose purpose,
                 std::optional<std::string_view> parameter = {});
// Runs a statement of pgbalancer's own, without a Sync. It is prepared first if the connection lacks it, and is kept
// among the clients' statements there.
void run_prepared(ServerConnection &server, const PreparedStatementRef &statement, Purpose purpose);

class StatementReplay {
  public:
    StatementReplay(ServerConnection &server, ClientStatements &client, LeaseStatements &here)
        : server_(server), client_(client), here_(here) {}

    // Returns the client's statement with this name, or null if there is none. Sets `wait` and returns null if the
    // result depends on an earlier batch that has not been answered yet.
    ClientStatement *find(std::string_view name, bool &wait);

    // -- Forwarding the client's Parse and Close messages.
    enum class Parsed : uint8_t {
        sent,
        refused,      // the name is taken, and the client gets an error
        waits,        // not sent: an earlier batch must be answered first
        pins_session, // sent; the statement exists only on this server connection
    };
    Parsed parse(std::string_view name, const PreparedStatementRef &statement, std::string_view message) {
        return name.empty() ? parse_unnamed(statement, message) : parse_named(name, statement, message);
    }
    // Asks the server to describe a statement that it has just parsed, unless the shape is known. PostgreSQL fixes the
    // parameter and result types at Parse, and drivers rely on that even if they never describe the statement.
    void record_shape(std::string_view name);
    // `exists` says whether find() has found the statement.
    void close(std::string_view name, bool exists, std::string_view message);

    // -- Work needed before a client's message is forwarded.
    enum class Ready : uint8_t {
        yes,
        comparing, // the message must wait while the result type here is compared with the one the client knows
        refused,   // the result type has changed, and the client gets an error
    };
    Ready prepare(std::string_view name, ClientStatement &known);
    // Called for a name that the client has not prepared. Keeps the client from using another session's statement or
    // one of pgbalancer's. Returns true if the message was refused.
    bool hide(std::string_view name);
    // Refuses a Bind with the wrong number of parameters in a failed transaction, and returns true if it did. Nothing
    // can be prepared there, but PostgreSQL would report this error first. `values` is the Bind after its two names.
    bool refuse_parameters(std::string_view name, const PreparedStatement &statement, std::string_view values,
                           const LexRules &rules);
    // Records that the next Query or Close drops the unnamed statement. Returns the note to pass to expect().
    uint32_t drop_unnamed();
    // Closes the unnamed portal of pgbalancer's BEGIN, before the client uses that portal without having bound it.
    void drop_begin_portal();

    // SQL such as EXECUTE and DEALLOCATE uses the client's statement names. materialise() prepares those on the server.
    struct Made {
        bool any = false; // messages may have been sent; if one fails, the server skips everything up to a Sync
        bool pins_session = false; // the statements exist only on this server connection
    };
    Made materialise(const Classification &what);

  private:
    Parsed parse_unnamed(const PreparedStatementRef &statement, std::string_view message);
    Parsed parse_named(std::string_view name, const PreparedStatementRef &statement, std::string_view message);
    Ready make_ready(std::string_view name, const ClientStatement &known, LeaseStatements::Need need,
                     LeaseStatements::OnServer there);
    bool separate(ClientStatement &known);
    bool is_undecided(const PreparedStatement &statement) const;

    ServerConnection &server_;
    ClientStatements &client_;
    LeaseStatements &here_;
};

// Sends Close for each statement that is prepared under a name of pgbalancer's. Sends no Sync.
void close_shared_statements(ServerConnection &server);

} // namespace pgbalancer
