// Converts [databases] and [users]: the servers of one cluster, and per-database and per-user settings.
#include "cli/migration/pgbouncer.h"

#include "common/number_text.h"
#include "common/own_machine.h"
#include "common/words.h"
#include "config/list_text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kAll = "*";

using Server = std::pair<std::string, std::string>; // host, port

// localhost, 127.0.0.1 and a socket lead to one server.
bool is_same(const Server &a, const Server &b) {
    return a.second == b.second && (a.first == b.first || (names_own_machine(a.first) && names_own_machine(b.first)));
}

std::string entry_name(const PgbouncerEntry &entry) { return entry.place + ": " + printable(entry.name); }

class EntryTranslator {
  public:
    EntryTranslator(Translation &translation, const PgbouncerFile &file)
        : translation_(translation), out_(translation.out), file_(file) {}

    void run() {
        servers();
        modes(file_.databases, "database_pool_mode", mode_of_the_rest());
        modes(file_.users, "user_pool_mode", "");
        for (const char *name : {"auth_user", "auth_query", "auth_dbname"}) {
            take_for_all(name);
        }
        server_users();
        for (const PgbouncerEntry &database : file_.databases) {
            names(database);
            what_is_lost(database, {"host", "port", "dbname", "user", "password", "pool_mode", "pool_size", "auth_user",
                                    "auth_query", "auth_dbname", "min_pool_size", "reserve_pool", "reserve_pool_size"});
        }
        for (const PgbouncerEntry &user : file_.users) {
            what_is_lost(user, {"pool_mode", "pool_size", "min_pool_size", "reserve_pool_size"});
        }
        pools();
    }

  private:
    // Returns the distinct servers that [databases] names, in order. A host setting may be a list.
    std::vector<Server> servers_named() const {
        std::vector<Server> servers;
        const std::string socket = translation_.in.value("unix_socket_dir", "/tmp");
        for (const PgbouncerEntry &database : file_.databases) {
            const std::string hosts = database.settings.value("host", socket);
            for (std::string_view rest = hosts; !rest.empty();) {
                Server server{std::string(trimmed(take_until(rest, ','))), database.settings.value("port", "5432")};
                if (std::ranges::none_of(servers, [&](const Server &known) { return is_same(known, server); })) {
                    servers.push_back(std::move(server));
                }
            }
        }
        return servers;
    }

    void servers() {
        std::vector<Server> servers = servers_named();
        if (servers.empty()) {
            out_.remark(RemarkKind::to_do, "backend_hostname0",
                        "set the address of the server: the file lists no database");
            servers.emplace_back("localhost", "5432");
        }
        bool one_cluster = servers.size() == 1;
        if (!one_cluster) {
            std::string names;
            for (const auto &[host, port] : servers) {
                names += (names.empty() ? "" : ", ") + host + ":" + port;
            }
            one_cluster = out_.refuse("host", "[databases]",
                                      "pgbalancer serves only one primary and its standbys. Continue only if " + names +
                                          " form one cluster; otherwise run a separate pgbalancer for each");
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
        out_.copy({.name = name, .value = value, .place = "[databases]"});
    }

    // Makes the mode of "*" the general pool_mode. Returns the previous general mode if it differs, otherwise "".
    std::string mode_of_the_rest() {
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
    void take_for_all(const char *name) {
        for (const PgbouncerEntry &database : file_.databases) {
            const ForeignSetting *own = database.settings.find(name);
            const ForeignSetting *known = translation_.in.find(name);
            if (own != nullptr && known == nullptr) {
                translation_.in.add(*own);
            } else if (own != nullptr && known->value != own->value) {
                out_.remark(RemarkKind::lost, own->shown(),
                            "pgbalancer uses one value for all databases: " + known->value);
            }
        }
    }

    // `usual` is the mode for entries that set none. If it is empty, those entries use the general pool_mode.
    void modes(const std::vector<PgbouncerEntry> &entries, const char *name, const std::string &usual) {
        NamedWords modes;
        for (const PgbouncerEntry &entry : entries) {
            const std::string mode = entry.settings.value("pool_mode", usual);
            if (!mode.empty() && entry.name != kAll) {
                modes.emplace_back(entry.name, same_word(mode, "session") ? "session" : "transaction");
            }
        }
        if (!modes.empty()) {
            add(name, named_words_text(modes));
        }
    }

    // Converts the user= settings to server_user_map, which names the user that logs in to the server for the clients.
    void server_users() {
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
            if (user.empty() || !learn_password(database, user)) {
                continue;
            }
            if (database.name == kAll) {
                for_others = "all:all:\"" + user + "\"";
            } else {
                map += (map.empty() ? "" : ", ") + ("\"" + database.name + "\":all:\"" + user + "\"");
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
    bool learn_password(const PgbouncerEntry &database, const std::string &user) {
        const std::string password = database.settings.value("password");
        const auto known = translation_.passwords.password_of(user);
        if (password.empty() || (known && known->view() == password)) {
            return true;
        }
        if (translation_.request.directory.empty()) {
            return out_.refuse("password", entry_name(database),
                               "the password of \"" + user +
                                   "\" must be in pool_passwd: use --output-directory=DIR to create that file");
        }
        SecretText secret("TEXT");
        secret.append(password);
        translation_.passwords.add(user, std::move(secret));
        return true;
    }

    void names(const PgbouncerEntry &database) {
        const std::string name = database.settings.value("dbname", database.name);
        if (name != database.name) {
            out_.refuse("dbname", entry_name(database),
                        "database aliases are not supported: clients must connect to \"" + name +
                            "\", the name on the server");
        }
    }

    void what_is_lost(const PgbouncerEntry &entry, std::initializer_list<std::string_view> treated) {
        for (const ForeignSetting &setting : entry.settings.list()) {
            if (std::ranges::find(treated, lower_case(setting.name)) != treated.end()) {
                continue;
            }
            const ForeignParameter *row = find_foreign_parameter(setting.name, ForeignProgram::pgbouncer);
            const bool has_reason = row != nullptr && row->fate == Fate::missing;
            out_.remark(RemarkKind::lost, entry_name(entry) + ": " + setting.name,
                        has_reason ? std::string(row->reason)
                                   : "this setting is not supported for an individual database or user");
        }
    }

    // Derives max_pool. pgbouncer limits server connections per database and user, but pgbalancer per worker.
    void pools() {
        const int usual = parse_number<int>(translation_.in.value("default_pool_size")).value_or(20);
        int sum = 0;
        for (const PgbouncerEntry &database : file_.databases) {
            sum += parse_number<int>(database.settings.value("pool_size")).value_or(usual);
        }
        out_.set("max_pool", translation_.share_of(std::max(sum, usual)),
                 "server connections for each of " + std::to_string(translation_.workers) +
                     " workers; the total covers the pools of all databases, assuming one user per database",
                 translation_.in.find("default_pool_size"));
    }

    Translation &translation_;
    Draft &out_;
    const PgbouncerFile &file_;
};

} // namespace

void translate_pgbouncer_entries(Translation &translation, const PgbouncerFile &file) {
    EntryTranslator(translation, file).run();
}

} // namespace pgbalancer
