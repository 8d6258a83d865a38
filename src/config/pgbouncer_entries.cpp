// pgbouncer_entries.cpp: converts the lines of [databases], [users] and [peers] to pgbalancer's numbered parameters.
#include "common/passwords.h"
#include "common/text.h"
#include "config/parameters.h"
#include "config/pgbouncer_file.h"

#include <algorithm>
#include <cstdlib>
#include <set>

namespace pgbalancer::pgbouncer_keys {

namespace {

// A key of a line in [databases], [users] or [peers].
struct EntryKey {
    // `size` is an integer, and unset if negative. `limit` is also unset if 0.
    enum Form : uint8_t { as_written, size, limit, hosts, password, setting };

    std::string_view name;
    Form form;
    std::string_view local_name = {}; // without prefix and number; empty = the same name
};

constexpr EntryKey kDatabaseKeys[] = {{"dbname", EntryKey::as_written},
                                      {"host", EntryKey::hosts, "hostname"},
                                      {"port", EntryKey::size},
                                      {"load_balance_hosts", EntryKey::as_written},
                                      {"user", EntryKey::as_written},
                                      {"password", EntryKey::password},
                                      {"pool_mode", EntryKey::as_written},
                                      {"pool_size", EntryKey::size},
                                      {"min_pool_size", EntryKey::size},
                                      {"reserve_pool_size", EntryKey::size},
                                      {"max_db_connections", EntryKey::limit, "max_connections"},
                                      {"max_db_client_connections", EntryKey::limit, "max_client_connections"},
                                      {"server_lifetime", EntryKey::limit},
                                      {"query_wait_timeout", EntryKey::size},
                                      {"auth_user", EntryKey::as_written},
                                      {"auth_query", EntryKey::as_written},
                                      {"auth_dbname", EntryKey::as_written, "auth_database"},
                                      {"connect_query", EntryKey::as_written},
                                      {"client_encoding", EntryKey::setting},
                                      {"datestyle", EntryKey::setting},
                                      {"timezone", EntryKey::setting},
                                      {"application_name", EntryKey::setting}};

constexpr EntryKey kUserKeys[] = {{"pool_mode", EntryKey::as_written},
                                  {"pool_size", EntryKey::size},
                                  {"reserve_pool_size", EntryKey::size},
                                  {"max_user_connections", EntryKey::limit, "max_connections"},
                                  {"max_user_client_connections", EntryKey::limit, "max_client_connections"},
                                  {"query_timeout", EntryKey::limit},
                                  {"query_wait_timeout", EntryKey::size},
                                  {"transaction_timeout", EntryKey::limit},
                                  {"idle_transaction_timeout", EntryKey::limit},
                                  {"client_idle_timeout", EntryKey::limit}};

constexpr EntryKey kPeerKeys[] = {
    {"host", EntryKey::as_written, "hostname"}, {"port", EntryKey::size}, {"pool_size", EntryKey::size}};

struct EntrySection {
    std::string_view prefix;
    std::span<const EntryKey> keys;

    std::string local_name(const EntryKey &key) const {
        return fmt::format("{}{}", prefix, key.local_name.empty() ? key.name : key.local_name);
    }
};
constexpr EntrySection kDatabases{"database_", kDatabaseKeys}, kUsers{"user_", kUserKeys},
    kPeers{"cancel_peer_", kPeerKeys};

// Converts the entries of a file, and adds their settings to a list.
class EntryConverter {
  public:
    EntryConverter(const PgbouncerFile &file, std::vector<Setting> &settings, ProblemList &problems)
        : file_(file), settings_(settings), problems_(problems) {}

    // Makes the server of the main entry node 0.
    void add_first_node() {
        const PgbouncerEntry *entry = main_entry();
        if (entry == nullptr || host_of(*entry).contains(',')) {
            problems_.error(
                0, "a variable names a node, so the entry * in [databases] must name one host, which is node 0");
            return;
        }
        node_ = entry;
        add("backend_hostname0", host_of(*entry), entry->line);
        add("backend_weight0", "0", 0); // reads go to the other nodes
        add("backend_port0", value_of(*entry, "port", "5432"), entry->line);
    }

    // Takes the login for pgbalancer's own connections from the main entry.
    void add_own_login(const FileReader &read, bool has_health_login) {
        const PgbouncerEntry *entry = main_entry();
        if (entry == nullptr) {
            return;
        }
        add_health_login(*entry, read, has_health_login);
        std::string database = value_of(*entry, "auth_dbname", file_.general.value("auth_dbname"));
        database = !database.empty() ? database : entry->name != kOtherDatabases ? entry->name : "postgres";
        const auto named = std::ranges::find(file_.databases, database, &PgbouncerEntry::name);
        database = value_of(named != file_.databases.end() ? *named : *entry, "dbname", database);
        for (const char *name : {"health_check_database", "sr_check_database", "cluster_admin_database"}) {
            add(name, database, 0);
        }
    }

    // A SCRAM verifier is not enough to log in.
    void check_auth_users(const FileReader &read) {
        std::set<std::string> users = {file_.general.value("auth_user")};
        for (const PgbouncerEntry &entry : file_.databases) {
            users.insert(value_of(entry, "auth_user", ""));
        }
        users.erase("");
        for (const std::string &user : users) {
            if (secret_of(user, read).view().starts_with("SCRAM-SHA-256$")) {
                problems_.warning(file_.general.line("auth_file"),
                                  "auth_query cannot log in with the hashed password of \"{}\": store that password in "
                                  "clear text, unless the server asks for none",
                                  printable(user));
            }
        }
    }

    void add_entries() {
        int id = 0;
        for (PgbouncerEntry entry : file_.databases) {
            const std::string host = host_of(entry);
            if (host.empty()) {
                problems_.warning(entry.line, "\"{}\" is ignored: it has no host, and unix_socket_dir is empty",
                                  printable(entry.name));
                continue;
            }
            entry.values["host"] = host;
            if (node_ != nullptr && host == host_of(*node_) &&
                value_of(entry, "port", "5432") == value_of(*node_, "port", "5432")) {
                entry.values.erase("host");
            }
            add(fmt::format("{}{}", kDatabaseName, id), entry.name, entry.line);
            add_entry(kDatabases, entry, id++);
        }
        id = 0;
        for (const PgbouncerEntry &entry : file_.users) {
            add(fmt::format("{}{}", kUserName, id), entry.name, entry.line);
            add_entry(kUsers, entry, id++);
        }
        for (const PgbouncerEntry &entry : file_.peers) {
            const int number = parse_number_of(Numbered::cancel_peer, entry.name).value_or(0);
            if (number == 0 || !entry.values.contains("host")) {
                problems_.error(entry.line, "a peer needs a number from 1 to {} and a host",
                                highest_number(Numbered::cancel_peer));
            } else {
                add_entry(kPeers, entry, number);
            }
        }
    }

  private:
    // Returns the entry `*`, or else the first entry; null if there is none.
    const PgbouncerEntry *main_entry() const {
        const auto wildcard = std::ranges::find(file_.databases, kOtherDatabases, &PgbouncerEntry::name);
        return wildcard != file_.databases.end() ? &*wildcard
               : file_.databases.empty()         ? nullptr
                                                 : &file_.databases.front();
    }

    static std::string value_of(const PgbouncerEntry &entry, std::string_view key, const std::string &otherwise) {
        const auto found = entry.values.find(key);
        return found != entry.values.end() ? found->second : otherwise;
    }

    std::string host_of(const PgbouncerEntry &entry) const {
        const std::string directory = entry.values.contains("host") ? "" : file_.general.value("unix_socket_dir");
        return value_of(entry, "host",
                        directory.empty() || directory.starts_with('@') ? directory : file_.absolute(directory));
    }

    // Health checks log in as auth_user, or else as the entry's user. They use libpq, which needs a plain password.
    void add_health_login(const PgbouncerEntry &entry, const FileReader &read, bool has_health_login) {
        const std::string auth_user = value_of(entry, "auth_user", file_.general.value("auth_user"));
        const std::string user = auth_user.empty() ? value_of(entry, "user", "") : auth_user;
        const std::string own = auth_user.empty() ? value_of(entry, "password", "") : "";
        const SecretText secret = own.empty() || is_hash(own) ? secret_of(user, read) : SecretText("TEXT" + own);
        const bool is_plain = secret.view().starts_with("TEXT");
        add("health_check_user", user, 0);
        add("health_check_password", std::string(is_plain ? secret.view().substr(4) : ""), 0);
        if (is_plain || has_health_login || (own.empty() && secret.empty())) {
            return;
        }
        if (!own.empty()) {
            node_ = nullptr; // all entries keep their plain servers, or clients would wait for a checked primary
        }
        problems_.warning(own.empty() ? file_.general.line("auth_file") : entry.line,
                          "health checks cannot log in with the hashed password of \"{}\"{}: set "
                          "PGBALANCER_CONF_HEALTH_CHECK_PASSWORD",
                          printable(user), own.empty() ? "" : ", so the standbys are not used");
    }

    // Returns the user's secret from auth_file, in pool_passwd's format; empty if there is none.
    SecretText secret_of(const std::string &user, const FileReader &read) const {
        const std::string path = file_.general.value("auth_file");
        const Result<std::string> content = path.empty() ? Error{} : read(file_.absolute(path));
        SecretText secret;
        for (std::string_view rest = content ? std::string_view(*content) : ""; !rest.empty();) {
            const auto line = parse_userlist_line(take_until(rest, '\n'));
            secret = line && line->user == user ? line->secret : secret;
        }
        return secret;
    }

    void add(std::string name, std::string value, int line) {
        settings_.push_back({.name = std::move(name), .value = std::move(value), .line = line});
    }

    void add_entry(const EntrySection &section, const PgbouncerEntry &entry, int id) {
        NamedWords server_settings;
        for (const auto &[name, value] : entry.values) {
            const auto key = std::ranges::find(section.keys, name, &EntryKey::name);
            if (key == section.keys.end()) {
                problems_.error(entry.line, "\"{}\": unknown key \"{}\"", printable(entry.name), printable(name));
                continue;
            }
            const std::string local = section.local_name(*key) + std::to_string(id);
            switch (key->form) {
            case EntryKey::as_written: add(local, value, entry.line); break;
            case EntryKey::hosts: add(local, list_text(words_of(value, ",")), entry.line); break;
            case EntryKey::setting: server_settings.emplace_back(name, value); break;
            case EntryKey::password: add(local, is_hash(value) ? value : "TEXT" + value, entry.line); break;
            case EntryKey::size:
            case EntryKey::limit:
                const auto number = static_cast<double>(strtoll(value.c_str(), nullptr, 10));
                if (!parse_number<int64_t>(value)) {
                    problems_.warning(entry.line, "\"{}\": {} is not an integer, and counts as {}",
                                      printable(entry.name), name, decimal_text(number));
                }
                if (number > 0 || (number == 0 && key->form == EntryKey::size) || name == "port") {
                    add(local, number_for(local, number, false), entry.line);
                }
            }
        }
        if (!server_settings.empty()) {
            add(fmt::format("database_settings{}", id), SettingsType::print(server_settings), entry.line);
        }
    }

    static bool is_hash(std::string_view value) {
        const auto secret = parse_secret(value);
        return secret && !std::holds_alternative<PlainSecret>(*secret);
    }

    const PgbouncerFile &file_;
    std::vector<Setting> &settings_;
    ProblemList &problems_;
    const PgbouncerEntry *node_ = nullptr; // the line of [databases] that names node 0; null if no node is used
};

} // namespace

void add_entry_settings(const PgbouncerFile &file, const AddedNodes &nodes, const FileReader &read,
                        std::vector<Setting> &settings, ProblemList &problems) {
    EntryConverter entries(file, settings, problems);
    if (!nodes.numbers.empty()) {
        entries.add_first_node();
    }
    if (!nodes.numbers.empty() || nodes.has_peers) {
        entries.add_own_login(read, nodes.has_health_login);
    }
    for (const int node : nodes.numbers) { // beside pgbouncer, another tool promotes standbys
        settings.push_back({.name = fmt::format("backend_flag{}", node), .value = "DISALLOW_TO_FAILOVER", .line = 0});
    }
    entries.check_auth_users(read);
    entries.add_entries();
}

std::string_view entry_key_for(std::string_view word) {
    const std::string_view stem = word.substr(0, word.find_last_not_of("0123456789") + 1);
    for (const EntrySection &section : {kDatabases, kUsers, kPeers}) {
        for (const EntryKey &key : section.keys) {
            if (stem != word && section.local_name(key) == stem) {
                return key.name;
            }
        }
    }
    return word;
}

} // namespace pgbalancer::pgbouncer_keys
