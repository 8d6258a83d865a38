#include "cli/site/site_survey.h"

#include "common/api_socket.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/described_changes.h"
#include "main/requests/control_socket.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <cstring>
#include <filesystem>
#include <map>

namespace pgbalancer {

namespace {

constexpr std::chrono::seconds kSurveyLoginTimeout{10};
constexpr int kSiteRequestTimeoutMs = 60'000;
constexpr std::chrono::seconds kOverridesArrivalTime{5};

constexpr const char *kPrimaryFactsQuery =
    "SELECT current_setting('server_version_num')::int / 10000, current_setting('config_file'), system_identifier, "
    "current_setting('max_connections') FROM pg_control_system() WHERE NOT pg_is_in_recovery()";
constexpr const char *kTablespacesQuery =
    "SELECT pg_tablespace_location(oid), pg_tablespace_size(oid) FROM pg_tablespace ORDER BY 1";
constexpr const char *kLocalesQuery =
    "SELECT unnest(ARRAY[datcollate::text, datctype::text]) FROM pg_database UNION SELECT setting FROM pg_settings "
    "WHERE name IN ('lc_messages', 'lc_monetary', 'lc_numeric', 'lc_time') AND setting <> ''";
constexpr const char *kLibrariesQuery =
    "SELECT btrim(library, ' \"') FROM pg_settings, unnest(string_to_array(setting, ',')) library "
    "WHERE name IN ('shared_preload_libraries', 'session_preload_libraries') AND btrim(library) <> ''";
constexpr const char *kUsedCollationsQuery =
    "SELECT unnest(ARRAY[collcollate::text, collctype::text]) FROM pg_collation WHERE collprovider = 'c' AND oid IN "
    "(SELECT refobjid FROM pg_depend WHERE refclassid = 'pg_collation'::regclass AND classid <> 0)";
// Only a locale that sorts by the rules of a language has a version.
constexpr const char *kCollationVersionQuery =
    "SELECT pg_collation_actual_version(oid) FROM pg_collation WHERE collprovider = 'c' AND "
    "collcollate !~ '^(C|POSIX)($|[.])' LIMIT 1";

// The files of the configuration directory $1, and all that hold settings. start.conf belongs to each machine.
constexpr const char *kSettingFilesQuery =
    "SELECT path FROM (SELECT $1 || '/' || pg_ls_dir($1) UNION "
    "SELECT $1 || '/conf.d/' || pg_ls_dir($1 || '/conf.d', true, false)) listed (path) "
    "WHERE path ~ '/([^./][^/]*[.]conf|environment)$' AND path <> $1 || '/start.conf' UNION "
    "SELECT sourcefile FROM pg_file_settings WHERE sourcefile !~ '/postgresql[.]auto[.]conf$'";
constexpr const char *kNamedFilesQuery =
    "SELECT name, setting FROM pg_settings WHERE setting <> '' AND (name IN ('hba_file', 'ident_file') OR "
    "name IN ('ssl_cert_file', 'ssl_key_file', 'ssl_ca_file', 'ssl_crl_file', 'ssl_dh_params_file') AND "
    "current_setting('ssl')::bool)";
// This session may have a weaker synchronous_commit than the server, from its database or its role.
constexpr const char *kEssentialSettingsQuery =
    "SELECT name, CASE WHEN name = 'synchronous_commit' AND setting <> 'remote_apply' THEN 'on' "
    "ELSE current_setting(name) END FROM pg_settings WHERE name IN ('listen_addresses', 'wal_log_hints', "
    "'max_slot_wal_keep_size', 'synchronous_commit', 'full_page_writes', 'hot_standby', 'hot_standby_feedback')";

// `text` is for a configure request.
Result<AnswerBody> answer_of_site(const Config &config, const RequestBody &request, const std::string &text = {}) {
    auto socket = connect_control_socket(config.work_dir);
    if (!socket) {
        return socket.error();
    }
    ControlChannel channel(std::move(*socket));
    const auto message = send_and_receive(channel, request, text, kSiteRequestTimeoutMs);
    const auto answer = message ? message->body_as<AnswerBody>() : std::nullopt;
    return answer ? Result<AnswerBody>(*answer)
                  : make_error("pgbalancer on {} did not answer the request", local_host_name());
}

Status status_of_answer(const Result<AnswerBody> &answer) {
    if (!answer) {
        return answer.error();
    }
    return answer->code == AnswerCode::done || answer->code == AnswerCode::begun
               ? Status(Ok{})
               : Error{std::string(answer->message, strnlen(answer->message, sizeof answer->message))};
}

// Without a leader, this member's overrides may be ones that no majority has.
bool has_site_changes(const Config &config, const std::string &changes) {
    bctl::ApiClient api(local_api_settings(config));
    if (!survey_machines(api, config)) {
        return false;
    }
    const ConfigLoad load = load_config_file(config.source_path);
    const std::string_view overrides = load.layers.text_of(Layer::override);
    return load.config && merge_overrides(overrides, changes) == merge_overrides(overrides, "");
}

ListedMachine &listed_entry(std::map<int, ListedMachine> &machines, int number, const std::string &host) {
    const std::string name = PeerAddress::from_text(host) ? host : lower_case(host.substr(0, host.find('.')));
    return machines.try_emplace(number, ListedMachine{.number = number, .name = name, .host = host}).first->second;
}

Json with_node_id(const Json &list, int number) {
    for (const Json &entry : list.member("nodes").elements()) {
        if (entry.member("node_id").integer() == number) {
            return entry;
        }
    }
    return {};
}

Status add_first_column(const BlockingConnection &link, const char *query, std::vector<std::string> &values) {
    const auto rows = link.query(query);
    if (!rows) {
        return rows.error();
    }
    for (const auto &row : *rows) {
        if (std::ranges::count(values, row[0]) == 0) {
            values.push_back(row[0]);
        }
    }
    return Ok{};
}

// The primary's configuration files.
struct PrimaryFileList {
    std::map<std::string, std::string> copied = {}; // the primary's path, by the name on the joining machine
    std::vector<ServerSetting> file_names = {};
    std::vector<std::string> others = {};
};

// A file outside the cluster's directories belongs to the machine, as its own certificate does, and is not copied.
Result<PrimaryFileList> list_primary_files(const BlockingConnection &link) {
    const auto main_file = link.query("SHOW config_file");
    if (!main_file) {
        return main_file.error();
    }
    const std::string directory = std::filesystem::path(main_file->at(0).at(0)).parent_path();
    const auto with_settings = link.query(kSettingFilesQuery, {directory});
    const auto named = link.query(kNamedFilesQuery);
    if (!with_settings || !named) {
        return with_settings ? named.error() : with_settings.error();
    }
    PrimaryFileList list;
    const auto add = [&](const std::string &path, std::string name) {
        name = path.starts_with(directory + "/") ? path.substr(directory.size() + 1) : name;
        if (!is_plain_file_name(name, 3)) {
            list.others.push_back(path);
            return std::string();
        }
        list.copied[name] = path;
        return name;
    };
    for (const auto &row : *with_settings) {
        add(row[0], "");
    }
    for (const auto &row : *named) {
        const bool is_copied = !row[0].starts_with("ssl_") || !row[1].starts_with('/');
        const std::string name = add(row[1], is_copied ? std::filesystem::path(row[1]).filename() : "");
        if (!name.empty()) {
            list.file_names.push_back({row[0], name});
        }
    }
    return list;
}

Result<std::string> read_server_file(const BlockingConnection &link, const std::string &path) {
    const auto rows = link.query("SELECT replace(encode(pg_read_binary_file($1, 0, (pg_stat_file($1, true)).size, "
                                 "true), 'base64'), chr(10), '')",
                                 {path});
    if (!rows) {
        return rows.error();
    }
    return base64_decode(rows->at(0).at(0)).value_or("");
}

Status describe_databases(const Config &config, const BackendConfig &server, const BlockingConnection &link,
                          PrimaryDescription &primary) {
    std::vector<std::string> databases;
    Status done =
        add_first_column(link, "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit <> -2", databases);
    for (size_t i = 0; done && i < databases.size(); i++) {
        const auto inner = open_site_server(config, server, databases[i]);
        done = inner ? add_first_column(*inner, "SELECT extname FROM pg_extension", primary.extensions) : inner.error();
        done = done ? add_first_column(*inner, kUsedCollationsQuery, primary.locales) : done;
    }
    const auto follows_language = [](const std::string &name) {
        return name != "C" && name != "POSIX" && !name.starts_with("C.");
    };
    std::vector<std::string> versions;
    if (done && std::ranges::any_of(primary.locales, follows_language)) {
        done = add_first_column(link, kCollationVersionQuery, versions);
    }
    primary.collation_version = versions.empty() ? "" : versions.front();
    return done;
}

} // namespace

bctl::Settings local_api_settings(const Config &config) { return {.url = "unix:" + api_socket_path(config.work_dir)}; }

Result<std::vector<ListedMachine>> survey_machines(bctl::ApiClient &api, const Config &config) {
    const auto members = api.get("watchdog");
    const auto nodes = members ? api.get("nodes") : members;
    if (!nodes) {
        return make_error("pgbalancer on {} does not answer: {}", local_host_name(), nodes.error().message);
    }
    if (!members->member("leader_id").integer()) {
        return make_error("the site has no leader: {}", members->member("reason").string().value_or(""));
    }
    std::map<int, ListedMachine> machines;
    for (const PeerConfig &peer : config.peers) {
        ListedMachine &machine = listed_entry(machines, peer.id, peer.hostname);
        const Json member = with_node_id(*members, peer.id);
        const auto status = member.member("status").string();
        machine.is_member = true;
        machine.is_witness = peer.witness;
        machine.is_alive = status == "LEADER" || status == "STANDBY" || status == "JOINING";
        machine.votes = member.member("votes").boolean() == true;
    }
    for (const BackendConfig &backend : config.backends) {
        ListedMachine &machine = listed_entry(machines, to_integer(backend.id), backend.hostname);
        const Json node = with_node_id(*nodes, machine.number);
        const auto state = node.member("state").string();
        machine.name = backend.application_name;
        machine.server_port = backend.port;
        machine.server_answers = state == "up" || (state != "down" && state != "connecting" &&
                                                   node.member("health_check_failures").integer() == 0);
        machine.is_primary = node.member("is_primary").boolean() == true;
        machine.streams = state == "up" && node.member("replication_state").string() == "streaming";
        machine.is_synchronous = node.member("synchronous").boolean() == true;
    }
    std::vector<ListedMachine> list;
    list.reserve(machines.size());
    for (auto &[number, machine] : machines) {
        list.push_back(std::move(machine));
    }
    return list;
}

std::string site_identity(const Config &config) {
    return base64_encode(hmac_sha256(config.wd_authkey, {"pgbalancer site identity"}).view());
}

Status request_of_site(const Config &config, const RequestBody &request) {
    return status_of_answer(answer_of_site(config, request));
}

Status change_site_overrides(const ConfigLoad &load, const std::string &changes, const std::string &event) {
    RequestBody request{};
    request.kind = RequestKind::configure;
    request.node = -1;
    const std::string text = described_changes(changes, load.layers.text_of(Layer::override), event);
    const auto answer = answer_of_site(*load.config, request, text);
    // This code does not tell whether the change was made.
    const bool was_made = answer && answer->code == AnswerCode::unavailable &&
                          keep_trying(kOverridesArrivalTime, [&] { return has_site_changes(*load.config, changes); });
    return was_made ? Ok{} : status_of_answer(answer);
}

Result<const BackendConfig *> find_site_primary(const Config &config, const std::vector<ListedMachine> &machines) {
    const auto primary = std::ranges::find_if(machines, &ListedMachine::is_primary);
    if (primary == machines.end()) {
        return Error{"the site has no primary at the moment; \"bctl nodes\" says why"};
    }
    return &*std::ranges::find(config.backends, NodeNumber{primary->number}, &BackendConfig::id);
}

Result<BlockingConnection> open_site_server(const Config &config, const BackendConfig &server,
                                            const std::string &database) {
    ServerLogin login = admin_login(config);
    login.database = database.empty() ? login.database : database;
    LoginAttempt attempt = log_in(server, login, kSurveyLoginTimeout);
    if (!attempt.problem.empty()) {
        return make_error("could not log in to the server on {}: {}", server.hostname, trimmed(attempt.problem));
    }
    BlockingConnection link(std::move(attempt.connection), {server.hostname, server.port});
    // A superuser must not run functions that a database's owner has put before the catalog's.
    const Status safe = link.run_script("SET search_path = pg_catalog, pg_temp");
    return safe ? Result<BlockingConnection>(std::move(link)) : safe.error();
}

Result<PrimaryDescription> describe_primary(const Config &config, const BackendConfig &server) {
    const auto link = open_site_server(config, server);
    const auto facts = link ? link->query(kPrimaryFactsQuery) : link.error();
    const auto tablespaces = facts ? link->query(kTablespacesQuery) : facts.error();
    const auto files = tablespaces ? list_primary_files(*link) : tablespaces.error();
    if (!files || facts->empty()) {
        return files ? make_error("the server on {} is no longer the primary", server.hostname) : files.error();
    }
    const std::vector<std::string> &row = facts->front();
    PrimaryDescription primary{.version = row[0],
                               .cluster_name = std::filesystem::path(row[1]).parent_path().filename(),
                               .port = server.port,
                               .system_identifier = row[2],
                               .max_connections = number_or_zero<int>(row[3]),
                               .needed_files = files->others};
    for (const auto &tablespace : *tablespaces) {
        // A relative location is inside the data directory.
        primary.tablespaces.push_back(
            {tablespace[0].starts_with('/') ? tablespace[0] : "", number_or_zero<int64_t>(tablespace[1])});
    }
    Status done = add_first_column(*link, kLocalesQuery, primary.locales);
    done = done ? add_first_column(*link, kLibrariesQuery, primary.libraries) : done;
    done = done ? describe_databases(config, server, *link, primary) : done;
    return done ? Result<PrimaryDescription>(std::move(primary)) : done.error();
}

Result<ServerFiles> read_primary_files(const Config &config, const BackendConfig &primary) {
    const auto link = open_site_server(config, primary);
    const auto list = link ? list_primary_files(*link) : link.error();
    const auto essential = list ? link->query(kEssentialSettingsQuery) : list.error();
    const auto altered = essential ? read_server_file(*link, "postgresql.auto.conf") : essential.error();
    if (!altered) {
        return altered.error();
    }
    ServerFiles server{.file_names = list->file_names, .altered = *altered};
    for (const auto &row : *essential) {
        server.essential.push_back({row[0], row[1]});
    }
    for (const auto &[name, path] : list->copied) {
        const auto text = read_server_file(*link, path);
        if (!text) {
            return text.error();
        }
        server.files.push_back({name, *text});
    }
    return server;
}

} // namespace pgbalancer
