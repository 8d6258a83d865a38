#include "child/server/own_queries.h"
#include "child/base/worker_state.h"
#include "child/server/server_connection.h"
#include "child/server/statement_replay.h"
#include "common/assertion.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// A SERIALIZABLE READ ONLY DEFERRABLE transaction waits for all serializable writers. pgbalancer's own queries must not
// inherit that mode from a role or a session. Unlike SET TRANSACTION, this form causes no warning in a batch.
constexpr std::string_view kNotDeferrable = "SET transaction_deferrable TO off;";

// Of the three defaults, the server reports only this one (since PostgreSQL 14).
bool may_be_deferrable(const ServerConnection &server) {
    const std::string *read_only = server.reported()->find("default_transaction_read_only");
    return read_only != nullptr && *read_only == "on";
}

// Whether a query that is sent now takes a snapshot in a transaction of its own, which may be deferrable.
bool may_await_writers(const ServerConnection &server) {
    return may_be_deferrable(server) && server.transaction_status() == 'I' && !server.open_batch() &&
           !server.expected().owes(Purpose::client) && !server.expected().owes(Purpose::begin);
}

// Sends a statement of a Placement::condition, which stays prepared if that evicts no other statement. Behind a proxy,
// the next transaction may get another server process. Any error closes the connection, so nothing needs to be undone.
void send_in_condition(ServerConnection &server, const PreparedStatementRef &statement) {
    const bool is_prepared = server.statements().touch(*statement) != nullptr;
    if (server.is_behind_proxy() || (!is_prepared && !server.statements().has_room())) {
        send_unnamed(server, statement->text());
        return;
    }
    if (!is_prepared) {
        std::string parse;
        MessageWriter(parse).begin('P').string(statement->server_name()).string(statement->text()).u16(0).end();
        server.send_copy(parse);
        server.statements().add(statement, statement->version());
    }
    send_execute(server, statement->server_name());
}

template <class Visit> void for_each_row(const OwnAnswer &answer, Visit visit) {
    for (FieldReader rows(answer.rows); !rows.rest().empty();) {
        visit(rows.bytes(rows.u32()));
    }
}

Error malformed_row() { return {"the server has sent a malformed row", "XX000"}; }

} // namespace

std::string OwnAnswer::text() const {
    std::string all;
    for_each_row(*this, [&all](std::string_view row) {
        FieldReader fields(row);
        for (uint16_t columns = fields.u16(); columns > 0 && fields.ok(); columns--) {
            all.append(fields.bytes(fields.u32())).push_back(kNextColumn);
        }
    });
    return all;
}

std::string OwnAnswer::value() const {
    std::string_view last;
    for_each_row(*this, [&last](std::string_view row) { last = row; });
    FieldReader fields(last);
    return std::string(fields.u16() > 0 ? fields.bytes(fields.u32()) : "");
}

ProbeResult OwnAnswer::read_probe() {
    ProbeResult found;
    for_each_row(*this, [&](std::string_view row) {
        if (!read_probe_row(row, found) && !error) {
            error = malformed_row();
        }
    });
    return found;
}

bool add_catalog_row(CatalogReader &reader, std::string_view body) {
    FieldReader fields(body);
    int columns = fields.u16();
    CatalogRow row;
    for (std::string_view *column : {&row.kind, &row.object, &row.detail, &row.schema, &row.name, &row.text}) {
        *column = columns-- > 0 ? fields.bytes(fields.u32()) : "";
    }
    if (fields.ok()) {
        reader.add_row(row);
    }
    return fields.ok();
}

void OwnQueries::add_row(std::string_view body) {
    if (!running_.front().on_row) {
        MessageWriter(answer_.rows).u32(static_cast<uint32_t>(body.size())).bytes(body);
    } else if (!running_.front().on_row(body)) {
        answer_.error = malformed_row();
    }
}

void OwnQueries::note_error(const ServerReport &report, std::string_view body) {
    answer_.error = {std::string(report.message), std::string(report.sqlstate)};
    answer_.report = body;
}

void OwnQueries::end() {
    assert_invariant(!running_.empty());
    const Running ended = std::move(running_.front());
    running_.pop();
    OwnAnswer answer = std::move(answer_);
    std::destroy_at(&answer_); // as in Lease::reset()
    std::construct_at(&answer_);
    ended.receiver(answer);
}

void OwnQueries::lose_all() {
    while (!running_.empty()) {
        answer_.is_lost = true;
        answer_.error = answer_.error.value_or(Error{"the server connection was lost", "08006"});
        end();
    }
}

// -- Sending.

void ServerConnection::submit(OwnRequest request, OwnReceiver receiver) {
    assert_invariant(state_ != State::closed && !rest_timer_.pending() && is_submitted(request.purpose));
    own_queries_.add({std::move(receiver), std::move(request.on_row)});
    if (request.placement != OwnRequest::Placement::alone) {
        send_ahead(request);
        return;
    }
    const bool needs_prefix = !request.is_verbatim && may_await_writers(*this);
    if (request.sql) {
        std::string message;
        const std::string_view sql =
            request.sql->substr(request.sql->starts_with('\n') ? 1 : 0); // for the server's log
        append_query(message, needs_prefix ? std::string(kNotDeferrable).append(sql) : sql);
        send_copy(message);
        set_unnamed({}); // a Query destroys the unnamed statement
    } else {
        if (needs_prefix && !request.batch.empty()) {
            run_prepared(*this, worker_.own_statement(kNotDeferrable), request.purpose);
        }
        for (const auto &[prepared, text, parameter] : request.batch) {
            prepared ? run_prepared(*this, prepared, request.purpose)
                     : run_unnamed(*this, text, request.purpose, parameter);
        }
        send_sync();
    }
    expect_own(request.sql ? Reply::query : Reply::sync, request.purpose);
    out_.flush();
}

void ServerConnection::expect_own(Reply reply, Purpose purpose) {
    expect(reply, purpose);
    if (state_ == State::idle) { // no session holds the connection, so the request is the pool's
        state_ = State::internal;
        internal_since_ms_ = worker_.now_ms();
        publish_lease();
    }
}

void ServerConnection::rest(Purpose purpose, OwnReceiver receiver, std::chrono::milliseconds time) {
    assert_invariant(quiet());
    own_queries_.add({std::move(receiver)});
    expect_own(Reply::sync, purpose);
    rest_timer_.arm<&ServerConnection::end_rest>(worker_.loop(), time, this);
}

void ServerConnection::end_rest() {
    const char status = transaction_status();
    if (ahead_ != 0) {
        rest_timer_.arm<&ServerConnection::end_rest>(worker_.loop(), kRestTime, this);
    } else if (accept(end_batch({&status, 1}, nullptr))) {
        own_queries_.end();
    }
}

// -- Batches ahead of a session's first message.

bool ServerConnection::can_send_ahead(const std::vector<OwnRequest::Statement> &batch) {
    const auto is_prepared = [this](const auto &one) { return statements().touch(*one.prepared) != nullptr; };
    return ahead_ == 0 && !may_be_deferrable(*this) && std::ranges::all_of(batch, is_prepared);
}

void ServerConnection::send_ahead(const OwnRequest &request) {
    assert_invariant(quiet() && conditions_ == 0);
    ahead_++;
    if (request.placement == OwnRequest::Placement::ahead) {
        for (const auto &[prepared, text, parameter] : request.batch) {
            prepared ? send_execute(*this, prepared->server_name()) : send_unnamed(*this, text, parameter);
        }
        send_sync();
        return;
    }
    conditions_ = static_cast<uint32_t>(request.batch.size()) + 2;
    input_.want(true);
    send_in_condition(*this, worker_.own_statement(may_be_deferrable(*this) ? "BEGIN NOT DEFERRABLE" : "BEGIN"));
    for (const auto &[prepared, text, parameter] : request.batch) {
        prepared ? send_in_condition(*this, prepared) : send_unnamed(*this, text, parameter);
    }
    send_in_condition(*this, worker_.own_statement("COMMIT"));
}

// Returns false if the message is not a reply to such a batch. The caller then handles it as usual.
bool ServerConnection::take_reply_ahead(char type, std::string_view body) {
    const bool is_condition = ahead_ == 1 && conditions_ != 0; // a condition is the last batch ahead
    const std::string_view replies = is_condition ? "12DCNE" : "12DCNEZ";
    if (!replies.contains(type) || (type == 'E' && read_report(body).fatal())) {
        return false;
    }
    if (type == 'D' && !is_condition) {
        own_queries_.add_row(body);
    } else if (type == 'Z' || (type == 'C' && is_condition && --conditions_ == 0)) {
        ahead_--;
        own_queries_.end();
    } else if (type == 'E' && !is_condition) {
        note_own_error(read_report(body), body);
    } else if (type == 'E' && read_report(body).sqlstate == "57014") {
        give_up(); // a cancel request must not end the session
    } else if (type == 'E' && read_report(body).sqlstate == "26000") {
        has_failed_condition_ = true;
        give_up(); // a function has deallocated statements; the session goes on with another connection
    } else if (type == 'E') {
        has_failed_condition_ = true;
        note_own_error(read_report(body), body);
        own_queries_.end();
        close(); // the server is in a failed transaction, and skips messages
    }
    return true;
}

void ServerConnection::note_own_error(const ServerReport &report, std::string_view body) {
    own_queries_.note_error(report, body);
    if (report.sqlstate == "26000") {
        mark_stale(); // a function has deallocated statements
    }
}

} // namespace pgbalancer
