#include "main/process/service_start.h"

#include "config.h"
#include "failover/server_commands.h"
#include "main/process/lock_file.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <climits>
#include <csignal>
#include <filesystem>
#include <initializer_list>
#include <spawn.h>
#include <string_view>
#include <sys/wait.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr const char *kUsualFile = PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf";
constexpr const char *kInitScript = "/etc/init.d/pgbalancer";

// Returns the environment without libpq's variables. They may hold passwords, and a service keeps its environment.
std::vector<char *> environment_of_service() {
    std::vector<char *> kept;
    for (char **variable = environ; *variable != nullptr; variable++) {
        const std::string_view text(*variable);
        if (!text.starts_with("PG") || text.starts_with("PGBALANCER_")) {
            kept.push_back(*variable);
        }
    }
    kept.push_back(nullptr);
    return kept;
}

// Runs a program with its output sent to standard error. Returns its exit code, or -1 if it did not exit normally.
int run(std::initializer_list<const char *> words) {
    std::vector<char *> arguments;
    for (const char *word : words) {
        arguments.push_back(const_cast<char *>(word));
    }
    arguments.push_back(nullptr);
    posix_spawn_file_actions_t actions;
    posix_spawn_file_actions_init(&actions);
    posix_spawn_file_actions_adddup2(&actions, STDERR_FILENO, STDOUT_FILENO);
    pid_t child = 0;
    const int failed =
        posix_spawnp(&child, arguments[0], &actions, nullptr, arguments.data(), environment_of_service().data());
    posix_spawn_file_actions_destroy(&actions);
    int status = 0;
    while (failed == 0 && waitpid(child, &status, 0) < 0 && errno == EINTR) {
    }
    return failed == 0 && WIFEXITED(status) ? WEXITSTATUS(status) : -1;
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
        return run({self, "-f", config.source_path.c_str(), "reload"}) == 0;
    }
    switch (starter) {
    case ServiceStarter::systemd: return run({"systemctl", "enable", "--now", "pgbalancer"}) == 0;
    case ServiceStarter::init_script: return run({kInitScript, "start"}) == 0;
    case ServiceStarter::nobody: break;
    }
    return run({self, "-f", config.source_path.c_str()}) == 0;
}

} // namespace pgbalancer
