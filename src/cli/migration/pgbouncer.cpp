// pgbouncer.cpp: reads a pgbouncer.ini, and converts the parameters that need more than renaming. Each function
// handles a group of related parameters; kConversions, near the end, says which.
#include "cli/migration/translation.h"
#include "common/network.h"
#include "common/text.h"
#include "config/value_text.h"

#include <algorithm>
#include <filesystem>
#include <utility>

namespace pgbalancer {

// A namespace is needed because pgpool.cpp and pgbouncer.cpp share function names, and are compiled as one unit.
namespace from_pgbouncer {
namespace {

// --- The reader: sections, lines of `name = value` to the line's end, and comments that begin with ; or # ---

// A line of [databases] or [users]: a name and its settings.
struct PgbouncerEntry {
    std::string name; // "*" stands for all other names
    std::string location;
    ForeignSettings settings;
};

struct PgbouncerFile {
    std::vector<PgbouncerEntry> databases;
    std::vector<PgbouncerEntry> users;
    ForeignSettings general;
};

// Takes an optionally quoted text from `rest`; a doubled quote is literal. Returns nullopt if the closing quote is
// missing.
std::optional<std::string> take_text(std::string_view &rest, char quote, std::string_view ends) {
    if (!rest.starts_with(quote)) {
        const std::string_view plain = rest.substr(0, rest.find_first_of(ends));
        rest.remove_prefix(plain.size());
        return std::string(plain);
    }
    rest.remove_prefix(1);
    std::string text;
    while (rest.find(quote) != std::string_view::npos) {
        text += take_until(rest, quote);
        if (!rest.starts_with(quote)) {
            return text;
        }
        text += quote;
        rest.remove_prefix(1);
    }
    return std::nullopt;
}

class PgbouncerReader {
  public:
    explicit PgbouncerReader(Draft &out) : out_(out) {}

    void read(std::string_view text, const std::string &path, int depth) {
        for (int number = 1; !text.empty(); number++) {
            const std::string line = with_plain_spaces(take_until(text, '\n'), '\'');
            read_line(trimmed(line), path, fmt::format("{}:{}", path, number), depth);
        }
    }

    PgbouncerFile take() { return std::move(file_); }

  private:
    void read_line(std::string_view line, const std::string &path, const std::string &location, int depth) {
        constexpr std::string_view kInclude = "%include";
        if (line.empty() || line.starts_with(';') || line.starts_with('#')) {
            return;
        }
        if (line.starts_with('[')) {
            section_ = lower_case(line.substr(1, line.find(']') - 1));
        } else if (line.starts_with(kInclude)) {
            include(std::string(trimmed(line.substr(kInclude.size()))), path, location, depth);
        } else if (section_ == "databases") {
            read_entry(line, location, file_.databases);
        } else if (section_ == "users") {
            read_entry(line, location, file_.users);
        } else if (section_ == "pgbouncer") {
            const std::string_view name = trimmed(take_until(line, '='));
            file_.general.add({.name = std::string(name), .value = std::string(trimmed(line)), .location = location});
        } else if (section_ != "peers") { // [peers] is not needed: workers forward cancel requests themselves
            out_.remark(RemarkKind::refused, location,
                        section_.empty() ? "this line is outside any section"
                                         : fmt::format("pgbouncer has no section [{}]", printable(section_)));
        }
    }

    void include(const std::string &name, const std::string &path, const std::string &location, int depth) {
        const std::string other = (std::filesystem::path(path).parent_path() / name).string();
        const auto text = depth < kMaxIncludeDepth ? read_source_file(other) : std::nullopt;
        if (text) {
            read(text->view(), other, depth + 1);
        } else {
            out_.refuse("include", location + ": %include", fmt::format("\"{}\" cannot be read", other));
        }
    }

    // Parses a line of the form: name = key=value key='a value' ...
    void read_entry(std::string_view line, const std::string &location, std::vector<PgbouncerEntry> &entries) {
        const auto name = take_text(line, '"', " \t=");
        line = trimmed(line);
        if (!name || !line.starts_with('=')) {
            out_.remark(RemarkKind::refused, location, "expected name = settings");
            return;
        }
        PgbouncerEntry entry{.name = *name, .location = location, .settings = {}};
        for (line = trimmed(line.substr(1)); !line.empty(); line = trimmed(line)) {
            const std::string_view key = trimmed(take_until(line, '='));
            line = trimmed(line);
            auto value = take_text(line, '\'', " \t");
            if (!value) {
                out_.remark(RemarkKind::refused, location,
                            fmt::format("the value of {} has no closing quote", printable(key)));
                return;
            }
            entry.settings.add({.name = std::string(key), .value = std::move(*value), .location = location});
        }
        entries.push_back(std::move(entry));
    }

    Draft &out_;
    PgbouncerFile file_;
    std::string section_;
};

// --- [databases] and [users]: the servers of one cluster, and per-database and per-user settings ---

constexpr std::string_view kAll = "*";

using Server = std::pair<std::string, std::string>; // host, port

// localhost, 127.0.0.1 and a socket lead to one server.
bool is_same_server(const Server &a, const Server &b) {
    return a.second == b.second && (a.first == b.first || (is_local_host(a.first) && is_local_host(b.first)));
}

std::string entry_name(const PgbouncerEntry &entry) { return entry.location + ": " + printable(entry.name); }

class EntryTranslator {
  public:
    EntryTranslator(Translation &translation, const PgbouncerFile &file)
        : translation_(translation), out_(translation.out), file_(file) {}

    void run() {
        convert_servers();
        convert_modes(file_.databases, "database_pool_mode", adopt_wildcard_mode());
        convert_modes(file_.users, "user_pool_mode", "");
        for (const char *name : {"auth_user", "auth_query", "auth_dbname"}) {
            make_general(name);
        }
        convert_server_users();
        for (const PgbouncerEntry &database : file_.databases) {
            refuse_alias(database);
            report_lost_settings(database,
                                 {"host", "port", "dbname", "user", "password", "pool_mode", "pool_size", "auth_user",
                                  "auth_query", "auth_dbname", "min_pool_size", "reserve_pool", "reserve_pool_size"});
        }
        for (const PgbouncerEntry &user : file_.users) {
            report_lost_settings(user, {"pool_mode", "pool_size", "min_pool_size", "reserve_pool_size"});
        }
        convert_pool_sizes();
    }

  private:
    // Returns the distinct servers that [databases] names, in order. A host setting may be a list.
    std::vector<Server> listed_servers() const {
        std::vector<Server> servers;
        const std::string socket = translation_.in.value("unix_socket_dir", "/tmp");
        for (const PgbouncerEntry &database : file_.databases) {
            const std::string hosts = database.settings.value("host", socket);
            for (std::string_view rest = hosts; !rest.empty();) {
                Server server{std::string(trimmed(take_until(rest, ','))), database.settings.value("port", "5432")};
                if (std::ranges::none_of(servers, [&](const Server &known) { return is_same_server(known, server); })) {
                    servers.push_back(std::move(server));
                }
            }
        }
        return servers;
    }

    void convert_servers() {
        std::vector<Server> servers = listed_servers();
        if (servers.empty()) {
            out_.remark(RemarkKind::to_do, "backend_hostname0",
                        "set the address of the server: the file lists no database");
            servers.emplace_back("localhost", "5432");
        }
        if (servers.size() > 1) {
            std::string names;
            for (const auto &[host, port] : servers) {
                names += (names.empty() ? "" : ", ") + host + ":" + port;
            }
            out_.refuse("host", "[databases]",
                        fmt::format("pgbalancer serves only one primary and its standbys. Continue only if {} form one "
                                    "cluster; otherwise run a separate pgbalancer for each",
                                    names));
        }
        for (size_t i = 0; i < servers.size(); i++) {
            const std::string number = std::to_string(i);
            add("backend_hostname" + number, servers[i].first);
            add("backend_port" + number, servers[i].second);
            if (servers.size() > 1) {
                out_.set("backend_flag" + number, "DISALLOW_TO_FAILOVER",
                         "pgbouncer never promotes a standby; remove DISALLOW_TO_FAILOVER to enable failover", nullptr);
            }
        }
    }

    void add(const std::string &name, const std::string &value) {
        out_.copy({.name = name, .value = value, .location = "[databases]"});
    }

    // Makes the mode of "*" the general pool_mode. Returns the previous general mode if it differs, otherwise "".
    std::string adopt_wildcard_mode() {
        const auto rest = std::ranges::find(file_.databases, kAll, &PgbouncerEntry::name);
        const ForeignSetting *mode = rest == file_.databases.end() ? nullptr : rest->settings.find("pool_mode");
        if (mode == nullptr) {
            return "";
        }
        const std::string before = translation_.in.value("pool_mode", "session");
        translation_.in.add(*mode);
        return before == mode->value ? "" : before;
    }

    // Turns a per-database setting into a general one, because pgbalancer has one value for all databases.
    void make_general(const char *name) {
        for (const PgbouncerEntry &database : file_.databases) {
            const ForeignSetting *own = database.settings.find(name);
            const ForeignSetting *known = translation_.in.find(name);
            if (own != nullptr && known == nullptr) {
                translation_.in.add(*own);
            } else if (own != nullptr && known->value != own->value) {
                out_.remark(RemarkKind::lost, own->describe(),
                            fmt::format("pgbalancer uses one value for all databases: {}", known->value));
            }
        }
    }

    // `fallback` is the mode for entries that set none. If it is empty, those entries use the general pool_mode.
    void convert_modes(const std::vector<PgbouncerEntry> &entries, const char *name, const std::string &fallback) {
        NamedWords modes;
        for (const PgbouncerEntry &entry : entries) {
            const std::string mode = entry.settings.value("pool_mode", fallback);
            if (!mode.empty() && entry.name != kAll) {
                modes.emplace_back(entry.name, equals_ignoring_case(mode, "session") ? "session" : "transaction");
            }
        }
        if (!modes.empty()) {
            add(name, named_words_text(modes));
        }
    }

    // Converts the user= settings to server_user_map, which names the user that logs in to the server for the clients.
    void convert_server_users() {
        std::string map;
        std::string for_others;
        bool some_have_none = false;
        for (const PgbouncerEntry &database : file_.databases) {
            const std::string user = database.settings.value("user");
            some_have_none |= user.empty();
            if (user.empty() && database.settings.find("password") != nullptr) {
                out_.remark(RemarkKind::lost, entry_name(database) + ": password",
                            "password= is ignored without user=; each user's password comes from pool_passwd");
            }
            if (user.empty() || !add_password(database, user)) {
                continue;
            }
            if (database.name == kAll) {
                for_others = fmt::format("all:all:\"{}\"", user);
            } else {
                map += fmt::format("{}\"{}\":all:\"{}\"", map.empty() ? "" : ", ", database.name, user);
            }
        }
        if (!for_others.empty() && some_have_none) {
            out_.refuse("user", "[databases] *",
                        "the user= of the * entry would also apply to listed databases that have no user=: set user= "
                        "for every listed database");
        } else if (!for_others.empty()) {
            map += (map.empty() ? "" : ", ") + for_others;
        }
        if (!map.empty()) {
            out_.set("server_user_map", map, "made from the user= settings in [databases]", nullptr);
        }
    }

    // Adds the entry's password to pool_passwd, where pgbalancer needs it. Returns false if the import is refused.
    bool add_password(const PgbouncerEntry &database, const std::string &user) {
        const std::string password = database.settings.value("password");
        const auto known = translation_.passwords.password_of(user);
        if (password.empty() || (known && known->view() == password)) {
            return true;
        }
        if (translation_.request.directory.empty()) {
            return out_.refuse(
                "password", entry_name(database),
                fmt::format(
                    "the password of \"{}\" must be in pool_passwd: use --output-directory=DIR to create that file",
                    user));
        }
        SecretText secret("TEXT");
        secret.append(password);
        translation_.passwords.add(user, std::move(secret));
        return true;
    }

    void refuse_alias(const PgbouncerEntry &database) {
        const std::string name = database.settings.value("dbname", database.name);
        if (name != database.name) {
            out_.refuse(
                "dbname", entry_name(database),
                fmt::format(
                    "database aliases are not supported: clients must connect to \"{}\", the name on the server",
                    name));
        }
    }

    void report_lost_settings(const PgbouncerEntry &entry, std::initializer_list<std::string_view> converted) {
        for (const ForeignSetting &setting : entry.settings.list()) {
            if (std::ranges::find(converted, lower_case(setting.name)) != converted.end()) {
                continue;
            }
            const ForeignParameter *row = find_foreign_parameter(setting.name, ForeignProgram::pgbouncer);
            const bool has_reason = row != nullptr && row->action == ImportAction::missing;
            out_.remark(RemarkKind::lost, entry_name(entry) + ": " + setting.name,
                        has_reason ? std::string(row->reason)
                                   : "this setting is not supported for an individual database or user");
        }
    }

    // Derives max_pool. pgbouncer limits server connections per database and user, but pgbalancer per worker.
    void convert_pool_sizes() {
        const int fallback = parse_number<int>(translation_.in.value("default_pool_size")).value_or(20);
        int sum = 0;
        for (const PgbouncerEntry &database : file_.databases) {
            sum += parse_number<int>(database.settings.value("pool_size")).value_or(fallback);
        }
        out_.set("max_pool", translation_.connections_per_worker(std::max(sum, fallback)),
                 fmt::format("server connections for each of {} workers; the total covers the pools of all databases, "
                             "assuming one user per database",
                             translation_.workers),
                 translation_.in.find("default_pool_size"));
    }

    Translation &translation_;
    Draft &out_;
    const PgbouncerFile &file_;
};

// --- Authentication and TLS ---

// Authentication methods that pgbalancer offers only through a rule in pool_hba.conf.
struct MethodRule {
    std::string_view method;
    std::string_view rules; // the rules, without the method's options
};
constexpr MethodRule kRules[] = {
    {"cert", "hostssl all all all cert"},
    {"peer", "local all all peer"},
    {"pam", "local all all pam\nhost all all all pam"},
    {"ldap", "host all all all ldap"},
};

void create_hba_rule(Translation &translation, const ForeignSetting &type, const MethodRule &rule) {
    if (translation.request.directory.empty()) {
        translation.out.refuse(
            type, "this method needs a rule in pool_hba.conf: use --output-directory=DIR to create that file");
        return;
    }
    const std::string options = translation.in.value("auth_ldap_options");
    translation.pool_hba = std::string(rule.rules) + (options.empty() ? "" : " " + options) + "\n";
    translation.out.set("enable_pool_hba", "on", fmt::format("auth_type was {}", type.value), &type);
    translation.out.set("pool_hba_file", "pool_hba.conf", "created for the method in auth_type", &type);
}

void use_hba_file(Translation &translation, const ForeignSetting &type) {
    const ForeignSettings &in = translation.in;
    const std::string path = translation.absolute(in.value("auth_hba_file"));
    if (!use_client_rules(translation, path, in.find("auth_hba_file"))) {
        translation.out.refuse(type, fmt::format("auth_hba_file, \"{}\", cannot be read", path));
        return;
    }
    translation.out.set("enable_pool_hba", "on", "auth_type was hba", &type);
    if (const ForeignSetting *maps = in.find_nonempty("auth_ident_file")) {
        translation.out.set("pool_ident_file", translation.absolute(maps->value),
                            "pgbalancer reads the original file, not a copy", maps);
    }
}

// Detects a name without a schema, as in "SELECT * FROM user_search($1)". auth_query searches only pg_catalog.
bool lacks_schema(std::string_view query) {
    constexpr std::string_view kFrom = " from ";
    const std::string lower = lower_case(query);
    const size_t at = lower.find(kFrom);
    if (at == std::string::npos) {
        return false;
    }
    const std::string_view rest = trimmed(std::string_view(lower).substr(at + kFrom.size()));
    const std::string_view name = rest.substr(0, rest.find_first_of(" ("));
    return name.find('.') == std::string_view::npos && !name.starts_with("pg_");
}

void copy_path(Translation &translation, std::string_view source, const char *target) {
    if (const ForeignSetting *setting = translation.in.find_nonempty(source)) {
        translation.out.rename(target, translation.absolute(setting->value), *setting);
    }
}

// Converts a TLS setting, unless its value is a pgbouncer keyword such as "secure"; pgbalancer's default applies then.
void copy_unless_keyword(Translation &translation, std::string_view name) {
    constexpr std::string_view kWords[] = {"", "default", "secure", "fast", "normal", "all", "auto", "legacy", "none"};
    const ForeignSetting *setting = translation.in.find(name);
    if (setting != nullptr && std::ranges::find(kWords, lower_case(setting->value)) == std::end(kWords)) {
        translate_by_table(translation, *setting);
    }
}

void read_auth_file(Translation &translation) {
    const std::string path = translation.absolute(translation.in.value("auth_file"));
    if (const auto text = path.empty() ? std::nullopt : read_source_file(path)) {
        translation.passwords = PasswordList::parse(text->view());
    } else if (!path.empty()) {
        translation.out.remark(RemarkKind::to_do, path, "could not read this file, so its users cannot log in");
    }
    for (const std::string &user :
         translation.passwords.users_where([](std::string_view secret) { return secret.empty(); })) {
        translation.out.remark(RemarkKind::lost, printable(user),
                               "this user has no password in auth_file and cannot log in");
    }
}

// Chooses a user for health checks, which pgbouncer does not have. Any user with a known plain password works, but a
// user that pgbouncer itself logs in as is preferred.
void choose_health_check_user(Translation &translation, const PgbouncerFile &file) {
    std::vector<std::string> users;
    std::string database;
    for (const PgbouncerEntry &entry : file.databases) {
        users.push_back(entry.settings.value("user"));
        database = database.empty() && entry.name != "*" ? entry.settings.value("dbname", entry.name) : database;
    }
    users.push_back(translation.in.value("auth_user"));
    users.push_back(translation.passwords.first_with_password());
    for (const std::string &user : users) {
        if (const auto password = translation.passwords.password_of(user)) {
            translation.out.set("health_check_user", user,
                                "pgbalancer needs a user for health checks; consider creating a dedicated user",
                                nullptr);
            translation.out.copy(
                {.name = "health_check_password", .value = std::string(password->view()), .location = {}});
            if (!database.empty()) {
                translation.out.copy({.name = "health_check_database", .value = database, .location = {}});
            }
            return;
        }
    }
    translation.out.remark(
        RemarkKind::to_do, "health_check_user",
        "set health_check_user and health_check_password: clients cannot log in until a health check succeeds");
}

void convert_auth_type(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("auth_type");
    const ForeignSetting type{.name = "auth_type",
                              .value = lower_case(setting == nullptr ? "md5" : setting->value),
                              .location = setting == nullptr ? translation.request.path : setting->location};
    const auto *rule = std::ranges::find(kRules, type.value, &MethodRule::method);
    if (rule != std::end(kRules)) {
        create_hba_rule(translation, type, *rule);
    } else if (type.value == "hba") {
        use_hba_file(translation, type);
    } else if (type.value == "any") {
        translation.out.refuse(type, "this method is not supported, because any client could log in as any user");
    } else {
        const std::string method = type.value == "plain" ? "password" : type.value;
        translation.out.set("client_auth_method", method, "renamed from auth_type", &type);
        if (method == "trust" && !is_local_host(translation.in.value("listen_addr", "localhost"))) {
            translation.out.remark(RemarkKind::to_do, type.describe(),
                                   "to trust clients on other machines, set allow_trust_remote = on");
        }
    }
}

void convert_auth_query(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *user = in.find_nonempty("auth_user");
    if (user == nullptr) {
        return;
    }
    translation.out.copy(*user);
    if (const auto password = translation.passwords.password_of(user->value)) {
        translation.out.set("auth_password", std::string(password->view()), "taken from auth_file", user);
    }
    translation.out.set("auth_database", in.value("auth_dbname"),
                        in.find("auth_dbname") != nullptr ? "renamed from auth_dbname"
                                                          : "pgbouncer runs auth_query in the client's database",
                        in.find("auth_dbname"));
    if (const ForeignSetting *query = in.find_nonempty("auth_query")) {
        translation.out.copy(*query);
        if (lacks_schema(query->value)) {
            translation.out.remark(
                RemarkKind::to_do, "auth_query",
                "add the schema to the table or function after FROM, because auth_query searches only pg_catalog");
        }
    }
}

void convert_auth_file(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("auth_file");
    if (!translation.request.directory.empty()) {
        translation.pool_passwd = translation.passwords.text();
        translation.out.set("pool_passwd", "pool_passwd", "made from auth_file", setting);
        return;
    }
    const std::string path = translation.absolute(translation.in.value("auth_file"));
    if (!path.empty() && read_source_file(path)) {
        translation.out.set("pool_passwd", path,
                            "pgbalancer reads the original file, not a copy; keep it when you remove pgbouncer",
                            setting);
    }
}

void convert_client_tls(Translation &translation) {
    const ForeignSetting *mode = translation.in.find("client_tls_sslmode");
    const std::string word = mode == nullptr ? "disable" : lower_case(mode->value);
    if (word == "disable") {
        return;
    }
    const bool verifies = word.starts_with("verify");
    translation.out.set("ssl",
                        verifies            ? "verify-ca"
                        : word == "require" ? "require"
                                            : "on",
                        fmt::format("client_tls_sslmode was {}", word), mode);
    copy_path(translation, "client_tls_cert_file", "ssl_cert");
    copy_path(translation, "client_tls_key_file", "ssl_key");
    copy_path(translation, "client_tls_ca_file", "ssl_ca_cert");
    const std::string protocols = lower_case(translation.in.value("client_tls_protocols"));
    if (protocols == "tlsv1.3") {
        translation.out.set("ssl_min_protocol_version", "TLSv1.3", "client_tls_protocols allowed only this version",
                            translation.in.find("client_tls_protocols"));
    }
    for (const char *name :
         {"client_tls_ciphers", "client_tls13_ciphers", "client_tls_ecdhcurve", "client_tls_dheparams"}) {
        copy_unless_keyword(translation, name);
    }
}

void convert_server_tls(Translation &translation) {
    const ForeignSetting *mode = translation.in.find("server_tls_sslmode");
    translation.out.set(
        "backend_sslmode", mode == nullptr ? "prefer" : lower_case(mode->value),
        mode == nullptr ? "the default of recent pgbouncer versions" : "renamed from server_tls_sslmode", mode);
    copy_path(translation, "server_tls_ca_file", "backend_ssl_ca_cert");
    copy_path(translation, "server_tls_cert_file", "backend_ssl_cert");
    copy_path(translation, "server_tls_key_file", "backend_ssl_key");
}

// --- Listeners, limits and logging ---

// Converts the parameter `source` to `target`. If it is unset, writes pgbouncer's default, since ours differs.
void convert_with_default(Translation &translation, std::string_view source, const char *target,
                          std::string_view fallback) {
    const ForeignSetting *setting = translation.in.find(source);
    if (setting != nullptr && source == target) {
        translation.out.copy(*setting);
    } else if (setting != nullptr) {
        translation.out.rename(target, setting->value, *setting);
    } else {
        translation.out.set(target, std::string(fallback), "the default of pgbouncer", nullptr);
    }
}

void convert_listeners(Translation &translation) {
    convert_with_default(translation, "listen_addr", "listen_addresses", "");
    convert_with_default(translation, "listen_port", "port", "6432");
    convert_with_default(translation, "max_client_conn", "max_client_conn", "100");
}

void convert_connection_log(Translation &translation) {
    convert_with_default(translation, "log_connections", "log_connections", "on");
    convert_with_default(translation, "log_disconnections", "log_disconnections", "on");
}

void convert_pool_mode(Translation &translation) {
    const ForeignSetting *setting = translation.in.find("pool_mode");
    if (setting != nullptr && equals_ignoring_case(setting->value, "statement")) {
        translation.out.set("pool_mode", "transaction",
                            "statement mode is not supported; transaction mode is the closest", setting);
    } else {
        convert_with_default(translation, "pool_mode", "pool_mode", "session");
    }
}

void convert_log(Translation &translation) {
    const ForeignSettings &in = translation.in;
    const ForeignSetting *file = in.find("logfile");
    if (in.is_on("syslog")) {
        translation.out.set("log_destination", "syslog", "syslog was on", in.find("syslog"));
    } else if (file != nullptr && !file->value.empty()) {
        const std::string path = translation.absolute(file->value);
        use_log_file(translation, std::filesystem::path(path).replace_filename("pgbalancer.log").string(), file);
    }
    if (const ForeignSetting *verbose = in.find("verbose"); verbose != nullptr && !same_value(verbose->value, "0")) {
        translation.out.set("log_min_messages", "debug", "verbose was more than 0", verbose);
    }
}

void convert_pid_file(Translation &translation) {
    if (translation.in.find("pidfile") != nullptr) {
        translation.out.remark(RemarkKind::dropped, "pidfile",
                               "pgbalancer uses its own PID file, so that pgbouncer can keep running");
    }
}

void convert_sockets(Translation &translation) {
    if (const ForeignSetting *setting = translation.in.find("unix_socket_dir")) {
        use_socket_directories(translation, *setting);
    }
}

void convert_connect_timeout(Translation &translation) {
    if (const ForeignSetting *setting = translation.in.find("server_connect_timeout")) {
        translation.out.rename("connect_timeout", setting->value + "s", *setting);
    }
}

// The tcp_* parameters have the same units in both programs, and 0 means the system's default in both.
void convert_keepalives(Translation &translation) {
    const bool is_on = translation.in.is_on("tcp_keepalive", true);
    for (const char *name : {"tcp_keepidle", "tcp_keepintvl", "tcp_keepcnt"}) {
        const ForeignSetting *setting = translation.in.find(name);
        if (!is_on) {
            translation.out.set(std::string(find_foreign_parameter(name)->local_name), "0",
                                "keepalives cannot be turned off; the system's defaults send the first after two hours",
                                translation.in.find("tcp_keepalive"));
        } else if (setting != nullptr) {
            translate_by_table(translation, *setting);
        }
    }
}

constexpr Conversion kConversions[] = {
    {"listen_addr", convert_listeners},
    {"listen_port", nullptr},
    {"max_client_conn", nullptr},
    {"pool_mode", convert_pool_mode},
    {"default_pool_size", nullptr},
    {"auth_type", convert_auth_type},
    {"auth_hba_file", nullptr},
    {"auth_ident_file", nullptr},
    {"auth_ldap_options", nullptr},
    {"auth_user", convert_auth_query},
    {"auth_query", nullptr},
    {"auth_dbname", nullptr},
    {"auth_file", convert_auth_file},
    {"client_tls_sslmode", convert_client_tls},
    {"client_tls*", nullptr},
    {"server_tls_sslmode", convert_server_tls},
    {"server_tls_ca_file", nullptr},
    {"server_tls_cert_file", nullptr},
    {"server_tls_key_file", nullptr},
    {"server_connect_timeout", convert_connect_timeout},
    {"tcp_keep*", convert_keepalives},
    {"logfile", convert_log},
    {"syslog*", nullptr},
    {"verbose", nullptr},
    {"pidfile", convert_pid_file},
    {"unix_socket_dir", convert_sockets},
    {"log_connections", convert_connection_log},
    {"log_disconnections", nullptr},
};

} // namespace
} // namespace from_pgbouncer

void translate_pgbouncer(Translation &translation, std::string_view text) {
    using namespace from_pgbouncer;
    PgbouncerReader reader(translation.out);
    reader.read(text, translation.request.path, 0);
    const PgbouncerFile file = reader.take();
    translation.in = file.general;
    read_auth_file(translation);
    EntryTranslator(translation, file).run(); // precedes translate(), because it adds general settings
    choose_health_check_user(translation, file);
    translate(translation, kConversions);
}

} // namespace pgbalancer
