// console_reports.cpp: the SHOW commands of the admin console. Names, order and types of the columns are pgbouncer's,
// because exporters and Kubernetes operators read them by position.
#include "child/console/console_call.h"
#include "child/console/pool_statistics.h"
#include "child/session/serving_worker.h"
#include "common/text.h"
#include "config/config_loader.h"

#include <algorithm>
#include <map>

namespace pgbalancer {

namespace {

// -- Pools, databases and users.

PoolerCell mode_cell(std::optional<PoolMode> mode) {
    if (!mode) {
        return std::nullopt;
    }
    return *mode == PoolMode::session ? "session" : *mode == PoolMode::statement ? "statement" : "transaction";
}

PoolerCell host_order_cell(const DatabaseConfig *entry) {
    if (entry == nullptr || entry->hostnames.size() < 2) {
        return std::nullopt;
    }
    return entry->load_balance_hosts == HostOrder::disable ? "disable" : "round-robin";
}

PoolerCell null_if_empty(const std::string &text) { return text.empty() ? std::nullopt : PoolerCell(text); }

void show_pools(ConsoleCall &call) {
    const Config &config = call.worker.config();
    for (const PoolState &pool : read_pool_states(call.worker)) {
        if (pool.is_listed) {
            const bool is_console = config.is_console(pool.database);
            call.rows.push_back(
                {pool.database, pool.user, pool.clients - pool.waiting, pool.waiting, 0, 0, pool.active_servers, 0, 0,
                 pool.idle_servers, 0, 0, pool.opening_servers, pool.longest_wait_us / 1000000,
                 pool.longest_wait_us % 1000000,
                 mode_cell(is_console ? PoolMode::statement : config.pool_mode_for(pool.database, pool.user)),
                 host_order_cell(is_console ? nullptr : config.find_database(pool.database))});
        }
    }
}

// The number of server connections of each database name, or of each user, that has a listed pool.
using ServersByName = std::map<std::string, uint64_t>;
ServersByName servers_by(Worker &worker, std::string PoolState::*name) {
    ServersByName servers;
    for (const PoolState &pool : read_pool_states(worker)) {
        if (pool.is_listed && !(pool.*name).empty()) {
            servers[pool.*name] += pool.servers();
        }
    }
    return servers;
}

ServersByName known_databases(Worker &worker) {
    ServersByName databases = servers_by(worker, &PoolState::database);
    for (const DatabaseConfig &entry : worker.config().databases) {
        databases.try_emplace(entry.name);
    }
    databases.erase(std::string(kOtherDatabases));
    return databases;
}

ServersByName known_users(Worker &worker) {
    ServersByName users = servers_by(worker, &PoolState::user);
    for (const std::string &name : worker.known_users()) {
        users.try_emplace(name);
    }
    return users;
}

// Returns the entry of a database name, with the host and port at which its server is found now.
DatabaseConfig entry_in_force(Worker &worker, const std::string &name) {
    const DatabaseConfig *found = worker.config().is_console(name) ? nullptr : worker.config().find_database(name);
    DatabaseConfig entry = found != nullptr ? *found : DatabaseConfig();
    if (NodeSnapshot primary; worker.config().is_console(name)) {
        entry.port = worker.config().port;
        entry.user = name;
        entry.pool_size = 2;
        entry.pool_mode = PoolMode::statement;
    } else if (entry.hostnames.empty() && worker.shared().read_node(worker.shared().primary_node(), primary)) {
        entry.hostnames.emplace_back(primary.hostname.view());
        entry.port = primary.port;
    }
    return entry;
}

void show_databases(ConsoleCall &call) {
    const Config &config = call.worker.config();
    const SharedState &shared = call.worker.shared();
    for (const auto &[name, servers] : known_databases(call.worker)) {
        const DatabaseConfig entry = entry_in_force(call.worker, name);
        std::string hosts;
        for (const std::string &host : entry.hostnames) {
            hosts += (hosts.empty() ? "" : ",") + host;
        }
        const uint64_t flags = shared.hold(name);
        call.rows.push_back(
            {name, null_if_empty(hosts), entry.port, entry.dbname.empty() ? name : entry.dbname,
             null_if_empty(entry.user), entry.pool_size.value_or(config.default_pool_size),
             entry.min_pool_size.value_or(config.min_pool_size),
             entry.reserve_pool_size.value_or(config.reserve_pool_size),
             entry.server_lifetime.value_or(config.connection_max_age).count() / 1000, mode_cell(entry.pool_mode),
             host_order_cell(&entry), entry.max_connections != 0 ? entry.max_connections : config.max_db_connections,
             servers,
             entry.max_client_connections != 0 ? entry.max_client_connections : config.max_db_client_connections,
             shared.clients_by_name(LimitKind::database, name), (flags & kHoldsThatClose) != 0 ? 1 : 0,
             (flags & kHoldDisable) != 0 ? 1 : 0});
    }
}

void show_users(ConsoleCall &call) {
    const Config &config = call.worker.config();
    const auto size_text = [](std::optional<int> size) { return size ? fmt::format("{:9}", *size) : ""; };
    for (const auto &[name, servers] : known_users(call.worker)) {
        const UserConfig *found = config.find_user(name);
        const UserConfig entry = found != nullptr ? *found : UserConfig();
        call.rows.push_back(
            {name, size_text(entry.pool_size), size_text(entry.reserve_pool_size), mode_cell(entry.pool_mode),
             entry.max_connections != 0 ? entry.max_connections : config.max_user_connections, servers,
             entry.max_client_connections != 0 ? entry.max_client_connections : config.max_user_client_connections,
             call.worker.shared().clients_by_name(LimitKind::user, name)});
    }
}

// CloudNativePG takes an unknown name for an error, so the lists of peers are left out.
void show_lists(ConsoleCall &call) {
    const SharedState &shared = call.worker.shared();
    uint64_t pools = 0;
    uint64_t clients = shared.logging_in_total();
    uint64_t servers = 0;
    for (const PoolState &pool : read_pool_states(call.worker)) {
        pools += pool.is_listed ? 1 : 0;
        clients += pool.clients;
        servers += pool.servers();
    }
    const auto limit = static_cast<uint64_t>(call.worker.config().max_client_conn);
    call.rows = {{"databases", known_databases(call.worker).size()},
                 {"users", known_users(call.worker).size()},
                 {"pools", pools},
                 {"free_clients", limit - std::min(clients, limit)},
                 {"used_clients", clients},
                 {"login_clients", shared.logging_in_total()},
                 {"free_servers", uint64_t{shared.sizes().workers} * shared.max_pool() - servers},
                 {"used_servers", servers}};
    for (const char *name : {"dns_names", "dns_zones", "dns_queries", "dns_pending"}) {
        call.rows.push_back({name, 0});
    }
}

// -- Statistics.

enum StatsPart : uint8_t { kStatsTotals = 1, kStatsAverages = 2, kStatsBoth = 3 };

// The name of a figure's column in SHOW STATS, if `both` is set, or else in STATS_TOTALS and STATS_AVERAGES.
std::string stats_column(std::string_view name, StatsPart part, bool both) {
    const bool is_average = part == kStatsAverages;
    const bool has_prefix = both || (is_average && (name.starts_with("ps_") || name == "client_login_count"));
    if (name == "client_bytes") {
        name = !both ? "bytes_received" : is_average ? "recv" : "received";
    } else if (name == "server_bytes") {
        name = both ? "sent" : "bytes_sent";
    }
    return fmt::format(" {}{}:n",
                       !has_prefix  ? ""
                       : is_average ? "avg_"
                                    : "total_",
                       name.substr(name.starts_with("ps_") ? 3 : 0));
}

template <class Visit> void for_each_figure(int console_version, StatsPart parts, Visit visit) {
    for (const StatsPart part : {kStatsTotals, kStatsAverages}) {
        for (const PoolFigure &figure : pool_figures(console_version)) {
            if ((parts & part) != 0) {
                visit(figure, part);
            }
        }
    }
}

uint64_t figure_value(Worker &worker, const PoolSums &sums, const PoolFigure &figure, StatsPart part) {
    return part == kStatsTotals ? sums.total(figure) : sums.average(figure, worker.shared(), worker.now_ms());
}

// A database's totals include its pools that are no longer listed, so that they never decrease.
template <StatsPart Parts, int ConsoleVersion> void show_stats(ConsoleCall &call) {
    std::map<std::string, std::pair<bool, PoolSums>> databases;
    for (const PoolState &pool : read_pool_states(call.worker)) {
        auto &[is_listed, sums] = databases[pool.database];
        is_listed = is_listed || pool.is_listed;
        sums.add(call.worker.shared(), pool.row);
    }
    for (const auto &database : databases) {
        if (database.second.first) {
            call.rows.push_back({database.first});
            for_each_figure(ConsoleVersion, Parts, [&](const PoolFigure &figure, StatsPart part) {
                call.rows.back().emplace_back(figure_value(call.worker, database.second.second, figure, part));
            });
        }
    }
}

template <StatsPart Parts> ConsoleCommand stats_report(const Config &config) {
    std::string columns = "database";
    for_each_figure(config.console_version, Parts, [&columns](const PoolFigure &figure, StatsPart part) {
        columns += stats_column(figure.name, part, Parts == kStatsBoth);
    });
    // A prepared statement keeps these columns, even if console_version changes.
    return {config.console_version < 126 ? show_stats<Parts, 125> : show_stats<Parts, 126>, columns};
}

void show_totals(ConsoleCall &call) {
    PoolSums sums;
    for (int row = 0; row < call.worker.shared().pool_rows(); row++) {
        sums.add(call.worker.shared(), row);
    }
    for_each_figure(call.worker.config().console_version, kStatsBoth, [&](const PoolFigure &figure, StatsPart part) {
        call.rows.push_back({fmt::format("{}_{}", part == kStatsTotals ? "total" : "avg", figure.name),
                             figure_value(call.worker, sums, figure, part)});
    });
}

// -- Clients and server connections.

constexpr std::string_view kConnectionColumns =
    "type user database replication state addr port:i local_addr local_port:i connect_time request_time wait:i "
    "wait_us:i close_needed:i ptr link remote_pid:i tls application_name prepared_statements:i id:i";
constexpr std::string_view kBufferColumns =
    " recv_pos:i pkt_pos:i pkt_remain:i send_pos:i send_remain:i pkt_avail:i send_avail:i";

std::string state_text(const ConnectionRecord &record, bool of_socket) {
    constexpr const char *kStates[] = {"login", "idle", "waiting", "active", "tested"};
    const std::string state = kStates[static_cast<size_t>(record.state)];
    if (!of_socket) {
        return record.is_server && state == "login" ? "new" : state;
    }
    return record.is_server ? "sv_" + state : state == "idle" ? "cl_active" : "cl_" + state;
}

PoolerRow connection_row(const ConnectionRecord &record, bool of_socket, uint16_t own_port) {
    constexpr const char *kReplication[] = {"none", "logical", "physical"};
    const auto address = [](const PeerSocket &end) {
        return end.address.is_local_socket() ? "unix" : end.address.text();
    };
    const auto port = [&](const PeerSocket &end) { return end.port == 0 && !record.is_server ? own_port : end.port; };
    const auto pointer = [](uint32_t number) { return number == 0 ? "" : fmt::format("{:#x}", number); };
    PoolerRow row{record.is_server ? "S" : "C", record.user.view().empty() ? "(nouser)" : record.user.view(),
                  record.database.view().empty() ? "(nodb)" : record.database.view(),
                  kReplication[static_cast<size_t>(record.replication)], state_text(record, of_socket)};
    row.insert(row.end(), {address(record.remote), port(record.remote), address(record.local), port(record.local)});
    row.insert(row.end(), {time_text(record.connected_us, " UTC"), time_text(record.request_us, " UTC"),
                           record.wait_us / 1000000, record.wait_us % 1000000});
    row.insert(row.end(), {record.close_needed ? 1 : 0, pointer(record.number), pointer(record.linked_number)});
    row.insert(row.end(), {record.remote_pid, record.encryption.view(), record.application_name.view()});
    row.insert(row.end(), {record.prepared_statements, static_cast<int32_t>(record.number)});
    row.insert(row.end(), of_socket ? 7 : 0, PoolerCell(0));
    return row;
}

void show_records(ConsoleCall &call) {
    for (const int worker : call.survey.silent_workers) {
        append_notice(call.notices, "WARNING", "01000",
                      fmt::format("worker {} does not respond, so its connections are not shown", worker));
    }
    const bool of_sockets = call.question->kind == SurveyQuestion::Kind::list_sockets;
    for (const ConnectionRecord &record : call.survey.records) {
        call.rows.push_back(connection_row(record, of_sockets, call.worker.config().port));
    }
}

void show_active_records(ConsoleCall &call) {
    std::erase_if(call.survey.records,
                  [](const auto &record) { return record.state == ConnectionRecord::State::idle; });
    show_records(call);
}

template <SurveyQuestion::Kind Kind, ConsoleStep Then = show_records> void ask_for_records(ConsoleCall &call) {
    call.ask_workers({.kind = Kind}, Then);
}

// -- The process and its configuration.

void show_config(ConsoleCall &call) {
    const auto cell = [](const auto &text) { return text ? PoolerCell(*text) : std::nullopt; };
    for (const PgbouncerParameter &parameter : pgbouncer_parameters(call.worker.config())) {
        call.rows.push_back(
            {parameter.key, cell(parameter.value), cell(parameter.default_value), parameter.changeable ? "yes" : "no"});
    }
}

void show_state(ConsoleCall &call) {
    const uint64_t flags = call.worker.shared().hold();
    const bool paused = (flags & (kHoldConsolePause | kHoldPause)) != 0;
    const bool suspended = !paused && (flags & kHoldSuspend) != 0;
    call.rows = {{"active", paused || suspended ? "no" : "yes"},
                 {"paused", paused ? "yes" : "no"},
                 {"suspended", suspended ? "yes" : "no"}};
}

void show_peers(ConsoleCall &call) {
    const Config &config = call.worker.config();
    for (const CancelPeerConfig &peer : config.cancel_peers) {
        call.rows.push_back(
            {peer.id, peer.hostname, peer.port, peer.pool_size != 0 ? peer.pool_size : config.default_pool_size});
    }
}

// A cancel request is passed on at once, so none is ever counted here.
void show_peer_pools(ConsoleCall &call) {
    for (const CancelPeerConfig &peer : call.worker.config().cancel_peers) {
        call.rows.push_back({peer.id, 0, 0, 0, 0});
    }
}

void show_version(ConsoleCall &call) { call.rows.push_back({"PgBouncer 1.25.2"}); }
void show_no_rows(ConsoleCall &) {}
void show_fds(ConsoleCall &call) { call.fail("SHOW FDS is not supported", "Sockets cannot be taken over."); }

void show_help(ConsoleCall &call) {
    constexpr std::string_view kHelp = R"(
	SHOW POOLS|DATABASES|USERS|LISTS|CLIENTS|SERVERS|SOCKETS|ACTIVE_SOCKETS
	SHOW STATS|STATS_TOTALS|STATS_AVERAGES|TOTALS
	SHOW CONFIG|STATE|PEERS|PEER_POOLS|VERSION|HELP
	PAUSE [<db>], SUSPEND, KILL [<db>], RESUME [<db>]
	DISABLE <db>, ENABLE <db>, KILL_CLIENT <id>
	RECONNECT [<db>], WAIT_CLOSE [<db>]
	SET <key> = <value>, RELOAD
	SHUTDOWN [WAIT_FOR_SERVERS|WAIT_FOR_CLIENTS])";
    MessageWriter w(call.notices);
    w.begin('N').string("SNOTICE").string("C00000").string("MConsole usage").u8('D').string(kHelp).u8(0).end();
}

// -- The settings that drivers ask for. They describe the console's own answers, and cannot be changed.

using DriverSetting = std::pair<std::string_view, std::string_view>;
constexpr DriverSetting kDriverSettings[] = {
    {"application_name", ""},    {"client_encoding", "UTF-8"},
    {"datestyle", "ISO"},        {"default_transaction_isolation", "read committed"},
    {"extra_float_digits", "1"}, {"standard_conforming_strings", "on"},
    {"timezone", "GMT"},
};

void show_driver_setting(ConsoleCall &call) {
    const std::string name = lower_case(call.statement.argument);
    call.rows.push_back({std::ranges::find(kDriverSettings, name, &DriverSetting::first)->second});
}

// -- The table.

struct ConsoleReport {
    std::string_view name;
    ConsoleStep first_step;
    std::string_view columns;
    std::string_view more_columns = {};
};

constexpr ConsoleReport kConsoleReports[] = {
    {"pools", show_pools,
     "database user cl_active:i cl_waiting:i cl_active_cancel_req:i cl_waiting_cancel_req:i sv_active:i "
     "sv_active_cancel:i sv_being_canceled:i sv_idle:i sv_used:i sv_tested:i sv_login:i maxwait:i maxwait_us:i "
     "pool_mode load_balance_hosts"},
    {"databases", show_databases,
     "name host port:i database force_user pool_size:i min_pool_size:i reserve_pool_size:i server_lifetime:i pool_mode "
     "load_balance_hosts max_connections:i current_connections:i max_client_connections:i "
     "current_client_connections:i paused:i disabled:i"},
    {"users", show_users,
     "name pool_size reserve_pool_size pool_mode max_user_connections:i current_connections:i "
     "max_user_client_connections:i current_client_connections:i"},
    {"lists", show_lists, "list items:i"},
    {"totals", show_totals, "name value:n"},
    {"clients", ask_for_records<SurveyQuestion::Kind::list_clients>, kConnectionColumns},
    {"servers", ask_for_records<SurveyQuestion::Kind::list_servers>, kConnectionColumns},
    {"sockets", ask_for_records<SurveyQuestion::Kind::list_sockets>, kConnectionColumns, kBufferColumns},
    {"active_sockets", ask_for_records<SurveyQuestion::Kind::list_sockets, show_active_records>, kConnectionColumns,
     kBufferColumns},
    {"config", show_config, "key value default changeable"},
    {"state", show_state, "key value"},
    {"version", show_version, "version"},
    {"peers", show_peers, "peer_id:i host port:i pool_size:i"},
    {"peer_pools", show_peer_pools,
     "peer_id:i cl_active_cancel_req:i cl_waiting_cancel_req:i sv_active_cancel:i sv_login:i"},
    {"mem", show_no_rows, "name size:i used:i free:i memtotal:i"},
    {"dns_hosts", show_no_rows, "hostname ttl:q addrs"},
    {"dns_zones", show_no_rows, "zonename serial:q count:i"},
    {"help", show_help, ""},
    {"fds", show_fds, ""},
};

} // namespace

bool is_driver_setting(std::string_view name) {
    return std::ranges::contains(kDriverSettings, name, &DriverSetting::first);
}

ConsoleCommand find_console_report(std::string_view name, const Config &config) {
    const auto *found = std::ranges::find(kConsoleReports, name, &ConsoleReport::name);
    if (found != std::end(kConsoleReports)) {
        return {found->first_step, std::string(found->columns).append(found->more_columns)};
    }
    return name == "stats"            ? stats_report<kStatsBoth>(config)
           : name == "stats_totals"   ? stats_report<kStatsTotals>(config)
           : name == "stats_averages" ? stats_report<kStatsAverages>(config)
           : is_driver_setting(name)  ? ConsoleCommand{show_driver_setting, std::string(name)}
                                      : ConsoleCommand();
}

} // namespace pgbalancer
