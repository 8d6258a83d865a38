#include "failover/workbench.h"

#include "common/log.h"
#include "common/number_text.h"
#include "common/own_machine.h"
#include "failover/cluster_facts.h"
#include "failover/command_conditions.h"
#include "failover/command_environment.h"

namespace pgbalancer {

namespace {

constexpr size_t kKeptLines = 100;
constexpr size_t kShortLine = 120; // a longer last line is also logged, because the operation's outcome may truncate it
constexpr int64_t kLostUs = 1000000;

class CommandLog {
  public:
    CommandLog(const Workbench::Command &command, Reporter &reporter) : command_(command), reporter_(reporter) {}

    void on_line(std::string_view line) {
        if (lines_.size() == kKeptLines) {
            lines_.erase(lines_.begin());
        }
        lines_.emplace_back(line);
        if (logs_at(LogLevel::notice, "notice: ", line) || logs_at(LogLevel::warning, "warning: ", line)) {
            return;
        }
        const int percent = percent_in(line);
        if (percent >= 0) {
            reporter_.progress(percent);
        } else {
            reporter_.progress(std::string(command_.parameter) + ": " + std::string(line));
        }
    }
    bool keep_running() {
        if (command_.meanwhile) {
            command_.meanwhile();
        }
        return command_.worth_ending || reporter_.supervisor_lives();
    }

    std::vector<std::string> lines() { return std::move(lines_); }

  private:
    // A command selects the log level with a line's first word. Other lines are progress, which the log usually omits.
    bool logs_at(LogLevel level, std::string_view prefix, std::string_view line) const {
        if (!line.starts_with(prefix)) {
            return false;
        }
        log_at(level, "{}: {}", command_.parameter, line.substr(prefix.size()));
        return true;
    }

    const Workbench::Command &command_;
    Reporter &reporter_;
    std::vector<std::string> lines_;
};

// The last answers of `server`, which may be null.
Answers answers_of(const Workbench &bench, const BackendConfig *server) {
    for (int node = 0; node < bench.node_count() && server != nullptr; node++) {
        if (&bench.backend(node) == server) {
            return last_answers(bench.shared, node);
        }
    }
    return {};
}

} // namespace

Workbench::Workbench(OperationContext &context)
    : config(context.config), shared(*context.shared), reporter(std::move(context.control), context.operation.id),
      operation(context.operation), force(context.force), system_identifier(context.system_identifier),
      timeline(context.timeline), restart(context.restart), asks_leave(context.asks_leave), resumes(context.resumes),
      environment_(forget_libpq_environment()), commands_(context.commands) {
    for (int node = 0; node < static_cast<int>(config.backends.size()); node++) {
        NodeObservation seen;
        const int version = shared.read_observation(node, seen) ? seen.server_version : 0;
        servers_.emplace_back(backend(node), std::string(snapshot(node).address.view()), admin_login(config), version);
    }
}

std::chrono::microseconds Workbench::lease_left() const {
    return std::chrono::microseconds(asks_leave ? shared.watchdog().promotes_until_us() - monotonic_now_us()
                                                : kForEver);
}

std::string Workbench::name(int node) const { return node_label(backend(node)); }

ServerAddress Workbench::address(int node) const {
    const BackendConfig &server = backend(node);
    const int port = server.replication_port != 0 ? server.replication_port : server.port;
    return {.host = server.replication_hostname.empty() ? server.hostname : server.replication_hostname,
            .port = static_cast<uint16_t>(port)};
}

Result<ServerAddress> Workbench::address_for(int node, int source) const {
    const std::string &host = backend(node).hostname;
    const bool here = names_own_machine(host) || is_own_address(std::string(snapshot(node).where()));
    const BackendConfig &server = backend(source);
    if (!here && server.replication_hostname.empty() && names_own_machine(server.hostname)) {
        return Error{name(node) + " cannot reach node " + std::to_string(server.id) + " at \"" + server.hostname +
                     "\", because that address is local to each machine: set backend_replication_hostname" +
                     std::to_string(server.id)};
    }
    return address(source);
}

BackendConfig Workbench::as_source(int node) const {
    BackendConfig server = backend(node);
    const auto [host, port] = address(node);
    server.hostname = host;
    server.port = port;
    return server;
}

NodeSnapshot Workbench::snapshot(int node) const {
    NodeSnapshot snapshot;
    while (!shared.read_node(node, snapshot)) {
        std::this_thread::yield(); // the supervisor is updating the node's entry
    }
    return snapshot;
}

bool Workbench::is_in_use(int node) const {
    switch (snapshot(node).status) {
    case NodeStatus::draining:
    case NodeStatus::detached:
    case NodeStatus::quarantined: return false;
    default: return true;
    }
}

bool Workbench::is_lost(int node) {
    const NodeSnapshot seen = snapshot(node);
    return seen.status == NodeStatus::down && wall_now_us() - seen.last_status_change_us >= kLostUs &&
           !ask_row(node, "SELECT 1", 1);
}

Result<std::vector<std::string>> Workbench::ask_row(int node, const std::string &statement, size_t columns,
                                                    std::chrono::milliseconds timeout) {
    auto answer = server(node).ask(statement, timeout);
    if (!answer) {
        return Error{.message = name(node) + ": " + answer.error().message, .sqlstate = answer.error().sqlstate};
    }
    if (answer->size() != 1 || answer->front().size() != columns) {
        return Error{name(node) + ": the server sent an unexpected query result"};
    }
    return std::move(answer->front());
}

Status Workbench::execute(int node, const std::string &statement) {
    const auto answer = server(node).ask(statement, kStatementTime);
    if (!answer) {
        return Error{.message = name(node) + ": " + answer.error().message, .sqlstate = answer.error().sqlstate};
    }
    return Ok{};
}

Result<std::vector<std::string>> Workbench::run(const Command &command) {
    const ShellCommand filled = fill_in(command.text, command.nodes, command.action);
    const std::string name(command.parameter);
    Answers answers = answers_of(*this, command.nodes.node);
    // The directory is checked here too, because a forced switchover and a failover continue despite a node's problems.
    if (!command.action.empty() && command.nodes.node != nullptr &&
        would_touch_other_directory(command.text, *command.nodes.node, answers)) {
        return Error{name + " was not run: \"" + command.nodes.node->data_directory +
                     "\" is another server's data directory"};
    }
    // The command's text is not logged, because it may hold a password.
    log_at(LogLevel::notice, "{}: started{}", name, values_for_log(filled));
    CommandLog log(command, reporter);
    Environment environment = environment_;
    // A failover stops a primary in any case. For a recovery, `force` only means that the node may be in use.
    const bool stops_anyway =
        operation.kind == OperationKind::failover || (force && operation.kind != OperationKind::recovery);
    const bool diverged =
        operation.kind == OperationKind::recovery && snapshot(operation.node).fault == NodeFault::diverged;
    const Environment variables = command_environment(config, {.node = command.nodes.node,
                                                               .primary = command.nodes.new_primary,
                                                               .system_identifier = system_identifier,
                                                               .standby_conninfo = command.standby_conninfo,
                                                               .listen_port = number_or_zero<int>(answers["port"]),
                                                               .diverged = diverged,
                                                               .force = stops_anyway});
    environment.insert(environment.end(), variables.begin(), variables.end()); // the last value of a variable wins
    environment.insert(environment.end(), filled.environment.begin(), filled.environment.end());
    const Status ended = commands_({.text = filled.text,
                                    .environment = std::move(environment),
                                    .timeout = command.timeout,
                                    .on_line = [&log](std::string_view line) { log.on_line(line); },
                                    .keep_running = [&log] { return log.keep_running(); }});
    std::vector<std::string> lines = log.lines();
    if (!ended) {
        if (!lines.empty() && lines.back().size() > kShortLine) {
            log_at(LogLevel::warning, "{}: {}", name, lines.back());
        }
        return Error{name + " " + ended.error().message + (lines.empty() ? "" : ": " + lines.back())};
    }
    return lines;
}

} // namespace pgbalancer
