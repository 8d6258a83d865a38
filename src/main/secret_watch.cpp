#include "main/secret_watch.h"

#include "child/credentials.h"
#include "common/log.h"
#include "config/config_reader.h"
#include "main/process/child_process.h"
#include "pgclient/connection.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <bit>
#include <iterator>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int kQuietTicks = 2;
constexpr size_t kMaxPauseTicks = 4; // servers log each refused password, and some count them
constexpr size_t kServingPauseTicks = 60;
constexpr size_t kMaxTriedPasswords = 8; // the bits of an exit code
constexpr std::chrono::seconds kTriedLoginTimeout{2};

// Returns a bit for each password that the server refuses. With `needs_answer`, an unchecked password counts too.
int refused_passwords(const BackendConfig &server, const std::vector<ServerLogin> &logins, bool needs_answer) {
    clear_libpq_environment();
    int refused = 0;
    for (size_t i = 0; i < std::min(logins.size(), kMaxTriedPasswords); i++) {
        const LoginAttempt attempt = log_in(server, logins[i], kTriedLoginTimeout);
        const std::string_view sqlstate = find_sqlstate(attempt.problem);
        if (!attempt.problem.empty() && (sqlstate.empty() || sqlstate == "57P03")) {
            return needs_answer ? refused | (0xff & (0xff << i)) : refused;
        }
        refused |= sqlstate == "28P01" ? 1 << i : 0;
    }
    return refused;
}

// Returns the users of pool_passwd. The password is empty if it is a hash, or is not meant for the nodes.
std::vector<ServerLogin> listed_logins(const Config &config) {
    const bool has_other_uses = !config.server_user_map.empty() || !config.password_command.empty() ||
                                std::ranges::any_of(config.databases, [](const DatabaseConfig &entry) {
                                    return !entry.hostnames.empty() || !entry.user.empty();
                                });
    std::vector<ServerLogin> logins;
    for (const auto &[user, password] : listed_passwords(config)) {
        logins.push_back({.user = user,
                          .password = std::string(has_other_uses ? "" : password.view()),
                          .database = config.health_check_database});
    }
    return logins;
}

} // namespace

SecretWatch::SecretWatch(ProcessTitle &title, const Config &config, const ConfigLayers &layers)
    : title_(title), config_(config), layers_(layers) {
    note_applied();
    accept_user_list(config_);
}

std::map<std::string, SecretWatch::FileVersion> SecretWatch::read_versions() const {
    std::map<std::string, FileVersion> files;
    const auto add = [&files](std::initializer_list<std::string> paths) {
        for (const std::string &path : paths) {
            if (struct stat file{}; !path.empty() && files.try_emplace(path).second && stat(path.c_str(), &file) == 0) {
                files[path] = {.inode = file.st_ino,
                               .size = file.st_size,
                               .changed_ns = file.st_ctim.tv_sec * int64_t{1'000'000'000} + file.st_ctim.tv_nsec};
            }
        }
    };
    add({config_.pool_passwd, config_.rest_api_users_file, config_.rest_api_keys_file,
         config_.backend_discovery_ca_file});
    add({config_.ssl_cert, config_.ssl_key, config_.ssl_ca_cert, config_.ssl_crl_file});
    add({config_.rest_api_ssl_cert, config_.rest_api_ssl_key, config_.rest_api_ssl_ca_cert});
    add({config_.wd_ssl_cert, config_.wd_ssl_key, config_.wd_ssl_ca_cert});
    add({config_.backend_ssl_cert, config_.backend_ssl_key, config_.backend_ssl_ca_cert, config_.backend_ssl_crl_file});
    for (const BackendConfig &backend : config_.backends) {
        add({backend.ssl_cert, backend.ssl_key, backend.ssl_ca_cert, backend.ssl_crl_file});
    }
    if (config_.enable_pool_hba) {
        add({config_.pool_hba_file, config_.pool_ident_file});
    }
    return files;
}

void SecretWatch::note_applied() {
    if (!config_.reload_changed_secrets) {
        return;
    }
    Versions now{.files = read_versions(), .variables = std::string(layers_.text_of(Layer::variable))};
    applied_ = std::exchange(offered_, std::nullopt).value_or(now);
    seen_ = {};
    if (const std::string &list = config_.pool_passwd; !list.empty() && applied_.files[list] == now.files[list]) {
        for (const ServerLogin &login : listed_logins(config_)) {
            passwords_[login.user] = sha256(login.password);
        }
    }
}

// Revoking the last API key empties that file.
bool SecretWatch::is_emptied(const std::string &path) const {
    return applied_.files.contains(path) && applied_.files.at(path).size > 0 && seen_.files.at(path).size == 0 &&
           path != config_.rest_api_keys_file;
}

// Names a variable that has lost its value, or returns "".
std::string SecretWatch::find_emptied_variable() const {
    const std::vector<ConfigVariable> now = parse_config_variables(seen_.variables);
    for (const ConfigVariable &before : parse_config_variables(applied_.variables)) {
        const auto found = std::ranges::find(now, before.variable, &ConfigVariable::variable);
        if (found == now.end() || (found->value.empty() && !before.value.empty())) {
            return before.variable;
        }
    }
    return {};
}

ConfigLoad SecretWatch::load_with(const std::string &variables) const {
    ConfigLayers layers = layers_;
    layers.texts[Layer::variable] = variables;
    return load_config_layers(std::move(layers), config_.source_path);
}

std::vector<ServerLogin> SecretWatch::changed_own_logins(const Config &next, const BackendConfig &server) const {
    std::vector<ServerLogin> changed;
    if (const auto same = std::ranges::find(next.backends, server.id, &BackendConfig::id);
        same != next.backends.end()) {
        for (const RequiredLogin &needed : required_logins(next, *same)) {
            if (needed.login != login_for(needed.purposes.front(), config_, server)) {
                changed.push_back(needed.login);
            }
        }
    }
    return changed;
}

// A new user is not tried, because its role may be created later.
std::vector<ServerLogin> SecretWatch::changed_users() const {
    std::vector<ServerLogin> changed;
    for (const ServerLogin &login : listed_logins(config_)) {
        const auto known = passwords_.find(login.user);
        if (known != passwords_.end() && !login.password.empty() &&
            !constant_time_equal(known->second, sha256(login.password))) {
            changed.push_back(login);
        }
    }
    return changed;
}

// Returns seen_, but with the applied version of each source that must wait. Returns nullopt until that is known.
std::optional<SecretWatch::Versions> SecretWatch::usable_versions(const BackendConfig *server) {
    Versions usable = seen_;
    std::string problem;
    const auto keep_variables = [&](const std::string &why) {
        usable.variables = applied_.variables;
        problem = why;
    };
    const auto keep_users = [&](const std::string &why) {
        usable.files[config_.pool_passwd] = applied_.files[config_.pool_passwd];
        problem = why;
    };
    if (is_emptied(config_.pool_passwd)) {
        keep_users(config_.pool_passwd + ": the file is empty or missing");
    }
    std::vector<ServerLogin> logins;
    if (const std::string emptied = find_emptied_variable(); !emptied.empty()) {
        keep_variables(emptied + ": the file is empty, is unreadable, or has several lines");
    } else if (const ConfigLoad load = load_with(seen_.variables); !load.config) {
        keep_variables(to_string(std::ranges::max(load.problems, {}, &ConfigProblem::severity)));
    } else if (server != nullptr) {
        logins = changed_own_logins(*load.config, *server);
    }
    const size_t own = logins.size();
    std::ranges::move(changed_users(), std::back_inserter(logins));
    const auto refused = server == nullptr || logins.empty() ? std::optional(0U) : try_passwords(*server, logins);
    if (!refused) {
        return std::nullopt;
    }
    for (size_t i = 0; i < std::min(logins.size(), kMaxTriedPasswords); i++) {
        if ((*refused >> i & 1U) != 0) {
            const std::string why = fmt::format("the server refuses the new password of user \"{}\"", logins[i].user);
            i < own ? keep_variables(why) : keep_users(why);
        }
    }
    reject(problem);
    return usable;
}

std::optional<ConfigLoad> SecretWatch::tick(const BackendConfig *primary) {
    offered_.reset();
    if (!config_.reload_changed_secrets) {
        return std::nullopt;
    }
    std::vector<ConfigProblem> unreadable;
    Versions now{.files = read_versions(),
                 .variables = config_variables_text(find_config_variables(environ, unreadable))};
    quiet_ticks_ = now == seen_ ? std::min(quiet_ticks_ + 1, kQuietTicks) : 0;
    seen_ = std::move(now);
    if (quiet_ticks_ == 0) {
        is_child_outdated_ = true;
        refused_.reset();
        tries_ = pause_ticks_ = 0;
    }
    if (seen_ == applied_) {
        problem_.clear();
        if (tries_users_ && primary != nullptr) {
            try_users(*primary);
        }
    }
    if (seen_ == applied_ || quiet_ticks_ < kQuietTicks) {
        return std::nullopt;
    }
    for (const auto &[path, version] : seen_.files) {
        if (path != config_.pool_passwd && is_emptied(path)) {
            reject(path + ": the file is empty or missing");
            return std::nullopt;
        }
    }
    // The old password may be the reason why no primary is known, so the nodes are then asked in turn.
    const std::vector<BackendConfig> &nodes = config_.backends;
    auto usable = usable_versions(primary != nullptr || nodes.empty() ? primary : &nodes[tries_ % nodes.size()]);
    if (!usable || *usable == applied_) {
        return std::nullopt;
    }
    ConfigLoad load = load_with(usable->variables);
    if (!load.config) {
        return std::nullopt; // a file is unreadable, which usable_versions() has reported
    }
    if (usable->files == seen_.files) {
        accept_user_list(*load.config);
    }
    offered_ = std::move(usable);
    return load;
}

bool SecretWatch::has_working_user() {
    tries_users_ = !has_working_user_ || has_refused_user();
    return config_.reload_changed_secrets ? has_working_user_ : !listed_logins(config_).empty();
}

void SecretWatch::try_users(const BackendConfig &primary) {
    const std::vector<ServerLogin> logins = listed_logins(config_);
    std::vector<ServerLogin> tried;
    std::ranges::copy_if(logins, std::back_inserter(tried), [](const auto &login) { return !login.password.empty(); });
    const auto refused = tried.empty() ? std::optional(0U) : try_passwords(primary, tried);
    if (!refused) {
        return;
    }
    std::string names;
    for (size_t i = 0; i < std::min(tried.size(), kMaxTriedPasswords); i++) {
        names += (*refused >> i & 1U) != 0 ? fmt::format("{}\"{}\"", names.empty() ? "" : ", ", tried[i].user) : "";
    }
    if (std::exchange(refused_users_, names) != names && !names.empty()) {
        log_at(LogLevel::warning, "{}: the primary refuses the password of {}", config_.pool_passwd, names);
    }
    // One user is enough: the line of a dropped role must not keep every new instance out of service.
    has_working_user_ = std::popcount(*refused) < std::ssize(logins);
    tries_users_ = has_refused_user();
    pause_ticks_ = has_working_user_ ? kServingPauseTicks : pause_ticks_;
}

// Returns the result of refused_passwords() once, after the child has ended. Starts the child if necessary.
std::optional<unsigned> SecretWatch::try_passwords(const BackendConfig &server,
                                                   const std::vector<ServerLogin> &logins) {
    if (pause_ticks_ > 0) {
        pause_ticks_--;
    } else if (child_ == 0 && !refused_) {
        pause_ticks_ = std::min(tries_++, kMaxPauseTicks);
        const Result<pid_t> pid = fork_child(
            title_, {.role = "password test",
                     .keep = {},
                     .body = [&] { return refused_passwords(server, logins, rejects_change() || has_refused_user()); },
                     .leftover_files = {}});
        child_ = pid ? *pid : 0;
        is_child_outdated_ = false;
    }
    return std::exchange(refused_, std::nullopt);
}

bool SecretWatch::reap(pid_t pid, int wait_status) {
    if (pid != child_) {
        return false;
    }
    child_ = 0;
    if (WIFEXITED(wait_status) && !is_child_outdated_) {
        refused_ = WEXITSTATUS(wait_status);
    }
    return true;
}

void SecretWatch::reject(const std::string &problem) {
    if (std::exchange(problem_, problem) != problem && !problem.empty()) {
        log_at(LogLevel::error, "reload_changed_secrets: {}; the previous contents stay in use", problem);
    }
}

} // namespace pgbalancer
