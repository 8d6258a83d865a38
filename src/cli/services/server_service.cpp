#include "cli/services/server_service.h"

#include "cli/services/server_request.h"
#include "common/descriptors.h"
#include "common/files.h"
#include "common/text.h"
#include "main/process/daemon.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <cstdio>
#include <cstdlib>
#include <filesystem>
#include <glob.h>
#include <grp.h>
#include <poll.h>
#include <pwd.h>
#include <sys/stat.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr std::string_view kUnitRequestHeader{"pgbalancer-unit 1\0", 18};

// ---- Debian's clusters ----

struct OwnedCluster {
    std::string instance; // VERSION-NAME
    std::filesystem::path data_directory;
    uid_t owner = 0;
};

std::filesystem::path resolved_directory(const std::string &path) {
    std::error_code error;
    return std::filesystem::weakly_canonical(path, error) / "";
}

// Returns the last value of data_directory. Like pgbalancer-server, expects the form that pg_createcluster writes.
std::string data_directory_in(std::string_view configuration) {
    constexpr std::string_view kName = "data_directory";
    std::string directory;
    while (!configuration.empty()) {
        std::string_view line = take_until(configuration, '\n');
        if (trimmed(take_until(line, '=')) != kName || !trimmed(take_until(line, '\'')).empty()) {
            continue;
        }
        directory = take_until(line, '\'');
        while (line.starts_with('\'')) { // a doubled quote
            line.remove_prefix(1);
            directory.append("'").append(take_until(line, '\''));
        }
    }
    return directory;
}

// The owner is the account that owns postgresql.conf. Only a file of root's can speak for another account, which is
// then the data directory's owner. pg_ctlcluster has the same rule.
std::optional<OwnedCluster> read_owned_cluster(const std::filesystem::path &file) {
    constexpr size_t kMaxConfigurationBytes = 1024 * 1024;
    const std::string version = file.parent_path().parent_path().filename();
    const std::string name = file.parent_path().filename();
    const auto is_name_character = [](unsigned char c) { return isalnum(c) != 0 || c == '_' || c == '.' || c == '-'; };
    struct stat status{};
    if (!parse_number<unsigned>(version) || !std::ranges::all_of(name, is_name_character) ||
        lstat(file.c_str(), &status) != 0) {
        return std::nullopt;
    }
    const auto configuration = read_edited_file(file, kMaxConfigurationBytes);
    const std::string directory = configuration ? data_directory_in(configuration->text.view()) : "";
    if (!directory.starts_with('/') || (status.st_uid == 0 && stat(directory.c_str(), &status) != 0) ||
        status.st_uid == 0) {
        return std::nullopt;
    }
    return OwnedCluster{
        .instance = version + "-" + name, .data_directory = resolved_directory(directory), .owner = status.st_uid};
}

std::string debian_configuration_root() {
    const char *root = getenv("PG_CLUSTER_CONF_ROOT");
    return root == nullptr ? "/etc/postgresql" : root;
}

// Leaves out the clusters that root owns.
std::vector<OwnedCluster> find_owned_clusters() {
    std::vector<OwnedCluster> clusters;
    glob_t files{};
    if (glob((debian_configuration_root() + "/*/*/postgresql.conf").c_str(), 0, nullptr, &files) == 0) {
        for (const char *file : std::span(files.gl_pathv, files.gl_pathc)) {
            if (auto cluster = read_owned_cluster(file)) {
                clusters.push_back(std::move(*cluster));
            }
        }
    }
    globfree(&files);
    return clusters;
}

Status become_cluster_owner(uid_t owner) {
    const passwd *account = getpwuid(owner);
    if (account == nullptr) {
        return make_error("the cluster's owner, user ID {}, has no account", owner);
    }
    setenv("HOME", account->pw_dir, 1);
    setenv("USER", account->pw_name, 1);
    setenv("LOGNAME", account->pw_name, 1);
    const std::string name = account->pw_name;
    const gid_t group = account->pw_gid;
    if (geteuid() != owner && (initgroups(name.c_str(), group) != 0 || setgid(group) != 0 || setuid(owner) != 0)) {
        return system_error("the server service could not become", name);
    }
    return Ok{};
}

// ---- One connection ----

class ServerConnection {
  public:
    ServerConnection(int socket, const std::string &service_account) : socket_(socket), account_(service_account) {}

    // Returns the exit code for the caller, or the reason why the request is refused.
    Result<int> serve() {
        const auto peer = peer_credentials(socket_);
        if (!peer) {
            return Error{"standard input is not a socket; only systemd should start this command"};
        }
        caller_ = peer->uid;
        clusters_ = find_owned_clusters();
        if (!may_request_actions() && std::ranges::count(clusters_, caller_, &OwnedCluster::owner) == 0) {
            return refusal();
        }
        const auto message = receive();
        if (!message) {
            return message.error();
        }
        const std::string_view text = *message;
        return text.starts_with(kUnitRequestHeader) ? start_unit(text.substr(kUnitRequestHeader.size()))
                                                    : run_action(text);
    }

    void answer(const ServerAnswer &answer) const {
        const std::string text = server_answer_text(answer);
        (void)send(socket_, text.data(), text.size(), MSG_NOSIGNAL);
    }

  private:
    bool may_request_actions() const {
        const passwd *account = getpwnam(account_.c_str());
        return caller_ == 0 || (account != nullptr && account->pw_uid == caller_);
    }

    Error refusal() const {
        return make_error("the server service refuses this request from user ID {}: only {} may request actions, and "
                          "only a cluster's owner may have its unit started",
                          caller_, account_);
    }

    bool has_input(int timeout_ms) const {
        pollfd state{.fd = socket_, .events = POLLIN, .revents = 0};
        return poll(&state, 1, timeout_ms) > 0;
    }

    Result<std::string> receive() const {
        constexpr int kRequestTimeoutMs = 10000;
        std::string message(kMaxServerMessageBytes + 1, '\0'); // one more byte shows that a request is too long
        const ssize_t size = has_input(kRequestTimeoutMs) ? recv(socket_, message.data(), message.size(), 0) : 0;
        if (size <= 0) {
            return Error{"no request was received"};
        }
        message.resize(static_cast<size_t>(size));
        return message;
    }

    Result<OwnedCluster> cluster_in(const std::string &directory) const {
        const auto found = std::ranges::find(clusters_, resolved_directory(directory), &OwnedCluster::data_directory);
        if (!directory.starts_with('/') || found == clusters_.end()) {
            return make_error("\"{}\" is not the data directory of a cluster in {} that an account other than root "
                              "owns; see pg_lsclusters",
                              printable(directory), debian_configuration_root());
        }
        return *found;
    }

    Result<int> start_unit(std::string_view request) const {
        const std::string_view verb = take_until(request, '\0');
        if (verb != "start" && verb != "check") {
            return Error{"the request for a unit is invalid"};
        }
        const auto cluster = cluster_in(std::string(take_until(request, '\0')));
        if (!cluster) {
            return cluster.error();
        }
        if (caller_ != 0 && caller_ != cluster->owner) {
            return refusal();
        }
        if (verb == "check") {
            return 0;
        }
        fprintf(stderr, "starting postgresql@%s for user ID %u\n", cluster->instance.c_str(), caller_);
        // `start` would do nothing if systemd has not yet noticed that the server was stopped.
        return run("exec systemctl restart \"$UNIT\"", {{"UNIT", "postgresql@" + cluster->instance + ".service"}});
    }

    Result<int> run_action(std::string_view text) const {
        if (!may_request_actions()) {
            return refusal();
        }
        if (caller_ != 0 && !has_server_consent()) {
            return make_error("{} may not act on this machine's servers; to allow that, run \"systemctl enable --now "
                              "pgbalancer-member.socket\" there",
                              account_);
        }
        const auto request = parse_server_request(text);
        if (!request) {
            return request.error();
        }
        const auto cluster = cluster_in(request->value("PGBALANCER_NODE_DIRECTORY"));
        if (!cluster) {
            return cluster.error();
        }
        if (const Status became = become_cluster_owner(cluster->owner); !became) {
            return became.error();
        }
        const std::string action(server_action_name(request->action));
        fprintf(stderr, "%s of cluster %s for user ID %u\n", action.c_str(), cluster->instance.c_str(), caller_);
        std::vector<std::pair<std::string, std::string>> variables(request->values.begin(), request->values.end());
        variables.emplace_back("PGBALANCER_SERVER_PROGRAM", server_program_path());
        return run("exec \"$PGBALANCER_SERVER_PROGRAM\" --in-service " + action, std::move(variables));
    }

    // The caller sends nothing after its request, so any input means that it has gone away.
    int run(std::string command, std::vector<std::pair<std::string, std::string>> variables) const {
        bool has_output = false;
        const Status ended = run_shell_command({.text = std::move(command),
                                                .environment = std::move(variables),
                                                .on_line =
                                                    [&](std::string_view line) {
                                                        has_output = true;
                                                        answer({.line = std::string(line)});
                                                    },
                                                .keep_running = [this] { return !has_input(0); }});
        if (!ended && !has_output) {
            answer({.line = "the action " + ended.error().message});
        }
        return ended ? 0 : 1;
    }

    int socket_;
    const std::string &account_;
    uid_t caller_ = 0;
    std::vector<OwnedCluster> clusters_;
};

} // namespace

bool has_server_consent() {
    const char *consent = getenv("PGBALANCER_SERVER_CONSENT");
    return consent == nullptr || access(consent, F_OK) == 0;
}

void serve_server_connection(int socket, const std::string &service_account) {
    ServerConnection connection(socket, service_account);
    const Result<int> exit_code = connection.serve();
    if (!exit_code) {
        fprintf(stderr, "%s\n", exit_code.error().message.c_str());
        connection.answer({.line = exit_code.error().message});
    }
    connection.answer({.exit_code = exit_code ? *exit_code : 1});
}

std::string unit_request_text(std::string_view data_directory, bool only_check) {
    return fmt::format("{}{}{}{}{}", kUnitRequestHeader, only_check ? "check" : "start", '\0', data_directory, '\0');
}

} // namespace pgbalancer
