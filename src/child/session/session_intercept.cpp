// session_intercept.cpp: statements that are about other clients of pgbalancer.
//
// The server does not know those clients. session_signals.cpp and session_database_use.cpp implement the statements.
// This file has what both need: waiting, asking the server whether the user has the privilege, and answering in the
// server's place. Step::next means that the statement goes to the server like any other.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/lone_statement.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/saved_numbers.h"
#include "sql/about_clients.h"

namespace pgbalancer {

Session::Step Session::intercept_query(std::string_view text) {
    LoneStatement lone;
    lone.text = text;
    return intercept(lone);
}

Session::Step Session::intercept_batch(const PreparedStatementRef &statement, std::string_view data, size_t &taken) {
    LoneStatement lone;
    lone.text = statement->text();
    lone.types = statement->types();
    const LoneStatement::Read read = lone.read_batch(data);
    if (read != LoneStatement::Read::whole) {
        return read == LoneStatement::Read::incomplete && !intake_.is_cut() ? Step::wait : Step::next;
    }
    const bool parses = lone.messages.starts_with('P');
    if (parses && statements_.find_named(lone.name) != nullptr) {
        return Step::next; // the statement name is in use, so the Parse fails in the usual way
    }
    const Step step = intercept(lone);
    if (step == Step::done) {
        if (parses) {
            statements_.define({lone.name, statement});
        }
        taken = lone.bytes;
    }
    return step;
}

Session::Step Session::intercept(const LoneStatement &lone) {
    Step step = Step::next;
    if (!virtual_.failed() && !destination_.is_read() && !destination_.is_chosen()) {
        if (const auto signal = read_backend_signal(lone.text)) {
            step = intercept_signal(lone, *signal);
        } else if (const auto command = read_database_command(lone.text)) {
            step = intercept_database_command(lone, *command);
        }
    }
    if (step != Step::wait) {
        interception_.reset();
    }
    return step;
}

// Returns the state saved for this statement, or a new state if the statement is handled for the first time.
Interception &Session::interception_of(const LoneStatement &lone) {
    const std::hash<std::string_view> hash;
    const uint64_t subject = hash(lone.text) ^ hash(lone.parameter.value_or(""));
    if (!interception_ || interception_->subject != subject) {
        interception_ = std::make_unique<Interception>();
        interception_->subject = subject;
        interception_->since_ms = worker_.now_ms();
    }
    return *interception_;
}

// Returns nullopt if all earlier messages are answered and pgbalancer may answer the statement. Otherwise returns the
// step to take instead. `column` is as in answer_lone().
std::optional<Session::Step> Session::hinders_answer(const LoneStatement &lone, std::string_view column) {
    if (awaits_answers()) {
        return Step::wait;
    }
    if (const std::optional<Error> failure = interception_of(lone).failure) {
        return answer_lone(lone, column, &*failure);
    }
    if (lease_.exchange.take_cancel()) {
        const Error cancelled{"canceling statement due to user request", "57014"};
        return answer_lone(lone, column, &cancelled);
    }
    if (server_ == nullptr) {
        return std::nullopt;
    }
    // Outside a transaction block the check would commit what has been run since the last Sync.
    const bool would_commit = server_->open_batch() && server_->transaction_status() == 'I' &&
                              lease_.footprint.sent() != 0 &&
                              !lease_.footprint.has_sent(sent_kind(StatementKind::begin));
    return would_commit || server_answers_own() ? std::optional(Step::next) : std::nullopt;
}

// Runs `sql`, which returns one row of booleans. The statement is handled again when the Interception has the result.
Session::Step Session::check_at_server(const std::string &sql) {
    if (ensure_server()) {
        server_->send_internal_query(sql, Purpose::check);
        worker_.to_servers().flush();
        intake_.await(Wait::exchange);
    }
    return Step::wait;
}

void Session::on_check(const std::string *answer, const Error &error) {
    if (interception_ && answer != nullptr) {
        std::erase(interception_->checked.emplace(*answer), kNextColumn);
    } else if (interception_) {
        interception_->failure = error;
    }
    resume(Wait::exchange);
}

Session::Step Session::pause(std::chrono::milliseconds time) {
    interception_->timer.arm<&Session::end_pause>(worker_.loop(), time, this);
    intake_.await(Wait::exchange);
    return Step::wait;
}

void Session::end_pause() {
    // If replies are pending, the server connection was replaced during the pause. Its answer resumes the session.
    if (server_ == nullptr || server_->expected().empty()) {
        resume(Wait::exchange);
    }
}

// Answers the statement with true in `column`, or with `error`. `column` is empty for a statement without rows.
Session::Step Session::answer_lone(const LoneStatement &lone, std::string_view column, const Error *error,
                                   std::string_view detail) {
    std::string out;
    lone.append_preamble(out, column);
    if (error == nullptr) {
        lone.append_true(out);
    }
    if (lone.is_query) {
        statements_.remove({});
    }
    if (server_ == nullptr) {
        if (error != nullptr) {
            bump(worker_.counters().errors);
            append_error(out, "ERROR", error->sqlstate, error->message, detail);
            virtual_.note_failure();
            discarding_ = !lone.is_query;
        }
        if (lone.is_query) {
            end_answer(out, virtual_.status());
        }
        reply(out);
        return Step::done;
    }
    // The server's ReadyForQuery ends the answer, so the server must know of the transaction and of its failure.
    reply(out);
    open_deferred_transaction();
    if (error != nullptr) {
        force_error(*server_, error->sqlstate, error->message, detail);
    }
    if (lone.is_query) {
        server_->send_sync();
        server_->expect(Reply::sync);
    }
    return Step::done;
}

} // namespace pgbalancer
