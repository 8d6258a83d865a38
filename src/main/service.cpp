#include "main/service.h"

#include "child/credentials.h"
#include "child/worker.h"
#include "common/descriptors.h"
#include "common/files.h"
#include "common/log.h"
#include "common/privileges.h"
#include "common/resolv_conf.h"
#include "common/shell_command.h"
#include "config/config.h"
#include "main/address/virtual_address.h"
#include "main/process/child_policy.h"
#include "main/process/listeners.h"
#include "main/process/subprocess.h"
#include "main/requests/control_socket.h"
#include "main/supervisor.h"
#include "restapi/restapi.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <filesystem>
#include <iterator>
#include <pwd.h>
#include <sys/resource.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// Both PEM formats of an encrypted key have the word ENCRYPTED before the key data.
bool is_encrypted(const std::string &path) {
    const auto file = read_private_key(path);
    return file && file->text.view().contains("ENCRYPTED");
}

Error account_error(const Config &config, const std::string &what) {
    return make_error("{} = {}: {}", name_in_file(config, "pgbalancer_user"), config.pgbalancer_user, what);
}

// Creates a directory for the account while still root, because the account may not write to the parent directory.
Status make_directory_for(const passwd &account, const std::string &path) {
    if (mkdir(path.c_str(), 0750) == 0) {
        return chown(path.c_str(), account.pw_uid, account.pw_gid) == 0
                   ? sync_entry(path)
                   : system_error("could not change the owner of", path);
    }
    return errno == EEXIST ? Status(Ok{}) : system_error("could not create", path);
}

// Fails if this account cannot access everything in work_dir, such as a node state left by an earlier start as root.
// Changing the owner is left to the operator, who knows whether the directory holds anything else.
Status check_work_dir(const Config &config) {
    std::error_code error;
    std::string foreign = access(config.work_dir.c_str(), R_OK | W_OK | X_OK) != 0 ? config.work_dir : "";
    std::filesystem::recursive_directory_iterator entries(config.work_dir, error);
    for (; foreign.empty() && !error && entries != std::filesystem::end(entries); entries.increment(error)) {
        const int wanted = entries->is_directory(error) ? R_OK | W_OK | X_OK : R_OK | W_OK;
        if (!entries->is_symlink(error) && access(entries->path().c_str(), wanted) != 0 && errno == EACCES) {
            foreign = entries->path();
        }
    }
    return foreign.empty()
               ? Status(Ok{})
               : account_error(config, fmt::format("\"{}\" is not accessible to that account; run: chown -R {}: {}",
                                                   foreign, config.pgbalancer_user, config.work_dir));
}

// Fails now if this account cannot read a configured file. Otherwise some process would fail on it later.
Status check_files_readable(const Config &config) {
    for (const std::string *path :
         {&config.source_path, &config.pool_passwd, &config.pool_hba_file, &config.pool_ident_file, &config.ssl_cert,
          &config.ssl_ca_cert, &config.rest_api_ssl_cert, &config.rest_api_users_file, &config.rest_api_keys_file}) {
        if (!path->empty() && access(path->c_str(), R_OK) != 0 && errno == EACCES) {
            return account_error(config, fmt::format("that account cannot read \"{}\"", *path));
        }
    }
    return Ok{};
}

// A worker's descriptors besides clients and server connections: spare sessions, listeners, log, control channel,
// epoll, connections that carry a cancel request to a server, and the other workers' inboxes.
uint64_t other_descriptors(const Config &config) {
    return kSessionMargin + 64 + static_cast<uint64_t>(config.num_init_children);
}

// Keeps a reload from raising max_client_conn beyond what the limit on open files allows.
void limit_room_for_clients(Config &config) {
    rlimit limit{};
    getrlimit(RLIMIT_NOFILE, &limit);
    const uint64_t others = other_descriptors(config) + static_cast<uint64_t>(config.max_pool);
    if (!config.pgbouncer_pools && limit.rlim_cur < others + static_cast<uint64_t>(config.highest_max_client_conn)) {
        const auto allowed = static_cast<int>(limit.rlim_cur - std::min(others, limit.rlim_cur));
        config.highest_max_client_conn = std::max(config.max_client_conn, allowed);
    }
}

} // namespace

// ---- Files that the configuration names ----

CredentialProblems check_named_files(const Config &config) {
    CredentialProblems problems = check_credentials(config);
    std::ranges::move(check_rest_api_files(config), std::back_inserter(problems.errors));
    std::ranges::move(exposed_secret_files(config), std::back_inserter(problems.warnings));
    return problems;
}

CredentialProblems check_and_log_named_files(const Config &config) {
    const char *prefix = config.pgbouncer_files ? "" : "reload: ";
    load_private_keys(config);
    CredentialProblems problems = check_named_files(config);
    for (const std::string &problem : problems.errors) {
        log_at(LogLevel::error, "{}{}", prefix, problem);
    }
    for (const std::string &problem : config.pgbouncer_files ? problems.warnings : exposed_secret_files(config)) {
        log_at(LogLevel::warning, "{}{}", prefix, problem);
    }
    return problems;
}

void load_private_keys(const Config &config) {
    std::vector<std::string> keys{config.ssl_key, config.backend_ssl_key, config.rest_api_ssl_key, config.wd_ssl_key};
    for (const BackendConfig &backend : config.backends) {
        keys.push_back(backend.ssl_key);
    }
    for (const std::string &key : keys) {
        if (!key.empty()) {
            (void)read_private_key(key); // the process that uses the key reports errors
        }
    }
}

// Not checked here: TLS keys for clients and servers, which are refused if too open, and pool_passwd, which is checked
// when it is read.
std::vector<std::string> exposed_secret_files(const Config &config) {
    std::vector<std::string> open;
    for (const auto &[name, path] : {std::pair{"rest_api_ssl_key", &config.rest_api_ssl_key},
                                     {"wd_ssl_key", &config.wd_ssl_key},
                                     {"rest_api_users_file", &config.rest_api_users_file},
                                     {"rest_api_keys_file", &config.rest_api_keys_file}}) {
        struct stat status{};
        const bool named = !path->empty() && stat(path->c_str(), &status) == 0;
        // A file that root owns may be readable by its group: that is how other accounts are given access.
        const mode_t others = S_IRWXO | (status.st_uid == 0 ? S_IWGRP | S_IXGRP : S_IRWXG);
        if (named && (status.st_mode & others) != 0) {
            open.push_back(
                fmt::format("{}: group or others have access to \"{}\": its mode should be 0600", name, *path));
        }
    }
    return open;
}

Status read_ssl_passphrase(Config &config) {
    if (config.ssl == ClientEncryption::off || config.ssl_passphrase_command.empty() || !is_encrypted(config.ssl_key)) {
        return Ok{};
    }
    // The command inherits the terminal, so that it can prompt the user. %p is replaced by the prompt.
    const Placeholder prompt{.text = "%p", .variable = "PGBALANCER_PROMPT", .value = "Enter PEM pass phrase:"};
    const ShellCommand command{.text = expand_placeholders(config.ssl_passphrase_command, {&prompt, 1}).text,
                               .environment = {{prompt.variable, prompt.value}}};
    Pipe output;
    Subprocess process;
    const bool started = output.open() && process.start(command, {.output = output.write_end.get(), .detached = false});
    FILE *printed = started ? fdopen(output.read_end.release(), "r") : nullptr;
    if (printed == nullptr) {
        return system_error("ssl_passphrase_command could not be run");
    }
    output.write_end.reset();
    std::array<char, 1024> line{}; // the longest passphrase that OpenSSL accepts
    const bool any = fgets(line.data(), line.size(), printed) != nullptr;
    fclose(printed);
    const int end = process.wait();
    const std::string_view text(line.data());
    if (any && end == 0) {
        config.ssl_passphrase = text.substr(0, text.find_last_not_of("\r\n") + 1);
    }
    wipe(line.data(), line.size());
    if (end != 0) {
        return WIFEXITED(end) ? make_error("ssl_passphrase_command failed with exit code {}", WEXITSTATUS(end))
                              : Error{"ssl_passphrase_command was terminated by a signal"};
    }
    return config.ssl_passphrase.empty() ? Status(Error{"ssl_passphrase_command printed no passphrase"}) : Ok{};
}

// ---- File descriptors ----

Status raise_descriptor_limit(const Config &config) {
    const uint64_t others = other_descriptors(config);
    // With pgbouncer_pools, max_pool may be far too high to matter: a client needs at most one server connection.
    const int servers = config.pgbouncer_pools ? std::min(config.max_pool, config.max_client_conn) : config.max_pool;
    const uint64_t needed = static_cast<uint64_t>(config.max_client_conn) + static_cast<uint64_t>(servers) + others;
    rlimit limit{};
    getrlimit(RLIMIT_NOFILE, &limit);
    limit.rlim_cur = limit.rlim_max;
    if (limit.rlim_max < needed) {
        const rlimit raised{.rlim_cur = needed, .rlim_max = needed};
        if (setrlimit(RLIMIT_NOFILE, &raised) == 0) {
            return Ok{};
        }
        setrlimit(RLIMIT_NOFILE, &limit);
        return make_error(
            "a worker needs {} file descriptors (max_client_conn = {}, {} {}, plus {}), but the limit is {}: "
            "raise the limit (ulimit -n, or LimitNOFILE= of the service), or lower max_client_conn",
            needed, config.max_client_conn, config.pgbouncer_pools ? "server connections:" : "max_pool =", servers,
            others, limit.rlim_max);
    }
    setrlimit(RLIMIT_NOFILE, &limit);
    return Ok{};
}

// ---- The account ----

Status become_owner_of(const std::string &owned, const Config &config) {
    struct stat status{};
    if (geteuid() != 0 || stat(owned.c_str(), &status) != 0 || status.st_uid == 0) {
        return Ok{};
    }
    if (Status became = switch_user(status.st_uid, status.st_gid, false); !became) {
        return became;
    }
    // A service manager starts pgbalancer as that account, without the right to read root's private keys.
    drop_file_capabilities();
    std::vector<std::string> paths{config.source_path}; // the other files are read by the check itself
    if (config.use_watchdog && config.wd_ssl) {
        paths.insert(paths.end(), {config.wd_ssl_cert, config.wd_ssl_key, config.wd_ssl_ca_cert});
    }
    for (const std::string &path : paths) {
        if (access(path.c_str(), R_OK) != 0 && errno == EACCES) {
            return make_error("the account that owns \"{}\" cannot read \"{}\"", owned, path);
        }
    }
    return Ok{};
}

Status become_service_account(const Config &config, AccountPurpose purpose) {
    if (config.pgbalancer_user.empty()) {
        return purpose == AccountPurpose::check ? become_owner_of(config.work_dir, config) : Ok{};
    }
    const passwd *account = getpwnam(config.pgbalancer_user.c_str());
    if (account == nullptr) {
        return account_error(config, "there is no such account");
    }
    const bool serves = purpose == AccountPurpose::service;
    if (account->pw_uid == geteuid()) {
        return Ok{};
    }
    if (geteuid() != 0) {
        return serves ? Status(account_error(config, "only root can start pgbalancer as another account")) : Ok{};
    }
    if (serves) {
        const std::string pid_directory = std::filesystem::path(config.pid_file_name).parent_path();
        for (const std::string &path : {config.work_dir, pid_directory}) {
            if (Status made = path.empty() ? Ok{} : make_directory_for(*account, path); !made) {
                return made;
            }
        }
        (void)raise_descriptor_limit(config); // a failure is reported by a later call
    }
    if (const Status became = switch_user(account->pw_uid, account->pw_gid, config.use_watchdog); !became) {
        return account_error(config, became.error().message);
    }
    load_private_keys(config);
    const Status readable = check_files_readable(config);
    return readable && serves && !config.work_dir.empty() ? check_work_dir(config) : readable;
}

// ---- Running the service ----

namespace {

using namespace std::chrono_literals;

// How long to wait for the children of a killed supervisor to finish their last turn and free the ports. They also
// remove its files, so a busy port may be the only sign of that supervisor.
constexpr auto kPredecessorWait = 3000ms;

// Blocks all signals until the supervisor's loop handles them, so that none ends the process and leaves files behind.
void hold_signals() {
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); // a log that reaches the limit on file sizes is like a full disk
    signal(SIGUSR2, SIG_IGN);
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, nullptr);
}

SharedStateSizes sizes_for(const Config &config) {
    // Slots that are never used take no memory.
    return {.workers = static_cast<uint32_t>(config.num_init_children),
            .max_pool = static_cast<uint32_t>(config.max_pool),
            .sessions_per_worker = static_cast<uint32_t>(config.highest_max_client_conn) + kSessionMargin,
            .nodes = static_cast<uint32_t>(config.backends.size()),
            .spare_nodes = static_cast<uint32_t>(config.backend_slots - config.backends.size()),
            .spare_slots = static_cast<uint32_t>(config.highest_max_pool - config.max_pool)};
}

// Logs what is unsafe or unusable about logins. With pgbouncer_files, faults in TLS prevent the start.
Status check_logins(const Config &config) {
    const bool is_any = config.client_auth_method == ClientAuthMethod::any;
    if (config.pgbouncer_messages && (is_any || config.client_auth_method == ClientAuthMethod::trust) &&
        !config.enable_pool_hba && !config.listen_addresses.empty()) {
        log_at(LogLevel::warning, "auth_type = {}: clients that can reach listen_addr log in without a password",
               is_any ? "any" : "trust");
    }
    if (!config.pgbouncer_files) {
        for (const std::string &open : exposed_secret_files(config)) {
            log_at(LogLevel::warning, "{}", open);
        }
        return Ok{};
    }
    static constexpr const char *kTlsFailed = "TLS setup failed";
    const auto is_about_tls = [](const std::string &error) { return error.starts_with(kTlsFailed); };
    return std::ranges::any_of(check_and_log_named_files(config).errors, is_about_tls) ? Status(Error{kTlsFailed})
                                                                                       : Ok{};
}

Error with_work_dir_hint(const Error &error, const Config &config) {
    return config.use_watchdog
               ? error
               : Error{error.message + ". If this pgbalancer never promotes a standby, you can set work_dir = ''"};
}

// Sets up signals, work_dir, the log, rights and the descriptor limit, before any socket is opened.
Status prepare_process(const Config &config, const std::vector<ConfigProblem> &warnings) {
    hold_signals();
    if (!config.work_dir.empty() && mkdir(config.work_dir.c_str(), 0750) == 0) {
        (void)sync_entry(config.work_dir); // the first write reports a failing disk
    } else if (!config.work_dir.empty() && errno != EEXIST) {
        return with_work_dir_hint(system_error("could not create work_dir", config.work_dir), config);
    }
    if (const LogOptions log = log_options(config); !log_configure(log)) {
        const Error error = system_error("could not open the log file", log.file);
        return log.file.starts_with(config.work_dir + "/") && !config.work_dir.empty()
                   ? with_work_dir_hint(error, config)
                   : error;
    }
    for (const ConfigProblem &warning : warnings) {
        log_at(LogLevel::warning, "{}", to_string(warning));
    }
    if (const Status loaded = load_resolv_conf(config.resolv_conf); !loaded) {
        log_at(LogLevel::warning, "{}", loaded.error().message);
    }
    if (Status usable = check_logins(config); !usable) {
        return usable;
    }
    if (config.enable_rest_api && !config.rest_api_auth && config.rest_api_local_changes == LocalChanges::anyone) {
        log_at(LogLevel::warning, "every account on this machine can stop and reconfigure pgbalancer through the REST "
                                  "API; to prevent this, set rest_api_local_changes = owner or rest_api_auth = on");
    }
    // Test kernel TLS before giving up the network rights: with them, the test makes the kernel load its TLS module.
    if (const std::string obstacle = why_no_kernel_tls(config); !obstacle.empty()) {
        log_at(LogLevel::warning, "{}", obstacle);
    }
    if (Status possible = check_virtual_address(config); !possible) {
        return possible;
    }
    if (!config.use_watchdog) {
        drop_network_capabilities();
    }
    Status raised = raise_descriptor_limit(config);
    if (!raised && config.pgbouncer_process) {
        log_at(LogLevel::warning, "{}", raised.error().message);
        return Ok{};
    }
    return raised;
}

// Returns nullopt if no pid file is configured.
Result<std::optional<LockFile>> write_pid_file(const Config &config, KeptDescriptors &kept) {
    if (config.pid_file_name.empty()) {
        return std::optional<LockFile>();
    }
    auto file = LockFile::acquire(config.pid_file_name, 0644, kept.take_lock(config.pid_file_name));
    if (!file) {
        return file.error();
    }
    if (const pid_t other = config.pgbouncer_process ? file->named_process() : 0; other != 0) {
        return make_error("\"{}\" belongs to the running process {}", file->path(), other);
    }
    if (Status written = file->write(fmt::format("{}\n", getpid())); !written) {
        return written.error();
    }
    return std::optional(std::move(*file));
}

} // namespace

ServiceExit run_service(ConfigLoad load, ProcessTitle &title, StartNotice &notice, Inheritance inheritance) {
    const auto refuse_to_start = [&inheritance](const std::string &why) {
        inheritance.fall_back(why); // before a destructor removes a socket or a lock
        log_at(LogLevel::fatal, "{}", why);
        return ServiceExit{.exit_code = kExitDoNotRestart, .failure = why};
    };
    KeptDescriptors &kept = inheritance.kept;
    // A copy is compact. The original's small allocations would keep all the pages in use that loading has needed.
    load.sources = {};
    Config config = *load.config;
    load.config.reset();
    if (const Status prepared = prepare_process(config, load.problems); !prepared) {
        return refuse_to_start(prepared.error().message);
    }
    limit_room_for_clients(config);
    for (const std::string &name : load.without_effect) {
        log_at(LogLevel::notice, "{} is set, but has no effect in pgbalancer", name);
    }
    const auto pid_file = write_pid_file(config, kept);
    if (!pid_file) {
        return refuse_to_start(pid_file.error().message);
    }
    const auto retry_time = inheritance.is_pending() ? 0ms : kPredecessorWait;
    auto listeners = Listeners::open(config, retry_time, &kept);
    if (!listeners) {
        return refuse_to_start(listeners.error().message);
    }
    if (config.pgbouncer_process && !config.is_witness() && listeners->descriptors().empty()) {
        return refuse_to_start("nowhere to listen on: listen_addr and unix_socket_dir are both empty");
    }
    auto control_socket = ControlSocket::open(config.work_dir, kept);
    if (!control_socket) {
        const bool is_in_use = static_cast<bool>(connect_control_socket(config.work_dir));
        return refuse_to_start(
            (is_in_use ? control_socket.error() : with_work_dir_hint(control_socket.error(), config)).message);
    }
    auto rest_listeners = Listeners::open_rest_api(config, retry_time, &kept);
    if (!rest_listeners) {
        return refuse_to_start(rest_listeners.error().message);
    }
    auto peer_listeners = Listeners::open_watchdog(config, retry_time, &kept);
    if (!peer_listeners) {
        return refuse_to_start(peer_listeners.error().message);
    }
    auto shared = SharedState::create(sizes_for(config));
    if (!shared) {
        return refuse_to_start(shared.error().message);
    }
    if (config.use_watchdog) {
        shared->watchdog().writes_until_us.store(0, std::memory_order_relaxed); // no writes until the peers are known
    }
    StatusFile status_file(StatusFile::path_in(config.work_dir));
    std::vector<LeftoverFile> leftover_files = listeners->leftover_files();
    for (LeftoverFile &left : rest_listeners->leftover_files()) {
        leftover_files.push_back(std::move(left));
    }
    leftover_files.push_back({.lock = config.pid_file_name,
                              .companions = {status_file.path(), control_socket->api_path(), control_socket->path()}});

    release_free_memory(); // what loading needed, before the children inherit it
    Supervisor supervisor(std::move(config), {.shared = *shared,
                                              .listeners = *listeners,
                                              .control_socket = *control_socket,
                                              .rest_listeners = *rest_listeners,
                                              .peer_listeners = *peer_listeners,
                                              .config_layers = std::move(load.layers),
                                              .status_file = status_file,
                                              .title = title,
                                              .notice = notice,
                                              .leftover_files = std::move(leftover_files),
                                              .pid_file = *pid_file ? &**pid_file : nullptr,
                                              .inheritance = inheritance});
    const int exit_code = supervisor.run();
    return {.exit_code = exit_code, .failure = supervisor.failure()};
}

} // namespace pgbalancer
