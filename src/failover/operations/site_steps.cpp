#include "failover/operations/site_steps.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "failover/node_slots.h"
#include "failover/operations/steps.h"
#include "pgclient/server_queries.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kStreamPoll = 20ms;
constexpr int kStreamPollsPerWake = 10;
constexpr auto kLastingReceiverTime = 2s;
// A WAL receiver ignores connect_timeout. Without this limit, a dead machine would keep it from the next host for
// minutes.
constexpr const char *kSiteTcpTimeoutMs = "10000";

// ---- Asking the other site ----

// Returns replication_user, else a node's replication login if that has a password, else cluster_admin_user.
ServerLogin login_at_other_site(RunningOperation &op) {
    ServerLogin login = admin_login(op.config);
    if (!op.config.replication_user.empty()) {
        return {.user = op.config.replication_user, .password = op.config.replication_password, .database = {}};
    }
    for (int node = 0; node < op.node_count(); node++) {
        const auto row = op.snapshot(node).status == NodeStatus::up
                             ? op.query_row(node, "SELECT current_setting('primary_conninfo')")
                             : Error{};
        if (const auto options = parse_conninfo(row ? row->front() : "");
            options && !option_value(*options, "password").empty()) {
            return {
                .user = option_value(*options, "user"), .password = option_value(*options, "password"), .database = {}};
        }
    }
    return login;
}

// `server` is an index in other_site().
Result<Rows> ask_other_server(RunningOperation &op, const ServerLogin &login, size_t server, std::string command) {
    ServerQuery query{.node = static_cast<int>(server), .statement = std::move(command)};
    op.surroundings.query_other_site(std::span(&query, 1), login, kStatementTime);
    return std::move(query.answer);
}

// Returns the first row's value in that column, or an empty text.
std::string first_value(const Result<Rows> &rows, size_t column = 0) {
    return rows && !rows->empty() && column < rows->front().size() ? rows->front()[column] : "";
}

// Adds the server's role, and a primary's history. The position comes last, so that it is final for a former primary.
void examine_other_server(RunningOperation &op, const ServerLogin &login, size_t index, OtherServer &server,
                          const Result<Rows> &read_only) {
    const Result<Rows> identity = read_only ? ask_other_server(op, login, index, "IDENTIFY_SYSTEM") : read_only;
    if (!identity) {
        const bool is_silent = !read_only && read_only.error().sqlstate.empty();
        server.state = is_silent ? OtherServer::State::silent : OtherServer::State::refuses;
        server.error = identity.error().message;
        return;
    }
    const bool is_primary = first_value(read_only) != "on";
    const auto timeline = number_or_zero<uint32_t>(first_value(identity, 1));
    const std::string file =
        is_primary && timeline > 1
            ? first_value(ask_other_server(op, login, index, fmt::format("TIMELINE_HISTORY {}", timeline)), 1)
            : "";
    server.state = is_primary ? OtherServer::State::primary : OtherServer::State::standby;
    server.history = {.is_primary = is_primary,
                      .system_identifier = number_or_zero<uint64_t>(first_value(identity)),
                      .timeline = timeline,
                      .lsn = parse_lsn(first_value(identity, 2)).value_or(0),
                      .forks = parse_forks(timeline, file)};
}

// ---- Pointing a node at the other site ----

// A primary that has never been a standby has no login of its own, and takes that of another node.
Result<std::string> leader_login(RunningOperation &op, int node) {
    const std::vector<int> others = followers(op, node);
    const Result<std::string> login = replication_login(op, node, others.empty() ? node : others.front());
    return login ? login : replication_login(op, node, node);
}

} // namespace

std::vector<OtherServer> survey_other_site(RunningOperation &op) {
    const ServerLogin login = login_at_other_site(op);
    std::vector<OtherServer> servers;
    std::vector<ServerQuery> queries;
    for (const SiteServer &address : other_site(op.config)) {
        // PostgreSQL 13 has no in_hot_standby. The login overrides default_transaction_read_only.
        queries.push_back({.node = static_cast<int>(servers.size()), .statement = "SHOW transaction_read_only"});
        servers.push_back({.address = address});
    }
    op.surroundings.query_other_site(queries, login, kStatementTime);
    for (size_t i = 0; i < servers.size(); i++) {
        examine_other_server(op, login, i, servers[i], queries[i].answer);
    }
    return servers;
}

std::vector<OwnServer> survey_own_site(RunningOperation &op) {
    std::vector<int> nodes;
    for (int node = 0; node < op.node_count(); node++) {
        const NodeSnapshot seen = op.snapshot(node);
        if (seen.status != NodeStatus::removed && !seen.many_servers && seen.fault != NodeFault::other_cluster &&
            seen.fault != NodeFault::same_server) {
            nodes.push_back(node);
        }
    }
    std::vector<OwnServer> servers;
    const auto statement = [](int) { return kServerStatusQuery; };
    for (const ServerQuery &query : op.query_nodes(nodes, statement, kStatementTime)) {
        const bool has_row = query.answer && query.answer->size() == 1;
        const auto status = has_row ? parse_server_status(query.answer->front()) : std::nullopt;
        if (!status) {
            servers.push_back({.node = query.node});
        } else if (op.system_identifier == 0 || status->system_identifier == op.system_identifier) {
            const Forks forks = facts_of(op.shared, op.config, query.node).forks;
            servers.push_back({.node = query.node,
                               .answers = true,
                               .history = {.id = op.backend(query.node).id,
                                           .is_primary = !status->in_recovery,
                                           .system_identifier = status->system_identifier,
                                           .timeline = status->timeline,
                                           .lsn = status->received_lsn,
                                           .forks = forks.timeline == status->timeline ? forks : Forks{}}});
        }
    }
    return servers;
}

bool names_other_site(const Config &config, const std::string &conninfo) {
    const auto options = parse_conninfo(conninfo);
    if (!options) {
        return false;
    }
    const std::vector<SiteServer> servers = other_site(config);
    const std::string all_hosts = option_value(*options, "host");
    const std::string all_ports = option_value(*options, "port");
    bool is_named = option_value(*options, "application_name") == kStandbyLeaderName;
    std::string_view ports = all_ports;
    for (std::string_view hosts = all_hosts; !hosts.empty();) {
        SiteServer server{.host = std::string(take_until(hosts, ','))};
        const bool has_one_port = !all_ports.contains(',');
        server.port = parse_number<uint16_t>(has_one_port ? ports : take_until(ports, ',')).value_or(server.port);
        is_named = is_named || std::ranges::count(servers, server) > 0;
    }
    return is_named;
}

bool points_at_other_site(RunningOperation &op, int node) {
    const auto row = op.query_row(node, "SELECT current_setting('primary_conninfo')");
    return row && names_other_site(op.config, row->front());
}

Status point_at_other_site(RunningOperation &op, int node) {
    const Result<std::string> login = leader_login(op, node);
    auto options = login ? parse_conninfo(*login) : login.error();
    const Result<std::string> slot = options ? slot_name(op, node) : options.error();
    if (!slot) {
        return slot.error();
    }
    std::string hosts;
    std::string ports;
    for (const SiteServer &server : other_site(op.config)) {
        hosts += (hosts.empty() ? "" : ",") + server.host;
        ports += (ports.empty() ? "" : ",") + std::to_string(server.port);
    }
    const bool was_leader = points_at_other_site(op, node);
    set_option(*options, "application_name", std::string(kStandbyLeaderName));
    set_option(*options, "hostaddr", "");
    set_option(*options, "host", hosts);
    set_option(*options, "port", ports);
    set_option(*options, "target_session_attrs", "read-write");
    set_option(*options, "tcp_user_timeout", kSiteTcpTimeoutMs);
    const bool keeps_slot = was_leader && !slot->starts_with(kNodeSlotPrefix);
    return set_primary(op, node, format_conninfo(*options), keeps_slot ? *slot : "");
}

Status point_at_server(RunningOperation &op, int node, const ServerAddress &server) {
    const Result<std::string> login = leader_login(op, node);
    const Result<std::string> conninfo = login ? redirect_conninfo(*login, server) : login;
    return conninfo ? set_primary(op, node, *conninfo, "") : conninfo.error();
}

// A WAL receiver also shows as streaming until its request is refused. So it must have had a message, which makes the
// two times differ, or must last: an idle primary sends nothing at the start of a segment.
bool await_streaming(RunningOperation &op, int node, std::chrono::milliseconds timeout) {
    bool streams = false;
    int polls = 0;
    std::string pid;
    std::chrono::nanoseconds seen_since{0};
    const auto is_over = [&] {
        const auto row = op.query_row(node,
                                      "SELECT pid, last_msg_send_time <> last_msg_receipt_time FROM "
                                      "pg_catalog.pg_stat_wal_receiver WHERE status = 'streaming'",
                                      2);
        if (row && row->front() != pid) {
            pid = row->front();
            seen_since = monotonic_now();
        }
        streams = row && (row->back() == "t" || monotonic_now() - seen_since >= kLastingReceiverTime);
        if (!streams && ++polls % kStreamPollsPerWake == 0) { // a reload wakes a standby before its next attempt
            (void)reload_server(op, node);
        }
        return streams || op.reporter.must_stop();
    };
    return op.await(is_over, timeout, kStreamPoll) && streams;
}

// ---- The standby leader's slot ----

namespace {

// Returns the slot that the leader can use now, or an empty name. See keep_site_slot().
Result<std::string> provide_site_slot(RunningOperation &op, size_t primary, const std::string &name, bool streams) {
    const ServerLogin login = login_at_other_site(op);
    const auto ask = [&](const std::string &command) { return ask_other_server(op, login, primary, command); };
    if (op.config.standby_cluster_slot.empty()) {
        const Result<Rows> limit = ask("SHOW max_slot_wal_keep_size");
        if (!limit || first_value(limit) == "-1") { // without a limit, the loss of this site could fill that disk
            return limit ? Result<std::string>(std::string()) : limit.error();
        }
    }
    const std::string create = fmt::format("CREATE_REPLICATION_SLOT {} PHYSICAL RESERVE_WAL", sql_identifier(name));
    Result<Rows> made = ask(create);
    // PostgreSQL 18 lets no standby use a slot that has lost its WAL. Such a slot has no position.
    const auto is_lost = [&] {
        const Result<Rows> slot = ask("READ_REPLICATION_SLOT " + sql_identifier(name));
        return first_value(slot) == "physical" && first_value(slot, 1).empty();
    };
    // A replaced leader may still occupy the slot, and only dropping shows that. A leader that streams does not need
    // the slot's old position.
    if (!made && ((streams && op.config.standby_cluster_slot.empty()) || is_lost())) {
        const Result<Rows> dropped = ask("DROP_REPLICATION_SLOT " + sql_identifier(name));
        if (!dropped && dropped.error().sqlstate == "55006") { // object_in_use
            return std::string();
        }
        made = ask(create);
    }
    if (!made && made.error().sqlstate != "42710") { // duplicate_object
        return made.error();
    }
    return name;
}

} // namespace

Status keep_site_slot(RunningOperation &op, int leader) {
    const auto row = op.query_row(leader,
                                  "SELECT current_setting('primary_slot_name'), EXISTS (SELECT FROM "
                                  "pg_stat_wal_receiver WHERE status = 'streaming') WHERE pg_is_in_recovery()",
                                  2);
    if (!row) {
        return row.error();
    }
    const std::string &used = row->front();
    const bool streams = row->back() == "t";
    std::string wanted = op.config.standby_cluster_slot;
    if (wanted.empty() && !used.empty() && used != kSiteSlotName) {
        return Ok{}; // the operator has chosen that slot
    }
    wanted = wanted.empty() ? kSiteSlotName : wanted;
    if ((used == wanted && streams) || !points_at_other_site(op, leader)) {
        return Ok{};
    }
    const std::vector<OtherServer> servers = survey_other_site(op);
    const OtherServer *primary = find_other_primary(servers);
    if (primary == nullptr || primary->history.system_identifier != op.shared.accepted_history().system_identifier ||
        op.reporter.must_stop() || !op.leads()) {
        return Ok{};
    }
    const Result<std::string> usable =
        provide_site_slot(op, static_cast<size_t>(primary - servers.data()), wanted, streams);
    const std::string name = usable ? *usable : ""; // a slot that cannot be created must not keep the leader waiting
    if (name != used && !op.reporter.must_stop() && op.leads()) {
        const Status set = set_slot(op, leader, name);
        if (Status loaded = set ? reload_server(op, leader) : set; !loaded) {
            return loaded;
        }
        log_at(LogLevel::info, "{}: set primary_slot_name to \"{}\"", op.name(leader), name);
    }
    return usable ? Status(Ok{}) : usable.error();
}

bool is_site_slot(const Config &config, const std::string &name) {
    return name.starts_with(kSiteSlotName) || (!name.empty() && name == config.standby_cluster_slot);
}

} // namespace pgbalancer
