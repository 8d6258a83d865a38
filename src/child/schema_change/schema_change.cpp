#include "child/schema_change/schema_change.h"

#include "child/server/statement_replay.h"
#include "child/session/serving_worker.h"
#include "common/text.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <fmt/core.h>
#include <optional>
#include <utility>

namespace pgbalancer {

namespace {

// How often a waiting schema change asks for its blockers, and looks for a cancel request or a disconnect.
constexpr std::chrono::milliseconds kPollInterval{50};

// Returns the size of the request that `data` begins with: a Query, or a Bind whose batch runs nothing else. Returns 0
// for another batch, and nullopt if more input must arrive first.
std::optional<size_t> size_of_request(const Session &session, std::string_view data) {
    if (data.front() == 'Q') {
        return read_header(data.data()).total();
    }
    BatchReader reader(data);
    bool has_run = false;
    for (char last = 0;; last = reader.type()) {
        const BatchReader::Step step = reader.next();
        // After a Flush, the client may wait for answers before it sends the rest.
        if (step == BatchReader::Step::incomplete && !session.buffer.is_cut() && last != 'H') {
            return std::nullopt;
        }
        const std::string_view allowed = last == 0 ? "B" : has_run ? "CHS" : "DE";
        if (step != BatchReader::Step::message || !allowed.contains(reader.type())) {
            return 0;
        }
        const std::string_view portal = until_nul(data.substr(kHeaderBytes));
        if (reader.type() == 'S' || (reader.type() == 'E' && until_nul(reader.body()) != portal)) {
            return reader.type() == 'S' ? reader.bytes() : 0;
        }
        has_run |= reader.type() == 'E';
    }
}

// Returns the SQL of the Query or Bind that `request` begins with.
std::string_view text_of_request(Session &session, std::string_view request) {
    std::string_view body = request.substr(kHeaderBytes);
    if (request.front() == 'Q') {
        return until_nul(body);
    }
    take_until(body, '\0'); // the portal
    const ClientStatement *named = session.statements.find(until_nul(body));
    return named != nullptr && named->statement ? named->statement->text() : std::string_view();
}

// Whether a Sync of pgbalancer's own would commit nothing, and no error stands. All of the client's messages that were
// sent must have been answered.
bool is_between_statements(const Session &session) {
    const ServerConnection &server = *session.server();
    const Traces &traces = session.this_lease.traces;
    if (server.copying_in() || traces.failed() || server.transaction_status() == 'E') {
        return false;
    }
    return !traces.has_sent(server.transaction_status() == 'T' ? kSentEnds
                                                               : ~(kSentTraces | sent_kind(StatementKind::begin)));
}

bool is_in_block(const Session &session) {
    return session.server()->transaction_status() == 'T' ||
           session.this_lease.traces.has_sent(sent_kind(StatementKind::begin));
}

// Whether the text names only temporary relations that the session has created. No other session can lock these.
bool changes_only_temporary(const Session &session, const Classification &what) {
    const PendingWork *pending = session.this_lease.pending.get();
    const auto is_own = [&](const std::string &name) {
        return pending != nullptr && pending->temporary_tables.has(name, session.database().facts, false);
    };
    return what.ddl_scope == DdlScope::none && !what.uses_unnamed_tables && std::ranges::all_of(what.altered, is_own) &&
           std::ranges::all_of(what.dropped, is_own) && std::ranges::all_of(what.relations, is_own);
}

// Whether the transaction's last attempt has locked all of the statement's relations. Either other sessions wait for
// that lock already, or none can use these relations.
bool changes_only_locked(const Session &session, const Classification &what) {
    const PendingWork *pending = session.this_lease.pending.get();
    return pending != nullptr && what.linked.size() == 1 && what.linked == pending->locked_relations;
}

// Whether the context of a lock timeout names a function. Since PostgreSQL 19, its first line names the lock.
bool is_in_code(const ServerReport &timeout, const ServerConnection &server) {
    constexpr int kFirstVersionThatNamesLock = 19;
    return server.major_version() >= kFirstVersionThatNamesLock ? timeout.context.find('\n') != std::string_view::npos
                                                                : !timeout.context.empty();
}

std::string list_of(const std::vector<Blocker> &blockers) {
    constexpr size_t kMaxListed = 8;
    std::string text;
    for (size_t i = 0; i < std::min(blockers.size(), kMaxListed); i++) {
        text += i == 0 ? "" : ", ";
        text += blockers[i].pid == 0 ? "a prepared transaction" : fmt::format("process {}", blockers[i].pid);
    }
    return blockers.empty()               ? "another transaction"
           : blockers.size() > kMaxListed ? fmt::format("{} and {} more", text, blockers.size() - kMaxListed)
                                          : text;
}

} // namespace

// -- The worker's schema changes.

Step SchemaChanges::before_sending(Session &session, const Classification &what, std::string_view data) {
    if (SchemaChange *change = find(session)) {
        return change->on_statement(session);
    }
    const PoolSettings limits = limits_of(session);
    if (session.worker.config().schema_change_wait.count() == 0 || session.this_lease.waits_in_queue ||
        limits.query_timeout.count() != 0 || limits.transaction_timeout.count() != 0 || session.node_choice.is_read() ||
        !session.worker.pools().is_on_primary(*session.server()) || session.statements.unnamed().has_client_name ||
        changes_only_temporary(session, what) || new_relations_.are_all_new(session, what)) {
        return Step::next;
    }
    const std::optional<size_t> size = size_of_request(session, data);
    if (size == 0) {
        return Step::next;
    }
    if (!size || (session.server()->expected().owes(Purpose::client) && awaits_answers(session))) {
        return Step::wait;
    }
    // Since PostgreSQL 17, a transaction may use a value that it adds to its own new enum, but not under a savepoint.
    const bool in_block = is_in_block(session);
    if (!is_between_statements(session) || (in_block && what.defines_enum)) {
        return Step::next;
    }
    // With this option, TimescaleDB commits within CREATE INDEX, so a timeout would leave an invalid index.
    const std::string_view text = text_of_request(session, data);
    if (mentions(text, "transaction_per_chunk") || (in_block && changes_only_locked(session, what))) {
        return Step::next;
    }
    session.this_lease.make_pending().locked_relations = in_block ? what.linked : std::vector<std::string>();
    running_.push_back(
        std::make_unique<SchemaChange>(session, what.repeatable_statements, data.substr(0, *size), text));
    return running_.back()->on_statement(session);
}

SchemaChange *SchemaChanges::find(const Session &session) const {
    const auto found =
        std::ranges::find(running_, session.identity(), [](const auto &change) { return change->session_.identity; });
    return found != running_.end() ? found->get() : nullptr;
}

// A request for a running attempt is noted too, because the attempt may time out before the server gets the request.
bool SchemaChanges::cancel(Session &session) {
    SchemaChange *change = find(session);
    if (change == nullptr) {
        return false;
    }
    change->is_cancelled_ = true;
    return change->stage_ != SchemaChange::Stage::running;
}

bool SchemaChanges::will_continue(const Session &session) const {
    const SchemaChange *change = find(session);
    return change != nullptr && (change->timer_.pending() || (change->server_ != nullptr && !change->server_->quiet()));
}

void SchemaChanges::forget(const Session &session) {
    if (SchemaChange *change = find(session)) {
        change->finish();
    }
}

// -- The steps of an attempt.

SchemaChange::SchemaChange(Session &session, size_t repeatable_statements, std::string_view request,
                           std::string_view text)
    : worker_(session.worker), session_(session.id()), request_(request), text_(text),
      repeatable_statements_(repeatable_statements), watch_(worker_.pools(), [this] { on_lock_answer(); }) {
    view_.first_length = view_.length = attempt_.length = worker_.config().schema_change_wait;
}

// Called whenever the session is about to send the statement.
Step SchemaChange::on_statement(Session &session) {
    if (stage_ == Stage::running) {
        session.this_lease.barrier = true; // the client's next request must not run before the outcome is known
        return Step::next;
    }
    server_ = session.server();
    server_->holder = this;
    timer_.disarm();
    is_cancelled_ |= session.this_lease.own_query.take_cancel() || server_->cancel_again_ms() != 0;
    server_->set_cancel_again(0);
    session.await(Wait::schema_change);
    if (server_->quiet()) {
        begin_attempt(session, server_->transaction_status() == 'T');
    } else if (is_in_block(session)) { // a deferred BEGIN or a Parse has been sent; if that fails, so does SAVEPOINT
        server_->submit({.is_verbatim = true}, [](OwnAnswer &) {});
        begin_attempt(session, true);
    } else { // the client's Parse has been sent
        submit(Stage::syncing, {});
    }
    return Step::wait;
}

void SchemaChange::submit(Stage next, OwnRequest request) {
    stage_ = next;
    request.is_verbatim = true;
    server_->submit(std::move(request), for_session(*server_, [](Session &session, OwnAnswer &answer) {
                        if (SchemaChange *change = schema_change_on(*session.server())) {
                            change->on_own_query(session, answer);
                        }
                    }));
}

void SchemaChange::on_own_query(Session &session, const OwnAnswer &answer) {
    const std::optional<Error> &error = answer.error;
    const bool was_hit = error && error->sqlstate == "57014"; // by pg_cancel_backend()
    const bool is_sleep = stage_ == Stage::waiting || stage_ == Stage::waking;
    is_cancelled_ |= was_hit;
    if (was_hit && stage_ == Stage::ending && session.this_lease.own_query.held_ready() == 'T') {
        // The savepoint has failed, and the statement with it.
        append_error(held_, "ERROR", error->sqlstate, error->message);
        session.this_lease.own_query.hold('E');
    }
    if (was_hit && (stage_ == Stage::ending || stage_ == Stage::stepping_back || stage_ == Stage::leaving)) {
        send(stage_,
             end_attempt_query(in_block_, stage_ == Stage::ending ? AttemptEnd::fail : AttemptEnd::undo, settings_));
        return;
    }
    const bool may_fail = stage_ == Stage::beginning || stage_ == Stage::examining || (is_sleep && is_cancelled_) ||
                          (stage_ == Stage::ending && session.this_lease.own_query.held_ready() == 'E');
    if (error && !may_fail) {
        server_->give_up(); // the connection may still have the savepoint or the attempt's settings
        return;
    }
    const bool follows_sync = stage_ == Stage::syncing || (stage_ == Stage::beginning && timed_out_ms_ == 0);
    if (follows_sync && session.this_lease.traces.failed()) {
        skip_statement(session); // the client has the error of its deferred BEGIN or its Parse
        return;
    }
    switch (stage_) {
    case Stage::syncing: begin_attempt(session, server_->transaction_status() == 'T'); break;
    case Stage::beginning: on_attempt_begun(session, error ? "" : answer.text()); break;
    case Stage::examining: run_or_undo(session, !error && !answer.text().empty()); break;
    case Stage::ending: pass_answer(session); break;
    case Stage::stepping_back: step_back(session); break;
    case Stage::leaving: leave(session); break;
    case Stage::waiting:
    case Stage::waking: consider_next_attempt(session); break;
    case Stage::due:
    case Stage::running: break;
    }
}

AttemptPlace SchemaChange::place(const Session &session) const {
    const Traces &traces = session.this_lease.traces;
    return {.length = attempt_.length,
            .in_block = in_block_,
            .may_have_transaction_lock = traces.may_have_transaction_lock(),
            .has_set_timeout = server_->settings()->find("lock_timeout") != nullptr,
            .may_have_set_timeout = traces.ever_had(kSetsSetting),
            .has_several_statements = repeatable_statements_ > 1,
            .text = text_};
}

void SchemaChange::ask(const Session &session, Stage next, const AttemptQuery &query) {
    // Later attempts differ in their lengths. A stale connection may have lost its prepared statements.
    if (timed_out_ms_ != 0 || server_->stale() || session.pool()->is_behind_pooler()) {
        send(next, query.text());
        return;
    }
    OwnRequest request;
    for (const std::string &text : query.statements) {
        request.batch.push_back({.text = text});
    }
    request.batch[query.check].prepared = worker_.own_statement(query.statements[query.check]);
    submit(next, std::move(request));
}

void SchemaChange::begin_attempt(const Session &session, bool in_block) {
    in_block_ = in_block;
    ask(session, Stage::beginning, begin_attempt_query(place(session)));
}

void SchemaChange::on_attempt_begun(Session &session, std::string_view answer) {
    const std::optional<AttemptSettings> found = read_attempt_settings(answer);
    settings_ = found.value_or(AttemptSettings{});
    if (!found && !in_block_) {
        leave(session);
    } else if (settings_.has_stored_code || settings_.has_locks) {
        ask(session, Stage::examining, examination_query(place(session), settings_));
    } else {
        run_or_undo(session, found.has_value());
    }
}

void SchemaChange::run_or_undo(Session &session, bool may_run) {
    if (may_run && !is_cancelled_) {
        run(session);
    } else {
        send(Stage::leaving, end_attempt_query(in_block_, AttemptEnd::undo, settings_));
    }
}

// Lets the session send the statement. Most statements have ended before the timer asks for their blockers.
void SchemaChange::run(Session &session) {
    stage_ = Stage::running;
    holds_replies_ = true;
    has_timed_out_ = false;
    completed_ = 0;
    attempt_began_ms_ = worker_.turn_ms();
    const std::string_view text =
        request_.front() == 'Q' ? until_nul(std::string_view(request_).substr(kHeaderBytes)) : "";
    if (const size_t end = end_of_statements(text, repeatable_statements_, session.settings.lex_rules()); end != 0) {
        extended_query_.clear();
        append_query(extended_query_, fmt::format("{}{};{}", text.substr(0, end),
                                                  restore_statement(in_block_, settings_), text.substr(end)));
    }
    if (attempt_.length.count() != 0) {
        const std::chrono::milliseconds before_end = view_.first_length * 2 / 5;
        timer_.arm<&SchemaChange::on_timer>(worker_.loop(), attempt_.length - before_end, this);
        if (timed_out_ms_ != 0) { // take the connection for the question now, before waiting readers have them all
            watch_.ask_for_blockers(*session.pool(), server_->server_pid(), view_.first_length - before_end);
        }
    }
    session.resume(Wait::schema_change);
}

// Lets the session send the statement as any other, which waits for its locks as on a direct connection.
void SchemaChange::leave(Session &session) {
    if (!fail_if_cancelled(session)) {
        finish();
        session.this_lease.waits_in_queue = true;
        session.resume(Wait::schema_change);
    }
}

// Most first attempts succeed, so their end need not wait for the statement's answer. If the statement times out or
// fails its block, the answer to this query is ignored, and the right end follows.
void SchemaChange::on_sent() {
    has_sent_end_ = stage_ == Stage::running && timed_out_ms_ == 0 && extended_query_.empty();
    if (has_sent_end_) {
        const std::string sql = end_attempt_query(in_block_, AttemptEnd::keep, settings_);
        server_->submit({.sql = sql, .is_verbatim = true},
                        for_session(*server_, [](Session &session, OwnAnswer &answer) {
                            SchemaChange *change = schema_change_on(*session.server());
                            if (change != nullptr && std::exchange(change->has_sent_end_, false)) {
                                change->on_own_query(session, answer);
                            }
                        }));
    }
}

// -- The statement's replies.

// Returns false if the caller must pass the message on. The client sees nothing of what query() has added.
bool SchemaChange::hold(std::string_view message) {
    Session &session = *session_of(*server_);
    if (message.front() == 'C' && completed_++ == repeatable_statements_) {
        release_held(session);
    } else if (holds_replies_) {
        held_ += message;
    } else if (completed_ > repeatable_statements_ && message.front() == 'E') {
        session.reply(with_earlier_position(message, extended_query_.size() - request_.size()));
    } else {
        return false;
    }
    return true;
}

void SchemaChange::release_held(Session &session) {
    holds_replies_ = false;
    if (!held_.empty()) {
        session.reply(std::exchange(held_, {}));
    }
}

// NOWAIT and RAISE can report 55P03 too, but from other routines.
bool SchemaChange::withholds(const ServerReport &report) {
    if (holds_replies_ && attempt_.length.count() != 0 && report.sqlstate == "55P03" &&
        report.routine == "ProcessInterrupts") {
        has_timed_out_ = true;
        view_.timed_out_in_code = is_in_code(report, *server_);
        held_.clear();
        return true;
    }
    if (Session *session = session_of(*server_)) {
        release_held(*session);
    }
    return false;
}

void SchemaChange::on_ready(Session &session) {
    timer_.disarm();
    const char status = server_->transaction_status();
    has_sent_end_ &= !has_timed_out_ && status != 'E';
    if (!has_timed_out_) {
        session.this_lease.own_query.hold(status);
        stage_ = Stage::ending;
        if (!has_sent_end_) {
            send(stage_, end_attempt_query(in_block_, status == 'E' ? AttemptEnd::fail : AttemptEnd::keep, settings_));
        }
        return;
    }
    holds_replies_ = false;
    held_.clear();
    timed_out_ms_ = worker_.turn_ms();
    view_.deadlock_timeout = settings_.deadlock_timeout;
    session.await(Wait::schema_change);
    session.buffer.statement_ended();
    session.buffer.forget_classified();
    session.buffer.put_back(request_);
    send(Stage::stepping_back, end_attempt_query(in_block_, AttemptEnd::undo, settings_));
}

void SchemaChange::pass_answer(Session &session) {
    release_held(session);
    finish();
    const char status = session.this_lease.own_query.release();
    if (session.on_ready(status)) {
        std::string ready;
        append_ready(ready, status);
        session.reply(ready);
    }
}

// Outside a block, the attempt ends like a transaction that has failed, but the client gets no ReadyForQuery.
void SchemaChange::step_back(Session &session) {
    stage_ = Stage::waiting;
    timer_.arm<&SchemaChange::on_timer>(worker_.loop(), std::chrono::milliseconds(0), this);
    if (in_block_) {
        return;
    }
    session.this_lease.traces.note_error();
    if (!session.relay('I')) {
        (void)session.this_lease.own_query.release();
        session.this_lease.own_query.set_goal(OwnQuery::Goal::unpin); // the lease ends after the probe
    }
}

void SchemaChange::on_detach(Session &session) {
    if (stage_ == Stage::waiting && session.is_open() && server_->state() != ServerConnection::State::closed) {
        std::exchange(server_, nullptr)->holder = nullptr;
        return;
    }
    if (stage_ == Stage::running && !in_block_) {
        server_->mark_stale(); // the connection has the attempt's settings
    }
    if (session.is_open()) {
        release_held(session);
    }
    session.end_wait(Wait::schema_change);
    finish();
}

// -- Between attempts.

void SchemaChange::on_timer() {
    Session *session = worker_.find(session_);
    if (session == nullptr || !session->is_open()) {
        finish();
        return;
    }
    if (stage_ == Stage::running) {
        watch_.ask_for_blockers(*session->pool(), server_->server_pid(), {});
        return;
    }
    timer_.arm<&SchemaChange::on_timer>(worker_.loop(), kPollInterval, this);
    if (stage_ == Stage::due) {
        if (session->waiting()) {
            fail_if_cancelled(*session);
        }
    } else if (session->has_disconnected()) {
        session->close(); // check_limits() may notice too late, after the next attempt
    } else {
        consider_next_attempt(*session);
    }
    if (stage_ == Stage::waiting && timer_.pending()) {
        watch_.poll(*session->pool(), server_ != nullptr ? server_->server_pid() : 0);
    }
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

void SchemaChange::on_lock_answer() {
    if (Session *session = worker_.find(session_); session != nullptr && stage_ == Stage::waiting) {
        consider_next_attempt(*session);
    }
}

void SchemaChange::consider_next_attempt(Session &session) {
    const bool is_quiet = server_ == nullptr || server_->quiet();
    if (session.buffer.is_waiting_for(Wait::own_query) || (is_quiet && fail_if_cancelled(session))) {
        return;
    }
    view_.pause = std::chrono::milliseconds(worker_.turn_ms() - timed_out_ms_);
    view_.is_awaited = server_ != nullptr && worker_.pools().is_held(subpool_of(*server_));
    if (stage_ == Stage::waiting && (!watch_.awaits_blockers() || view_.pause >= kPollInterval)) {
        if (watch_.adopt_blockers(attempt_began_ms_)) {
            tell_client(session);
        }
        watch_.describe(view_);
        if (const std::optional<Attempt> next = decide_next_attempt(view_)) {
            attempt_ = *next;
            view_.length = attempt_.is_extra ? view_.length : attempt_.length;
            watch_.begin_attempt(attempt_);
            stage_ = Stage::waking;
        }
    }
    if (stage_ == Stage::waking && is_quiet) {
        stage_ = Stage::due;
        session.resume(Wait::schema_change);
        return;
    }
    // An idle server process would ignore pg_cancel_backend(). So a second query is always sent ahead.
    while (stage_ == Stage::waiting && server_ != nullptr && !is_cancelled_ && server_->expected().size() < 2) {
        send(Stage::waiting, kBetweenAttempts);
    }
}

void SchemaChange::tell_client(Session &session) const {
    const std::string text =
        fmt::format("waiting for {} to release a lock, outside the lock's queue", list_of(watch_.blockers()));
    log_at(LogLevel::log, "session {}: schema change is {}", session.index(), text);
    if (settings_.wants_notices) {
        std::string out;
        append_notice(out, "NOTICE", "00000", text);
        session.reply(out);
    }
}

// Fails the statement after a cancel request, and returns true if it did. The statement is first in the session's
// input, and the session's server connection, if it has one, runs nothing.
bool SchemaChange::fail_if_cancelled(Session &session) {
    if (!is_cancelled_) {
        return false;
    }
    const ClientError error{"57014", "canceling statement due to user request"};
    if (server_ != nullptr) {
        force_error(*server_, error.sqlstate, error.message); // a transaction block must fail at the server
        skip_statement(session);
    } else {
        finish();
        session.end_wait(Wait::schema_change);
        session.give_up_waiting(error);
    }
    return true;
}

// Replaces the statement with a Sync, whose ReadyForQuery follows the error that the client gets.
void SchemaChange::skip_statement(Session &session) {
    finish();
    std::string sync;
    MessageWriter(sync).begin('S').end();
    session.buffer.forget_classified();
    session.buffer.put_back(sync, request_.size());
    session.resume(Wait::schema_change);
}

// The object is freed in a later turn of the loop, because its own callback may be running.
void SchemaChange::finish() {
    timer_.disarm();
    watch_.withdraw();
    if (server_ != nullptr) {
        std::exchange(server_, nullptr)->holder = nullptr;
    }
    SchemaChanges &all = worker_.schema_changes();
    const auto own = std::ranges::find(all.running_, this, &std::unique_ptr<SchemaChange>::get);
    all.finished_.push_back(std::move(*own));
    all.running_.erase(own);
    all.reaper_.arm<&SchemaChanges::reap>(worker_.loop(), std::chrono::microseconds(0), &all);
}

} // namespace pgbalancer
