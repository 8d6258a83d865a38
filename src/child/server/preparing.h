// preparing.h: a client's prepared statements on the server connection that it has leased.
//
// They are prepared there under names of ours when they are used, so that sessions share them, and closed when others
// need the room. What SQL is to find is prepared under the client's own name. What the client is to be refused is
// refused by the server, at its place in the order: it is made to fail there, and the client is told why in our words.
// Made for one message: it sends, and notes what to expect, but waits for nothing.
#pragma once

#include "child/protocol/expectation.h"
#include "child/state/client_statements.h"
#include "child/state/statements_here.h"
#include "sql/classification.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

class ServerConnection;

// The server fails here, so that it skips what it would skip.
void force_error(ServerConnection &server, std::string_view sqlstate, std::string_view message,
                 std::string_view detail = {}, std::string_view hint = {});

// Bind and Execute of a statement without parameters, through the unnamed portal.
void send_execute(ServerConnection &server, std::string_view name);
// Runs a statement of pgbalancer's own, without a Sync. It is prepared first if the connection lacks it, and is kept
// among the clients' statements there.
void run_prepared(ServerConnection &server, const PreparedStatementRef &statement, Purpose purpose);

class Preparing {
  public:
    Preparing(ServerConnection &server, ClientStatements &client, StatementsHere &here)
        : server_(server), client_(client), here_(here) {}

    // The client's statement of this name; null if there is none. `wait`: that depends on an earlier batch which has
    // not been answered yet.
    ClientStatement *find(std::string_view name, bool &wait);

    // -- The client's messages about a statement, to be sent on.
    enum class Parsed : uint8_t {
        sent,
        waits,   // as in find()
        to_stay, // it exists on this server connection only
    };
    Parsed parse(std::string_view name, const PreparedStatementRef &statement, std::string_view message) {
        return name.empty() ? parse_unnamed(statement, message) : parse_named(name, statement, message);
    }
    // `exists`: find() has found it.
    void close(std::string_view name, bool exists, std::string_view message);

    // -- Before the client's message.
    enum class Ready : uint8_t {
        yes,
        comparing, // what the client was shown with what it returns here: the message has to wait
        refused,   // that is not the same
    };
    Ready prepare(std::string_view name, const ClientStatement &known);
    // The client has no statement of this name: it must not meet another session's, nor one of ours. True: it is
    // refused.
    bool hide(std::string_view name);
    // In a failed transaction nothing can be prepared any more, and PostgreSQL would say first that the number of
    // values is wrong. `values`: what follows the names in a Bind. True: it has said so.
    bool refuse_parameters(std::string_view name, const PreparedStatement &statement, std::string_view values,
                           const LexRules &rules);
    // By a Query or Close, which is to be expected with what is returned.
    uint32_t drop_unnamed();
    // It is about to use the unnamed portal and has not bound one: it must not meet that of our BEGIN.
    void drop_begin_portal();

    // EXECUTE and DEALLOCATE mean statements by the client's names, which exist on no server: they are made to.
    struct Made {
        bool any = false;     // should that fail, the server skips whatever is there up to a Sync
        bool to_stay = false; // they exist on this server connection only
    };
    Made materialise(const Classification &what);

  private:
    Parsed parse_unnamed(const PreparedStatementRef &statement, std::string_view message);
    Parsed parse_named(std::string_view name, const PreparedStatementRef &statement, std::string_view message);
    Ready make_ready(std::string_view name, const ClientStatement &known, StatementsHere::Need need,
                     StatementsHere::There there);
    bool is_undecided(const PreparedStatement &statement) const;

    ServerConnection &server_;
    ClientStatements &client_;
    StatementsHere &here_;
};

} // namespace pgbalancer
