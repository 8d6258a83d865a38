// check_command.cpp: `pgbalancer check`: first the checks of this machine, then those of the servers (--online).
#include "cli/check_command.h"

#include "cli/commands.h"
#include "cli/setup/failover_settings.h"
#include "cli/setup/promoter.h"
#include "cli/setup/second_site.h"
#include "cli/setup/server_info.h"
#include "common/files.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/privileges.h"
#include "common/resolv_conf.h"
#include "common/text.h"
#include "common/tls_credentials.h"
#include "common/unique_fd.h"
#include "config.h"
#include "config/other_site.h"
#include "config/pool_capacity.h"
#include "failover/citus.h"
#include "failover/commands.h"
#include "failover/conditions.h"
#include "main/address/virtual_address.h"
#include "main/process/child_policy.h"
#include "main/process/daemon.h"
#include "main/process/listeners.h"
#include "main/process/subprocess.h"
#include "main/service.h"
#include "main/storage/state_file.h"
#include "pgclient/connection.h"
#include "pgclient/instances.h"
#include "pgclient/logins.h"
#include "pgclient/optional_functions.h"
#include "pgclient/server_text.h"
#include "shm/names.h"
#include "watchdog/watchdog.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <cstdio>
#include <fcntl.h>
#include <filesystem>
#include <fmt/format.h>
#include <map>
#include <pwd.h>
#include <set>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kLoginTimeout = 5s;
constexpr auto kServerCheckTimeout = 60s;
constexpr size_t kMaxPoolPasswdBytes = 64 * 1024 * 1024;

bool lists_any_user(const std::string &pool_passwd) {
    const auto file = read_edited_file(pool_passwd, kMaxPoolPasswdBytes);
    std::string_view rest = file ? file->text.view() : std::string_view();
    while (!rest.empty()) {
        const std::string_view line = take_until(rest, '\n');
        if (parse_userlist_line(line) || (!line.starts_with('#') && line.contains(':') && !is_pgpass_line(line))) {
            return true;
        }
    }
    return false;
}

bool refuses_all_clients(const Config &config) {
    using enum ClientAuthMethod;
    const ClientAuthMethod method = config.client_auth_method;
    const bool needs_user =
        method == scram_sha_256 || method == md5 || method == password || (method == trust && config.pgbouncer_auth);
    return !config.enable_pool_hba && needs_user && config.auth_user.empty() &&
           std::ranges::all_of(config.databases, &std::string::empty, &DatabaseConfig::auth_user) &&
           !lists_any_user(config.pool_passwd);
}

// Returns the needed directories that are missing or not writable. Omits those that pgbalancer or a service manager
// creates.
std::vector<std::string> missing_directories(const Config &config) {
    std::vector<std::string> needed = config.unix_socket_directories;
    std::erase_if(needed, [&](const std::string &directory) { return may_skip_socket_directory(config, directory); });
    if (config.pgbalancer_user.empty() && service_starter(config.source_path) == ServiceStarter::none) {
        needed.push_back(std::filesystem::path(config.pid_file_name).parent_path());
        const std::filesystem::path work_dir = config.work_dir;
        needed.push_back(access(work_dir.c_str(), F_OK) == 0 ? work_dir : work_dir.parent_path());
    }
    if (!config.pgbalancer_user.empty()) { // a start as root creates these
        std::erase(needed, std::filesystem::path(config.pid_file_name).parent_path().string());
        std::erase(needed, config.work_dir);
    }
    if (!config.log_file.empty()) {
        needed.push_back(std::filesystem::path(config.log_file).parent_path());
    }
    std::erase_if(needed, [](const std::string &path) { // a pgbouncer.ini has no work_dir, and may have no pid file
        return path.empty() || path.starts_with('@') || is_writable_directory(path) ||
               (errno != ENOENT && errno != EACCES);
    });
    std::ranges::sort(needed);
    needed.erase(std::unique(needed.begin(), needed.end()), needed.end());
    return needed;
}

std::string directory_problem(const std::string &directory) {
    return access(directory.c_str(), F_OK) == 0
               ? fmt::format("the directory \"{}\" is not writable by {}", directory, login_name({}))
               : fmt::format("the directory \"{}\" does not exist", directory);
}

// Returns the certificates that pgbalancer presents, except the one for SQL clients, which is checked when loaded.
std::set<std::string> own_certificates(const Config &config) {
    std::set<std::string> paths;
    if (config.enable_rest_api) {
        paths.insert(config.rest_api_ssl_cert);
    }
    if (config.use_watchdog && config.wd_ssl) {
        paths.insert(config.wd_ssl_cert);
    }
    for (const BackendConfig &backend : config.backends) {
        paths.insert(backend.ssl_cert);
    }
    if (config.backends.empty()) {
        paths.insert(config.backend_ssl_cert);
    }
    paths.erase("");
    return paths;
}

bool lacks_role_for_promotion(const Config &config) {
    return config.cluster_admin_user.empty() && config.failover_command.empty() && promotes_standbys(config);
}

// A server that sleeps answers the first login only when it is awake.
std::chrono::milliseconds login_timeout(const Config &config) {
    return std::max<std::chrono::milliseconds>(kLoginTimeout, config.sleep_after_idle > 0s ? config.startup_grace : 0s);
}

// Tries every login that pgbalancer needs on every server, and prints each result. Returns false if any login fails.
bool try_logins(const Config &config) {
    bool all_work = true;
    for (const BackendConfig &backend : config.backends) {
        const std::string node = configured_node_label(backend);
        for (const RequiredLogin &needed : required_logins(config, backend)) {
            const LoginTestResult result = try_login(config, backend, needed, login_timeout(config));
            if (result.accepts_no_logins) {
                fprintf(stderr, "%s cannot be reached: %s\n", node.c_str(), result.reason.c_str());
                all_work = false;
                break;
            }
            std::string purposes;
            for (const LoginPurpose purpose : needed.purposes) {
                purposes += (purposes.empty() ? "" : ", ") + std::string(name_of(purpose));
            }
            const bool works = result.verdict == LoginVerdict::accepted;
            const auto hint =
                works ? std::nullopt : hba_advice({.host = backend.hostname, .port = backend.port}, result.reason);
            fprintf(works ? stdout : stderr, "%s: %s (%s): %s%s\n", node.c_str(), purposes.c_str(),
                    needed.login.user.c_str(), works ? "works" : result.reason.c_str(),
                    hint ? ("\n  " + *hint).c_str() : "");
            all_work = all_work && works;
        }
    }
    return all_work;
}

// Connects once to each plain server, and prints each result. pgbalancer has no login of its own there, so a server
// that asks for a password or refuses the user counts as reached. Returns false if any server cannot be reached.
bool try_plain_servers(const Config &config) {
    std::set<std::pair<std::string, uint16_t>> servers;
    for (const DatabaseConfig &entry : config.databases) {
        for (const std::string &host : entry.hostnames) {
            servers.emplace(host, entry.port);
        }
    }
    bool all_work = true;
    for (const auto &[host, port] : servers) {
        BackendConfig server;
        server.hostname = host;
        server.port = port;
        const LoginAttempt attempt =
            log_in(server, {.user = {}, .password = {}, .database = "postgres"}, login_timeout(config));
        const LoginTestResult result = attempt.problem.empty()
                                           ? LoginTestResult()
                                           : classify_login_failure(attempt.problem, attempt.needs_password);
        fprintf(result.accepts_no_logins ? stderr : stdout, "plain server %s %s%s\n", host_and_port(host, port).c_str(),
                result.accepts_no_logins ? "cannot be reached: " : "answers; no login was checked",
                result.accepts_no_logins ? result.reason.c_str() : "");
        all_work = all_work && !result.accepts_no_logins;
    }
    return all_work;
}

constexpr unsigned kHindersAnyFailoverStep =
    kHindersFailoverTo | kHindersWritesAfterFailover | kHindersFollowing | kHindersEveryFailover;
constexpr unsigned kHindersAnySwitchover = kHindersSwitchoverTo | kHindersSwitchoverFrom;

unsigned configured_operations(const Config &config) {
    return kHindersAnyFailoverStep | kHindersCommits |
           (!config.demote_command.empty() || config.switchover_via_sql ? kHindersAnySwitchover : 0U) |
           (config.recovery_command.empty() ? 0U : kHindersRecovery) |
           (config.restart_command.empty() ? 0U : kHindersRestart);
}

std::string operation_names(const Config &config, unsigned hinders) {
    const unsigned after_failover = kHindersWritesAfterFailover & ~failover_bars(config);
    const std::pair<unsigned, const char *> names[] = {{kHindersCommits, "commits"},
                                                       {after_failover, "commits after a failover"},
                                                       {kHindersAnyFailoverStep & ~after_failover, "failover"},
                                                       {kHindersAnySwitchover, "switchover"},
                                                       {kHindersRecovery, "recovery"},
                                                       {kHindersRestart, "restart"}};
    std::string text;
    for (const auto &[bits, name] : names) {
        text += (hinders & bits) == 0 ? "" : (text.empty() ? "" : ", ") + std::string(name);
    }
    return text;
}

// Returns false if the service is known to run as another account than this process.
bool is_service_account(const Config &config) {
    if (!config.pgbalancer_user.empty()) {
        const passwd *account = getpwnam(config.pgbalancer_user.c_str());
        return account != nullptr && account->pw_uid == getuid();
    }
    struct stat status{};
    return stat(config.work_dir.c_str(), &status) != 0 || status.st_uid == 0 || status.st_uid == getuid();
}

// Queries every server for the known conditions, and runs `pgbalancer-server check` for each server, with this
// process's account. Skips a server that refuses the login, which try_logins() reports.
class ClusterCheck {
  public:
    // `environment` is the result of clear_libpq_environment().
    ClusterCheck(const Config &config, EnvironmentVariables environment)
        : config_(config), cluster_{.config = config}, environment_(std::move(environment)) {
        // Do not pass libpq's variables to the commands, because the service does not have the user's settings.
        std::erase_if(environment_, [](const auto &variable) {
            return !variable.first.starts_with("PGBALANCER_") && !variable.first.starts_with("PG_");
        });
    }

    std::vector<ClusterFinding> run() {
        for (const BackendConfig &backend : config_.backends) {
            query_server(backend);
        }
        report_refused_functions();
        report_missing_feedback();
        find_primary();
        check_site();
        report_pool_mistakes();
        report_other_instances();
        report_citus_secondaries();
        report_citus_coordinator();
        try_commands();
        report(find_problems(cluster_));
        return std::move(findings_);
    }

  private:
    struct Server {
        uint64_t system_identifier = 0; // 0 = not known
        uint32_t timeline = 0;
        std::string address;  // the numeric address that the login has reached; empty if none
        std::string conninfo; // the server's primary_conninfo
        ServerAddress source; // from where a standby streams
        bool lacks_feedback = false;
        int max_connections = 0; // 0 = not known
        std::vector<std::string> hidden_databases;
        Rows citus_databases; // the databases that may have Citus
        std::vector<OtherInstance> other_instances;
        std::vector<std::string> promoter_warnings;
    };

    int size() const { return static_cast<int>(servers_.size()); }
    const BackendConfig &backend(int node) const { return config_.backends[static_cast<size_t>(node)]; }
    const Server &server(int node) const { return servers_[static_cast<size_t>(node)]; }
    ServerAnswers &node_state(int node) { return cluster_.nodes[static_cast<size_t>(node)]; }
    bool is_standby(int node) { return node_state(node).present && node_state(node).role == NodeRole::standby; }

    void query_server(const BackendConfig &node) {
        ServerAnswers &state = cluster_.nodes.emplace_back();
        Server &facts = servers_.emplace_back();
        LoginAttempt attempt = log_in(node, admin_login(config_), kLoginTimeout);
        if (!attempt.problem.empty()) {
            return;
        }
        facts.address = PQhostaddr(attempt.connection.get());
        const BlockingConnection link(std::move(attempt.connection), {.host = node.hostname, .port = node.port});
        (void)link.run_script("SET search_path = pg_catalog, pg_temp; SET statement_timeout = '30s'");
        state.answers = ask_conditions(node, link);
        if (state.answers.empty()) {
            return;
        }
        state.role = reported_role(state.answers);
        state.present = true;
        if (const auto server_info = inspect_server(link)) {
            facts.system_identifier = static_cast<uint64_t>(number_or_zero<int64_t>(server_info->cluster));
            facts.timeline = server_info->timeline;
            facts.source = server_info->source;
        }
        if (const auto feedback = link.query("SHOW hot_standby_feedback")) {
            facts.lacks_feedback = feedback->front().front() == "off";
        }
        if (const auto limit = link.query("SHOW max_connections")) {
            facts.max_connections = number_or_zero<int>(limit->front().front());
        }
        if (const auto names =
                link.query("SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate ORDER BY 1")) {
            for (const auto &row : *names) {
                if (!config_.has_database(row.front())) {
                    facts.hidden_databases.push_back(visible(row.front()));
                }
            }
        }
        if (const auto rows = link.query(instances_query())) {
            facts.other_instances = parse_other_instances(*rows, instance_application_name(config_));
        }
        if (state.role == NodeRole::primary) {
            facts.promoter_warnings = second_promoter_warnings(config_, link);
        }
        if (const auto names = has_citus(state.answers) ? link.query(kCitusDatabasesQuery) : Rows()) {
            facts.citus_databases = *names;
        }
        if (const auto conninfo = link.query("SHOW primary_conninfo")) {
            facts.conninfo = conninfo->front().front();
        }
    }

    // Returns the answers to the conditions that the server does not refuse.
    Answers ask_conditions(const BackendConfig &node, const BlockingConnection &link) {
        QueryScope scope;
        auto rows = link.query(conditions_query(node, scope));
        if (!rows && rows.error().sqlstate == "42501") { // insufficient_privilege
            scope.superuser = false;
            rows = link.query(conditions_query(node, scope));
        }
        if (rows) {
            return read_answers(*rows);
        }
        Answers answers;
        for (const std::string_view &condition : conditions_in(scope)) {
            if (const auto one = link.query(conditions_query(node, std::span(&condition, 1)))) {
                answers.merge(read_answers(*one));
            }
        }
        if (answers.empty() || promotes_standbys(config_)) {
            findings_.push_back({.text = fmt::format("warning: {} was not checked{}: {}", configured_node_label(node),
                                                     answers.empty() ? "" : " completely", rows.error().message)});
        }
        return answers;
    }

    // Adds one remark for all servers on the functions that they refuse to the user that reads their WAL positions.
    void report_refused_functions() {
        FunctionSet refused = 0;
        std::string nodes;
        for (int node = 0; node < size(); node++) {
            if (!node_state(node).present) {
                continue;
            }
            const ServerLogin login = login_for(LoginPurpose::positions, config_, backend(node));
            LoginAttempt attempt = log_in(backend(node), login, kLoginTimeout);
            const FunctionSet found =
                attempt.problem.empty() ? find_refused_functions({std::move(attempt.connection), {}}) : 0;
            nodes += found == 0 ? "" : (nodes.empty() ? "" : ", ") + configured_node_label(backend(node));
            refused |= found;
        }
        if (refused != 0) {
            findings_.push_back({.text = fmt::format("warning: {}: {}", nodes, refusal_remark(refused))});
        }
    }

    void report_missing_feedback() {
        std::string nodes;
        for (int node = 0; node < size(); node++) {
            if (is_standby(node) && server(node).lacks_feedback && backend(node).weight > 0) {
                nodes += (nodes.empty() ? "" : ", ") + configured_node_label(backend(node));
            }
        }
        if (!nodes.empty() && config_.load_balance_mode) {
            findings_.push_back({.text = fmt::format("warning: {}: hot_standby_feedback is off, so a VACUUM can cancel "
                                                     "long reads, and COPY TO stays on the primary "
                                                     "(turn it on at every server; long reads on a standby then delay "
                                                     "VACUUM, as they do on the primary)",
                                                     nodes)});
        }
    }

    // A standby has the primary's databases, and at least its max_connections.
    void report_pool_mistakes() {
        if (cluster_.primary < 0) {
            return;
        }
        const Server &primary = server(cluster_.primary);
        if (const auto excess =
                find_pool_excess(config_, primary.max_connections, pool_capacities(config_, primary.other_instances));
            excess && primary.max_connections != 0) {
            findings_.push_back({.text = fmt::format("warning: {}: {}",
                                                     configured_node_label(backend(cluster_.primary)), excess->text)});
        }
        if (config_.entry_that_hides_others() != nullptr && !primary.hidden_databases.empty()) {
            findings_.push_back({.text = "warning: clients cannot use these databases, which have no entry: " +
                                         shortened(fmt::format("{}", fmt::join(primary.hidden_databases, ", ")), 300),
                                 .refuses_clients = true});
        }
    }

    void report_other_instances() {
        if (cluster_.primary < 0) {
            return;
        }
        const Server &primary = server(cluster_.primary);
        if (const std::string warning = stale_reads_warning(config_, primary.other_instances); !warning.empty()) {
            findings_.push_back({.text = "warning: " + warning});
        }
        for (const std::string &warning : primary.promoter_warnings) {
            findings_.push_back({.text = warning});
        }
    }

    void report_citus_secondaries() {
        for (int node = 0; node < size(); node++) {
            if (reads_citus_secondaries(node_state(node).answers)) {
                findings_.push_back(
                    {.text = fmt::format("warning: {}: citus.use_secondary_nodes is always, so Citus reads old data on "
                                         "its workers' standbys, and {} (set it to never, and reload the server)",
                                         configured_node_label(backend(node)),
                                         is_standby(node) ? "this node gets no reads" : "refuses writes")});
            }
        }
    }

    void report_citus_coordinator() {
        if (cluster_.primary < 0) {
            return;
        }
        std::vector<std::string> addresses(servers_.size());
        std::ranges::transform(servers_, addresses.begin(), &Server::address);
        const BackendConfig &primary = backend(cluster_.primary);
        for (const std::vector<std::string> &row : server(cluster_.primary).citus_databases) {
            ServerLogin login = admin_login(config_);
            login.database = row.front();
            LoginAttempt attempt = log_in(primary, login, kLoginTimeout);
            const BlockingConnection link(std::move(attempt.connection), {});
            const auto entry = read_coordinator_entry([&](const char *statement) {
                return attempt.problem.empty() ? link.query(statement) : Error{tidy_message(attempt.problem)};
            });
            if (!entry) {
                findings_.push_back(
                    {.text = "warning: " + describe_unread_entry(entry.error(), login.database, primary)});
            } else if (*entry) {
                const EntryState state = classify_entry(**entry, config_, addresses, cluster_.primary);
                if (state != EntryState::current) {
                    findings_.push_back(
                        {.text = "warning: " + describe_entry(**entry, state, login.database, primary)});
                }
            }
        }
    }

    // Chooses the primary. Among several, prefers the one whose cluster has the most nodes, then the newest timeline.
    void find_primary() {
        const auto rank = [&](int node) {
            return std::pair(std::ranges::count(servers_, server(node).system_identifier, &Server::system_identifier),
                             server(node).timeline);
        };
        int &primary = cluster_.primary;
        for (int node = 0; node < size(); node++) {
            if (node_state(node).role == NodeRole::primary && (primary < 0 || rank(node) > rank(primary))) {
                primary = node;
            }
        }
        for (int node = 0; node < size() && primary >= 0 && server(primary).system_identifier != 0; node++) {
            const uint64_t identifier = server(node).system_identifier;
            if (identifier != 0 && identifier != server(primary).system_identifier) {
                node_state(node).present = false;
                findings_.push_back({.text = fmt::format("warning: {} belongs to a different cluster than {}",
                                                         configured_node_label(backend(node)),
                                                         configured_node_label(backend(primary)))});
            }
        }
    }

    // In a standby cluster, gives the standby leader the primary's place.
    void check_site() {
        const auto warn = [this](const std::string &text, bool refuses_clients) {
            findings_.push_back({.text = "warning: " + text, .refuses_clients = refuses_clients});
        };
        int standbys = 0;
        for (int node = 0; node < size(); node++) {
            standbys += is_standby(node) ? 1 : 0;
        }
        if (!is_standby_cluster(config_)) {
            if (standbys == size() && standbys > 0 &&
                std::ranges::none_of(config_.backends, &BackendConfig::always_primary)) {
                warn("all nodes are standbys, so no client is served, and pgbalancer promotes none by itself\n    add "
                     "the primary as a node; if it is at another site, set standby_cluster (SECOND_SITE.md)",
                     true);
            }
            return;
        }
        if (cluster_.primary >= 0) {
            warn(fmt::format("{} is a primary, which a standby cluster does not use\n    run \"bctl site follow\" or "
                             "\"bctl site take-over\"",
                             configured_node_label(backend(cluster_.primary))),
                 true);
        }
        for (int node = 0; node < size() && cluster_.primary < 0; node++) {
            if (is_standby(node) && is_at_other_site(config_.standby_cluster, server(node).source)) {
                cluster_.primary = node;
                node_state(node).role = NodeRole::primary;
            }
        }
        const bool has_wal = cluster_.primary >= 0 && node_state(cluster_.primary).answers["slot_or_archive"] == "true";
        if (const std::string problem = other_site_problem(config_, has_wal); !problem.empty()) {
            warn(problem, false);
        }
    }

    void try_commands() {
        std::map<std::string, unsigned> commands; // each check command, and the operations that it tests
        commands[checking_command(config_.restart_command)] |= kHindersRestart;
        if (config_.backend_discovery.empty()) {
            commands[checking_command(config_.recovery_command)] |= kHindersRecovery;
            commands[checking_command(config_.demote_command)] |= kHindersSwitchoverFrom;
        }
        commands.erase("");
        if (!commands.empty() && !is_service_account(config_)) {
            findings_.push_back({.text = "warning: pgbalancer-server was not tested, because the service runs as "
                                         "another account\n    run this command as root"});
            return;
        }
        for (const auto &[command, operations] : commands) {
            for (int node = 0; node < size(); node++) {
                if (node_state(node).present) {
                    try_command(command, operations, node);
                }
            }
        }
    }

    // Runs a check command for a node, once per possible source of a recovery: for a standby that is the primary, and
    // for the primary it is each standby that could replace it.
    void try_command(const std::string &command, unsigned operations, int node) {
        std::vector<int> sources;
        for (int other = 0; other < size() && operations != kHindersRestart; other++) {
            if (node == cluster_.primary ? is_standby(other) : other == cluster_.primary) {
                sources.push_back(other);
            }
        }
        if (sources.empty()) {
            sources.push_back(-1);
        }
        for (const int source : sources) {
            const Answers answers = run_check_command(command, node, source);
            for (const auto &[name, answer] : answers) {
                node_state(node).answers.emplace(name, answer);
                tried_for_[{node, name}] |= operations;
            }
            if (answers.contains("access")) {
                return;
            }
        }
    }

    Answers run_check_command(const std::string &command, int node, int source) {
        CommandSubject subject{.node = &backend(node),
                               .primary = source < 0 ? nullptr : &backend(source),
                               .system_identifier = server(node).system_identifier,
                               .listen_port = number_or_zero<int>(node_state(node).answers["port"])};
        for (int other = 0; other < size() && subject.standby_conninfo.empty(); other++) {
            if (other != node && node_state(other).present && may_copy_conninfo(config_, server(other).conninfo)) {
                subject.standby_conninfo = server(other).conninfo;
            }
        }
        ShellCommand filled = expand_command(command, {.node = subject.node, .new_primary = subject.primary}, "check");
        for (const EnvironmentVariables &more : {environment_, command_environment(config_, subject)}) {
            filled.environment.insert(filled.environment.end(), more.begin(), more.end());
        }
        Answers answers;
        std::string last_line;
        // Each line of `pgbalancer-server check` is a condition's name, a tab and the answer.
        const auto on_line = [&](std::string_view line) {
            last_line = line;
            const std::string name(take_until(line, '\t'));
            if (!line.empty()) {
                answers.emplace(name, line);
            }
        };
        const Status ended = run_shell_command({.text = filled.text,
                                                .environment = std::move(filled.environment),
                                                .timeout = kServerCheckTimeout,
                                                .on_line = on_line});
        if (!ended) {
            answers.emplace(
                "access",
                fmt::format("pgbalancer-server check {}: {}\tmake sure that {} can run the configured command",
                            ended.error().message, last_line, login_name({})));
        }
        return answers;
    }

    // Returns true if an automatic failover would find a standby that these problems do not rule out.
    bool has_successor(std::span<const Problem> problems) {
        for (int node = 0; node < size(); node++) {
            if (is_standby(node) && backend(node).allow_to_failover && !backend(node).tags.nofailover() &&
                obstacle_of(problems, node, failover_bars(config_)).empty()) {
                return true;
            }
        }
        return false;
    }

    // Turns problems into findings. A problem that several nodes share is reported once.
    void report(std::vector<Problem> problems) {
        const bool can_fail_over = has_successor(problems);
        for (Problem &problem : problems) {
            problem.hinders |= !can_fail_over && problem.prevents(failover_bars(config_)) ? kHindersEveryFailover : 0U;
            const auto tried = tried_for_.find({problem.node, std::string(problem.condition)});
            if (tried != tried_for_.end()) { // the primary may also need a recovery later
                problem.hinders = tried->second & (problem.hinders | kHindersRecovery);
            }
        }
        std::erase_if(problems, [&](const Problem &problem) {
            return problem.hinders == 0 || !concerns_operator(config_, problem);
        });
        while (!problems.empty()) {
            Problem first = problems.front();
            std::string nodes;
            std::erase_if(problems, [&](const Problem &problem) {
                const bool same = problem.text() == first.text() && problem.condition == first.condition;
                nodes += same ? (nodes.empty() ? "" : ", ") + configured_node_label(backend(problem.node)) : "";
                first.hinders |= same ? problem.hinders : 0;
                return same;
            });
            const unsigned prevented = first.warning ? 0 : first.hinders & configured_operations(config_);
            const std::string kind = prevented != 0 ? "prevents " + operation_names(config_, prevented) : "warning";
            findings_.push_back({.text = fmt::format("{}: {}: {}{}{}", kind, nodes, visible(first.message),
                                                     first.hint.empty() ? "" : "\n    ", visible(first.hint)),
                                 .prevents = prevented});
        }
    }

    const Config &config_;
    ClusterAnswers cluster_;
    EnvironmentVariables environment_;
    std::vector<Server> servers_; // in the same order as cluster_.nodes
    // For each node and condition, the operations whose check command reported it.
    std::map<std::pair<int, std::string>, unsigned> tried_for_;
    std::vector<ClusterFinding> findings_;
};

// Runs the check in the child. Writes each finding as the number `prevents`, a space, its text and a zero byte.
[[noreturn]] void write_findings_as(const ServiceOwner &owner, const Config &config, int output) {
    if (chdir("/") != 0 || (geteuid() != owner.user && !switch_user(owner.user, owner.group, false))) {
        _exit(1);
    }
    drop_file_capabilities();
    for (const ClusterFinding &finding : ClusterCheck(config, clear_libpq_environment()).run()) {
        dprintf(output, "%u %s%c", finding.prevents, finding.text.c_str(), '\0');
    }
    _exit(0);
}

// Prints what is wrong with the state in work_dir. Other accounts than the directory's owner cannot read that state.
bool check_stored_files(const Config &config) {
    struct stat directory{};
    if (stat(config.work_dir.c_str(), &directory) != 0 || (geteuid() != 0 && geteuid() != directory.st_uid)) {
        return true;
    }
    std::vector<std::string> problems{state_file_advice(config.work_dir)};
    if constexpr (PGBALANCER_HAS_WATCHDOG != 0) {
        problems.push_back(config.use_watchdog ? member_record_advice(config.work_dir) : "");
    }
    std::erase(problems, "");
    for (const std::string &problem : problems) {
        fprintf(stderr, "%s\n", problem.c_str());
    }
    return problems.empty();
}

} // namespace

std::string configured_node_label(const BackendConfig &backend) {
    return fmt::format("node {} ({})", backend.id, host_and_port(backend.hostname, backend.port));
}

bool check_configured_files(Config config) {
    if (!succeeded(read_ssl_passphrase(config))) {
        return false;
    }
    const CredentialProblems problems = check_named_files(config);
    for (const auto *texts : {&problems.warnings, &problems.errors}) {
        for (const std::string &text : *texts) {
            fprintf(stderr, "%s\n", text.c_str());
        }
    }
    return problems.errors.empty();
}

std::vector<std::string> find_setup_problems(const Config &config) {
    std::vector<std::string> found;
    for (const std::string &directory : missing_directories(config)) {
        found.push_back(fmt::format("pgbalancer cannot start: {}", directory_problem(directory)));
    }
    for (const std::string &directory : config.unix_socket_directories) {
        if (may_skip_socket_directory(config, directory)) {
            found.push_back(fmt::format("a Unix-domain socket will not be created: {}", directory_problem(directory)));
        }
    }
    for (const std::string &path : own_certificates(config)) {
        if (std::string problem = certificate_date_problem(path); !problem.empty()) {
            found.push_back(std::move(problem));
        }
    }
    if (config.is_ini && config.databases.empty()) {
        found.emplace_back("clients can use only the console: [databases] is empty");
    }
    if (config.is_ini && refuses_all_clients(config)) {
        found.emplace_back("no client can log in: auth_user is not set, and auth_file lists no user");
    } else if (refuses_all_clients(config)) {
        found.emplace_back("no client can log in: auth_user is not set, and pool_passwd lists no user; set auth_user, "
                           "or run \"pgbalancer passwd --plain USER\", then \"pgbalancer reload\"");
    }
    if (config.auto_recovery && config.recovery_command.empty()) {
        found.emplace_back("auto_recovery is on, but recovery_command is not set; run \"pgbalancer init\" to set it");
    }
    if (lacks_role_for_promotion(config)) {
        found.emplace_back(
            config.health_check_user.empty()
                ? "failover cannot promote a standby: cluster_admin_user is not set"
                : "cluster_admin_user is not set: failover works only if health_check_user may promote a standby");
    }
    return found;
}

std::vector<ClusterFinding> check_cluster_as(const ServiceOwner &owner, const Config &config) {
    std::array<int, 2> ends{-1, -1};
    const pid_t child = pipe2(ends.data(), O_CLOEXEC) == 0 ? fork() : -1;
    const UniqueFd input(ends[0]);
    UniqueFd output(ends[1]);
    if (child == 0) {
        write_findings_as(owner, config, output.get());
    }
    output.reset();
    std::string text;
    std::array<char, 4096> buffer{};
    for (ssize_t n = 0; (n = read(input.get(), buffer.data(), buffer.size())) > 0;) {
        text.append(buffer.data(), static_cast<size_t>(n));
    }
    int status = 0;
    if (child < 0 || waitpid(child, &status, 0) != child || status != 0) {
        return {
            {.text = fmt::format("the servers could not be checked as {}: run pgbalancer check --online", owner.name),
             .prevents = kHindersRecovery}};
    }
    std::vector<ClusterFinding> findings;
    for (std::string_view rest = text; !rest.empty();) {
        const auto prevents = number_or_zero<unsigned>(take_until(rest, ' '));
        findings.push_back({.text = std::string(take_until(rest, '\0')), .prevents = prevents});
    }
    return findings;
}

int run_check(const CommandLine &line) {
    const ConfigLoad load = load_configuration(line);
    const auto &config = load.config;
    if (!config || !succeeded(become_service_account(*config, AccountPurpose::check)) ||
        !check_configured_files(*config) || !succeeded(load_resolv_conf(config->resolv_conf)) ||
        !succeeded(check_virtual_address(*config)) || !check_stored_files(*config)) {
        return kExitDoNotRestart;
    }
    const std::vector<std::string> problems = find_setup_problems(*config);
    for (const std::string &text : problems) {
        fprintf(stderr, "%s: %s\n", config->source_path.c_str(), text.c_str());
    }
    bool has_problems = !problems.empty();
    if (line.online) {
        if (config->backends.empty() && !config->backend_discovery.empty()) {
            fprintf(stderr, "warning: no server was checked, because backend_discovery finds the nodes only while "
                            "pgbalancer runs\n");
        }
        EnvironmentVariables environment = clear_libpq_environment(); // as the service does, before any login
        bool works = try_logins(*config);
        works = try_plain_servers(*config) && works;
        fflush(stdout);
        for (const ClusterFinding &finding : ClusterCheck(*config, std::move(environment)).run()) {
            fprintf(stderr, "%s\n", finding.text.c_str());
            works = works && finding.prevents == 0;
            has_problems = has_problems || finding.refuses_clients;
        }
        for (const std::string &advice : failover_advice(*config, load.sources)) {
            fprintf(stderr, "%s\n", advice.c_str());
        }
        if (!works) {
            return kExitDoNotRestart;
        }
    }
    printf("%s: %s\n", config->source_path.c_str(),
           !has_problems ? "no errors" : "the syntax is valid, but there are problems (see above)");
    if (!line.online) {
        printf("The servers were not checked. To check them, run: pgbalancer check --online\n");
    }
    return 0;
}

} // namespace pgbalancer
