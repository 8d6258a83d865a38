#include "main/process/service_start.h"

#include "common/words.h"
#include "config.h"
#include "failover/server_commands.h"
#include "main/process/lock_file.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <array>
#include <climits>
#include <filesystem>
#include <string_view>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr const char *kUsualFile = PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf";
constexpr const char *kInitScript = "/etc/init.d/pgbalancer";

// Runs a program with its output sent to standard error. Returns true if its exit code is 0.
bool run_program(std::vector<std::string> words) {
    // Leave out libpq's variables. They may hold passwords, and a service keeps its environment.
    ShellCommand command;
    for (char **variable = environ; *variable != nullptr; variable++) {
        std::string_view value(*variable);
        const std::string_view name = take_until(value, '=');
        if (!name.starts_with("PG") || name.starts_with("PGBALANCER_")) {
            command.environment.emplace_back(name, value);
        }
    }
    Subprocess process;
    return process.start(command, {.output = STDERR_FILENO,
                                   .detached = false,
                                   .inherits_environment = false,
                                   .program = std::move(words)}) &&
           process.wait() == 0;
}

// Looks for the systemd unit where packages, `make install` and administrators put it.
bool has_unit() {
    constexpr std::array kDirectories{"/etc/systemd/system/", "/usr/local/lib/systemd/system/",
                                      "/usr/lib/systemd/system/", "/lib/systemd/system/"};
    return std::ranges::any_of(kDirectories, [](const char *directory) {
        return access((std::string(directory) + "pgbalancer.service").c_str(), F_OK) == 0;
    });
}

} // namespace

bool is_usual_file(const std::string &config_file) { return config_file == kUsualFile; }

ServiceStarter service_starter(const std::string &config_file) {
    if (!is_usual_file(config_file)) {
        return ServiceStarter::nobody;
    }
    if (access("/run/systemd/system", F_OK) == 0 && has_unit()) {
        return ServiceStarter::systemd;
    }
    return access(kInitScript, X_OK) == 0 ? ServiceStarter::init_script : ServiceStarter::nobody;
}

std::string server_program_path() {
    std::error_code error;
    return std::filesystem::read_symlink("/proc/self/exe", error).replace_filename(kServerProgram);
}

bool is_running(const Config &config) {
    const auto owner = find_owner(config.pid_file_name);
    return owner && *owner;
}

bool start_or_reload(const Config &config, ServiceStarter starter) {
    char path[PATH_MAX]{}; // the real path, because ps shows it while the service runs
    const char *self = readlink("/proc/self/exe", path, sizeof path - 1) > 0 ? path : "/proc/self/exe";
    if (is_running(config)) {
        return run_program({self, "-f", config.source_path, "reload"});
    }
    switch (starter) {
    case ServiceStarter::systemd: return run_program({"systemctl", "enable", "--now", "pgbalancer"});
    case ServiceStarter::init_script: return run_program({kInitScript, "start"});
    case ServiceStarter::nobody: break;
    }
    return run_program({self, "-f", config.source_path});
}

} // namespace pgbalancer
