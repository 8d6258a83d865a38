// own_queries.cpp: sends pgbalancer's own queries over a server connection. server_replies.cpp takes their replies.
#include "child/base/worker_state.h"
#include "child/server/server_connection.h"
#include "child/server/statement_replay.h"
#include "common/clock.h"
#include "common/text.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// A SERIALIZABLE READ ONLY DEFERRABLE transaction waits for all serializable writers. pgbalancer's own queries must not
// inherit that mode from a role or a session. Unlike SET TRANSACTION, this form causes no warning in a batch.
constexpr std::string_view kNotDeferrable = "SET transaction_deferrable TO off;";

// Sends Parse, Bind and Execute for the unnamed statement.
void send_unnamed(ServerConnection &server, std::string_view text) {
    std::string parse;
    MessageWriter(parse).begin('P').string("").string(text).u16(0).end();
    server.send_copy(parse);
    send_execute(server, {});
}

// Of the three defaults, the server reports only this one (since PostgreSQL 14).
bool may_be_deferrable(const ServerConnection &server) {
    const std::string *read_only = server.reported()->find("default_transaction_read_only");
    return read_only != nullptr && *read_only == "on";
}

// Whether a query that is sent now takes a snapshot in a transaction of its own, which may be deferrable.
bool may_await_writers(const ServerConnection &server, Purpose purpose) {
    constexpr Purpose kWithSnapshot[] = {Purpose::reading, Purpose::settings,    Purpose::probe,
                                         Purpose::facts,   Purpose::login_right, Purpose::sequence_values,
                                         Purpose::ticket,  Purpose::inspection,  Purpose::check,
                                         Purpose::locks,   Purpose::channels,    Purpose::server_id};
    return may_be_deferrable(server) && std::ranges::count(kWithSnapshot, purpose) > 0 &&
           server.transaction_status() == 'I' && !server.open_batch() && !server.expected().owes(Purpose::client) &&
           !server.expected().owes(Purpose::begin);
}

} // namespace

void ServerConnection::send_internal_query(std::string_view sql, Purpose purpose) {
    std::string message;
    sql.remove_prefix(sql.starts_with('\n') ? 1 : 0); // or the server's log shows an empty first line
    append_query(message, may_await_writers(*this, purpose) ? std::string(kNotDeferrable).append(sql) : sql);
    send_copy(message);
    expect(Reply::query, purpose);
    set_unnamed({}); // a Query destroys the unnamed statement
    begin_own_query(purpose);
}

void ServerConnection::send_catalog_query(std::unique_ptr<CatalogReader> reader) {
    own_result_.begin_catalog(std::move(reader), monotonic_now_us() + 1); // it covers DDL of this very microsecond
    send_internal_query(catalog_query(), Purpose::facts);
}

// DISCARD ALL runs whatever server_reset_query is, because pgbalancer must know the connection's state afterwards.
void ServerConnection::send_reset() {
    if (keeps_locks() && !worker_.config().server_reset_query_always) {
        send_internal_query("CLOSE ALL; UNLISTEN *; DEALLOCATE ALL; DISCARD TEMP; DISCARD SEQUENCES", Purpose::discard);
        reset_before_next_lease();
        return;
    }
    note_lent_locks({});
    constexpr std::string_view kDiscardAll = "DISCARD ALL";
    const std::string &own = worker_.config().server_reset_query;
    if (!own.empty() && !equals_ignoring_case(own, kDiscardAll)) {
        send_internal_query(own, Purpose::cleanup);
    }
    send_internal_query(kDiscardAll, Purpose::discard);
}

void ServerConnection::send_internal_batch(std::span<const PreparedStatementRef> statements, Purpose purpose) {
    if (may_await_writers(*this, purpose)) {
        run_prepared(*this, worker_.own_statement(std::string(kNotDeferrable)), purpose);
    }
    for (const PreparedStatementRef &statement : statements) {
        run_prepared(*this, statement, purpose);
    }
    send_sync();
    expect(Reply::sync, purpose);
    begin_own_query(purpose);
}

void ServerConnection::send_internal_batch(std::span<const std::string> statements, size_t kept, Purpose purpose) {
    for (size_t i = 0; i < statements.size(); i++) {
        if (i == kept) {
            run_prepared(*this, worker_.own_statement(statements[i]), purpose);
            continue;
        }
        send_unnamed(*this, statements[i]);
        for (const Reply reply : {Reply::parse, Reply::bind, Reply::execute}) {
            expect(reply, purpose);
        }
    }
    set_unnamed({.exists = true, .statement = {}});
    send_sync();
    expect(Reply::sync, purpose);
    begin_own_query(purpose);
}

bool ServerConnection::send_sequence_query_ahead(std::span<const PreparedStatementRef> statements,
                                                 SequenceQuery question) {
    const auto is_prepared = [this](const auto &statement) { return this->statements().touch(*statement) != nullptr; };
    if (has_sent_ahead() || may_be_deferrable(*this) || !std::ranges::all_of(statements, is_prepared)) {
        return false;
    }
    for (const PreparedStatementRef &statement : statements) {
        send_execute(*this, statement->server_name());
    }
    send_sync();
    query_ahead_ = std::make_unique<SequenceQuery>(std::move(question));
    return true;
}

void ServerConnection::send_settings_ahead(const std::vector<std::string> &statements) {
    const auto run = [this](std::string_view text) {
        send_unnamed(*this, text);
        settings_ahead_++;
    };
    run(may_be_deferrable(*this) ? "BEGIN NOT DEFERRABLE" : "BEGIN");
    std::ranges::for_each(statements, run);
    run("COMMIT");
    set_unnamed({.exists = true, .statement = {}});
    input_.want(true);
    settings_before_ = settings();
}

void ServerConnection::begin_own_query(Purpose purpose) {
    own_result_.begin(purpose);
    if (state_ == State::idle) { // no session holds the connection, so the query is the pool's
        state_ = State::internal;
        internal_since_ms_ = worker_.now_ms();
        publish_lease();
    }
}

} // namespace pgbalancer
