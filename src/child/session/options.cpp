#include "child/session/options.h"

#include "child/pool/pool.h"
#include "child/protocol/wire.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/sequences.h"
#include "child/state/statement_text.h"
#include "common/clock.h"
#include "common/log.h"
#include "common/number_text.h"
#include "common/wal_position.h"
#include "common/words.h"
#include "shm/names.h"
#include "sql/setting_command.h"

#include <algorithm>
#include <array>
#include <utility>

namespace pgbalancer {

namespace {

std::string place_text(std::string_view node, std::string_view role, std::string_view reason, std::string_view kind) {
    std::string out;
    append_parameter_status(out, "pgbalancer.node", node);
    append_parameter_status(out, "pgbalancer.node_role", role);
    append_parameter_status(out, "pgbalancer.route_reason", reason);
    append_parameter_status(out, "pgbalancer.statement", kind);
    return out;
}

} // namespace

bool News::want(const ClientWishes &wishes) {
    of_route_ = wishes.report_route;
    of_ticket_ = wishes.report_ticket;
    return of_route_ || of_ticket_;
}

void News::note_place(std::string_view node, std::string_view role, const std::string &reason) {
    place_ = place_text(node, role, std::exchange(reason_, std::nullopt).value_or(reason),
                        std::exchange(writes_, false) ? "write" : "read");
}

void News::append(std::string &out, const LogTicket &ticket, bool session_unchanged) {
    if (std::exchange(ticket_due_, false)) {
        append_parameter_status(out, "pgbalancer.ticket", ticket_text(ticket));
    }
    if (of_route_) {
        out += place_.empty() ? place_text({}, {}, {}, {}) : std::exchange(place_, {});
        append_parameter_status(out, "pgbalancer.session", session_unchanged ? "unchanged" : "changed");
    }
}

// PART
// the pgbalancer.* settings ("own" settings), and the ticket of the session's last commit.
//
// The session answers SET, RESET and SHOW of these settings itself, after all earlier messages are answered. A ticket
// is a position in the primary's WAL. The session asks the primary for it, unless the session has changed nothing since
// it last asked.

namespace {

using Does = SettingCommand::Does;

constexpr std::string_view kPoolTicket = "pool_ticket";
constexpr std::string_view kTicket = "pgbalancer.ticket";

// Builds the query for the primary's WAL insert position, which also covers commits that did not wait for the disk. The
// server reads the system identifier from a file, so the query asks for it only if it is unknown (0).
std::string position_question(uint64_t system_identifier) {
    const std::string identifier = system_identifier != 0
                                       ? std::to_string(system_identifier)
                                       : "(SELECT system_identifier FROM pg_catalog.pg_control_system())";
    return "SELECT pg_catalog.pg_wal_lsn_diff(l, '0/0'), pg_catalog.pg_walfile_name(l), "
           "pg_catalog.current_setting('wal_block_size'), "
           "pg_catalog.pg_size_bytes(pg_catalog.current_setting('wal_segment_size')), " +
           identifier + " FROM pg_catalog.pg_current_wal_insert_lsn() l";
}

// Parses the answer to position_question(). Returns an empty ticket if the answer is invalid.
LogTicket ticket_in(std::string_view answer) {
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

OwnSettings &Session::own() {
    if (!own_) {
        own_ = std::make_unique<OwnSettings>();
    }
    return *own_;
}

const ClientWishes &Session::wishes() const {
    static constexpr ClientWishes kNone;
    return own_ ? own_->settings.now() : kNone;
}

void Session::take_wishes(const ClientWishes &wishes) {
    if (!own().news) {
        own().news.emplace();
    }
    if (!own().news->want(wishes)) {
        own().news.reset();
    }
    if (wishes.report_ticket) {
        worker_.note_changes_from_now();
    }
    most_row_bytes_ = wishes.most_row_bytes;
}

// -- The ticket.

// Whether the stored ticket is known to cover all of the session's commits, so that the primary need not be asked.
bool Session::knows_ticket() const {
    const RouteSession &memory = destination_.memory();
    return !memory.unnoted && (own_ ? own_->ticket.covers(memory.mark_us) : memory.mark_us == 0);
}

// Returns the newer of two tickets: the one that the client has set, and the one of the session's own commits.
const LogTicket &Session::present_ticket() { return own().ticket.newest(own().settings.now().ticket); }

void Session::ask_for_ticket() {
    own().ticket.ask(monotonic_now_us());
    server_->send_internal_query(position_question(worker_.shared().system_identifier()), Purpose::ticket);
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

// Called with the primary's answer to ask_for_ticket(). `answer` is null if the query failed with `error`.
void Session::on_ticket(const std::string *answer, const Error &error) {
    intake_.over(Wait::exchange);
    LogTicket told = answer != nullptr ? ticket_in(*answer) : LogTicket{};
    if (lease_.exchange.held_ready() != 0) { // the ticket was requested after a commit, not by SHOW
        if (!told) {
            log_at(LogLevel::warning, "session {}: could not get the ticket of a commit: {}", index_, error.message);
            told = {.system_identifier = worker_.shared().system_identifier(), .lsn = kNoLsn, .timeline = UINT32_MAX};
        }
        note_ticket(told);
        release_ready();
        deliver_cancel();
        return;
    }
    (void)lease_.exchange.take_cancel(); // a cancel request comes too late now, so drop it
    if (told) {
        note_ticket(told);
    } else {
        fail_locally({error.sqlstate.empty() ? "08P01" : error.sqlstate, error.message});
    }
    if (server_ != nullptr && pins_ == kNotPinned && server_->quiet() && server_->transaction_status() == 'I' &&
        intake_.rest() == 0) {
        finish_lease();
    } else {
        go_on();
    }
}

void Session::note_ticket(const LogTicket &ticket) {
    own().ticket.tell(ticket);
    destination_.memory().unnoted = false;
}

// -- Commands.

// Runs SET, RESET or SHOW and appends the reply to `out`. `simple` means a Query, whose reply includes RowDescription.
Session::OwnOutcome Session::run_own_command(std::string_view text, bool simple, std::string &out, Error &error) {
    const auto command = read_setting_command(text);
    if (!command) {
        error = {"pgbalancer.* parameters can only be used in a query that is a single SET, RESET or SHOW", "0A000"};
        return OwnOutcome::failed;
    }
    const bool of_ticket = command->does == Does::show && (command->name == kTicket || command->name == kPoolTicket);
    if (!of_ticket && !is_pooler_setting(command->name)) {
        error = {"unrecognized configuration parameter \"" + command->name + "\"", "42704"};
        return OwnOutcome::failed;
    }
    if (command->does != Does::show) {
        return change_own_setting(*command, simple, out, error);
    }
    if (of_ticket && !knows_ticket()) {
        if (server_ != nullptr && !server_->quiet()) {
            error = {"cannot show the ticket after other statements in the same batch", "25001"};
            return OwnOutcome::failed;
        }
        if (ensure_server()) {
            ask_for_ticket();
        }
        return OwnOutcome::waits;
    }
    if (of_ticket && lease_.changes) {
        append_notice(out, "WARNING", "01000", "the ticket does not include the changes of the open transaction");
    }
    const std::string value =
        of_ticket ? ticket_text(present_ticket()) : shown_wish(own().settings.now(), command->name);
    if (simple) {
        append_text_column(out, command->name);
    }
    MessageWriter(out).begin('D').u16(1).u32(static_cast<uint32_t>(value.size())).bytes(value).end();
    append_command_complete(out, command->tag);
    return OwnOutcome::done;
}

Session::OwnOutcome Session::change_own_setting(const SettingCommand &command, bool simple, std::string &out,
                                                Error &error) {
    PoolerSettings &settings = own().settings;
    ClientWishes changed = settings.now();
    if (command.does == Does::reset) {
        copy_wish(changed, settings.at_start(), command.name);
    } else if (const Status set = set_wish(changed, command.name, command.value, worker_.shared().system_identifier());
               !set) {
        error = set.error();
        return OwnOutcome::failed;
    }
    const bool in_block = !virtual_.none() || (server_ != nullptr && server_->transaction_status() != 'I');
    if (in_block || !simple) {
        settings.begin(); // an extended-protocol batch is a transaction, too
    }
    if (command.local && !in_block) {
        append_notice(out, "WARNING", "25P01", "SET LOCAL can only be used in transaction blocks");
    } else {
        settings.change(changed, command.name, command.local);
        take_wishes(settings.now());
    }
    append_command_complete(out, command.tag);
    return OwnOutcome::done;
}

// Commits or rolls back changes to the pgbalancer.* settings at the end of a transaction or batch.
void Session::end_own_transaction(bool committed) {
    own_->bound = {};
    if (own_->settings.open()) {
        own_->settings.end(committed);
        take_wishes(own_->settings.now());
    }
}

// Resets the pgbalancer.* settings, because a server is about to run RESET ALL or DISCARD ALL.
void Session::reset_own_settings() {
    if (own_) {
        own_->settings.begin();
        own_->settings.reset_all();
        take_wishes(own_->settings.now());
    }
}

// -- The messages that carry these commands. Each waits until all earlier messages are answered.

// Whether the server must get the message instead: during a COPY, after an error in a batch, or in a failed block.
bool Session::server_answers_own() const {
    return server_ != nullptr && (server_->copying_in() || server_->skipping() || server_->transaction_status() == 'E');
}

Session::Step Session::on_own_query(std::string_view text) {
    if (awaits_answers()) {
        return Step::wait;
    }
    if (server_answers_own()) {
        return Step::next;
    }
    std::string out;
    Error error;
    const OwnOutcome outcome = run_own_command(text, true, out, error);
    if (outcome == OwnOutcome::waits) {
        return Step::wait;
    }
    statements_.remove({});
    if (outcome == OwnOutcome::failed) {
        if (server_ != nullptr && server_->transaction_status() == 'T') {
            force_error(*server_, error.sqlstate, error.message);
            server_->send_sync(); // the Sync supplies the ReadyForQuery for this Query
            server_->expect(Reply::sync);
            return Step::done;
        }
        bump(worker_.counters().errors);
        append_error(out, "ERROR", error.sqlstate, error.message);
        virtual_.note_failure();
    }
    end_answer(out, transaction_status());
    reply(out);
    return Step::done;
}

Session::Step Session::on_own_parse(std::string_view name, const PreparedStatementRef &statement) {
    if (awaits_answers()) {
        return Step::wait;
    }
    if (server_answers_own()) {
        return Step::next;
    }
    if (statements_.find_named(name) != nullptr) {
        refuse("42P05", "prepared statement \"" + std::string(name) + "\" already exists");
        return Step::done;
    }
    (void)own(); // creates own_, so that Bind, Describe and Execute look for such commands from now on
    statements_.define({name, statement});
    reply({kParseComplete, sizeof kParseComplete});
    return Step::done;
}

Session::Step Session::on_own_bind(std::string_view portal, std::string_view name) {
    const PreparedStatementRef command = own_command('S', name);
    if (command && awaits_answers()) {
        return Step::wait;
    }
    if (!command || server_answers_own()) {
        if (own_->portal == portal) {
            own_->bound = {}; // this Bind replaces the command's portal
        }
        return Step::next;
    }
    own_->portal = portal;
    own_->bound = command;
    reply({kBindComplete, sizeof kBindComplete});
    return Step::done;
}

// Returns the pgbalancer.* command in the client's portal ('P') or statement ('S'), or null if it holds something else.
PreparedStatementRef Session::own_command(char kind, std::string_view name) {
    if (kind == 'P') {
        return own_->portal == name ? own_->bound : PreparedStatementRef();
    }
    const ClientStatement *named = statements_.find(name);
    const bool is_own =
        named != nullptr && named->statement && concerns_own(*named->statement->statement(), named->statement->text());
    return is_own ? named->statement : PreparedStatementRef();
}

bool Session::concerns_own(const CachedStatement &statement, std::string_view text) {
    const Classification &what = statement.what();
    return what.pooler_setting &&
           (concerns_pooler(what.name) || std::ranges::any_of(custom_settings_in(what, text), concerns_pooler));
}

bool Session::is_own_command(std::string_view text) {
    return may_be_setting_command(text) && concerns_own(*worker_.statements().classify(text, lex_rules()), text);
}

Session::Step Session::on_own_describe(char kind, std::string_view name) {
    const PreparedStatementRef command = own_command(kind, name);
    if (command && awaits_answers()) {
        return Step::wait;
    }
    if (!command || server_answers_own()) {
        return Step::next;
    }
    std::string out;
    if (kind == 'S') {
        MessageWriter(out).begin('t').u16(0).end();
    }
    const Classification &what = command->statement()->what();
    if (what.kind == StatementKind::show) {
        append_text_column(out, what.name);
    } else {
        MessageWriter(out).begin('n').end();
    }
    reply(out);
    return Step::done;
}

Session::Step Session::on_own_execute(std::string_view portal) {
    const PreparedStatementRef command = own_command('P', portal);
    if (command && awaits_answers()) {
        return Step::wait;
    }
    if (!command || server_answers_own()) {
        return Step::next;
    }
    std::string out;
    Error error;
    switch (run_own_command(command->text(), false, out, error)) {
    case OwnOutcome::waits: return Step::wait;
    case OwnOutcome::failed: refuse(error.sqlstate, error.message); break;
    case OwnOutcome::done: reply(out); break;
    }
    return Step::done;
}

// PART
// reporting to a client where its statements ran, and the tickets of its commits. A client that asks
// for these reports gets them as ParameterStatus messages before ReadyForQuery.

// Records whether a statement writes or controls a transaction. Only the text counts: the catalog may not be known yet.
void Session::note_kind(const Classification &what) {
    if (News *news = this->news()) {
        news->note_statement((what.effects & kTransactionControl) != 0 ||
                             routing_need(what, what.effects, true).changes);
    }
}

// Records the node and the routing reason for the report. Called when the server sends ReadyForQuery.
void Session::note_where_it_ran() {
    News *news = this->news();
    if (news == nullptr || !news->of_route()) {
        return;
    }
    NodeSnapshot node;
    // The entry is rarely being written. Limit the retries, because a killed writer would never finish.
    for (int tries = 10000; tries > 0 && !worker_.shared().read_node(server_->node(), node); tries--) {
    }
    news->note_place(address_of(node), name_of(destination_.is_read() ? NodeRole::standby : NodeRole::primary),
                     route_reason());
}

void Session::append_news(std::string &out) {
    if (News *news = this->news()) {
        news->append(out, present_ticket(), is_unchanged());
    }
}

// Whether the session is in the same state as after its login, as far as statements can observe.
bool Session::is_unchanged() {
    return pins_ == kNotPinned && virtual_.none() && settings_.now() == settings_.at_start() && !owns_sequences_ &&
           !drawn_ && !statements_.real_names() && !settings_.chose_role() && statements_.named().empty() &&
           (!own_ || own_->settings.now() == own_->settings.at_start());
}

} // namespace pgbalancer
