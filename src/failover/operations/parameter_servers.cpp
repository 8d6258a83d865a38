#include "failover/operations/parameter_servers.h"

#include "common/log.h"
#include "common/text.h"
#include "config/config_reader.h"
#include "config/described_changes.h"

#include <algorithm>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr std::chrono::milliseconds kParameterAnswerTime = 3s;
constexpr std::chrono::milliseconds kReloadTime = 2s;
constexpr std::chrono::milliseconds kTakeBackTime = 30s;

constexpr const char *kParameterFactsQuery =
    "SELECT system_identifier, pg_is_in_recovery(), current_setting('is_superuser'), "
    "current_setting('allow_alter_system', true), (extract(epoch FROM now() - pg_conf_load_time()) * 1000)::int8 "
    "FROM pg_control_system()";

// Patroni announces itself in the first lines of postgresql.conf.
constexpr const char *kParameterFileFactsQuery =
    "SELECT position('overwritten by Patroni' IN pg_read_binary_file(current_setting('config_file'), 0, 200, true)) > "
    "0, (pg_stat_file('postgresql.auto.conf', true)).modification >= date_trunc('second', pg_conf_load_time())";

// Reading this view updates pending_restart in the session, so it comes before pg_settings.
constexpr const char *kParameterEntriesQuery =
    "SELECT lower(name), setting, sourcefile LIKE '%/postgresql.auto.conf', CASE WHEN error <> 'setting could not be "
    "applied' THEN concat(sourcefile, ':', sourceline, ': ', error) END, error IS NOT NULL FROM pg_file_settings "
    "WHERE sourcefile IS NOT NULL ORDER BY seqno";

constexpr const char *kParameterValuesQuery =
    "SELECT lower(name), current_setting(name), source, sourcefile LIKE '%/postgresql.auto.conf', "
    "context = 'postmaster', pending_restart, boot_val FROM pg_settings";

// No function shows these fields of pg_control. The field floatFormat, 1234567.0, confirms the layout and byte order.
constexpr const char *kReplayedLimitsQuery =
    "SELECT get_byte(file, at) + 256 * get_byte(file, at + 1) + 65536 * get_byte(file, at + 2) + 16777216::int8 * "
    "get_byte(file, at + 3) FROM pg_read_binary_file('global/pg_control') file, generate_series(180, 196, 4) at "
    "WHERE encode(substr(file, 209, 8), 'hex') = '0000000087d63241' ORDER BY at";

// Returns true if the session's value says nothing about the server's, because the login or its role has set it.
bool is_of_session(std::string_view source) {
    return source == "client" || source == "session" || source == "global" || source.starts_with("database") ||
           source == "user";
}

std::string without_severity(const std::string &message) {
    const size_t end = message.find(":  ");
    return end == std::string::npos ? message : message.substr(end + 3);
}

std::string why_not_read(const RunningOperation &op, int node) {
    Operation running;
    if (op.shared.read_operation(op.shared.last_operation(), running) && running.state == OperationState::running &&
        running.kind == OperationKind::recovery && running.node == node) {
        return "it is being recovered";
    }
    // The health checks may still find a server down that the operation has just started.
    const bool is_restarted = (op.operation.kind == OperationKind::restart && op.operation.node == node) ||
                              (op.operation.kind == OperationKind::switchover && op.operation.old_primary == node);
    return op.snapshot(node).status == NodeStatus::down && !is_restarted ? "it is down" : "";
}

} // namespace

ParameterOnServer ParameterServer::setting(std::string_view name) const {
    const auto found = settings.find(name);
    return found == settings.end() ? ParameterOnServer() : found->second;
}

// ---- Reading ----

ParameterServers::ParameterServers(RunningOperation &op)
    : op_(op), primary_(op.shared.primary_node() >= 0 ? op.shared.primary_node() : op.operation.old_primary) {
    for (int node = 0; node < op.node_count(); node++) {
        if (!op.backend(node).removed && !op.snapshot(node).many_servers) {
            servers_.push_back({.node = node, .absence = why_not_read(op, node)});
        }
    }
    read();
}

const ParameterServer *ParameterServers::find(int node) const {
    const auto found = std::ranges::find(servers_, node, &ParameterServer::node);
    return found == servers_.end() ? nullptr : &*found;
}

const ParameterServer *ParameterServers::reference() const {
    const auto answers = [](const ParameterServer &server) { return server.absence.empty(); };
    const ParameterServer *primary = find(primary_);
    const auto first = std::ranges::find_if(servers_, answers);
    return primary != nullptr && answers(*primary) ? primary : first == servers_.end() ? nullptr : &*first;
}

// Asks the servers in parallel, except those for which `statement` is empty. A server that fails becomes absent.
void ParameterServers::ask(const std::function<std::string(const ParameterServer &)> &statement, size_t columns,
                           const std::function<void(ParameterServer &, const std::vector<std::string> &)> &on_row) {
    std::vector<int> nodes;
    for (const ParameterServer &server : servers_) {
        if (server.absence.empty() && !statement(server).empty()) {
            nodes.push_back(server.node);
        }
    }
    const auto of_node = [&](int node) { return statement(*find(node)); };
    for (const ServerQuery &query : op_.query_nodes(nodes, of_node, kParameterAnswerTime)) {
        ParameterServer &server = *std::ranges::find(servers_, query.node, &ParameterServer::node);
        if (!query.answer) {
            server.absence = without_severity(query.answer.error().message);
            continue;
        }
        for (const std::vector<std::string> &row : *query.answer) {
            if (row.size() == columns) {
                on_row(server, row);
            }
        }
    }
}

void ParameterServers::read() {
    read_facts();
    read_settings();
    note_needed_limits();
}

void ParameterServers::read_facts() {
    // The health process reads pending_restart in a session that sees a reload only with its next query.
    const auto reload_age = op_.config.sr_check_period + 2s;
    ask([](const auto &) { return kParameterFactsQuery; }, 5,
        [&](ParameterServer &server, const auto &row) {
            server.cluster = row[0];
            server.in_recovery = row[1] == "t";
            server.has_files = row[2] == "on";
            server.obstacle = row[3] == "off"    ? "allow_alter_system is off"
                              : server.has_files ? ""
                                                 : "ALTER SYSTEM needs a superuser as cluster_admin_user";
            server.was_just_reloaded = std::chrono::milliseconds(number_or_zero<int64_t>(row[4])) < reload_age;
        });
    const ParameterServer *primary = find(primary_);
    for (ParameterServer &server : servers_) {
        if (server.absence.empty() && primary != nullptr && !primary->cluster.empty() &&
            server.cluster != primary->cluster) {
            server = {.node = server.node, .absence = "it belongs to another cluster"};
        }
    }
    ask([](const auto &server) { return server.has_files ? kParameterFileFactsQuery : ""; }, 2,
        [](ParameterServer &server, const auto &row) {
            server.obstacle = row[0] == "t" ? "Patroni manages the server; use patronictl" : server.obstacle;
            server.may_lack_reload = row[1] == "t";
        });
}

void ParameterServers::read_settings() {
    for (ParameterServer &server : servers_) {
        server.settings.clear();
    }
    ask([](const auto &server) { return server.has_files ? kParameterEntriesQuery : ""; }, 5,
        [](ParameterServer &server, const auto &row) {
            if (!row[3].empty()) {
                server.obstacle = "the server cannot reload its configuration: " + row[3];
                return;
            }
            ParameterOnServer &setting = server.settings[row[0]];
            (row[2] == "t" ? setting.entry : setting.other_entry) = row[1];
            setting.is_unapplied = row[4] == "t";
            setting.value = row[1]; // pg_settings lacks the parameters of a library that is not loaded
        });
    ask([](const auto &) { return kParameterValuesQuery; }, 7,
        [](ParameterServer &server, const auto &row) {
            ParameterOnServer &setting = server.settings[row[0]];
            setting.source = row[2];
            setting.is_from_entry = row[3] == "t";
            setting.needs_restart = row[4] == "t";
            setting.pending = row[5] == "t";
            setting.default_value = row[6];
            setting.value = !is_of_session(setting.source) ? row[1] : server.has_files ? setting.in_files() : "";
        });
}

// A standby needs the limits of the WAL that it has replayed, and of the WAL that its primary writes now.
void ParameterServers::note_needed_limits() {
    const ParameterServer *primary = find(primary_);
    for (ParameterServer &server : servers_) {
        if (!server.is_usable() || (&server == primary && !server.in_recovery)) {
            continue;
        }
        const std::vector<int64_t> replayed = replayed_limits(op_, server.node);
        for (size_t i = 0; i < kStandbyLimits.size(); i++) {
            ParameterOnServer &limit = server.settings[std::string(kStandbyLimits[i])];
            const bool knows_primary = primary != nullptr && primary->absence.empty() && !primary->in_recovery;
            // If neither is known, only the standby's own value is certain to suffice.
            const std::string running = knows_primary      ? primary->setting(kStandbyLimits[i]).value
                                        : replayed.empty() ? limit.value
                                                           : "";
            limit.needed = std::max(replayed.empty() ? 0 : replayed[i], number_or_zero<int64_t>(running));
        }
    }
}

std::vector<int64_t> replayed_limits(RunningOperation &op, int node) {
    const auto rows = op.query(node, kReplayedLimitsQuery, kParameterAnswerTime);
    std::vector<int64_t> limits;
    for (size_t i = 0; rows && rows->size() == kStandbyLimits.size() && i < rows->size(); i++) {
        limits.push_back(number_or_zero<int64_t>((*rows)[i].at(0)));
    }
    return limits;
}

// ---- Checking ----

std::string ParameterServers::obstacle() const {
    const ParameterServer *primary = find(primary_);
    if (primary == nullptr || !primary->absence.empty()) {
        return primary == nullptr ? "there is no primary that could check the values"
                                  : fmt::format("{}: {}", op_.name(primary_), primary->absence);
    }
    const auto found = std::ranges::find_if(
        servers_, [](const ParameterServer &server) { return server.absence.empty() && !server.obstacle.empty(); });
    return found == servers_.end() ? "" : fmt::format("{}: {}", op_.name(found->node), found->obstacle);
}

std::string ParameterServers::why_unknown(const std::string &name) const {
    const ParameterServer *primary = find(primary_);
    if (primary == nullptr || !primary->absence.empty() || name.contains('.')) {
        return {};
    }
    const auto shown = op_.query(primary_, fmt::format("SELECT current_setting({})", sql_literal(name)));
    return !shown && shown.error().sqlstate == "42704" ? without_severity(shown.error().message)
                                                       : ""; // undefined_object
}

Status ParameterServers::try_value(const std::string &name, const ServerValue &value) {
    const ParameterServer &primary = *find(primary_);
    const ServerValue former = primary.setting(name).entry;
    if (value && is_same_entry(name, value, former)) {
        return Ok{};
    }
    const auto session = op_.query_row(primary_, "SELECT format('pid = %s AND backend_start = %L', pid, backend_start) "
                                                 "FROM pg_stat_activity WHERE pid = pg_backend_pid()");
    if (!session) {
        return session.error();
    }
    Status written = write(primary, name, value);
    if (!written && !written.error().sqlstate.empty()) {
        return written;
    }
    const Status restored = written ? write(primary, name, former) : written;
    if (!restored && !(restored.error().sqlstate.empty() && take_back(name, former, session->front()))) {
        left_entry_ = fmt::format(
            "{} may have kept the new value of {} in its postgresql.auto.conf: {}. Set or reset the parameter again",
            op_.name(primary_), name, restored.error().message);
        log_at(LogLevel::warning, "{}", left_entry_);
        return Error{left_entry_};
    }
    return written;
}

// A statement whose answer is lost may still arrive. So its session, a condition on pg_stat_activity, must end first.
bool ParameterServers::take_back(const std::string &name, const ServerValue &former, const std::string &session) {
    bool is_back = false;
    const auto is_over = [&] {
        const auto left = op_.query(
            primary_,
            fmt::format("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE {} AND pid <> pg_backend_pid()",
                        session),
            kParameterAnswerTime);
        is_back = left && left->empty() && write(*find(primary_), name, former);
        return is_back || op_.reporter.is_abandoned();
    };
    (void)op_.await(is_over, kTakeBackTime, 100ms);
    return is_back;
}

Status ParameterServers::check_value(std::string_view name, const ServerParameters &values) const {
    for (const ParameterServer &server : servers_) {
        if (const Status fits = server.is_usable() ? check_value_on(op_, server, name, values) : Ok{}; !fits) {
            return make_error("{}: {}", op_.name(server.node), fits.error().message);
        }
    }
    return Ok{};
}

// ---- Writing ----

void ParameterServers::leave_former_values(const ParameterServer &server, const ServerParameters &stored) {
    std::string lines;
    for (const auto &[name, value] : stored) {
        if (const ParameterOnServer setting = server.setting(name); setting.waits_for_restart()) {
            lines += fmt::format("{} = {}{}\n", name, conf_quoted(setting.value),
                                 setting.is_from_entry ? "" : " # was not set"); // pgbalancer-server knows this comment
        }
    }
    const std::string path = fmt::format("{}/{}", server.setting("data_directory").value, kFormerValuesFile);
    // With these options, COPY neither quotes nor escapes a line.
    const Status written = op_.execute(
        server.node,
        fmt::format("COPY (SELECT line FROM regexp_split_to_table({}, chr(10)) line WHERE line <> '') TO {} "
                    "(FORMAT csv, DELIMITER E'\\x01', QUOTE E'\\x02')",
                    sql_literal(lines), sql_literal(path)));
    if (!written) {
        log_at(LogLevel::warning, "could not save the parameters' former values: {}", written.error().message);
    }
}

Status ParameterServers::write(const ParameterServer &server, const std::string &name, const ServerValue &entry) {
    const auto statement = entry_statement(name, entry);
    if (!statement) {
        return statement.error();
    }
    // The statement for an empty list only appends a line.
    if (Status removed = entry && value_items(name, *entry)->empty() ? write(server, name, {}) : Ok{}; !removed) {
        return removed;
    }
    const auto run = [&](const std::string &text) -> Status {
        ServerQuery query{.node = server.node, .statement = text};
        op_.surroundings.query(std::span(&query, 1), kStatementTime);
        return query.answer ? Status(Ok{})
                            : Error{without_severity(query.answer.error().message), query.answer.error().sqlstate};
    };
    // Before PostgreSQL 17, ALTER SYSTEM accepts the parameter of a library that is not loaded only after a SET.
    const Status known = !name.contains('.')
                             ? Ok{}
                             : run(fmt::format("SELECT set_config({0}, '', false) WHERE current_setting({0}, true) "
                                               "IS NULL",
                                               sql_literal(name)));
    const Status done = known ? run(*statement) : known;
    // It cannot remove a misspelled parameter once the library is loaded.
    const bool is_unknown = !done && (done.error().sqlstate == "42602" || done.error().sqlstate == "42704");
    return is_unknown && !entry && server.setting(name).entry
               ? run("COPY (SELECT WHERE false) TO PROGRAM " +
                     sql_literal(fmt::format("sed -i '/^{} *=/d' postgresql.auto.conf", name)))
               : done;
}

bool ParameterServers::apply_to(ParameterServer &server, const ServerParameters &stored) {
    bool has_written = false;
    for (const auto &[name, value] : stored) {
        const ServerValue entry = server.decide(name, value).entry;
        if (is_same_entry(name, entry, server.setting(name).entry) || op_.reporter.must_stop() || !op_.leads()) {
            continue;
        }
        Status written = check_value_on(op_, server, name, stored);
        written = written ? write(server, name, entry) : written;
        if (!written) {
            server.errors[name] = written.error().message;
            continue;
        }
        has_written = true;
        // The value is left out, because a command may hold a password.
        log_at(LogLevel::notice, "{}: {} {} with ALTER SYSTEM", op_.name(server.node), entry ? "set" : "reset", name);
    }
    return has_written;
}

void ParameterServers::apply(const ServerParameters &stored, bool was_interrupted) {
    std::vector<int> changed;
    for (ParameterServer &server : servers_) {
        if (server.is_usable() && (apply_to(server, stored) || (was_interrupted && server.may_lack_reload))) {
            const Status reloaded = reload_and_await(op_, server.node);
            server.absence = reloaded ? "" : reloaded.error().message;
            changed.push_back(server.node);
        }
    }
    if (!changed.empty()) {
        read();
    }
    for (const int node : changed) {
        const ParameterServer &server = *find(node);
        const auto needs_restart = [&](const auto &one) { return server.setting(one.first).needs_restart; };
        if (server.is_usable() && std::ranges::any_of(stored, needs_restart)) {
            leave_former_values(server, stored);
        }
    }
}

// The postmaster reads the files before it signals its children, so a new time in this session proves that it has.
Status reload_and_await(RunningOperation &op, int node) {
    const auto before = op.query_row(node, "SELECT pg_conf_load_time(), pg_reload_conf()", 2);
    if (!before) {
        return before.error();
    }
    const auto has_reloaded = [&] {
        const auto now = op.query_row(node, "SELECT pg_conf_load_time()");
        return !now || now->front() != before->front();
    };
    (void)op.await(has_reloaded, kReloadTime, 2ms);
    return Ok{};
}

AnswerBody store_server_parameters(RunningOperation &op, const ServerParameters &parameters,
                                   std::string_view description) {
    // Without the line, an earlier release can read the overrides again.
    const std::string line = fmt::format(
        "server_parameters{}\n", parameters.empty() ? "" : " = " + conf_quoted(server_parameters_text(parameters)));
    return op.reporter.configure(described_changes(line, description));
}

} // namespace pgbalancer
