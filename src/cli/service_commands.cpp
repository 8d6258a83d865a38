// service_commands.cpp: starts the service, and implements `pgbalancer stop`, `reload` and `status`. These three find
// the running service through the lock on its pid file.
#include "cli/check_command.h"
#include "cli/commands.h"
#include "cli/services/member_request.h"
#include "common/log.h"
#include "common/unique_fd.h"
#include "main/process/child_policy.h"
#include "main/process/daemon.h"
#include "main/requests/control_socket.h"
#include "main/service.h"
#include "restapi/restapi.h"

#include <algorithm>
#include <cerrno>
#include <csignal>
#include <cstdio>
#include <cstring>
#include <fcntl.h>
#include <optional>
#include <poll.h>
#include <string>
#include <sys/syscall.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr int kExitStatusUnknown = 4;

struct Instance {
    pid_t pid;
    // A pidfd, which unlike a pid never refers to another process. Empty on Linux before 5.3, or if a container runtime
    // forbids it.
    UniqueFd process;
};

// Returns the running instance, or nullopt if there is none.
Result<std::optional<Instance>> find_instance(const Config &config) {
    const auto owner = find_owner(config.pid_file_name);
    if (!owner) {
        return owner.error();
    }
    if (!*owner) {
        return std::optional<Instance>();
    }
    // glibc's own pidfd_open (2.36) cannot be called from C++: its header lacks extern "C".
    Instance instance{.pid = **owner, .process = UniqueFd(static_cast<int>(syscall(SYS_pidfd_open, **owner, 0)))};
    // Check that the process still holds the lock. This proves that its pid was not reused before pidfd_open.
    const auto again = find_owner(config.pid_file_name);
    return again && *again == *owner ? std::optional(std::move(instance)) : std::nullopt;
}

int signal_of(ShutDownMode mode) {
    switch (mode) {
    case ShutDownMode::fast: return SIGINT;
    case ShutDownMode::immediate: return SIGQUIT;
    default: return SIGTERM;
    }
}

bool send_signal(const Instance &instance, int signal) {
    const int status =
        instance.process ? static_cast<int>(syscall(SYS_pidfd_send_signal, instance.process.get(), signal, nullptr, 0))
                         : kill(instance.pid, signal);
    if (status == 0) {
        return true;
    }
    fprintf(stderr, "pgbalancer: could not signal process %d: %s\n", instance.pid, strerror(errno));
    return false;
}

// Returns true if the process exits within `timeout`.
bool wait_for_exit(const Instance &instance, std::chrono::milliseconds timeout) {
    if (instance.process) {
        pollfd ended{.fd = instance.process.get(), .events = POLLIN, .revents = 0}; // readable when its process ends
        return poll(&ended, 1, static_cast<int>(timeout.count())) == 1;
    }
    constexpr std::chrono::milliseconds kInterval{50};
    for (auto left = timeout; left.count() > 0; left -= kInterval) {
        if (kill(instance.pid, 0) != 0 && errno == ESRCH) {
            return true;
        }
        poll(nullptr, 0, static_cast<int>(kInterval.count()));
    }
    return false;
}

int reload_by_signal(const Config &config) {
    const auto found = find_instance(config);
    if (!found || !*found) {
        return report_error(found ? Error{"not running"} : found.error());
    }
    return send_signal(**found, SIGHUP) ? 0 : kExitFailed;
}

// The process is already the service, with its account and its standard streams.
int serve_after_upgrade(const CommandLine &line, ProcessTitle &title, Inheritance inheritance, Status usable) {
    ConfigLoad load = inheritance.failure.empty()
                          ? load_configuration(line)
                          : load_config_layers(inheritance.former_layers, inheritance.config_file);
    const auto error = std::ranges::find(load.problems, ConfigSeverity::error, &ConfigProblem::severity);
    if (usable) {
        usable = load.config ? apply_inheritance(*load.config, inheritance) : Error{to_string(*error)};
    }
    if (!usable) {
        inheritance.fall_back(usable.error().message);
        return report_error(usable.error());
    }
    if (line.foreground) {
        log_keep_standard_error();
    }
    StartNotice unused;
    const bool has_failed = !inheritance.failure.empty();
    const int exit_code = run_service(std::move(load), title, unused, std::move(inheritance)).exit_code;
    return has_failed ? std::min(exit_code, kExitRestart) : exit_code; // a plain start may succeed
}

} // namespace

int run_serve(const CommandLine &line, ProcessTitle &title) {
    Inheritance inheritance;
    inheritance.program = started_program_path();
    inheritance.is_in_foreground = line.foreground;
    if (Status read = read_inheritance(inheritance); inheritance.is_pending()) {
        return serve_after_upgrade(line, title, std::move(inheritance), std::move(read));
    }
    ConfigLoad load = load_configuration(line);
    if (load.config && is_removed_machine(*load.config)) {
        return report_error(
            make_error(
                "this machine was removed from its site; run \"pgbalancer join\", or delete \"{}\" to use it otherwise",
                removed_marker_path(load.config->work_dir)),
            kExitDoNotRestart);
    }
    // Get the passphrase before becoming a daemon, because the user may have to type it on the terminal.
    if (!load.config || !succeeded(become_service_account(*load.config, AccountPurpose::service)) ||
        !succeeded(read_ssl_passphrase(*load.config))) {
        return kExitDoNotRestart;
    }
    if (line.foreground) {
        log_keep_standard_error();
        StartNotice unused;
        return run_service(std::move(load), title, unused, std::move(inheritance)).exit_code;
    }
    for (const std::string &problem : check_rest_api_files(*load.config)) {
        fprintf(stderr, "%s; the REST API runs without this file until you correct it\n", problem.c_str());
    }
    auto notice = become_daemon();
    if (!notice) {
        return report_error(make_error("could not start as a daemon: {}", notice.error().message));
    }
    const ServiceExit end = run_service(std::move(load), title, *notice, std::move(inheritance));
    // This notice has an effect only if the service never became ready.
    notice->report(end.exit_code != 0 ? end.exit_code : 1,
                   end.failure.empty() ? "stopped before startup was complete" : end.failure);
    return end.exit_code;
}

int run_stop(const CommandLine &line) {
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitDoNotRestart;
    }
    const auto found = find_instance(*config);
    if (!found || !*found) {
        return found ? report_error({"not running"}, 0) : report_error(found.error());
    }
    const Instance &instance = **found;
    if (!send_signal(instance, signal_of(line.stop_mode))) {
        return kExitFailed;
    }
    auto timeout = line.stop_timeout;
    if (line.stop_mode == ShutDownMode::smart) {
        for (const auto step : {config->shutdown_delay, config->shutdown_spread}) {
            timeout += std::chrono::ceil<std::chrono::seconds>(std::max(step, step.zero()));
        }
    }
    if (wait_for_exit(instance, timeout)) {
        printf("pgbalancer has stopped\n");
        return 0;
    }
    const char *hint = line.stop_mode == ShutDownMode::smart
                           ? ": clients are still in transactions; use \"stop -m fast\" to disconnect them"
                           : "";
    return report_error(make_error("process {} has not stopped within {} s{}", instance.pid, timeout.count(), hint));
}

// If a configured file is unusable, its old contents stay in effect and the rest is applied. The answer names what
// needs a restart. If work_dir was changed, no control socket is there yet, so SIGHUP is used.
int run_reload(const CommandLine &line) {
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitDoNotRestart;
    }
    // Skip the file check if this account cannot read root's private keys. The running pgbalancer reports their errors.
    const bool skip_files = !config->pgbalancer_user.empty() && geteuid() != 0;
    // The files are checked with the rights of the running pgbalancer, which owns the pid file.
    const bool usable = succeeded(become_service_account(*config, AccountPurpose::command)) &&
                        succeeded(become_owner_of(config->pid_file_name, *config)) &&
                        (skip_files || check_configured_files(*config));
    CtlRequest request;
    request.body.kind = RequestKind::reload;
    const int exit_code =
        connect_control_socket(config->work_dir) ? send_ctl_request(*config, request) : reload_by_signal(*config);
    return usable ? exit_code : kExitDoNotRestart;
}

int run_status(const CommandLine &line) {
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitStatusUnknown;
    }
    const auto found = find_instance(*config);
    if (!found) {
        return report_error(found.error(), kExitStatusUnknown);
    }
    if (!*found) {
        printf("pgbalancer is not running\n");
        return kExitNotRunning;
    }
    printf("pgbalancer is running (PID %d)\n", (*found)->pid);
    const UniqueFd fd(open(StatusFile::path_in(config->work_dir).c_str(), O_RDONLY | O_CLOEXEC));
    char text[4096];
    ssize_t n = 0;
    while (fd && (n = read(fd.get(), text, sizeof text)) > 0) {
        fwrite(text, 1, static_cast<size_t>(n), stdout);
    }
    return 0;
}

} // namespace pgbalancer
