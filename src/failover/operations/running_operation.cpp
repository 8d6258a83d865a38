#include "failover/operations/running_operation.h"

#include "common/log.h"
#include "common/network.h"
#include "common/text.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"

#include <poll.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

// ---- Reporter ----

// Closing a socket with an unread message resets the connection, and the supervisor would lose the last reports.
Reporter::~Reporter() {
    shutdown(control_.fd(), SHUT_RD);
    for (char byte = 0; recv(control_.fd(), &byte, 1, MSG_DONTWAIT) > 0;) {
    }
}

void Reporter::progress(int percent, std::string_view phase) {
    log_at(LogLevel::info, "{}", phase);
    report(OperationStep::progress, percent, -1, phase);
}

void Reporter::hold(int percent, std::string_view phase) {
    log_at(LogLevel::info, "{}", phase);
    report(OperationStep::hold, percent, -1, phase);
}

int Reporter::succeed(std::string_view outcome) {
    report(OperationStep::succeeded, 100, -1, outcome);
    return 0;
}

int Reporter::fail(std::string_view why) {
    report(OperationStep::failed, percent_, -1, why);
    return 1;
}

bool Reporter::await_answer(OperationStep step, int node) {
    report(step, percent_, node, {});
    // A canceled switchover needs permission too, to promote the old primary again.
    while (!permitted_ && !supervisor_gone_) {
        surroundings_.await_input(control_.fd());
        read_messages();
    }
    return std::exchange(permitted_, false) && !supervisor_gone_;
}

AnswerBody Reporter::configure(std::string_view changes) {
    RequestBody request{};
    request.kind = RequestKind::configure;
    request.node = -1;
    const auto sealed = seal_text(changes);
    const bool sent =
        sealed && control_.send(ControlType::request, std::as_bytes(std::span(&request, 1)), sealed->get());
    while (sent && !configured_ && !supervisor_gone_) {
        surroundings_.await_input(control_.fd());
        read_messages();
    }
    AnswerBody none{};
    none.code = AnswerCode::unavailable;
    std::string_view("the supervisor has not answered").copy(none.message, sizeof none.message - 1);
    return std::exchange(configured_, std::nullopt).value_or(none);
}

void Reporter::answer(AnswerCode code, std::string_view message, std::string_view text) {
    AnswerBody body{};
    body.code = code;
    shortened(message, sizeof body.message - 1).copy(body.message, sizeof body.message - 1);
    if (const auto sealed = seal_text(text)) { // else the supervisor answers when this process has ended
        (void)control_.send(ControlType::answer, std::as_bytes(std::span(&body, 1)), sealed->get());
    }
}

void Reporter::report(OperationStep step, int percent, int node, std::string_view text) {
    percent_ = percent;
    OperationReportBody body{
        .id = operation_, .step = step, .percent = static_cast<uint8_t>(percent), .node = node, .text = {}};
    shortened(text, sizeof body.text - 1).copy(body.text, sizeof body.text - 1);
    // The supervisor never blocks. So if the control channel stays full this long, the supervisor no longer reads it.
    constexpr int kSendTimeoutMs = 5000;
    while (!control_.send_body(ControlType::operation_report, body)) {
        const BlockingCall waiting;
        pollfd writable{.fd = control_.fd(), .events = POLLOUT, .revents = 0};
        read_messages();
        if (supervisor_gone_ || poll(&writable, 1, kSendTimeoutMs) <= 0) {
            supervisor_gone_ = true;
            return;
        }
    }
}

bool Reporter::must_stop() {
    read_messages();
    return canceled_ || supervisor_gone_;
}

void Reporter::read_messages() {
    while (!supervisor_gone_) {
        const auto received = control_.receive();
        if (!received) {
            log_at(
                LogLevel::warning,
                "the supervisor has canceled the operation or has exited; the operation stops at the next safe point");
            supervisor_gone_ = true;
        } else if (!*received) {
            return;
        } else {
            permitted_ = permitted_ || (*received)->type == ControlType::proceed;
            canceled_ = canceled_ || (*received)->type == ControlType::stop_operation;
            configured_ = (*received)->type == ControlType::answer ? (*received)->body_as<AnswerBody>() : configured_;
        }
    }
}

// ---- RunningOperation ----

namespace {

constexpr size_t kKeptLines = 100;
constexpr size_t kShortLine = 120; // a longer last line is also logged, because the operation's outcome may truncate it
constexpr int64_t kLostUs = 1000000;

// A command selects the log level with a line's first word. Other lines are progress, which the log usually omits.
void report_output(Reporter &reporter, CopyProgress &copy, std::string_view parameter, std::string_view line) {
    constexpr std::string_view kNotice = "notice: ";
    constexpr std::string_view kWarning = "warning: ";
    if (line.starts_with(kNotice)) {
        log_at(LogLevel::notice, "{}: {}", parameter, line.substr(kNotice.size()));
    } else if (line.starts_with(kWarning)) {
        log_at(LogLevel::warning, "{}: {}", parameter, line.substr(kWarning.size()));
    } else if (const int percent = parse_percent(line); percent >= 0) {
        reporter.advance(percent, copy.phase_for(line, monotonic_now()));
    } else {
        reporter.progress(fmt::format("{}: {}", parameter, line));
    }
}

// The last answers of `server`, which may be null.
Answers answers_of(const RunningOperation &op, const BackendConfig *server) {
    for (int node = 0; node < op.node_count() && server != nullptr; node++) {
        if (&op.backend(node) == server) {
            return last_answers(op.shared, node);
        }
    }
    return {};
}

// After a start, the first check of a silent primary may last longer than startup_grace.
int find_lost_primary(const OperationContext &context) {
    const int saved = context.shared->former_primary();
    if (context.operation.old_primary >= 0 || saved < 0 || saved >= std::ssize(context.config.backends)) {
        return context.operation.old_primary;
    }
    const NodeStatus status = current_snapshot(*context.shared, saved).status;
    return status == NodeStatus::down || status == NodeStatus::connecting ? saved : context.operation.old_primary;
}

} // namespace

RunningOperation::RunningOperation(OperationContext &context, Surroundings &surroundings)
    : surroundings(surroundings), config(context.config), shared(*context.shared),
      reporter(surroundings, std::move(context.control), context.operation.id), operation(context.operation),
      force(context.force), terminate(context.terminate), system_identifier(context.system_identifier),
      restart(context.restart), needs_permission(context.needs_permission), resumes(context.resumes),
      given_up_us(context.given_up_us), left_behind_at(context.left_behind_at), cascading(context.cascading),
      hands_over(context.hands_over), is_automatic(context.is_automatic), keeps_data(context.keeps_data),
      lost_primary(find_lost_primary(context)) {}

bool RunningOperation::await(const std::function<bool()> &done, std::chrono::milliseconds timeout,
                             std::chrono::milliseconds interval) {
    constexpr std::chrono::nanoseconds kLongestPause = 100ms;
    const auto began = monotonic_now();
    while (!done()) {
        const auto waited = monotonic_now() - began;
        if (waited >= timeout) {
            return false;
        }
        pause(std::min<std::chrono::nanoseconds>(interval + waited / 64, kLongestPause));
    }
    return true;
}

std::chrono::microseconds RunningOperation::mandate_left() const {
    return std::chrono::microseconds(needs_permission ? shared.watchdog().promotes_until_us() - monotonic_now_us()
                                                      : kForEver);
}

Result<ServerAddress> RunningOperation::address_for(int node, int source) const {
    const std::string &host = backend(node).hostname;
    const bool here = is_local_host(host) || is_own_address(std::string(snapshot(node).where()));
    const BackendConfig &server = backend(source);
    if (!here && server.replication_hostname.empty() && is_local_host(server.hostname)) {
        return make_error("{} cannot reach node {} at \"{}\", because that address is local to each machine: set "
                          "backend_replication_hostname{}",
                          name(node), server.id, server.hostname, server.id);
    }
    return address(source);
}

BackendConfig RunningOperation::as_source(int node) const {
    BackendConfig server = backend(node);
    const auto [host, port] = address(node);
    server.hostname = host;
    server.port = port;
    return server;
}

bool RunningOperation::is_lost(int node) {
    const NodeSnapshot seen = snapshot(node);
    return seen.status == NodeStatus::down && wall_now_us() - seen.last_status_change_us >= kLostUs &&
           !query_row(node, "SELECT 1");
}

Result<Rows> RunningOperation::query(int node, const std::string &statement, std::chrono::milliseconds timeout) {
    ServerQuery asked{.node = node, .statement = statement};
    surroundings.query(std::span(&asked, 1), timeout);
    Result<Rows> answer = std::move(asked.answer);
    if (!answer) {
        return Error{fmt::format("{}: {}", name(node), answer.error().message), answer.error().sqlstate};
    }
    return answer;
}

Result<std::vector<std::string>> RunningOperation::query_row(int node, const std::string &statement, size_t columns,
                                                             std::chrono::milliseconds timeout) {
    auto answer = query(node, statement, timeout);
    if (!answer) {
        return answer.error();
    }
    if (answer->size() != 1 || answer->front().size() != columns) {
        return make_error("{}: the server sent an unexpected query result", name(node));
    }
    return std::move(answer->front());
}

Status RunningOperation::execute(int node, const std::string &statement, std::chrono::milliseconds timeout) {
    const auto answer = query(node, statement, timeout);
    return answer ? Status(Ok{}) : answer.error();
}

std::vector<ServerQuery> RunningOperation::query_nodes(std::span<const int> nodes,
                                                       const std::function<std::string(int)> &statement,
                                                       std::chrono::milliseconds timeout) {
    std::vector<ServerQuery> queries;
    queries.reserve(nodes.size());
    for (const int node : nodes) {
        queries.push_back({.node = node, .statement = statement(node)});
    }
    surroundings.query(queries, timeout);
    return queries;
}

Result<std::vector<std::string>> RunningOperation::run(const Command &command) {
    const ShellCommand filled = expand_command(command.text, command.nodes, command.action);
    const std::string name(command.parameter);
    Answers answers = answers_of(*this, command.nodes.node);
    // The directory is checked here too, because a forced switchover and a failover continue despite a node's problems.
    if (!command.action.empty() && command.nodes.node != nullptr &&
        would_touch_other_directory(command.text, *command.nodes.node, answers)) {
        return make_error("{} was not run: \"{}\" is another server's data directory", name,
                          command.nodes.node->data_directory);
    }
    if (!command.outlives_supervisor && reporter.must_stop()) {
        return Error{kStoppedEarly};
    }
    // The command's text is not logged, because it may hold a password.
    log_at(LogLevel::notice, "{}: started{}", name, values_for_log(filled));
    // A failover stops a primary in any case. For a recovery, `force` only means that the node may be in use.
    const bool stops_anyway =
        operation.kind == OperationKind::failover || (force && command.parameter != "recovery_command");
    EnvironmentVariables environment = command_environment(config, {.node = command.nodes.node,
                                                                    .primary = command.nodes.new_primary,
                                                                    .system_identifier = system_identifier,
                                                                    .standby_conninfo = command.standby_conninfo,
                                                                    .listen_port = number_or_zero<int>(answers["port"]),
                                                                    .diverged = command.diverged,
                                                                    .force = stops_anyway,
                                                                    .given_up_at = command.given_up_at});
    environment.insert(environment.end(), filled.environment.begin(), filled.environment.end());
    std::vector<std::string> lines;
    CopyProgress copy;
    const auto on_line = [&](std::string_view line) {
        if (lines.size() == kKeptLines) {
            lines.erase(lines.begin());
        }
        lines.emplace_back(line);
        report_output(reporter, copy, name, line);
        if (command.on_line) {
            command.on_line(line);
        }
    };
    const auto keep_running = [&] {
        if (command.on_tick) {
            command.on_tick();
        }
        return command.outlives_supervisor || !reporter.must_stop();
    };
    const Status ended = surroundings.run({.text = filled.text,
                                           .environment = std::move(environment),
                                           .timeout = command.timeout,
                                           .on_line = on_line,
                                           .keep_running = keep_running});
    if (!ended) {
        if (!lines.empty() && lines.back().size() > kShortLine) {
            log_at(LogLevel::warning, "{}: {}", name, lines.back());
        }
        return make_error("{} {}{}", name, ended.error().message, lines.empty() ? "" : ": " + lines.back());
    }
    return lines;
}

Result<std::vector<std::string>> RunningOperation::run_demote_command(int primary, const BackendConfig &successor,
                                                                      std::string_view action,
                                                                      std::function<void()> on_tick) {
    return run({.parameter = "demote_command",
                .text = config.demote_command,
                .nodes = {.node = &backend(primary), .new_primary = &successor, .old_primary = &backend(primary)},
                .action = action,
                .timeout = config.failover_command_timeout,
                .on_tick = std::move(on_tick)});
}

Result<AlteredValue> altered_value(RunningOperation &op, int node, const std::string &name) {
    const auto row = op.query_row(node,
                                  "SELECT count(*), (array_agg(setting ORDER BY seqno DESC))[1] FROM pg_file_settings "
                                  "WHERE sourcefile LIKE '%/postgresql.auto.conf' AND lower(name) = " +
                                      sql_literal(name),
                                  2);
    if (!row) {
        return row.error();
    }
    return row->front() == "0" ? AlteredValue() : AlteredValue(row->back());
}

Status alter_setting(RunningOperation &op, int node, const std::string &name, const AlteredValue &value) {
    return op.execute(node, value ? fmt::format("ALTER SYSTEM SET {} = {}", name, sql_literal(*value))
                                  : "ALTER SYSTEM RESET " + name);
}

Status reload_server(RunningOperation &op, int node) { return op.execute(node, "SELECT pg_reload_conf()"); }

int run_operation(OperationContext context) { return run_operation(context, *real_surroundings(context)); }

int run_operation(OperationContext &context, Surroundings &surroundings) {
    if (context.hands_over) {
        constexpr std::chrono::milliseconds kHandOverDrainTime{1000};
        context.config.switchover_drain_timeout = std::min(context.config.switchover_drain_timeout, kHandOverDrainTime);
    }
    RunningOperation op(context, surroundings);
    if (!context.obstacle.empty()) {
        return op.reporter.fail(context.obstacle);
    }
    // A failover that resumes a promotion completes a takeover.
    const bool changes_leader = is_standby_cluster(op.config) && !op.resumes;
    switch (context.operation.kind) {
    case OperationKind::failover: return changes_leader ? run_leader_change(op) : run_failover(op);
    case OperationKind::switchover: return changes_leader ? run_leader_change(op) : run_switchover(op);
    case OperationKind::recovery: return run_recovery(op);
    case OperationKind::restart: return run_restart(op);
    case OperationKind::takeover: return run_takeover(op);
    case OperationKind::follow: return run_follow_site(op);
    }
    return op.reporter.fail("unknown kind of operation");
}

} // namespace pgbalancer
