// statement.h: what the steps of a statement (statement.cpp) call for the other messages and for the choice of a node.
//
// A message handler that returns `bool` returns false if the message must wait, and then consumes nothing. A handler
// that returns `size_t` returns the number of bytes consumed. `data` begins with the message, and includes what the
// client has sent after it.
#pragma once

#include "child/protocol/wire.h"
#include "child/server/statement_replay.h"
#include "child/session/client_buffer.h"
#include "child/state/prepared_statement.h"
#include "shm/layout.h"

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

class Session;
struct RouteSession;
struct CommandContext;

// Whether a Query or Parse is buffered and classified. A larger one is streamed and assumed to do anything, so it takes
// all tables off the standbys. The limit for a Parse is higher, because only a copy of its text can prepare the
// statement on another connection.
inline bool is_buffered(MessageHeader header) { return header.total() <= (header.type == 'P' ? 16U << 20 : 4U << 20); }

// The result of one step in handling a message.
enum class Step : uint8_t {
    next, // the message still needs the next step
    done,
    wait, // the session must wait; the message is handled again later
};

// Classifies a text by the session's rules for quoting and encoding.
StatementRef classify_for(const Session &session, std::string_view text);
void await_barrier(Session &session);
// Called when the client's transaction has ended, on a server or not.
void end_transaction(Session &session, bool committed);

// -- The extended protocol (batch.cpp).
bool on_parse(Session &session, std::string_view message, std::string_view data);
size_t on_bind(Session &session, MessageHeader header, std::string_view data);
bool on_describe(Session &session, std::string_view message, std::string_view data);
bool on_execute(Session &session, std::string_view message);
bool on_close(Session &session, std::string_view message);
bool has_pipelined_copy_data(const Session &session);
bool on_sync(Session &session, std::string_view message);
bool on_flush(Session &session, std::string_view message);
bool has_only_prepared(const Session &session);
void end_preparing_batch(Session &session);
StatementReplay replay_for(Session &session); // call only during a lease
// If the text was derived from an `original` statement, its literals mean what they mean there.
PreparedStatementRef intern_statement(Session &session, std::string_view text, std::string_view types,
                                      const PreparedStatement *original = nullptr);
void prepare_by_client_names(Session &session, const Classification &what);

// -- Messages that are handled while they arrive (streamed_messages.cpp).
size_t start_streaming(Session &session, MessageHeader header, std::string_view data, bool forward,
                       ClientBuffer::AfterMessage then = ClientBuffer::AfterMessage::nothing);
size_t continue_streaming(Session &session, std::string_view data);
void on_streamed(Session &session);
size_t on_copy_data(Session &session, MessageHeader header, std::string_view data);
bool on_copy_end(Session &session, std::string_view message);
size_t on_function_call(Session &session, MessageHeader header, std::string_view data);
size_t on_large_message(Session &session, MessageHeader header, std::string_view data);
// Called whenever more of a buffered Query or Parse above kLongestRead has arrived.
[[gnu::cold]] void read_long_message(Session &session, MessageHeader header, std::string_view data);
// The end of intern_statement() for a long text. Uses the work of read_long_message().
[[gnu::cold]] PreparedStatementRef intern_long_statement(Session &session, std::string_view text,
                                                         std::string_view types,
                                                         PreparedStatementTable::Context context);

// -- Choosing the node (node_selection.cpp).
RouteSession &route_state_of(Session &session);
bool ensure_server(Session &session);
bool ensure_server_for_batch(Session &session, std::string_view data);
bool route_query(Session &session, const StatementRef &statement, std::string_view text, size_t bytes);
[[gnu::cold]] bool answer_leading_begin(Session &session, const Classification &what, std::string_view text);
void choose_only_node(Session &session);
void keep_route(Session &session);
CommandContext console_context(Session &session);
NodeCountersShm &count_route(Session &session, const StatementRef &statement = {}, std::string_view text = {});
void count_statement_sent(Session &session, const StatementRef &statement, std::string_view text);
std::string route_reason(const Session &session);

} // namespace pgbalancer
