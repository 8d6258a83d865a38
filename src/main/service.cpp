#include "main/service.h"

#include "child/kernel_tls_support.h"
#include "common/log.h"
#include "common/rights.h"
#include "config/log_options.h"
#include "main/address/held_address.h"
#include "main/process/descriptor_limit.h"
#include "main/process/listeners.h"
#include "main/process/lock_file.h"
#include "main/process/named_files.h"
#include "main/process/spawn_policy.h"
#include "main/process/status_file.h"
#include "main/requests/control_socket.h"
#include "main/supervisor.h"
#include "shm/shared_state.h"

#include <cerrno>
#include <csignal>
#include <cstring>
#include <sys/stat.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// How long to wait for the children of a killed supervisor to finish their last turn and free the ports. They also
// remove its files, so a busy port may be the only sign of that supervisor.
constexpr auto kPredecessorPatience = 3000ms;

ServiceEnd refuse(const std::string &why) {
    log_at(LogLevel::fatal, "{}", why);
    return {.exit_code = kExitDoNotRestart, .failure = why};
}

// Blocks all signals until the supervisor's loop handles them, so that none ends the process and leaves files behind.
void hold_signals() {
    signal(SIGPIPE, SIG_IGN);
    signal(SIGUSR2, SIG_IGN);
    sigset_t all;
    sigfillset(&all);
    sigprocmask(SIG_SETMASK, &all, nullptr);
}

Status make_directory(const std::string &path) {
    if (mkdir(path.c_str(), 0750) != 0 && errno != EEXIST) {
        return Error{"could not create work_dir \"" + path + "\": " + strerror(errno)};
    }
    return Ok{};
}

SharedStateSizes sizes_for(const Config &config) {
    return {.workers = static_cast<uint32_t>(config.num_init_children),
            .max_pool = static_cast<uint32_t>(config.max_pool),
            .sessions_per_worker = static_cast<uint32_t>(config.max_client_conn) + kSessionMargin,
            .nodes = static_cast<uint32_t>(config.backends.size()),
            .spare_nodes = static_cast<uint32_t>(config.backend_places - config.backends.size())};
}

// Sets up signals, work_dir, the log, rights and the descriptor limit, before any socket is opened.
Status prepare_process(const Config &config, const std::vector<ConfigProblem> &warnings) {
    hold_signals();
    if (Status made = make_directory(config.work_dir); !made) {
        return made;
    }
    if (const LogOptions log = log_options(config); !log_configure(log)) {
        return Error{"could not open the log file \"" + log.file + "\": " + strerror(errno)};
    }
    for (const ConfigProblem &warning : warnings) {
        log_at(LogLevel::warning, "{}", to_string(warning));
    }
    for (const std::string &open : open_secrets(config)) {
        log_at(LogLevel::warning, "{}", open);
    }
    if (config.enable_rest_api && !config.rest_api_auth && config.rest_api_local_changes == LocalChanges::anyone) {
        log_at(LogLevel::warning, "every account on this machine can stop and reconfigure pgbalancer through the REST "
                                  "API; to prevent this, set rest_api_local_changes = owner or rest_api_auth = on");
    }
    // Probe kernel TLS before giving up the network rights: with them, the probe makes the kernel load its TLS module.
    if (const std::string obstacle = kernel_tls_obstacle(config); !obstacle.empty()) {
        log_at(LogLevel::warning, "{}", obstacle);
    }
    if (Status possible = check_virtual_address(config); !possible) {
        return possible;
    }
    if (!config.use_watchdog) {
        give_up_network_rights();
    }
    return raise_descriptor_limit(config);
}

} // namespace

ServiceEnd run_service(ConfigLoad load, ProcessTitle &title, StartNotice &notice) {
    Config config = std::move(*load.config);
    if (const Status prepared = prepare_process(config, load.problems); !prepared) {
        return refuse(prepared.error().message);
    }
    auto pid_file = LockFile::acquire(config.pid_file_name, 0644);
    if (!pid_file) {
        return refuse(pid_file.error().message);
    }
    if (Status written = pid_file->write(std::to_string(getpid()) + "\n"); !written) {
        return refuse(written.error().message);
    }
    auto listeners = Listeners::open(config, kPredecessorPatience);
    if (!listeners) {
        return refuse(listeners.error().message);
    }
    auto control_socket = ControlSocket::open(config.work_dir);
    if (!control_socket) {
        return refuse(control_socket.error().message);
    }
    auto rest_listeners = Listeners::open_rest_api(config, kPredecessorPatience);
    if (!rest_listeners) {
        return refuse(rest_listeners.error().message);
    }
    auto peer_listeners = Listeners::open_watchdog(config, kPredecessorPatience);
    if (!peer_listeners) {
        return refuse(peer_listeners.error().message);
    }
    auto shared = SharedState::create(sizes_for(config));
    if (!shared) {
        return refuse(shared.error().message);
    }
    if (config.use_watchdog) {
        shared->watchdog().writes_until_us.store(0, std::memory_order_relaxed); // no writes until the peers are known
    }
    StatusFile status_file(StatusFile::path_in(config.work_dir));
    std::vector<LeftFile> left_files = listeners->left_files();
    for (LeftFile &left : rest_listeners->left_files()) {
        left_files.push_back(std::move(left));
    }
    left_files.push_back({.lock = pid_file->path(), .companions = {status_file.path(), control_socket->path()}});

    Supervisor supervisor(std::move(config), {.shared = *shared,
                                              .listeners = *listeners,
                                              .control_socket = *control_socket,
                                              .rest_listeners = *rest_listeners,
                                              .peer_listeners = *peer_listeners,
                                              .config_text = std::move(load.text),
                                              .status_file = status_file,
                                              .title = title,
                                              .notice = notice,
                                              .left_files = std::move(left_files)});
    const int exit_code = supervisor.run();
    return {.exit_code = exit_code, .failure = supervisor.failure()};
}

} // namespace pgbalancer
