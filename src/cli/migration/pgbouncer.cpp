// pgbouncer.cpp: imports a pgbouncer.ini. src/config reads the file; this file copies the resulting parameters, and
// remarks on what a pgbalancer service does differently.
#include "cli/migration/translation.h"
#include "common/text.h"
#include "config/config_loader.h"

#include <algorithm>
#include <filesystem>
#include <set>
#include <utility>

namespace pgbalancer {

// A namespace keeps these names apart from those of the other files, which are compiled as one unit.
namespace from_pgbouncer {
namespace {

// --- Loading ---

using Lines = std::set<std::pair<std::string, int>>; // file and line

std::string without_lines(std::string_view text, const std::string &path, const Lines &omitted) {
    std::string rest;
    for (int number = 1; !text.empty(); number++) {
        const std::string_view line = take_until(text, '\n');
        rest.append(omitted.contains({path, number}) ? "" : line).append("\n");
    }
    return rest;
}

ConfigLoad load_in(const std::string &directory, const std::string &path, std::string_view text,
                   const Lines &omitted = {}) {
    const auto read = [&](const std::string &included) -> Result<std::string> {
        const auto content = read_source_file(included);
        return content ? Result(without_lines(content->view(), included, omitted)) : Error{"cannot read the file"};
    };
    return load_pgbouncer_text(without_lines(text, path, omitted), path, directory, read);
}

bool finds_its_files(const ConfigLoad &load) {
    const auto is_found = [](const std::string &path) { return path.empty() || read_source_file(path); };
    return load.config ? is_found(load.config->pool_passwd) && is_found(load.config->pool_hba_file)
                       : std::ranges::none_of(load.problems, [](const ConfigProblem &problem) {
                             return problem.message.starts_with("%include");
                         });
}

// Returns the name under which the user may accept that the line with this error is dropped, or an empty string. An
// entry is never dropped, because its clients would then reach the entry `*`.
std::string droppable_parameter(std::string_view message) {
    constexpr std::string_view kUnknown = "unknown parameter \"";
    if (message.starts_with(kUnknown)) {
        return std::string(message.substr(kUnknown.size(), message.size() - kUnknown.size() - 1));
    }
    return message.starts_with("%include") ? "include" : "";
}

// Returns nullopt if the file has errors, which become refusals.
std::optional<ConfigLoad> load_source(Translation &translation, std::string_view text) {
    const std::string &path = translation.request.path;
    std::error_code unused;
    const std::string beside = std::exchange(translation.directory, std::filesystem::current_path(unused));
    ConfigLoad load = load_in(translation.directory, path, text);
    if (!finds_its_files(load) && finds_its_files(load_in(beside, path, text))) {
        translation.directory = beside;
        load = load_in(beside, path, text);
        translation.out.remark(
            RemarkKind::changed, "relative paths",
            fmt::format("the files are not in the working directory, so they are taken from \"{}\"", beside));
    }
    for (Lines omitted; !load.config; load = load_in(translation.directory, path, text, omitted)) {
        for (const ConfigProblem &problem : load.problems) {
            const std::string place =
                problem.line == 0 ? problem.file : fmt::format("{}:{}", problem.file, problem.line);
            const std::string name = droppable_parameter(problem.message);
            if (problem.severity != ConfigSeverity::error) {
                continue;
            }
            if (name.empty() || !omitted.emplace(problem.file, problem.line).second) {
                translation.out.remark(RemarkKind::refused, place, problem.message);
            } else {
                translation.out.refuse(name, place, problem.message);
            }
        }
        if (translation.out.is_refused()) {
            return std::nullopt;
        }
    }
    return load;
}

// --- Copying ---

class PgbouncerImport {
  public:
    PgbouncerImport(Translation &translation, const ConfigLoad &load)
        : translation_(translation), out_(translation.out), load_(load), config_(*load.config) {
        for (const PgbouncerParameter &parameter : pgbouncer_parameters(config_)) {
            const std::string value = parameter.value.value_or("");
            if (parameter.local_name.empty() && parameter.value != parameter.default_value &&
                parameter.key != "conffile" && parameter.key != "tcp_keepalive") {
                out_.remark(RemarkKind::dropped, std::string(parameter.key), "pgbalancer does not need this setting");
            }
            originals_[std::string(parameter.local_name)] = {std::string(parameter.key), value,
                                                             load.sources.of(parameter.local_name).place};
        }
    }

    void run() {
        for (const ConfigProblem &problem : load_.problems) {
            out_.remark(RemarkKind::to_do, fmt::format("{}:{}", problem.file, problem.line), problem.message);
        }
        const Config defaults = *load_config_text("backend_hostname0 = localhost", "/pgbalancer.conf").config;
        for (const ParameterStatus &parameter : describe_parameters(config_, Viewer::importer)) {
            if (parameter.value != parameter_value(defaults, parameter.name) && is_copied(parameter.name)) {
                copy(parameter);
            }
        }
        convert_places();
        convert_auth_file();
        convert_rules();
        if (config_.databases.empty()) {
            out_.remark(RemarkKind::refused, "[databases]",
                        "no client could be served, because the file lists no database");
            out_.lines().clear();
            return;
        }
        out_.remark(RemarkKind::to_do, "database_hostnameN",
                    "as in pgbouncer, these servers get no health checks and no failover; to make one of them the "
                    "primary of a cluster, run \"pgbalancer init\"");
    }

  private:
    bool has_auth_user() const {
        return !config_.auth_user.empty() ||
               !std::ranges::all_of(config_.databases, &std::string::empty, &DatabaseConfig::auth_user);
    }

    bool uses(ClientAuthMethod method) const {
        return !config_.enable_pool_hba && config_.client_auth_method == method;
    }

    // Returns false for parameters that are converted below, have no effect, or should keep the default of a service.
    bool is_copied(std::string_view name) const {
        constexpr std::string_view kOmitted[] = {"pool_passwd",
                                                 "pool_hba_file",
                                                 "log_destination",
                                                 "log_file",
                                                 "unix_socket_directories",
                                                 "pid_file_name",
                                                 "pgbalancer_user",
                                                 "work_dir",
                                                 "enable_rest_api",
                                                 "num_init_children",
                                                 "login_failure_delay",
                                                 "schema_change_wait",
                                                 "pgbouncer_messages",
                                                 "pgbouncer_pools",
                                                 "pgbouncer_process",
                                                 "pgbouncer_files",
                                                 "lend_pinned_connections"};
        if (name == "allow_trust_remote") {
            return uses(ClientAuthMethod::trust) || uses(ClientAuthMethod::any);
        }
        if (name == "auth_query" || name == "auth_database") {
            return has_auth_user();
        }
        if (name == "syslog_ident") {
            return !load_.sources.of(name).place.empty();
        }
        return (config_.ssl != ClientEncryption::off || !name.starts_with("ssl_")) &&
               !std::ranges::contains(kOmitted, name);
    }

    // Returns the setting of [pgbouncer] behind a parameter, or null if the file does not have it.
    const ForeignSetting *original_of(std::string_view name) const {
        const auto found = originals_.find(name);
        return found != originals_.end() && !found->second.location.empty() ? &found->second : nullptr;
    }

    void copy(const ParameterStatus &parameter) {
        const ForeignSetting *original = original_of(parameter.name);
        const std::string place = load_.sources.of(parameter.name).place;
        if (original != nullptr && original->name != parameter.name) {
            out_.rename(parameter.name, parameter.value, *original);
        } else if (!place.empty()) {
            out_.copy({.name = parameter.name, .value = parameter.value, .location = place});
        } else {
            const char *why = parameter.name == "max_pool" ? "the sizes of the pools are the limit" : "as in pgbouncer";
            out_.lines().push_back({.name = parameter.name,
                                    .value = parameter.value,
                                    .why = why,
                                    .origin = parameter.name,
                                    .subject = parameter.name});
        }
    }

    void convert_places() {
        if (const ForeignSetting *sockets = original_of("unix_socket_directories")) {
            ForeignSetting absolute = *sockets;
            absolute.value = config_.unix_socket_directories.empty() ? "" : config_.unix_socket_directories.front();
            use_socket_directories(translation_, absolute);
        }
        if (config_.log_destination == LogDestination::syslog) {
            out_.set("log_destination", "syslog", "syslog was on", original_of("log_destination"));
        } else if (!config_.log_file.empty()) {
            use_log_file(translation_, std::filesystem::path(config_.log_file).replace_filename("pgbalancer.log"),
                         original_of("log_file"));
        }
        if (!config_.pid_file_name.empty()) {
            out_.remark(RemarkKind::dropped, "pidfile",
                        "pgbalancer uses its own PID file, so that pgbouncer can keep running");
        }
        if (!config_.pgbalancer_user.empty()) {
            out_.remark(RemarkKind::dropped, "user", "set pgbalancer_user, or User= in the systemd unit, instead");
        }
    }

    void convert_auth_file() {
        const std::string &path = config_.pool_passwd;
        const auto text = path.empty() ? std::nullopt : read_source_file(path);
        const ForeignSetting *setting = original_of("pool_passwd");
        if (!path.empty() && (!text || !is_userlist(text->view()))) {
            out_.remark(RemarkKind::to_do, path,
                        text ? "this file lists no user" : "could not read this file, so its users cannot log in");
        }
        const PasswordList &users = translation_.passwords =
            text && is_userlist(text->view()) ? PasswordList::parse(text->view()) : PasswordList();
        const auto names = users.users_where([](std::string_view) { return true; });
        const bool needs_passwords =
            uses(ClientAuthMethod::md5) || uses(ClientAuthMethod::scram_sha_256) || uses(ClientAuthMethod::password);
        const auto without_password = users.users_where([](std::string_view secret) { return secret.empty(); });
        for (const std::string &user : needs_passwords ? without_password : std::vector<std::string>()) {
            out_.remark(RemarkKind::lost, printable(user), "this user has no password in auth_file and cannot log in");
        }
        // pool_passwd's own format, which `pgbalancer passwd` can edit, cannot hold every user.
        const bool fits =
            (needs_passwords || without_password.empty()) && std::ranges::none_of(names, [](const std::string &name) {
                return name.find_first_of(":#\" ") != std::string::npos;
            });
        if (!translation_.request.directory.empty()) {
            translation_.pool_passwd = fits ? users.text() : *text;
            out_.set("pool_passwd", "pool_passwd", "made from auth_file", setting);
        } else if (text && is_userlist(text->view())) {
            out_.set("pool_passwd", path,
                     "pgbalancer reads the original file, not a copy; keep it when you remove pgbouncer", setting);
        }
        knows_users_ = has_auth_user() || names.size() > (needs_passwords ? without_password.size() : 0);
    }

    // Also refuses a configuration with which no client can log in.
    void convert_rules() {
        bool needs_users =
            !uses(ClientAuthMethod::any) && !uses(ClientAuthMethod::pam) && !uses(ClientAuthMethod::ldap);
        if (config_.enable_pool_hba) {
            const auto rules = read_source_file(config_.pool_hba_file);
            if (!rules || !has_rule_with(rules->view(), {"trust", "md5", "password", "scram-sha-256", "cert", "peer",
                                                         "ldap", "pam"})) {
                out_.remark(RemarkKind::refused, "auth_hba_file",
                            fmt::format("no client could log in, because \"{}\" {}", config_.pool_hba_file,
                                        rules ? "has no rule that admits one" : "cannot be read"));
            }
            if (!use_client_rules(translation_, config_.pool_hba_file, original_of("pool_hba_file"))) {
                out_.lines().clear();
            }
            needs_users = rules && !has_rule_with(rules->view(), {"ldap", "pam"});
        }
        if (needs_users && !knows_users_) {
            out_.refuse("auth_file", "auth_file",
                        "no client could log in, because auth_file has no usable user and auth_user is not set");
        }
        if (uses(ClientAuthMethod::any) &&
            std::ranges::all_of(config_.databases, &std::string::empty, &DatabaseConfig::user)) {
            out_.remark(RemarkKind::refused, "auth_type = any",
                        "no client could log in, because no database has user=");
        }
        if (uses(ClientAuthMethod::cert) && config_.ssl_ca_cert.empty()) {
            out_.remark(RemarkKind::refused, "auth_type = cert",
                        "no client could log in, because client certificates are not verified");
        }
    }

    Translation &translation_;
    Draft &out_;
    const ConfigLoad &load_;
    const Config &config_;
    std::map<std::string, ForeignSetting, std::less<>> originals_; // the values of [pgbouncer], by pgbalancer's names
    bool knows_users_ = false;
};

} // namespace
} // namespace from_pgbouncer

void translate_pgbouncer(Translation &translation, std::string_view text) {
    if (const auto load = from_pgbouncer::load_source(translation, text)) {
        from_pgbouncer::PgbouncerImport(translation, *load).run();
    }
}

} // namespace pgbalancer
