// statement.cpp: the way of a statement, from the client's bytes to the end of the lease, in ten steps.
//
// A message is either buffered whole and examined, or streamed. While the session must wait, it consumes nothing, and
// it handles the same message again later. So each step must be safe to repeat.
#include "child/session/statement.h"

#include "child/reads/site_lag_limit.h"
#include "child/session/local_resets.h"
#include "child/session/serving_worker.h"
#include "child/settings/leftover_settings.h"
#include "child/show/pooler_commands.h"
#include "shm/shared_state.h"

#include <fmt/core.h>

#include <numeric>
#include <utility>

namespace pgbalancer {

namespace {

// The most unprocessed input allowed before login: one login message plus one recv().
constexpr size_t kMaxLoginBytes = 66000;

// False for Sync, Flush and the messages of COPY, which only complete earlier work.
bool starts_work(char type) { return type != 'S' && type != 'H' && type != 'd' && type != 'c' && type != 'f'; }

// Whether the message must wait for the previous answer. While other sessions wait, a session runs one statement or
// batch at a time. Otherwise a pipelining client could keep its server connection forever.
bool must_yield(const Session &session, char type) {
    return session.server() != nullptr && session.worker.pools().waiting() > 0 && session.pins() == kNotPinned &&
           starts_work(type) && session.server()->ends_by_itself() &&
           session.worker.pools().is_wanted(*session.server());
}

// Handles a Query that names prepared statements, is about other clients, or sets or resets something.
[[gnu::cold]] Step on_rare_query(Session &session, const StatementRef &statement, uint32_t effects,
                                 std::string_view text) {
    if ((effects & kMayUnpin) != 0 && answer_reset_query(session, text)) {
        return Step::done;
    }
    if (statement->what().kind == StatementKind::set &&
        answer_repeated_set(session, statement, statement->readable(text))) {
        return Step::done;
    }
    if ((effects & kNamesPrepared) != 0 && awaits_answers(session)) {
        return Step::wait;
    }
    const Step step = (effects & kAboutClients) != 0 ? intercept_query(session, text) : Step::next;
    return step == Step::next ? check_reset_in_query(session, statement, effects, text) : step;
}

} // namespace

// -- 1. receive: the client's bytes reach its buffer.

// Handles bytes that have just been read from the client. Bytes that cannot be handled yet stay in the buffer.
void Session::receive(std::string_view fresh) {
    bump(worker.counters().client_bytes_in, fresh.size());
    if (pool_ != nullptr) {
        bump(pool_->counters().client_bytes, fresh.size());
    }
    activity_ms_ = worker.now_ms();
    worker.catch_up();
    const auto handler = [this](std::string_view bytes) {
        const size_t taken = process(bytes);
        worker.to_servers().flush();
        return is_open() ? taken : ClientBuffer::kSessionEnded;
    };
    if (is_open() && buffer.take(fresh, handler)) {
        process_buffered();
    }
}

void Session::process_buffered() {
    buffer.drain([this](std::string_view bytes) {
        const size_t taken = process(bytes);
        worker.to_servers().flush();
        worker.to_clients().flush();
        return is_open() ? taken : ClientBuffer::kSessionEnded;
    });
}

// Handles as many messages of `data` as possible. Returns the number of bytes consumed.
size_t Session::process(std::string_view data) {
    if (is_replication() && phase_ == Phase::ready && server_ != nullptr) {
        server_->send(data);
        worker.to_servers().flush();
        if (server_->blocked()) {
            await(Wait::server);
        }
        return data.size();
    }
    if (phase_ != Phase::ready) {
        if (phase_ == Phase::console) {
            return worker.on_console_input(*this, data);
        }
        const size_t taken = login.process(*this, data);
        if (phase_ != Phase::ready && data.size() - taken > kMaxLoginBytes) {
            end({"08P01", "client sent too much data before authentication"});
        }
        return taken; // the bytes after the login are processed later, from the buffer
    }
    size_t pos = 0;
    while (pos < data.size() && buffer.can_proceed() && phase_ == Phase::ready) {
        if (buffer.rest() > 0) {
            pos += continue_streaming(*this, data.substr(pos));
            continue;
        }
        if (data.size() - pos < kHeaderBytes) {
            break;
        }
        const size_t taken = next_message(read_header(data.data() + pos), data.substr(pos));
        if (taken == 0) {
            break;
        }
        pos += taken;
        buffer.forget_classified(); // the Query that waited was skipped or refused
        node_choice.handled(taken);
        stalled_ms_ = 0;
        if (blocked()) {
            await(Wait::client); // stop reading, so that pgbalancer's own answers do not pile up
        }
    }
    // Flush before the session pauses: the output may point into `data`, so it must be sent or buffered now.
    worker.to_servers().flush();
    if (server_ != nullptr) {
        if (server_->copies_input()) {
            server_->copy_input(data.substr(0, pos));
        }
        if (server_->blocked()) {
            await(Wait::server);
        }
    }
    return pos;
}

// -- 2. next_message: a header is read, and the message goes to its handler.

// Handles the message at the start of `data`. Returns the number of bytes consumed, or 0 if the message must wait.
size_t Session::next_message(MessageHeader header, std::string_view data) {
    if (const FrontendCheck check = check_frontend_header(header); check != FrontendCheck::ok) {
        const bool bad_length = check == FrontendCheck::bad_length;
        const unsigned type = static_cast<unsigned char>(header.type);
        end({"08P01", bad_length ? "invalid message length" : fmt::format("invalid frontend message type {}", type)});
        return 0;
    }
    if (header.length >= static_cast<uint32_t>(worker.config().max_packet_size)) [[unlikely]] {
        end({"54000", "a message from the client is larger than max_packet_size"});
        return 0;
    }
    if (header.type == 'X') {
        if (must_finish_first(*this)) {
            await(Wait::ready); // answer the earlier requests before closing
        } else {
            on_client_gone();
        }
        return 0;
    }
    if (transaction.must_check_reads(worker.topology())) [[unlikely]] {
        transaction.check_reads(*this);
    }
    if (errors.any() || transaction.refuses()) {
        if (const auto taken = errors.on_message(*this, header, data)) {
            return *taken;
        }
    }
    if (pool_->is_for_standbys()) [[unlikely]] {
        note_standby_request(*this, data);
    }
    if (must_wait(header.type)) {
        return 0;
    }
    switch (header.type) {
    case 'B': return on_bind(*this, header, data);
    case 'd': return on_copy_data(*this, header, data);
    case 'F': return on_function_call(*this, header, data);
    case 'Q':
        if (worker.config().disable_pqexec) {
            end({"08P01", "PQexec disallowed", "The simple query protocol is turned off by disable_pqexec."});
            return 0;
        }
        transaction.close_portal();
        [[fallthrough]];
    case 'P':
        if (header.total() > kLongestRead) [[unlikely]] {
            if (!is_buffered(header)) {
                note_statement({});
                return on_large_message(*this, header, data);
            }
            read_long_message(*this, header, data);
        }
        break;
    default: break;
    }
    if (header.type == 'P' && may_be_command_batch(*this, data)) {
        if (const auto taken = on_command_batch(*this, data)) {
            return *taken;
        }
    }
    if (data.size() < header.total()) {
        return 0;
    }
    const std::string_view message = data.substr(0, header.total());
    bool handled = false;
    switch (header.type) {
    case 'Q': handled = on_query(message); break;
    case 'P': handled = on_parse(*this, message, data); break;
    case 'D': handled = on_describe(*this, message, data); break;
    case 'E': handled = on_execute(*this, message); break;
    case 'C': handled = on_close(*this, message); break;
    case 'S': handled = on_sync(*this, message); break;
    case 'H': handled = on_flush(*this, message); break;
    default: handled = on_copy_end(*this, message); break; // CopyDone or CopyFail
    }
    if (handled && server_ != nullptr && server_->queue_full()) {
        server_->deliver_local_replies(); // these need no server, and may be all that is owed
        if (server_->queue_full()) {
            server_->send_flush();
            await(Wait::queue);
        }
    }
    return handled ? header.total() : 0;
}

// Makes the next message wait for the previous answer, or for the end of a hold. Returns true if it must wait.
bool Session::must_wait(char type) {
    // No answer may overtake a notification. A listener that has just got a connection first moves there.
    if (pending_bytes() != 0 && worker.listeners().has_backlog(*this) && !(shares_channels_ && server_ != nullptr)) {
        await(Wait::client);
        return true;
    }
    if (shares_channels_) [[unlikely]] {
        if (server_ != nullptr || starts_work(type)) {
            worker.listeners().leave(*this);
            return true;
        }
        worker.listeners().keep_alive(*this);
    }
    if (node_choice.is_fully_sent() || must_yield(*this, type)) {
        await(Wait::ready);
        return true;
    }
    if (server_ != nullptr && pool_->is_for_standbys() && starts_work(type)) [[unlikely]] {
        return !may_start() || !may_continue_standby_session(*this);
    }
    if (server_ == nullptr || (pins_ == kNotPinned && !worker.pools().is_held(server_->node())) || !starts_work(type)) {
        return false;
    }
    return !may_start();
}

// Takes a Query through steps 3 to 8. Parse and Bind have their own form of these steps in batch.cpp.
bool Session::on_query(std::string_view message) {
    const std::string_view text = until_nul(message.substr(kHeaderBytes));
    if (may_be_pooler_command(text) && !transaction.failed() && may_answer_here(*this) &&
        answer_console_command(*this, text)) {
        return true; // SHOW POOL_… and EXPLAIN ROUTE are not SQL, so they are not classified
    }
    if (pool_->is_for_standbys() && answer_dump_on_standby(*this, text)) [[unlikely]] {
        return true;
    }
    if (server_ != nullptr && server_->skipping()) {
        server_->send(message); // the server ignores the Query until Sync, as on a direct connection
        return true;
    }
    StatementRef statement = classify(text);
    if (statement->what().kind == StatementKind::multiple && answer_leading_begin(*this, statement->what(), text)) {
        statement = classify(text);
    }
    note_statement(statement);
    Step step = answer_here(statement, text);
    if (step == Step::next) {
        step = run_on_server(statement, text, message);
    }
    if (step == Step::wait) {
        buffer.keep_classified(std::move(statement));
    }
    return step != Step::wait;
}

[[gnu::always_inline]] inline Step Session::run_on_server(const StatementRef &statement, std::string_view text,
                                                          std::string_view message) {
    const uint32_t effects = effects_of(*this, statement);
    sequences.note_reading(*this, effects);
    if ((effects & (kNamesPrepared | kAboutClients | kSetsSetting | kResets | kResetsInside | kMayUnpin)) != 0) {
        if (const Step step = on_rare_query(*this, statement, effects, text); step != Step::next) {
            return step;
        }
    }
    if ((server_ == nullptr && !choose_node(statement, text, message.size())) || !lease(message) ||
        !prepare_server(statement, effects, text)) {
        return Step::wait;
    }
    if (statement->what().repeatable_statements != 0) [[unlikely]] {
        if (worker.schema_changes().before_sending(*this, statement->what(), message) == Step::wait) {
            return Step::wait;
        }
        message = schema_change_on(*server_) != nullptr ? schema_change_on(*server_)->query() : message;
    }
    send(statement, effects, text, message);
    return Step::done;
}

// -- 3. classify: text and catalog give the statement's effects.

// Finds what the text does. effects_of() then adds what the catalog knows about functions, views and triggers.
inline StatementRef Session::classify(std::string_view text) {
    StatementRef statement = buffer.take_classified();
    if (!statement) {
        statement = classify_for(*this, text);
    }
    return statement;
}

StatementRef classify_for(const Session &session, std::string_view text) {
    return session.worker.statements().classify(text, session.settings.lex_rules());
}

// -- 4. answer_here: BEGIN, DEALLOCATE and the pgbalancer.* settings may need no server.

// Answers a Query without a server if possible. Returns Step::next if a server must run the Query.
inline Step Session::answer_here(const StatementRef &statement, std::string_view text) {
    if (statement->what().pooler_setting && !transaction.refuses() && is_option_command(*this, *statement, text)) {
        if (const Step step = options.on_query(*this, text); step != Step::next) {
            return step;
        }
    }
    if ((server_ == nullptr && transaction.answer_query(*this, statement, text)) ||
        (may_answer_here(*this) && answer_deallocate(*this, statement))) {
        return Step::done;
    }
    if (transaction.failed()) {
        transaction.fail_on_server(*this);
        return Step::wait;
    }
    return Step::next;
}

// -- 5. choose_node: primary or standby.

// Chooses the primary or a standby for a Query of `bytes` bytes (node_selection.cpp). Returns false if it must wait.
inline bool Session::choose_node(const StatementRef &statement, std::string_view text, size_t bytes) {
    node_choice.reconsider();
    if (has_standbys() || may_set_leftovers(*this, 1)) {
        return route_query(*this, statement, text, bytes);
    }
    choose_only_node(*this);
    return true;
}

// -- 6. lease: the pool lends a server connection, or the session queues.

// Leases a connection to the chosen node, unless the session has one. Keeps a copy of a request that may have to run
// again elsewhere. `data` begins with the request. Returns false if the request must wait.
bool Session::lease(std::string_view data) {
    if (server_ == nullptr && !request_server(data)) {
        return false;
    }
    if (transaction.is_resent() && !confirm_resend(*this)) [[unlikely]] {
        return false;
    }
    if (node_choice.is_chosen()) {
        server_->begin_read(data.substr(0, node_choice.left()));
        node_choice.begin_read();
        return true;
    }
    const size_t kept = node_choice.take_retry_bytes();
    if (kept > 0) {
        server_->keep_read(data.substr(0, kept));
    }
    if (server_->wants_input_copy() && !node_choice.is_read()) {
        server_->begin_input_copy(data.data(), kept > 0);
        memory_of(*server_).transaction_before = transaction;
    }
    return true;
}

// Asks the pool for a connection to wanted_node(). Returns false if the session waits in the queue or for its settings.
// `data` begins with the request, if that is known.
bool Session::request_server(std::string_view data) {
    if (!std::exchange(repeats_request_, false)) {
        waiting_since_ms_ = worker.turn_ms();
    }
    if (worker.topology().any_exceeds_site_lag() && stops_for_site_lag(*this)) [[unlikely]] {
        return false;
    }
    if (pool_->is_for_standbys() && !place_standby_session(*this)) [[unlikely]] {
        return false;
    }
    if (!pool_->leftover_settings().empty()) [[unlikely]] {
        find_harmless_leftovers(*this, data);
    }
    ServerConnection *server = worker.pools().lease(*this, wanted_node());
    if (server == nullptr) {
        await(Wait::lease);
        return false;
    }
    attach(*server);
    return buffer.can_proceed();
}

std::span<const std::string> Session::harmless_leftovers() const {
    if (phase_ == Phase::login && pins_ == kNotPinned) {
        return pool_->leftover_settings(); // a login runs no statement of the client
    }
    return this_lease.pending ? this_lease.pending->harmless_leftovers : std::span<const std::string>();
}

inline void Session::count_wait() {
    if (const int64_t waited_ms = server_->count_wait(); waited_ms > 0) {
        memory_of(*server_).log.note_wait(logged_in() ? waited_ms : 0);
        memory_of(*server_).meter.note_wait(*this, waited_ms);
    }
}

void Session::on_hold_ended() {
    if (buffer.is_waiting_for(Wait::hold)) {
        count_wait();
        resume(Wait::hold);
    }
}

// -- 7. prepare_server: the settings are replayed once per lease; sequence values and BEGIN before the statement.

[[gnu::always_inline]] inline void Session::begin_lease(ServerConnection &server) {
    server_ = &server;
    if (server.attachment == nullptr) [[unlikely]] {
        server.attachment = std::make_unique<LeaseMemory>();
    }
    memory_of(server).log.begin_lease();
    memory_of(server).first_shape = last_statement_ ? last_statement_->shape() : 0;
    server.lease_to(*this);
    this_lease.seen_definitions = database().seen_definitions();
    bump(worker.counters().active_connections);
    worker.topology().lease_begins(server.node());
}

void Session::continue_lease(ServerConnection &server) {
    begin_lease(server);
    node_choice.set_route({.node = server.node(), .reason = RouteReason::pinned});
    server.publish_info(pin_reason_text(pins_));
}

// Begins a lease, at once or when the session has waited in the queue (on_lease()).
void Session::attach(ServerConnection &server) {
    begin_lease(server);
    if (transaction.deferred() && !node_choice.is_chosen() && worker.topology().size() > 1) {
        server.want_input_copy(); // for another primary, if this one is lost
    }
    count_wait();
    if (this_lease.pending && has_leased_leftovers(*this)) [[unlikely]] {
        this_lease.barrier = true; // a pipelined request may need another connection
    }
    if (!is_replication()) {
        replay_settings(*this);
    }
}

// Gives the connection the session's sequence values and the deferred BEGIN. Returns false if the Query must wait.
[[gnu::always_inline]] inline bool Session::prepare_server(const StatementRef &statement, uint32_t effects,
                                                           std::string_view text) {
    // If the statement may begin a transaction, another session's sequence values are discarded first. Inside the
    // transaction, discarding them would take a snapshot, and a later SET TRANSACTION would fail.
    const bool begins = transaction.deferred() || (effects & kTransactionControl) != 0;
    const uint32_t moves = with_hidden_sequence_use(statement, effects) | (begins ? kOpaque : kNoEffect);
    if (sequences.access(*this, moves, statement, text) == SequenceAccess::wait) {
        return false;
    }
    // Send nothing after this Query yet: if the deferred BEGIN fails, the server skips everything up to a Sync.
    this_lease.barrier = this_lease.barrier || (transaction.deferred() && !node_choice.is_read());
    open_deferred_transaction(*this);
    return true;
}

// -- 8. send: the effects and the expected reply are recorded, and the bytes leave.

// Records what the Query may leave behind and which reply it gets, and sends it.
[[gnu::always_inline]] inline void Session::send(const StatementRef &statement, uint32_t effects, std::string_view text,
                                                 std::string_view message) {
    const bool first = server_->quiet() && server_->transaction_status() == 'I';
    const std::string substituted =
        sequences.can_substitute(effects) ? sequences.substitute(*this, statement, text) : std::string();
    note_effects(*this, statement, effects, text);
    if (this_lease.reads_in_block) {
        transaction.local_settings()->note_query(*this, statement, text);
    }
    if (first && !server_->quiet() &&
        ((effects & kTransactionControl) != 0 || server_->expected().owes(Purpose::literals))) {
        // note_effects() has prepared statements under the client's names, which takes a snapshot. Send Sync, so that
        // the snapshot does not belong to the transaction that the Query begins. After an Execute, PostgreSQL 18 also
        // needs the Sync to end its implicit transaction block.
        server_->submit({}, for_session(*server_, require_success));
    }
    keep_route(*this);
    count_statement_sent(*this, statement, text);
    const Classification &what = statement->what();
    this_lease.traces.note_query(
        what.kind == StatementKind::multiple ? std::reduce(what.verbs.begin(), what.verbs.end()) : uint16_t{1});
    server_->expect(Reply::query, Purpose::client, replay_for(*this).drop_unnamed());
    if (substituted.empty()) {
        server_->send(message);
    } else {
        std::string other;
        append_query(other, substituted);
        server_->send_copy(other);
    }
    await_barrier(*this);
}

// Makes the next message wait for the answer to the current statement or batch, if the lease asks for that.
void await_barrier(Session &session) {
    if (session.this_lease.barrier) {
        session.this_lease.barrier = false;
        session.await(Wait::ready);
        if (SchemaChange *change = schema_change_on(*session.server())) [[unlikely]] {
            change->on_sent();
        }
    }
}

// -- 9. relay: rows pass without the session (ServerConnection). For other replies, see replies.cpp.

bool Session::on_batch_end(Reply request, bool was_rolled_back) {
    LeaseMemory &memory = memory_of(*server_);
    stalled_ms_ = 0;
    if (memory.meter.has_statements()) {
        memory.meter.on_ready(*this, request);
    }
    if (was_rolled_back) {
        options.on_rollback(*this);
    }
    if (this_lease.holds_notifications()) [[unlikely]] {
        reply(std::exchange(this_lease.pending->held_notifications, {}));
    }
    if (memory.log.has_batches()) {
        memory.log.on_ready(*this);
    }
    if (server_->muted()) {
        on_read_refused(*this);
        return false;
    }
    if (SchemaChange *change = schema_change_on(*server_)) [[unlikely]] {
        change->on_ready(*this);
        return false;
    }
    return on_ready(server_->transaction_status());
}

// Called for a server's ReadyForQuery. Returns true if it is forwarded now; otherwise the session sends it later.
bool Session::on_ready(char status) {
    if (options.in_use()) {
        options.note_node(*this);
    }
    return relay(status) && (options.report() == nullptr || options.report_before_ready(*this, status));
}

// Acts on a server's ReadyForQuery. Returns whether the message may be passed on to the client at once.
bool Session::relay(char status) {
    activity_ms_ = worker.now_ms(); // the client's idle time starts now
    if (node_choice.is_read()) {
        return end_read(*this);
    }
    if (this_lease.settings_ahead && !awaits_startup_values(*this)) {
        this_lease.settings_ahead = false;
        report_settings(*this);
    }
    this_lease.changes.on_ready(*this, status, server_->quiet());
    if (!server_->quiet()) {
        if (status == 'I') {
            bump(pool_->counters().transactions);
        }
        this_lease.traces.end_batch();
        on_ready_in_pipeline(*this, status);
        return true; // more pipelined requests are in progress
    }
    if (buffer.forwards()) {
        // CopyData of a failed COPY is still streaming. The server must get all of it before any internal query.
        buffer.postpone(ClientBuffer::AfterMessage::ready);
        this_lease.own_query.hold(status);
        return false;
    }
    this_lease.traces.note_ready(status == 'I');
    this_lease.discards_sequences &= status == 'T'; // a bound DISCARD can still be executed in this transaction
    const bool barred = buffer.statement_ended();   // the next message follows after the reply or the internal query
    if (status == 'I') {
        return settle();
    }
    if (pool_->refuses_blocks()) {
        end({"08P01", "transaction blocks not allowed in statement pooling mode"});
        return false;
    }
    if (may_have_run_new_code(*this)) {
        note_new_code(*this);
    }
    this_lease.traces.forget_running();
    this_lease.traces.end_batch();
    on_ready_in_block(*this, status);
    this_lease.resume_after_ready = (barred || this_lease.resume_after_ready) && this_lease.own_query.held_ready() == 0;
    return this_lease.own_query.held_ready() == 0;
}

// -- 10. settle: the transaction has left nothing, state to replay, or a pin. Then the connection goes back.

// Called when no transaction is open any more. Most transactions leave nothing behind, so the lease simply ends.
// Returns whether ReadyForQuery may be passed on at once.
inline bool Session::settle() {
    bump(pool_->counters().transactions);
    if (this_lease.traces.effects() != 0 || this_lease.has_reported_change() || pins_ != kNotPinned ||
        may_have_run_new_code(*this)) {
        return settle_traces(*this);
    }
    this_lease.traces.end_batch();
    this_lease.ends = true;
    return true;
}

void Session::after_ready() {
    if (this_lease.ends) {
        worker.to_clients().flush();
        finish_lease();
    }
}

void Session::end_lease(LeaseEnd how) {
    if (server_ == nullptr) {
        return;
    }
    if (!buffer.can_proceed()) {
        drop_waits(kLeaseWaits);
    }
    ServerConnection &server = *std::exchange(server_, nullptr);
    this_lease.statements.use_shared_context();
    if (SchemaChange *change = schema_change_on(server)) [[unlikely]] {
        change->on_detach(*this);
    }
    if (memory_of(server).meter.has_statements()) [[unlikely]] {
        memory_of(server).meter.on_abandoned(*this, "08006");
    }
    drop(worker.counters().active_connections);
    worker.topology().lease_ends(server.node());
    if (this_lease.changes.any()) {
        this_lease.changes.assume_committed(*this, server);
    }
    publish_altered_defaults(*this); // changed defaults may have been committed, too
    if (how == LeaseEnd::finished || how == LeaseEnd::shared) [[likely]] {
        node_choice.is_refused() ? run_on_primary(*this, server) : node_choice.end();
        this_lease.reset();
        if (how == LeaseEnd::shared) {
            server.begin_sharing();
        } else if (server.transaction_status() == 'I') {
            worker.pools().take_back(server);
        } else {
            server.roll_back_read();
        }
        return;
    }
    if (how == LeaseEnd::abandoned) {
        server.abandon();
    }
    buffer.forget_server();
    if (how == LeaseEnd::abandoned && is_open()) { // the step that has ended a session may still refer to its lease
        this_lease.reset();
    }
}

void Session::finish_lease() {
    end_lease(LeaseEnd::finished);
    if (worker.wants_dismissal() && phase_ == Phase::ready && at_boundary(*this)) {
        worker.dismiss(*this);
        return;
    }
    if (worker.wants_offers()) {
        worker.offer(*this);
    }
    handle_input();
}

void end_transaction(Session &session, bool committed) {
    session.transaction.close_portal();
    note_transaction_end(session.node_choice.memory(), session.worker.routing().balancing());
    if (session.options.in_use()) {
        session.options.end_transaction(session, committed);
    }
}

} // namespace pgbalancer
