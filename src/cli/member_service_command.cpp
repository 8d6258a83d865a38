// `pgbalancer member-service`, which systemd starts for each connection to wd_service_port, and
// `pgbalancer member-request`, with which pgbalancer-server calls it. See services/README.md.
#include "cli/commands.h"
#include "cli/machine_removal.h"
#include "cli/services/member_request.h"
#include "cli/site/join_service.h"
#include "common/peer_messages.h"
#include "common/text.h"

#include <algorithm>
#include <fcntl.h>
#include <poll.h>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

// A line in the form of pgbalancer-server's refuse(), and the exit code that goes with it.
ServerAnswer access_refusal(ServerAction action, std::string_view problem, std::string_view remedy) {
    if (action == ServerAction::check) {
        return {.line = fmt::format("access\t{}\t{}", visible(problem), visible(remedy)), .exit_code = 0};
    }
    return {.line = visible(fmt::format("{}; to fix this: {}", problem, remedy)), .exit_code = kExitFailed};
}

// Serves the one request of a caller that has proved to know wd_authkey.
class MemberRequestServer {
  public:
    MemberRequestServer(MemberConnection &connection, const Config &config)
        : connection_(connection), config_(config) {}

    void serve();

  private:
    int serve_request(const PeerMessageReader &message);
    int serve_server_request(std::string_view text);
    std::string problem_with_caller() const;
    std::string problem_with_node(const BackendConfig *node) const;
    int refuse(std::string_view problem);
    int refuse(ServerAction action, std::string_view problem, std::string_view remedy);
    void print(std::string_view line);
    bool is_caller_waiting() const;
    void log(std::string_view text) const;

    MemberConnection &connection_;
    const Config &config_;
    bool is_broken_ = false;
};

void MemberRequestServer::serve() {
    const auto message = connection_.receive(kMemberSilenceLimit, kMaxMemberRequestBytes);
    const int exit_code = message ? serve_request(PeerMessageReader(*message)) : refuse(message.error().message);
    if (!is_broken_) {
        (void)connection_.send(server_answer_text({.exit_code = exit_code}));
    }
}

int MemberRequestServer::serve_request(const PeerMessageReader &message) {
    if (message.kind() == kServerRequestKind) {
        return serve_server_request(message.enclosed());
    }
    if (const std::string problem = problem_with_caller(); !problem.empty()) {
        return refuse(problem);
    }
    const LinePrinter printer = [this](std::string_view line) { print(visible(line)); };
    Status done = Error{"this release of pgbalancer does not know the request"};
    if (message.kind() == kPingRequestKind) {
        done = Ok{};
    } else if (message.kind() == kLeaveRequestKind) {
        log("this machine leaves the site");
        done = leave_site(config_, printer);
    } else if (message.kind() == kRemoveRequestKind) {
        const bool only_plan = message.number<int>("only_plan", 1) != 0;
        done = remove_machine(config_.source_path, connection_.caller().from, only_plan, printer);
    }
    return done ? 0 : refuse(done.error().message);
}

int MemberRequestServer::serve_server_request(std::string_view text) {
    auto request = parse_server_request(text);
    if (!request) {
        return refuse(request.error().message);
    }
    const std::string number = request->value("PGBALANCER_NODE_NUMBER");
    const auto found = std::ranges::find_if(
        config_.backends, [&](const BackendConfig &node) { return std::to_string(to_integer(node.id)) == number; });
    const BackendConfig *node = found == config_.backends.end() ? nullptr : &*found;
    for (const std::string &problem : {problem_with_caller(), problem_with_node(node)}) {
        if (!problem.empty()) {
            return refuse(request->action, problem, "give all members the same hostnameN and backend_memberN");
        }
    }
    request->values.insert_or_assign("PGBALANCER_NODE_DIRECTORY", node->data_directory);
    if (request->action != ServerAction::check) {
        log(fmt::format("{} node {}", server_action_name(request->action), number));
    }
    const auto exit_code = send_server_request(*request, {.on_line = [this](std::string_view line) { print(line); },
                                                          .keep_running = [this] { return is_caller_waiting(); }});
    return exit_code ? *exit_code
                     : refuse(request->action, fmt::format("on {}: {}", local_host_name(), exit_code.error().message),
                              "run \"systemctl start pgbalancer-server.socket\" there");
}

std::string MemberRequestServer::problem_with_caller() const {
    const MemberCaller &caller = connection_.caller();
    if (caller.to != config_.pgbalancer_node_id) {
        return fmt::format("the request for member {} has reached member {}", caller.to, config_.pgbalancer_node_id);
    }
    if (std::ranges::count(config_.peers, caller.from, &PeerConfig::id) == 0) {
        return fmt::format("member {} says that member {} is not part of the site", caller.to, caller.from);
    }
    return {};
}

std::string MemberRequestServer::problem_with_node(const BackendConfig *node) const {
    if (is_removed_machine(config_)) {
        return fmt::format("member {} was removed from the site", config_.pgbalancer_node_id);
    }
    if (node == nullptr || node->member != config_.pgbalancer_node_id) {
        return fmt::format("member {} says that the node does not run on its machine", config_.pgbalancer_node_id);
    }
    return {};
}

int MemberRequestServer::refuse(std::string_view problem) {
    log(problem);
    print(fmt::format("{}{}", kMemberErrorPrefix, visible(problem)));
    return kExitFailed;
}

int MemberRequestServer::refuse(ServerAction action, std::string_view problem, std::string_view remedy) {
    log(fmt::format("{} failed: {}", server_action_name(action), problem));
    const ServerAnswer refusal = access_refusal(action, problem, remedy);
    print(refusal.line);
    return refusal.exit_code.value_or(kExitFailed);
}

void MemberRequestServer::print(std::string_view line) {
    is_broken_ = is_broken_ || !connection_.send(server_answer_text({.line = std::string(line)}));
}

// The caller sends nothing after its request, so a readable socket means that the connection has ended.
bool MemberRequestServer::is_caller_waiting() const {
    pollfd state{.fd = connection_.socket(), .events = POLLIN, .revents = 0};
    return !is_broken_ && poll(&state, 1, 0) <= 0;
}

void MemberRequestServer::log(std::string_view text) const {
    fmt::print(stderr, "request of member {} at {}: {}\n", connection_.caller().from,
               connection_.remote_address().text(), visible(text));
}

// Moves the connection away from standard input, so that no program that this process starts inherits it.
UniqueFd take_standard_input_socket() {
    struct stat status{};
    if (fstat(STDIN_FILENO, &status) != 0 || !S_ISSOCK(status.st_mode)) {
        return {};
    }
    UniqueFd socket(fcntl(STDIN_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1));
    const UniqueFd null(open("/dev/null", O_RDONLY | O_CLOEXEC));
    (void)dup2(null.get(), STDIN_FILENO);
    return socket;
}

// A mistake in an edited file must not keep the members from acting on their servers, unless it concerns their key.
const Config *config_for_members(const ConfigLoad &load) {
    const bool doubts_key = std::ranges::any_of(load.problems, [](const ConfigProblem &problem) {
        return problem.severity == ConfigSeverity::error && problem.message.contains("authkey");
    });
    if (load.config) {
        return &*load.config;
    }
    return load.partial_config && !load.partial_config->wd_authkey.empty() && !doubts_key ? &*load.partial_config
                                                                                          : nullptr;
}

void print_member_line(std::string_view line) {
    fmt::print("{}\n", line);
    fflush(stdout);
}

} // namespace

// Any connection to the port starts this command. So it logs nothing before the caller has proved itself, and its exit
// code is 0 whatever the caller does.
int run_member_service(const CommandLine &line) {
    UniqueFd socket = take_standard_input_socket();
    if (!socket || !line.arguments.empty()) {
        return report_error(Error{"member-service is started by pgbalancer-member.socket"}, kExitUsage);
    }
    const ConfigLoad load = load_config_file(line.config_file);
    const Config *config = config_for_members(load);
    if (config == nullptr || !config->use_watchdog) {
        return 0;
    }
    auto connection = MemberConnection::accept(std::move(socket), *config);
    if (!connection) {
        return 0;
    }
    if (connection->caller().kind == MemberCaller::Kind::member) {
        MemberRequestServer(*connection, *config).serve();
    } else if (load.config) {
        (void)serve_join(*connection, *config);
    }
    return 0;
}

int run_member_request(const CommandLine &line) {
    const char *member_text = getenv("PGBALANCER_NODE_MEMBER");
    const auto member = parse_number<int>(member_text == nullptr ? "" : member_text);
    if (line.arguments.size() != 1 || !member) {
        return report_error(Error{"member-request is meant to be run by pgbalancer-server"}, kExitUsage);
    }
    const auto request = server_request_from_environment(line.arguments[0]);
    if (!request) {
        return report_error(request.error(), kExitUsage);
    }
    const auto refuse = [&](std::string_view problem, std::string_view remedy) {
        const ServerAnswer refusal = access_refusal(request->action, problem, remedy);
        print_member_line(refusal.line);
        return refusal.exit_code.value_or(kExitFailed);
    };
    const char *file = getenv("PGBALANCER_CONFIG_FILE");
    const ConfigLoad load = load_config_file(file != nullptr && *file != '\0' ? file : line.config_file);
    const Config *config = config_for_members(load);
    if (config == nullptr) {
        const auto error = std::ranges::find(load.problems, ConfigSeverity::error, &ConfigProblem::severity);
        return refuse(error == load.problems.end() ? "the configuration has errors" : to_string(*error),
                      "correct the configuration; see \"pgbalancer check\"");
    }
    auto connection = MemberConnection::connect_as_member(*config, *member);
    if (!connection) {
        return refuse(connection.error().message,
                      fmt::format("on the machine of member {}, run \"pgbalancer check\" and \"systemctl enable --now "
                                  "pgbalancer-member.socket\", and open port {} to the other members",
                                  *member, config->wd_service_port));
    }
    const std::string message = PeerMessageWriter(kServerRequestKind).take_with(server_request_text(*request));
    const auto exit_code = ask_member(*connection, message, print_member_line);
    if (!exit_code) {
        return refuse(exit_code.error().message,
                      fmt::format("check the network and the machine of member {}", *member));
    }
    return *exit_code;
}

} // namespace pgbalancer
