#include "child/console/admin_console.h"

#include "child/server/connection_log.h"
#include "child/session/serving_worker.h"
#include "common/privileges.h"
#include "common/text.h"

#include <algorithm>
#include <cstdio>

namespace pgbalancer {

namespace {

// These two limit the memory that a client can occupy.
constexpr size_t kMaxConsoleMessageBytes = 16384;
constexpr size_t kMaxConsoleNames = 1000; // of prepared statements, and of portals
// A result with this many rows takes about a megabyte.
constexpr size_t kManyConsoleRows = 500;

std::string console_tag(const ConsoleStatement &statement) {
    std::string tag = statement.command == "select" ? "show" : statement.command;
    std::ranges::transform(tag, tag.begin(), [](char c) { return c == '_' ? c : static_cast<char>(c - 'a' + 'A'); });
    return tag;
}

ClientError missing_name(bool is_statement, std::string_view name) {
    return {is_statement ? "26000" : "34000",
            fmt::format("{} \"{}\" does not exist", is_statement ? "prepared statement" : "portal", printable(name))};
}

} // namespace

AdminConsole::AdminConsole(ServingWorker &worker, ControlChannel &supervisor)
    : worker_(worker), supervisor_(supervisor), survey_(worker, supervisor), bookkeeper_(worker) {}

// -- The protocol.

size_t AdminConsole::on_input(Session &session, std::string_view data) {
    Client &client = clients_[session.identity()];
    client.id = session.id();
    size_t taken = 0;
    while (session.is_open() && session.buffer.can_proceed() && data.size() - taken >= kHeaderBytes) {
        const MessageHeader header = read_header(data.data() + taken);
        if (header.length < 4 || header.length > kMaxConsoleMessageBytes) {
            session.end({"08P01", "invalid message length for the admin console"});
        } else if (session.blocked()) {
            session.await(Wait::client); // so that answers do not pile up
        } else if (data.size() - taken < header.total()) {
            break;
        } else {
            FieldReader fields(data.substr(taken + kHeaderBytes, header.body()));
            taken += header.total();
            on_message(session, client, header.type, fields);
            if (!fields.ok()) {
                session.end({"08P01", "invalid message format"});
            } else if (session.is_open() && !client.out.empty()) {
                session.reply(std::exchange(client.out, {}));
                worker_.to_clients().flush();
            }
        }
    }
    return taken;
}

void AdminConsole::on_message(Session &session, Client &client, char type, FieldReader &fields) {
    if (client.skips_to_sync && type != 'S' && type != 'X') {
        return;
    }
    switch (type) {
    case 'Q': on_query(session, client, fields); break;
    case 'P': on_parse(client, fields); break;
    case 'B': on_bind(client, fields); break;
    case 'D': on_describe(client, fields); break;
    case 'E': {
        const std::string_view portal = fields.string();
        if (const uint32_t max_rows = fields.u32(); fields.ok()) {
            execute(session, client, portal, max_rows, false);
        }
        break;
    }
    case 'C': {
        auto &named = fields.u8() == 'S' ? client.statements : client.portals;
        named.erase(std::string(fields.string()));
        client.out.append(kCloseComplete, sizeof kCloseComplete);
        break;
    }
    case 'H': break; // every answer is sent at once
    case 'S': become_ready(client); break;
    case 'X':
        log_closing(session, "client close request");
        session.end_with({});
        break;
    default: session.end({"08P01", fmt::format("unsupported packet type for admin console: {}", type & 0xff)});
    }
}

void AdminConsole::fail(Client &client, const ClientError &error) {
    append_error(client.out, "ERROR", error);
    client.skips_to_sync = true;
}

void AdminConsole::become_ready(Client &client) {
    client.skips_to_sync = false;
    if (client.transaction_status == 'I') {
        client.portals.clear();
    }
    append_ready(client.out, client.transaction_status);
}

bool AdminConsole::prepare(Client &client, std::string_view text, Portal &portal) const {
    auto statement = parse_console_statement(text);
    const ConsoleCommand command = statement ? find_console_command(*statement, worker_.config()) : ConsoleCommand();
    if (command.first_step == nullptr) {
        fail(client, {"08P01", fmt::format("invalid command '{}', use SHOW HELP;", printable(text))});
        return false;
    }
    portal = {std::move(*statement), command.first_step, ResultColumns(command.columns), std::nullopt};
    return true;
}

void AdminConsole::on_query(Session &session, Client &client, FieldReader &fields) {
    const std::string_view text = fields.string();
    if (Portal portal; fields.ok() && prepare(client, text, portal)) {
        client.portals[""] = std::move(portal);
        execute(session, client, "", 0, true);
    } else {
        become_ready(client);
    }
}

void AdminConsole::on_parse(Client &client, FieldReader &fields) const {
    const std::string name(fields.string());
    const std::string_view text = fields.string();
    if (!name.empty() && client.statements.contains(name)) {
        fail(client, {"42P05", fmt::format("prepared statement \"{}\" already exists", printable(name))});
    } else if (!name.empty() && client.statements.size() >= kMaxConsoleNames) {
        fail(client, {"54000", "too many prepared statements for the admin console"});
    } else if (Portal statement; prepare(client, text, statement)) {
        client.statements[name] = std::move(statement);
        client.out.append(kParseComplete, sizeof kParseComplete);
    }
}

void AdminConsole::on_bind(Client &client, FieldReader &fields) {
    const std::string name(fields.string());
    const std::string_view statement_name = fields.string();
    fields.bytes(size_t{2} * fields.u16()); // the formats of the parameters
    const bool has_parameters = fields.u16() != 0;
    std::vector<uint16_t> formats(has_parameters ? 0 : fields.u16());
    std::ranges::generate(formats, [&fields] { return fields.u16(); });
    const auto statement = client.statements.find(statement_name);
    if (statement == client.statements.end()) {
        fail(client, missing_name(true, statement_name));
    } else if (has_parameters) {
        fail(client, {"08P01", "the admin console takes no parameters"});
    } else if (client.portals.size() >= kMaxConsoleNames) {
        fail(client, {"54000", "too many portals for the admin console"});
    } else if (Portal portal = statement->second; !portal.columns.set_formats(formats)) {
        fail(client, {"08P01", "bind message has invalid result formats"});
    } else {
        client.portals[name] = std::move(portal);
        client.out.append(kBindComplete, sizeof kBindComplete);
    }
}

void AdminConsole::on_describe(Client &client, FieldReader &fields) {
    const bool is_statement = fields.u8() == 'S';
    const auto &named = is_statement ? client.statements : client.portals;
    const std::string_view name = fields.string();
    const auto found = named.find(name);
    if (found == named.end()) {
        fail(client, missing_name(is_statement, name));
        return;
    }
    if (is_statement) {
        MessageWriter(client.out).begin('t').u16(0).end();
    }
    if (found->second.columns.empty()) {
        MessageWriter(client.out).begin('n').end();
    } else {
        found->second.columns.append_description(client.out);
    }
}

void AdminConsole::execute(Session &session, Client &client, std::string_view name, uint32_t max_rows, bool is_simple) {
    const auto found = client.portals.find(name);
    if (found == client.portals.end()) {
        fail(client, missing_name(false, name));
        return;
    }
    Portal &portal = found->second;
    if (portal.rows) {
        send_rows(client, portal, max_rows);
        return;
    }
    // A suspended portal keeps its rows, so only one is kept at a time.
    std::erase_if(client.portals, [](const auto &other) { return other.second.rows.has_value(); });
    PoolCountersShm &counters = worker_.shared().pool_counters(worker_.index(), session.pool()->row());
    bump(counters.transactions);
    bump(counters.queries);
    client.running = {.call = std::make_unique<ConsoleCall>(worker_, portal.statement, session.login.is_admin()),
                      .portal = std::string(name),
                      .max_rows = max_rows,
                      .is_simple = is_simple,
                      .began_ms = worker_.now_ms()};
    run_step(client, portal.first_step);
    if (client.running.call != nullptr) {
        (void)session.this_lease.own_query.take_cancel(); // a cancel request for an earlier command
        session.await(Wait::console);
    }
}

// Sends the outcome of the running command.
void AdminConsole::complete(Client &client) {
    const Running running = std::exchange(client.running, {});
    ConsoleCall &call = *running.call;
    client.out += call.notices;
    if (call.error) {
        client.portals.erase(running.portal);
        fail(client, *call.error);
    } else {
        const auto &[command, argument, value] = call.statement;
        if (command == "begin" || command == "commit" || command == "rollback") {
            client.transaction_status = command == "begin" ? 'T' : 'I';
        } else if (command == "deallocate" && equals_ignoring_case(argument, "all")) {
            client.statements.clear();
        } else if (command == "deallocate") {
            client.statements.erase(argument);
        }
        Portal &portal = client.portals[running.portal];
        portal.rows = std::move(call.rows);
        if (running.is_simple && !portal.columns.empty()) {
            portal.columns.append_description(client.out);
        }
        send_rows(client, portal, running.max_rows);
    }
    if (running.is_simple) {
        become_ready(client);
    }
}

void AdminConsole::send_rows(Client &client, Portal &portal, uint32_t max_rows) {
    const size_t end = max_rows == 0 ? portal.rows->size() : std::min(portal.rows->size(), portal.sent_rows + max_rows);
    for (; portal.sent_rows < end; portal.sent_rows++) {
        portal.columns.append_row(client.out, std::exchange((*portal.rows)[portal.sent_rows], {}), "UTF8");
    }
    if (end < portal.rows->size()) {
        MessageWriter(client.out).begin('s').end(); // PortalSuspended
    } else if (portal.statement.command.empty()) {
        MessageWriter(client.out).begin('I').end(); // EmptyQueryResponse
    } else {
        append_command_complete(client.out, console_tag(portal.statement));
    }
}

// -- Commands that wait.

void AdminConsole::run_step(Client &client, ConsoleStep step) {
    Running &running = client.running;
    const bool had_asked = std::exchange(running.call->next, nullptr) != nullptr;
    running.tag = 0;
    step(*running.call);
    has_memory_to_release_ =
        has_memory_to_release_ ||
        std::max(running.call->rows.size(), running.call->survey.records.size()) >= kManyConsoleRows;
    if (running.call->error || running.call->next == nullptr) {
        complete(client);
    } else if (had_asked && running.call->next == step) {
        // Most transactions end within milliseconds, so the pause between two questions starts short.
        running.repeats_ms = worker_.now_ms() + std::min<int64_t>((worker_.now_ms() - running.began_ms) / 8 + 1, 100);
    } else {
        ask(client);
    }
}

void AdminConsole::ask(Client &client) {
    ConsoleCall &call = *client.running.call;
    const uint64_t tag = client.running.tag = ++last_tag_;
    is_due_ = true;
    if (call.question) {
        survey_.ask(tag, *call.question);
        return;
    }
    call.request.tag = tag;
    const auto text = call.request_text.empty() ? Result<UniqueFd>(UniqueFd()) : seal_text(call.request_text);
    if (!text || !supervisor_.send(ControlType::request, std::as_bytes(std::span(&call.request, 1)), text->get())) {
        answers_[tag].code = AnswerCode::unavailable;
        snprintf(answers_[tag].message, sizeof(AnswerBody::message),
                 "The request could not be sent to the supervisor.");
    }
}

bool AdminConsole::on_survey_message(const ControlMessage &message) {
    is_due_ = true;
    return survey_.on_message(message);
}

void AdminConsole::on_supervisor_answer(const AnswerBody &answer) {
    answers_[answer.tag] = answer;
    is_due_ = true;
}

void AdminConsole::continue_commands() {
    is_due_ = survey_.answer_questions();
    bool any_repeats = false;
    for (auto &[identity, client] : clients_) {
        Session *session = worker_.find(client.id);
        if (client.running.call != nullptr && session != nullptr && session->is_open()) {
            continue_command(*session, client);
            any_repeats = any_repeats || (client.running.call != nullptr && client.running.tag == 0 &&
                                          client.running.repeats_ms - worker_.now_ms() < 50);
        }
    }
    if (!is_due_) {
        answers_.clear(); // their clients have gone
    }
    // A new question is answered in the next turn, after the changes that came with it. Long pauses use tick().
    if (is_due_ || any_repeats) {
        timer_.arm<&AdminConsole::on_timer>(worker_.loop(), std::chrono::milliseconds(is_due_ ? 0 : 2), this);
    }
}

void AdminConsole::continue_command(Session &session, Client &client) {
    Running &running = client.running;
    ConsoleCall &call = *running.call;
    if (call.question && session.this_lease.own_query.take_cancel()) {
        if (call.on_cancel != nullptr) {
            call.on_cancel(call);
            (void)supervisor_.send(ControlType::wake_up); // otherwise each worker sees the change at its next tick
        }
        call.error = ClientError{"57014", "canceling statement due to user request"};
        complete(client);
    } else if (running.tag == 0) {
        if (worker_.now_ms() >= running.repeats_ms) {
            ask(client);
        }
    } else if (auto answer = answers_.extract(running.tag)) {
        call.answer = answer.mapped();
        run_step(client, call.next);
    } else if (auto result = call.question ? survey_.take_result(running.tag) : std::nullopt) {
        call.survey = std::move(*result);
        run_step(client, call.next);
    }
    if (running.call == nullptr) {
        session.reply(std::exchange(client.out, {}));
        worker_.to_clients().flush();
        session.resume(Wait::console);
    }
}

bool AdminConsole::runs_command(const Session &session) const {
    const auto client = clients_.find(session.identity());
    return client != clients_.end() && client->second.running.call != nullptr;
}

void AdminConsole::carry(StateArchive &archive, Session &session) {
    Client &client = clients_[session.identity()];
    client.id = session.id();
    std::vector<std::pair<std::string, ConsoleStatement>> statements;
    statements.reserve(client.statements.size());
    for (const auto &[name, prepared] : client.statements) {
        statements.emplace_back(name, prepared.statement);
    }
    archive.list(1, statements, [&](auto &named) {
        auto &[name, statement] = named;
        archive.field(1, name);
        archive.field(2, statement.command);
        archive.field(3, statement.argument);
        archive.field(4, statement.value);
        const ConsoleCommand command = find_console_command(statement, worker_.config());
        if (archive.is_restoring() && command.first_step != nullptr) {
            client.statements[name] = {statement, command.first_step, ResultColumns(command.columns), std::nullopt};
        }
    });
    archive.choice(2, client.transaction_status, {'I', 'T', 'E'});
    archive.field(3, client.skips_to_sync);
}

void AdminConsole::tick() {
    std::erase_if(clients_, [this](const auto &entry) { return worker_.find(entry.second.id) == nullptr; });
    is_due_ = is_due_ || !clients_.empty();
    survey_.forget_abandoned();
    if (has_memory_to_release_) {
        release_memory();
    }
    if (worker_.index() == 0) {
        bookkeeper_.tick();
        end_abandoned_suspension();
    }
}

// Waits until the clients have read their results, because unsent bytes take memory too.
void AdminConsole::release_memory() {
    has_memory_to_release_ = std::ranges::any_of(clients_, [this](const auto &entry) {
        const Session *session = worker_.find(entry.second.id);
        return session != nullptr && session->blocked();
    });
    if (!has_memory_to_release_) {
        release_free_memory();
    }
}

// As in pgbouncer, SUSPEND lasts only while the console has a client.
void AdminConsole::end_abandoned_suspension() {
    SharedState &shared = worker_.shared();
    const auto has_console_client = [this](const PoolState &pool) {
        return pool.clients > 0 && worker_.config().is_console(pool.database);
    };
    if ((shared.hold() & kHoldSuspend) != 0 && std::ranges::none_of(read_pool_states(worker_), has_console_client)) {
        log_at(LogLevel::log, "admin disappeared when suspended, doing RESUME");
        shared.set_hold(kHoldSuspend, false);
        (void)supervisor_.send(ControlType::wake_up);
    }
}

} // namespace pgbalancer
