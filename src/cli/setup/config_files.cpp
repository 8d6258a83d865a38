#include "cli/setup/config_files.h"

#include "cli/setup/roles.h"
#include "common/files.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/result.h"
#include "common/text.h"
#include "failover/commands.h"

#include <algorithm>
#include <array>
#include <filesystem>
#include <fmt/format.h>
#include <pg_config_manual.h>
#include <pwd.h>
#include <set>
#include <sys/stat.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr size_t kMaxInitFileBytes = 1 << 18;

// `places` are as in ConfigSource.
std::string with_lines_as_comments(const ExistingConfig &existing, const std::set<std::string> &places,
                                   std::string_view remark) {
    std::string text;
    std::string_view rest = existing.text;
    for (int number = 1; !rest.empty(); number++) {
        const bool is_replaced = places.contains(fmt::format("{}:{}", existing.config.source_path, number));
        text += fmt::format("{}{}\n", is_replaced ? fmt::format("# {}: ", remark) : "", take_until(rest, '\n'));
    }
    return places.empty() ? existing.text : text;
}

// If `member` has a loopback or socket address, returns a standby on another machine, which cannot use that address.
const ServerInfo *member_elsewhere(const std::vector<ServerInfo> &members, const ServerInfo &member) {
    const auto found = std::ranges::find_if(members, [&](const ServerInfo &other) {
        return is_local_host(member.address.host) && !other.is_on_this_machine && !other.source.host.empty();
    });
    return found == members.end() ? nullptr : &*found;
}

// Writes numbers, on and off without quotes, which is easier to read. Otherwise returns `quoted`.
std::string plain_line(const std::string &name, const std::string &value, const std::string &quoted) {
    const bool is_plain = value == "on" || value == "off" || parse_number<uint32_t>(value);
    return is_plain ? fmt::format("{} = {}\n", name, value) : quoted;
}

// Whether exactly one member has this application_name. A shared name cannot identify a standby.
bool is_unique_name(const std::vector<ServerInfo> &members, const std::string &name) {
    return !name.empty() && std::ranges::count(members, name, &ServerInfo::application_name) == 1;
}

bool has_node(const Config &config, const ServerAddress &address) {
    return std::ranges::any_of(config.backends, [&](const BackendConfig &backend) {
        return backend.hostname == address.host && backend.port == address.port;
    });
}

void add_missing_directories(const Config &config, std::span<const ServerInfo> servers, ConfigSection &part) {
    for (const BackendConfig &backend : config.backends) {
        const ServerAddress address{.host = backend.hostname, .port = backend.port};
        const auto server = std::ranges::find(servers, address, &ServerInfo::address);
        if (server != servers.end() && !server->data_directory.empty()) {
            part.settings.emplace_back(fmt::format("backend_data_directory{}", backend.id), server->data_directory);
        }
    }
}

void draft_free_port(const ExistingConfig &existing, const char *parameter, uint16_t port, const std::string &address,
                     ConfigSection &part) {
    constexpr uint16_t kMaxTries = 100;
    if (existing.sets(parameter) || listen_tcp(port, address)) {
        return;
    }
    for (uint16_t next = port + 1; next < port + kMaxTries; next++) {
        if (listen_tcp(next, address)) {
            part.settings.emplace_back(parameter, std::to_string(next));
            return;
        }
    }
}

} // namespace

std::string errors_in(const ConfigLoad &load) {
    std::string text;
    for (const ConfigProblem &problem : load.problems) {
        text += problem.severity == ConfigSeverity::error ? (text.empty() ? "" : "\n") + to_string(problem) : "";
    }
    return text;
}

Result<ExistingConfig> read_existing_config(const std::string &path) {
    if (access(path.c_str(), F_OK) != 0) {
        return parse_existing_config(path, {});
    }
    const auto file = read_edited_file(path, kMaxInitFileBytes);
    return file ? parse_existing_config(path, std::string(file->text.view()))
                : make_error("{}: {}", path, file.error().message);
}

// A file without nodes is accepted here, because `pgbalancer init` will add them.
Result<ExistingConfig> parse_existing_config(const std::string &path, std::string text) {
    if (path.ends_with(".ini")) {
        return make_error("{}: convert a pgbouncer.ini with \"pgbalancer import\" first", path);
    }
    ConfigLoad load = load_config_text(text, path);
    if (!load.config) {
        ConfigLoad with_node = load_config_text(text + "\nbackend_hostname0 = localhost\n", path);
        if (!with_node.config) {
            return Error{errors_in(load)};
        }
        with_node.config->backends.clear();
        with_node.sources.by_name.erase("backend_hostname0");
        load = std::move(with_node);
    }
    return ExistingConfig{
        .path = path, .text = std::move(text), .config = std::move(*load.config), .sources = std::move(load.sources)};
}

ConfigSection draft_nodes(const ExistingConfig &existing, const NodeDraft &draft) {
    ConfigSection part{.comment = "The servers of the cluster."};
    if (!draft.manager.empty()) {
        part.comment += fmt::format("\nThe primary is chosen by {}. pgbalancer follows that choice and never promotes "
                                    "a standby (DISALLOW_TO_FAILOVER).",
                                    draft.manager);
    } else if (draft.no_failover) {
        part.comment += "\nWith DISALLOW_TO_FAILOVER, pgbalancer never promotes a standby by itself.";
    }
    if (draft.no_failover) {
        for (const BackendConfig &backend : existing.config.backends) {
            part.settings.emplace_back(fmt::format("backend_flag{}", backend.id), "DISALLOW_TO_FAILOVER");
        }
    }
    const bool manages = !draft.no_failover && manages_servers(existing, draft.manager);
    if (manages) {
        add_missing_directories(existing.config, draft.members, part);
        add_missing_directories(existing.config, draft.former, part);
    }
    int number = 0;
    for (const ServerInfo &member : draft.members) {
        if (has_node(existing.config, member.address)) {
            continue;
        }
        while (existing.sets(fmt::format("backend_hostname{}", number))) {
            number++;
        }
        const std::string n = std::to_string(number++);
        const auto set = [&](const char *name, std::string value) {
            part.settings.emplace_back(name + n, std::move(value));
        };
        set("backend_hostname", member.address.host);
        set("backend_port", std::to_string(member.address.port));
        if (manages && !member.data_directory.empty()) {
            set("backend_data_directory", member.data_directory);
        }
        // A standby leader comes first, and the others stream from it unless they too use the other site.
        if (const ServerInfo *other = member_elsewhere(draft.members, member);
            other != nullptr &&
            (!member.in_recovery || (&member == &draft.members.front() && other->source != member.source))) {
            set("backend_replication_hostname", other->source.host);
            set("backend_replication_port", std::to_string(other->source.port));
        }
        if (is_unique_name(draft.members, member.application_name)) {
            set("backend_application_name", member.application_name);
        }
        if (draft.is_hosted && &member != &draft.members.front() && is_name_of_many_servers(member.address.host)) {
            set("backend_flag", "DISALLOW_TO_FAILOVER|MANY_SERVERS");
        } else if (!manages) {
            set("backend_flag", "DISALLOW_TO_FAILOVER");
        }
    }
    return part;
}

ConfigSection draft_commands(const ExistingConfig &existing, const std::string &program) {
    ConfigSection part{.comment = "The commands that recover, demote and restart a server; see pgbalancer-server(8).",
                       .settings = {{"recovery_command", server_command(program, "recover")},
                                    {"restart_command", server_command(program, "restart")}}};
    if (!existing.config.switchover_via_sql) {
        part.settings.emplace_back("demote_command", server_command(program, "%a"));
    }
    return part;
}

bool manages_servers(const ExistingConfig &existing, const std::string &manager) {
    const std::vector<BackendConfig> &nodes = existing.config.backends;
    return manager.empty() && existing.config.backend_discovery.empty() &&
           (nodes.empty() || std::ranges::any_of(nodes, &BackendConfig::allow_to_failover));
}

std::string without_plain_server(const ExistingConfig &existing, const ServerAddress &primary) {
    std::set<std::string> places;
    std::map<std::pair<std::string, uint16_t>, bool> is_primary; // so that each name is resolved once
    for (const DatabaseConfig &entry : existing.config.databases) {
        if (entry.hostnames.size() != 1 || !existing.config.backends.empty()) {
            continue;
        }
        const auto [server, is_new] = is_primary.try_emplace({entry.hostnames.front(), entry.port});
        server->second = is_new ? is_same_server({entry.hostnames.front(), entry.port}, primary) : server->second;
        for (const char *stem : {"database_hostname", "database_port"}) {
            const std::string place = existing.sources.of(stem + std::to_string(entry.id)).place;
            if (server->second && !place.empty()) {
                places.insert(place);
            }
        }
    }
    return with_lines_as_comments(existing, places, "The nodes serve this database instead of");
}

Result<ExistingConfig> without_settings(const ExistingConfig &existing, const std::vector<std::string> &names,
                                        std::string_view remark) {
    std::set<std::string> places;
    for (const std::string &name : names) {
        if (existing.sets(name)) {
            places.insert(existing.sources.of(name).place);
        }
    }
    auto rest = parse_existing_config(existing.path, with_lines_as_comments(existing, places, remark));
    // A parameter may be set twice, and its earlier line then counts.
    return rest && rest->text != existing.text ? without_settings(*rest, names, remark) : rest;
}

Result<std::string> text_with_sections(const ExistingConfig &existing, const std::vector<ConfigSection> &sections) {
    std::string text = existing.text;
    text += text.empty() || text.ends_with('\n') ? "" : "\n";
    for (const ConfigSection &part : sections) {
        std::string lines;
        for (const auto &[name, value] : part.settings) {
            if (existing.sets(name)) {
                continue;
            }
            const auto line = configuration_line(name, value);
            if (!line) {
                return line.error();
            }
            lines += plain_line(name, value, *line);
        }
        std::string comment;
        for (std::string_view rest = part.comment; !rest.empty();) {
            comment += fmt::format("# {}\n", take_until(rest, '\n'));
        }
        text += lines.empty() ? "" : (text.empty() ? "" : "\n") + comment + lines;
    }
    return text;
}

Result<std::string> append_sections(const ExistingConfig &existing, const std::vector<ConfigSection> &sections) {
    auto text = text_with_sections(existing, sections);
    if (!text) {
        return text;
    }
    const ConfigLoad load = load_config_text(*text, existing.path);
    return load.config ? text : Error{errors_in(load)};
}

std::string own_role_in(const Config &config, const std::string &otherwise) {
    const std::string &former = config.health_check_user;
    const bool is_own = config.cluster_admin_user == former + "_admin" ||
                        (config.auth_user == former && config.auth_query == kPasswordFunctionQuery);
    return !former.empty() && is_own ? former : otherwise;
}

ConfigSection draft_logins(const ExistingConfig &existing, const OwnRoles &own, bool needs_admin) {
    ConfigSection part{.comment = "How pgbalancer itself logs in to the servers."};
    if (!existing.sets("health_check_user")) {
        part.settings = {{"health_check_user", own.user}, {"health_check_password", own.user_password}};
    }
    if (!existing.sets("cluster_admin_user") && needs_admin) {
        part.settings.emplace_back("cluster_admin_user", own.admin());
        part.settings.emplace_back("cluster_admin_password", own.admin_password);
    }
    if (own.database != "postgres") { // the database postgres has been dropped
        for (const char *name :
             {"health_check_database", "sr_check_database", "cluster_admin_database", "auth_database"}) {
            part.settings.emplace_back(name, own.database);
        }
    }
    return part;
}

ConfigSection draft_server_tls(const std::vector<ConninfoOption> &options) {
    constexpr std::array<std::pair<std::string_view, const char *>, 5> kNames{{{"sslmode", "backend_sslmode"},
                                                                               {"sslrootcert", "backend_ssl_ca_cert"},
                                                                               {"sslcrl", "backend_ssl_crl_file"},
                                                                               {"sslcert", "backend_ssl_cert"},
                                                                               {"sslkey", "backend_ssl_key"}}};
    ConfigSection part{.comment = "TLS to the servers, copied from the connection that \"pgbalancer init\" used."};
    for (const ConninfoOption &option : options) {
        for (const auto &[keyword, parameter] : kNames) {
            if (option.keyword == keyword) {
                part.settings.emplace_back(parameter, option.value);
            }
        }
    }
    return part;
}

// Drafts client authentication. Adds nothing if the configuration already sets pool_passwd, auth_user or pool_hba_file.
ConfigSection draft_clients(const ExistingConfig &existing, const OwnRoles &own, ClientPasswords passwords) {
    ConfigSection part;
    if (existing.sets("pool_passwd") || existing.sets("auth_user") || existing.sets("pool_hba_file")) {
        return part;
    }
    const bool is_own = !existing.sets("health_check_user") || existing.config.health_check_user == own.user;
    part.settings.emplace_back("pool_passwd", "pool_passwd");
    if (passwords == ClientPasswords::in_pool_passwd || !is_own) {
        part.comment = "Only users listed in this file can log in. To add one: pgbalancer passwd --plain USER";
        return part;
    }
    part.comment =
        "Clients log in with their PostgreSQL passwords, which auth_query fetches. pool_passwd lists exceptions.";
    const bool knows = existing.sets("health_check_password");
    part.settings.emplace_back("auth_user", own.user);
    part.settings.emplace_back("auth_password", knows ? existing.config.health_check_password : own.user_password);
    if (!own.is_given_superuser) {
        part.settings.emplace_back("auth_query", kPasswordFunctionQuery);
    }
    if (passwords == ClientPasswords::from_servers_with_md5) {
        part.settings.emplace_back("client_auth_method", "md5"); // users with a SCRAM verifier still use SCRAM
    }
    return part;
}

ConfigSection draft_sequences() {
    return {.comment = "Frequent INSERTs need no extra query until a client calls currval or lastval.",
            .settings = {{"sequence_pin", "auto"}}};
}

ConfigSection draft_api(const ExistingConfig &existing, const std::string &work_dir, const std::string &secret) {
    ConfigSection part{
        .comment = "The REST API, which bctl and the dashboard use. On this machine, root needs no login for bctl."};
    if (!existing.sets("rest_api_auth") && !existing.sets("rest_api_users_file")) {
        part.settings = {{"rest_api_auth", "on"},
                         {"rest_api_secret_key", secret},
                         {"rest_api_users_file", work_dir + "/api_users"},
                         {"rest_api_keys_file", work_dir + "/api_keys"}};
    }
    return part;
}

Result<ServiceOwner> find_service_owner(const std::string &work_dir) {
    const passwd *account = nullptr;
    struct stat status{};
    if (geteuid() != 0) {
        account = getpwuid(geteuid());
        return ServiceOwner{.name = account != nullptr ? account->pw_name : "", .user = geteuid(), .group = getegid()};
    }
    if (stat(work_dir.c_str(), &status) == 0 && status.st_uid != 0) {
        account = getpwuid(status.st_uid);
    }
    for (const char *name : {"pgbalancer", "postgres"}) {
        account = account != nullptr ? account : getpwnam(name);
    }
    if (account == nullptr) {
        return Error{"the service account does not exist; create it with: useradd --system pgbalancer"};
    }
    return ServiceOwner{.name = account->pw_name, .user = account->pw_uid, .group = account->pw_gid};
}

ConfigSection draft_state_paths() {
    return {.comment = "pgbalancer keeps its state next to this file.",
            .settings = {{"work_dir", "state"}, {"pid_file_name", "state/pgbalancer.pid"}}};
}

bool may_write(const ServiceOwner &owner, const std::string &directory) {
    const ScopedAccount borrowed(owner.user, owner.group);
    return is_writable_directory(directory);
}

std::optional<ScopedAccount> account_for_file(const std::string &file, const ServiceOwner &owner) {
    const auto owns_directory = [&] {
        const ScopedAccount borrowed(owner.user, owner.group); // it has no power over a directory that it cannot reach
        struct stat status{};
        return stat(std::filesystem::path(file).parent_path().c_str(), &status) == 0 && status.st_uid == owner.user;
    };
    if (!owns_directory()) {
        return std::nullopt;
    }
    return std::optional<ScopedAccount>(std::in_place, owner.user, owner.group);
}

ConfigSection draft_sockets(const ExistingConfig &existing, const ServiceOwner &owner) {
    ConfigSection part{.comment = "The last directory is where psql looks for sockets on this machine."};
    const std::string usual = DEFAULT_PGSOCKET_DIR;
    std::vector<std::string> directories = existing.config.unix_socket_directories;
    if (!std::ranges::contains(directories, usual) && may_write(owner, usual)) {
        directories.push_back(usual);
        part.settings.emplace_back("unix_socket_directories", fmt::format("{}", fmt::join(directories, ", ")));
    }
    return part;
}

ConfigSection draft_free_ports(const ExistingConfig &existing) {
    ConfigSection part{.comment = "The default port was already in use."};
    const Config &config = existing.config;
    draft_free_port(existing, "port", config.port, "localhost", part);
    draft_free_port(existing, "rest_api_port", config.rest_api_port, config.rest_api_hostname, part);
    return part;
}

Status create_parent_directory(const std::string &file) {
    const std::filesystem::path directory = std::filesystem::path(file).parent_path();
    std::error_code error;
    std::filesystem::create_directories(directory, error);
    if (!error && access(directory.c_str(), W_OK) == 0) {
        return Ok{};
    }
    return make_error("\"{}\" is not writable: run this command as root, or with --directory=DIR", directory.string());
}

Status create_service_directory(const std::string &path, const ServiceOwner &owner) {
    std::error_code error; // ignored: mkdir() then fails, too
    std::filesystem::create_directories(std::filesystem::path(path).parent_path(), error);
    if (mkdir(path.c_str(), 0750) != 0) {
        return errno == EEXIST ? Status(Ok{}) : system_error("could not create", path);
    }
    return geteuid() != 0 || chown(path.c_str(), owner.user, owner.group) == 0
               ? sync_entry(path)
               : system_error("could not change the owner of", path);
}

// Restricts an existing file that all users may access, because the file may now contain passwords.
Status write_for_service(const std::string &name, std::string_view text, const ServiceOwner &owner, FileAccess right) {
    const auto account = right == FileAccess::write ? account_for_file(name, owner) : std::optional<ScopedAccount>();
    std::error_code error;
    const std::string path = std::filesystem::weakly_canonical(name, error); // resolve a symbolic link, so it is kept
    struct stat before{};
    const bool keeps = stat(path.c_str(), &before) == 0 && (before.st_mode & S_IRWXO) == 0;
    if (const Status written = replace_edited_file(path, text); !written) {
        return make_error("could not write \"{}\": {}", path, written.error().message);
    }
    if (keeps) {
        return Ok{};
    }
    const bool is_roots = geteuid() == 0 && right == FileAccess::read;
    const bool given = (geteuid() != 0 || chown(path.c_str(), is_roots ? 0 : owner.user, owner.group) == 0) &&
                       chmod(path.c_str(), is_roots ? 0640 : 0600) == 0;
    return given ? sync_entry(path) : system_error("could not change the owner of", path);
}

Status create_service_directories(const Config &config, const ServiceOwner &owner) {
    const Status made = create_service_directory(config.work_dir, owner);
    return made ? create_service_directory(std::filesystem::path(config.pid_file_name).parent_path(), owner) : made;
}

bool is_file_to_create(const std::string &path) { return !path.empty() && access(path.c_str(), F_OK) != 0; }

Result<std::string> create_api_admin(const Config &config, const ServiceOwner &owner) {
    const std::string password = new_password();
    const Status written = write_for_service(config.rest_api_users_file,
                                             fmt::format("admin:admin:{}\n", format_verifier(new_verifier(password))),
                                             owner, FileAccess::write);
    if (!written) {
        return written.error();
    }
    return fmt::format("http://{}, user admin, password {} (shown only now)",
                       host_and_port(config.rest_api_hostname, config.rest_api_port), password);
}

std::string new_password() {
    std::array<unsigned char, 16> bytes{};
    random_bytes(bytes);
    return fmt::format("{:02x}", fmt::join(bytes, ""));
}

} // namespace pgbalancer
