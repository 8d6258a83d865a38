// citus_policy.cpp: decides whether Citus's entry for its coordinator is rewritten, and to what. See failover/citus.h.
#include "failover/citus.h"

#include "common/network.h"
#include "common/text.h"
#include "failover/commands.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

namespace {

std::string_view citus_answer(const Answers &answers) {
    const auto found = answers.find(kCitusCondition);
    return found == answers.end() ? std::string_view() : found->second;
}

// Asked first, because a query on a missing table would leave an error in the server's log.
constexpr const char *kHasCitusQuery = "SELECT 1 WHERE to_regclass('pg_catalog.pg_dist_node') IS NOT NULL";

// Group 0 is the coordinator. Citus ignores the nodes of other clusters than its own.
constexpr const char *kCoordinatorEntryQuery =
    "SELECT nodeid, nodename, nodeport, current_setting('port') FROM pg_dist_node JOIN pg_dist_local_group "
    "USING (groupid) WHERE groupid = 0 AND noderole = 'primary' "
    "AND nodecluster = coalesce(current_setting('citus.cluster_name', true), 'default')";

bool is_same_address(const ServerAddress &entry, const ServerAddress &node) {
    return entry.port == node.port &&
           (lower_case(entry.host) == lower_case(node.host) || (is_local_host(entry.host) && is_local_host(node.host)));
}

// The statement for an operator. A local host name is replaced by a placeholder.
std::string coordinator_remedy(const BackendConfig &primary) {
    const ServerAddress address = replication_address(primary);
    return set_coordinator_statement(
        {.host = is_local_host(address.host) ? "HOST" : address.host, .port = address.port});
}

} // namespace

bool has_citus(const Answers &answers) { return !citus_answer(answers).empty(); }

bool reads_citus_secondaries(const Answers &answers) { return citus_answer(answers) == "always"; }

const char *const kCitusDatabasesQuery =
    "SELECT datname FROM pg_database WHERE datallowconn AND NOT datistemplate AND datconnlimit <> -2 "
    "ORDER BY oid IN (SELECT datid FROM pg_stat_activity WHERE datid IS NOT NULL) DESC, oid";

Result<std::optional<CoordinatorEntry>> read_coordinator_entry(const std::function<Result<Rows>(const char *)> &query) {
    Result<Rows> rows = query(kHasCitusQuery);
    if (rows && !rows->empty()) {
        rows = query(kCoordinatorEntryQuery);
    }
    if (!rows) {
        return rows.error();
    }
    if (rows->size() != 1 || rows->front().size() != 4) {
        return std::optional<CoordinatorEntry>();
    }
    const std::vector<std::string> &row = rows->front();
    return std::optional(CoordinatorEntry{.id = number_or_zero<int>(row[0]),
                                          .address = {.host = row[1], .port = number_or_zero<uint16_t>(row[2])},
                                          .server_port = number_or_zero<uint16_t>(row[3])});
}

EntryState classify_entry(const CoordinatorEntry &entry, const Config &config, std::span<const std::string> addresses,
                          int primary) {
    const auto names = [&](size_t index) {
        const BackendConfig &node = config.backends[index];
        const auto port = static_cast<uint16_t>(node.port);
        return is_same_address(entry.address, replication_address(node)) ||
               is_same_address(entry.address, {.host = node.hostname, .port = port}) ||
               (!addresses[index].empty() && is_same_address(entry.address, {.host = addresses[index], .port = port}));
    };
    // Citus without workers calls itself localhost, which is right on every machine.
    if (names(static_cast<size_t>(primary)) ||
        (is_local_host(entry.address.host) && entry.address.port == entry.server_port)) {
        return EntryState::current;
    }
    for (size_t node = 0; node < config.backends.size(); node++) {
        if (names(node)) {
            return EntryState::outdated;
        }
    }
    return EntryState::foreign;
}

Result<ServerAddress> coordinator_address(const CoordinatorEntry &entry, const BackendConfig &primary) {
    ServerAddress address = replication_address(primary);
    if (is_local_host(address.host)) {
        if (!is_local_host(entry.address.host)) {
            return make_error("the workers cannot reach node {} at \"{}\": set backend_replication_hostname{}",
                              primary.id, address.host, primary.id);
        }
        address.host = entry.address.host; // the workers are on this machine, and know it by that name
    }
    return address;
}

std::string set_coordinator_statement(const ServerAddress &address) {
    return fmt::format("SELECT citus_set_coordinator_host({}, {})", sql_literal(address.host), address.port);
}

std::string describe_unread_entry(const Error &error, std::string_view database, const BackendConfig &primary) {
    return fmt::format("in database \"{}\", pgbalancer cannot check Citus's coordinator: {} (let cluster_admin_user "
                       "connect; or, if the database has Citus, run there after each promotion: {})",
                       visible(database), error.message, coordinator_remedy(primary));
}

std::string describe_entry(const CoordinatorEntry &entry, EntryState state, std::string_view database,
                           const BackendConfig &primary) {
    return fmt::format("in database \"{}\", Citus has {} as its coordinator, {} (as a superuser, run there: {})",
                       visible(database), visible(host_and_port(entry.address.host, entry.address.port)),
                       state == EntryState::outdated
                           ? "which is not the primary, so writes to reference tables fail"
                           : "which is no node, so pgbalancer never changes it; that is right only if the address "
                             "follows the primary",
                       coordinator_remedy(primary));
}

} // namespace pgbalancer
