#include "child/settings/options.h"

#include "child/reads/wait_for_lsn.h"
#include "child/server/statement_replay.h"
#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"
#include "common/clock.h"
#include "common/text.h"
#include "shm/names.h"
#include "shm/node_report.h"
#include "sql/parsed_commands.h"

#include <algorithm>
#include <array>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

namespace {

std::string route_status_messages(std::string_view node, std::string_view role, std::string_view reason,
                                  std::string_view kind) {
    std::string out;
    append_parameter_status(out, "pgbalancer.node", node);
    append_parameter_status(out, "pgbalancer.node_role", role);
    append_parameter_status(out, "pgbalancer.route_reason", reason);
    append_parameter_status(out, "pgbalancer.statement", kind);
    return out;
}

using Does = SettingCommand::Action;

constexpr std::string_view kPoolTicket = "pool_ticket";
constexpr std::string_view kWaitColumn = "status";
constexpr std::string_view kTicket = "pgbalancer.ticket";

// Builds the query for the primary's WAL insert position, which also covers commits that did not wait for the disk. The
// server reads the system identifier from a file, so the query asks for it only if it is unknown (0).
// A standby leader has its replay position instead. It cannot name a WAL file, so its timeline comes from `nodes`.
std::string wal_position_query(uint64_t system_identifier, const Topology &nodes) {
    const std::string identifier = system_identifier != 0
                                       ? std::to_string(system_identifier)
                                       : "(SELECT system_identifier FROM pg_catalog.pg_control_system())";
    const bool is_standby = nodes.has_standby_leader();
    return fmt::format(
        "SELECT pg_catalog.pg_wal_lsn_diff(l, '0/0'), {}, pg_catalog.current_setting('wal_block_size'), "
        "pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')), {} FROM pg_catalog.{}() l",
        is_standby ? fmt::format("'{:08X}'", nodes.timeline()) : "pg_catalog.pg_walfile_name(l)", identifier,
        is_standby ? "pg_last_wal_replay_lsn" : "pg_current_wal_insert_lsn");
}

// Parses the answer to wal_position_query(). Returns an empty ticket if the answer is invalid.
WalTicket parse_ticket(std::string_view answer) {
    std::array<std::string_view, 5> columns;
    for (std::string_view &column : columns) {
        column = take_until(answer, kNextColumn);
    }
    const WalGeometry wal{.page_bytes = number_or_zero<uint64_t>(columns[2]),
                          .segment_bytes = number_or_zero<uint64_t>(columns[3])};
    const auto timeline = number_or_zero<uint32_t>(columns[1].substr(0, 8), 16);
    const auto system_identifier = number_or_zero<uint64_t>(columns[4]);
    if (wal.page_bytes == 0 || wal.segment_bytes == 0 || timeline == 0 || system_identifier == 0) {
        return {};
    }
    return {.system_identifier = system_identifier,
            .lsn = without_page_header(number_or_zero<uint64_t>(columns[0]), wal),
            .timeline = timeline};
}

void append_text_column(std::string &out, std::string_view name) {
    constexpr uint32_t kText = 25;
    MessageWriter(out)
        .begin('T')
        .u16(1)
        .string(name)
        .u32(0)
        .u16(0)
        .u32(kText)
        .u16(UINT16_MAX)
        .u32(UINT32_MAX)
        .u16(0)
        .end();
}

} // namespace

bool RouteReport::want(const ClientOptions &client_options) {
    of_route_ = client_options.report_route;
    of_ticket_ = client_options.report_ticket;
    return of_route_ || of_ticket_;
}

void RouteReport::note_executing_node(std::string_view node, std::string_view role, const std::string &reason) {
    node_messages_ = route_status_messages(node, role, std::exchange(reason_, std::nullopt).value_or(reason),
                                           std::exchange(writes_, false) ? "write" : "read");
}

void RouteReport::append(std::string &out, const WalTicket &ticket, bool session_unchanged) {
    if (std::exchange(ticket_due_, false)) {
        append_parameter_status(out, "pgbalancer.ticket", ticket_text(ticket));
    }
    if (of_route_) {
        out += node_messages_.empty() ? route_status_messages({}, {}, {}, {}) : std::exchange(node_messages_, {});
        append_parameter_status(out, "pgbalancer.session", session_unchanged ? "unchanged" : "changed");
    }
}

bool is_option_command(const Session &session, const CachedStatement &statement, std::string_view text) {
    const Classification &what = statement.what();
    if (what.waits_for_lsn) {
        return !session.pool()->is_plain(); // a plain server may be a standby, and must wait itself
    }
    text = statement.readable(text);
    return what.pooler_setting &&
           (is_pooler_item(what.name) || std::ranges::any_of(custom_settings_in(what, text), is_pooler_item) ||
            std::ranges::any_of(set_config_calls(text, {}), is_pooler_item, &SetConfigCall::name));
}

bool is_option_text(Session &session, std::string_view text) {
    return may_be_setting_command(text) && is_option_command(session, *classify_for(session, text), text);
}

PoolerOptions::State &PoolerOptions::make_state() {
    if (!state_) {
        state_ = std::make_unique<State>();
    }
    return *state_;
}

// Adopts the options of a startup packet, or those that the session had in another worker.
void PoolerOptions::adopt(Session &session, const PoolerSettings &settings) {
    make_state().settings = settings;
    apply(session, settings.now());
}

void PoolerOptions::carry(StateArchive &archive, Session &session) {
    State &state = make_state();
    archive.record(1, [&] { state.settings.carry(archive); });
    archive.record(2, [&] { state.ticket.carry(archive); });
    archive.field(3, state.portal);
    const std::string_view bound = archive.text(4, state.bound ? state.bound->text() : std::string_view());
    if (archive.is_restoring()) {
        state.bound = bound.empty() ? state.bound : intern_statement(session, bound, std::string_view("\0\0", 2));
        apply(session, now());
    }
}

void PoolerOptions::apply(Session &session, const ClientOptions &client_options) {
    if (!make_state().report) {
        make_state().report.emplace();
    }
    if (!make_state().report->want(client_options)) {
        make_state().report.reset();
    }
    if (client_options.report_ticket) {
        session.worker.enable_change_tracking();
    }
    session.max_row_bytes = client_options.max_row_bytes;
}

// Commits or rolls back changes to the pgbalancer.* settings at the end of a transaction or batch.
void PoolerOptions::end_transaction(Session &session, bool committed) {
    state_->bound = {};
    if (state_->settings.open()) {
        state_->settings.end(committed);
        apply(session, state_->settings.now());
    }
}

// Resets the pgbalancer.* settings, because a server is about to run RESET ALL or DISCARD ALL.
void PoolerOptions::reset_all(Session &session) {
    if (state_) {
        state_->settings.begin();
        state_->settings.reset_all();
        apply(session, state_->settings.now());
    }
}

// -- The ticket.

// Whether the stored ticket is known to cover all of the session's commits, so that the primary need not be asked.
bool PoolerOptions::knows_ticket(const Session &session) const {
    const RouteSession &memory = session.node_choice.memory();
    return !memory.untracked_statement && (state_ ? state_->ticket.covers(memory.mark_us) : memory.mark_us == 0);
}

// Returns the newer of two tickets: the one that the client has set, and the one of the session's own commits.
const WalTicket &PoolerOptions::current_ticket() {
    return make_state().ticket.newest(make_state().settings.now().ticket);
}

void PoolerOptions::query_ticket(Session &session) {
    make_state().ticket.ask(monotonic_now_us());
    run_own_query(session,
                  {.sql = wal_position_query(session.worker.shared().system_identifier(), session.worker.topology())},
                  [](Session &same, OwnAnswer &answer) { same.options.on_ticket(same, answer); });
}

void PoolerOptions::on_ticket(Session &session, const OwnAnswer &answer) {
    session.end_wait(Wait::own_query);
    WalTicket ticket = answer.error ? WalTicket{} : parse_ticket(answer.text());
    const Error error = answer.error.value_or(Error{"the server has reported no WAL position", "08P01"});
    if (session.this_lease.own_query.held_ready() != 0) { // the ticket was requested after a commit, not by SHOW
        if (!ticket) {
            log_at(LogLevel::warning, "session {}: could not get the ticket of a commit: {}", session.index(),
                   error.message);
            ticket = {.system_identifier = session.worker.shared().system_identifier(),
                      .lsn = kNoLsn,
                      .timeline = UINT32_MAX};
        }
        note_ticket(session, ticket);
        release_ready(session);
        deliver_cancel(session);
        return;
    }
    (void)session.this_lease.own_query.take_cancel(); // a cancel request comes too late now, so drop it
    if (ticket) {
        note_ticket(session, ticket);
    } else {
        session.errors.fail_waiting(session, {error.sqlstate, error.message});
    }
    if (session.server() != nullptr && session.pins() == kNotPinned && session.server()->quiet() &&
        session.server()->transaction_status() == 'I' && session.buffer.rest() == 0) {
        session.finish_lease();
    } else {
        session.handle_input();
    }
}

void PoolerOptions::note_ticket(Session &session, const WalTicket &ticket) {
    make_state().ticket.set(ticket);
    session.node_choice.memory().untracked_statement = false;
}

// -- Reports.

// Records whether a statement writes or controls a transaction. Only the text counts: the catalog may not be known yet.
void PoolerOptions::note_statement(const Classification &what) {
    if (RouteReport *wanted = report()) {
        wanted->note_statement((what.effects & kTransactionControl) != 0 ||
                               routing_need(what, what.effects, true).changes);
    }
}

// Records the node and the routing reason for the report. Called when the server sends ReadyForQuery.
void PoolerOptions::note_node(Session &session) {
    RouteReport *wanted = report();
    if (wanted == nullptr || !wanted->of_route()) {
        return;
    }
    NodeSnapshot node;
    // The entry is rarely being written. Limit the retries, because a killed writer would never finish.
    for (int tries = 10000;
         tries > 0 && !session.pool()->is_plain() && !session.worker.shared().read_node(session.server()->node(), node);
         tries--) {
    }
    wanted->note_executing_node(
        session.pool()->is_plain() ? session.server()->address_text() : address_of(node),
        node.standby_leader
            ? role_name(node)
            : name_of(session.worker.pools().is_on_primary(*session.server()) ? NodeRole::primary : NodeRole::standby),
        route_reason(session));
}

// Sends the wanted reports ahead of a server's ReadyForQuery. Returns false if that message must wait for the ticket.
bool PoolerOptions::report_before_ready(Session &session, char status) {
    if (report()->ticket_due() && session.server()->quiet() && session.server()->transaction_status() == 'I') {
        session.this_lease.own_query.hold(status);
        session.this_lease.ends = false;
        query_ticket(session);
        return false;
    }
    std::string out;
    append_reports(session, out);
    session.reply(out);
    return true;
}

void PoolerOptions::append_reports(Session &session, std::string &out) {
    if (RouteReport *wanted = report()) {
        wanted->append(out, current_ticket(), is_session_unchanged(session));
    }
}

// Whether the session is in the same state as after its login, as far as statements can observe.
bool PoolerOptions::is_session_unchanged(Session &session) {
    return session.pins() == kNotPinned && session.transaction.none() &&
           session.settings.now() == session.settings.at_start() && session.sequence_draws == 0 &&
           session.sequences.values() == nullptr && !session.statements.real_names() &&
           !session.settings.chose_role() && session.statements.named().empty() &&
           (!state_ || (state_->settings.now() == state_->settings.at_start() && state_->settings.awaited_lsn() == 0));
}

// -- SET, RESET and SHOW. Each of their messages waits until all earlier messages are answered.

// Runs SET, RESET or SHOW and appends the reply to `out`. `simple` means a Query, whose reply includes RowDescription.
PoolerOptions::Outcome PoolerOptions::run_command(Session &session, std::string_view text, bool simple,
                                                  std::string &out, Error &error) {
    if (wait_arguments(text)) {
        return run_wait(session, text, simple, out, error);
    }
    const auto command = read_setting_command(text);
    if (!command) {
        error = {"pgbalancer.* parameters can only be used in a query that is a single SET, RESET or SHOW", "0A000"};
        return Outcome::failed;
    }
    const bool of_ticket = command->action == Does::show && (command->name == kTicket || command->name == kPoolTicket);
    if (!of_ticket && !is_pooler_setting(command->name)) {
        error = {fmt::format("unrecognized configuration parameter \"{}\"", command->name), "42704"};
        return Outcome::failed;
    }
    if (command->action != Does::show) {
        return change(session, *command, simple, out, error);
    }
    if (of_ticket && !knows_ticket(session)) {
        if (session.server() != nullptr && !session.server()->quiet()) {
            error = {"cannot show the ticket after other statements in the same batch", "25001"};
            return Outcome::failed;
        }
        if (ensure_server(session)) {
            query_ticket(session);
        }
        return Outcome::waits;
    }
    if (of_ticket && session.this_lease.changes.any()) {
        append_notice(out, "WARNING", "01000", "the ticket does not include the changes of the open transaction");
    }
    const std::string value =
        of_ticket ? ticket_text(current_ticket()) : show_client_option(make_state().settings.now(), command->name);
    if (simple) {
        append_text_column(out, command->name);
    }
    MessageWriter(out).begin('D').u16(1).u32(static_cast<uint32_t>(value.size())).bytes(value).end();
    append_command_complete(out, command->tag);
    return Outcome::done;
}

PoolerOptions::Outcome PoolerOptions::run_wait(Session &session, std::string_view text, bool simple, std::string &out,
                                               Error &error) {
    const auto status = wait_for_lsn(session, make_state().settings, text);
    if (!status) {
        error = status.error();
        return Outcome::failed;
    }
    if (status->empty()) {
        return Outcome::waits;
    }
    if (simple) {
        append_text_column(out, kWaitColumn);
    }
    MessageWriter(out).begin('D').u16(1).u32(static_cast<uint32_t>(status->size())).bytes(*status).end();
    append_command_complete(out, "WAIT");
    return Outcome::done;
}

PoolerOptions::Outcome PoolerOptions::change(Session &session, const SettingCommand &command, bool simple,
                                             std::string &out, Error &error) {
    PoolerSettings &settings = make_state().settings;
    ClientOptions changed = settings.now();
    if (command.action == Does::reset) {
        copy_client_option(changed, settings.at_start(), command.name);
    } else if (const Status set =
                   set_client_option(changed, command.name, command.value, session.worker.shared().system_identifier());
               !set) {
        error = set.error();
        return Outcome::failed;
    }
    const bool in_block =
        !session.transaction.none() || (session.server() != nullptr && session.server()->transaction_status() != 'I');
    if (in_block || !simple) {
        settings.begin(); // an extended-protocol batch is a transaction, too
    }
    if (command.local && !in_block) {
        append_notice(out, "WARNING", "25P01", "SET LOCAL can only be used in transaction blocks");
    } else {
        settings.change(changed, command.name, command.local);
        apply(session, settings.now());
    }
    append_command_complete(out, command.tag);
    return Outcome::done;
}

// Returns the pgbalancer.* command in the client's portal ('P') or statement ('S'), or null if it holds something else.
PreparedStatementRef PoolerOptions::command_in(Session &session, char kind, std::string_view name) {
    if (kind == 'P') {
        return state_->portal == name ? state_->bound : PreparedStatementRef();
    }
    const ClientStatement *named = session.statements.find(name);
    const bool is_own = named != nullptr && named->statement &&
                        is_option_command(session, *named->statement->statement(), named->statement->text());
    return is_own ? named->statement : PreparedStatementRef();
}

Step PoolerOptions::on_query(Session &session, std::string_view text) {
    if (awaits_answers(session)) {
        return Step::wait;
    }
    if (server_must_answer(session) && !has_isolation_answer(session)) {
        return Step::next;
    }
    std::string out;
    Error error;
    const Outcome outcome = run_command(session, text, true, out, error);
    if (outcome == Outcome::waits) {
        return Step::wait;
    }
    session.statements.remove({});
    if (outcome == Outcome::failed) {
        if (session.server() != nullptr && session.server()->transaction_status() != 'I') {
            force_error(*session.server(), error.sqlstate, error.message);
            end_query_by_sync(session);
            return Step::done;
        }
        session.worker.counters().count_error(error.sqlstate);
        append_error(out, "ERROR", error.sqlstate, error.message);
        session.transaction.note_failure();
    }
    send_answer(session, std::move(out), session.transaction_status());
    return Step::done;
}

Step PoolerOptions::on_parse(Session &session, std::string_view name, const PreparedStatementRef &statement) {
    if (awaits_answers(session)) {
        return Step::wait;
    }
    if (server_must_answer(session)) {
        return Step::next;
    }
    if (session.statements.find_named(name) != nullptr) {
        session.errors.fail_message(session, "42P05", fmt::format("prepared statement \"{}\" already exists", name));
        return Step::done;
    }
    (void)make_state(); // creates the state, so that Bind, Describe and Execute look for such commands from now on
    session.statements.define({name, statement});
    session.reply({kParseComplete, sizeof kParseComplete});
    return Step::done;
}

Step PoolerOptions::on_bind(Session &session, std::string_view portal, std::string_view name) {
    const PreparedStatementRef command = command_in(session, 'S', name);
    if (command && awaits_answers(session)) {
        return Step::wait;
    }
    if (!command || server_must_answer(session)) {
        if (state_->portal == portal) {
            state_->bound = {}; // this Bind replaces the command's portal
        }
        return Step::next;
    }
    state_->portal = portal;
    state_->bound = command;
    session.reply({kBindComplete, sizeof kBindComplete});
    return Step::done;
}

Step PoolerOptions::on_describe(Session &session, char kind, std::string_view name) {
    const PreparedStatementRef command = command_in(session, kind, name);
    if (command && awaits_answers(session)) {
        return Step::wait;
    }
    if (!command || server_must_answer(session)) {
        return Step::next;
    }
    std::string out;
    if (kind == 'S') {
        MessageWriter(out).begin('t').u16(0).end();
    }
    const Classification &what = command->statement()->what();
    if (what.kind == StatementKind::show) {
        append_text_column(out, what.name);
    } else if (what.waits_for_lsn) {
        append_text_column(out, kWaitColumn);
    } else {
        MessageWriter(out).begin('n').end();
    }
    session.reply(out);
    return Step::done;
}

Step PoolerOptions::on_execute(Session &session, std::string_view portal) {
    const PreparedStatementRef command = command_in(session, 'P', portal);
    if (command && awaits_answers(session)) {
        return Step::wait;
    }
    if (!command || (server_must_answer(session) && !has_isolation_answer(session))) {
        return Step::next;
    }
    std::string out;
    Error error;
    switch (run_command(session, command->text(), false, out, error)) {
    case Outcome::waits: return Step::wait;
    case Outcome::failed: session.errors.fail_message(session, error.sqlstate, error.message); break;
    case Outcome::done: session.reply(out); break;
    }
    return Step::done;
}

} // namespace pgbalancer
