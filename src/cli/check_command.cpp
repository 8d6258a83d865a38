#include "cli/check_command.h"

#include "cli/setup/admission.h"
#include "common/certificate_dates.h"
#include "common/edited_file.h"
#include "common/host_port.h"
#include "common/pgpass.h"
#include "common/words.h"
#include "common/writable_directory.h"
#include "main/process/listeners.h"
#include "main/process/service_start.h"
#include "pgclient/environment.h"
#include "pgclient/login_check.h"
#include "shm/names.h"

#include <algorithm>
#include <cerrno>
#include <cstdio>
#include <filesystem>
#include <set>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kLoginTime = 5s;
constexpr size_t kMostSecretBytes = 64 * 1024 * 1024;

bool lists_somebody(const std::string &pool_passwd) {
    const auto file = read_edited_file(pool_passwd, kMostSecretBytes);
    std::string_view rest = file ? file->text.view() : std::string_view();
    while (!rest.empty()) {
        const std::string_view line = take_until(rest, '\n');
        if (!line.starts_with('#') && line.find(':') != std::string_view::npos && !is_pgpass_line(line)) {
            return true;
        }
    }
    return false;
}

bool keeps_everybody_out(const Config &config) {
    return !config.enable_pool_hba && config.client_auth_method != ClientAuthMethod::trust &&
           config.auth_user.empty() && !lists_somebody(config.pool_passwd);
}

// Returns the needed directories that are missing or not writable. Omits those that pgbalancer or a service manager
// creates.
std::vector<std::string> missing_directories(const Config &config) {
    std::vector<std::string> needed = config.unix_socket_directories;
    std::erase_if(needed, [&](const std::string &directory) { return does_without(config, directory); });
    if (config.pgbalancer_user.empty() && service_starter(config.source_path) == ServiceStarter::nobody) {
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
    std::erase_if(needed, [](const std::string &path) {
        return is_writable_directory(path) || (errno != ENOENT && errno != EACCES);
    });
    std::ranges::sort(needed);
    needed.erase(std::unique(needed.begin(), needed.end()), needed.end());
    return needed;
}

std::string fault_of(const std::string &directory) {
    const bool exists = access(directory.c_str(), F_OK) == 0;
    return "the directory \"" + directory + (exists ? "\" is not writable by " + login_name({}) : "\" does not exist");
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
    paths.erase("");
    return paths;
}

bool has_nobody_to_promote(const Config &config) {
    return config.cluster_admin_user.empty() && config.failover_command.empty() && !config.backends.empty() &&
           needs_login(LoginPurpose::operations, config, config.backends.front());
}

std::string purposes_of(const NeededLogin &needed) {
    std::string text;
    for (const LoginPurpose purpose : needed.purposes) {
        text += (text.empty() ? "" : ", ") + std::string(name_of(purpose));
    }
    return text;
}

} // namespace

std::vector<std::string> find_shortcomings(const Config &config) {
    std::vector<std::string> found;
    for (const std::string &directory : missing_directories(config)) {
        found.push_back("pgbalancer cannot start: " + fault_of(directory));
    }
    for (const std::string &directory : config.unix_socket_directories) {
        if (does_without(config, directory)) {
            found.push_back("a Unix-domain socket will not be created: " + fault_of(directory));
        }
    }
    for (const std::string &path : own_certificates(config)) {
        if (std::string problem = certificate_date_problem(path); !problem.empty()) {
            found.push_back(std::move(problem));
        }
    }
    if (keeps_everybody_out(config)) {
        found.emplace_back("no client can log in: auth_user is not set, and pool_passwd lists no user; set auth_user, "
                           "or run \"pgbalancer passwd --plain USER\", then \"pgbalancer reload\"");
    }
    if (config.auto_recovery && config.recovery_command.empty()) {
        found.emplace_back("auto_recovery is on, but recovery_command is not set; run \"pgbalancer init\" to set it");
    }
    if (has_nobody_to_promote(config)) {
        found.emplace_back(
            config.health_check_user.empty()
                ? "failover cannot promote a standby: cluster_admin_user is not set"
                : "cluster_admin_user is not set: failover works only if health_check_user may promote a standby");
    }
    return found;
}

bool try_logins(const Config &config) {
    bool good = true;
    for (const BackendConfig &backend : config.backends) {
        const ServerAddress server{.host = backend.hostname, .port = backend.port};
        for (const NeededLogin &needed : needed_logins(config, backend)) {
            const LoginOpinion opinion = try_login(config, backend, needed, kLoginTime);
            const bool works = opinion.verdict == LoginVerdict::accepted;
            if (opinion.is_silent) {
                fprintf(stderr, "node %d (%s) cannot be reached: %s\n", backend.id,
                        host_and_port(server.host, server.port).c_str(), opinion.reason.c_str());
                good = false;
                break;
            }
            const auto admission = works ? std::nullopt : missing_admission(server, opinion.reason);
            fprintf(works ? stdout : stderr, "node %d (%s): %s (%s): %s%s%s\n", backend.id,
                    host_and_port(server.host, server.port).c_str(), purposes_of(needed).c_str(),
                    needed.login.user.c_str(), works ? "works" : opinion.reason.c_str(), admission ? "\n  " : "",
                    admission ? admission->c_str() : "");
            good = good && works;
        }
    }
    return good;
}

} // namespace pgbalancer
