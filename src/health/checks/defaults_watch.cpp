#include "health/checks/defaults_watch.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "pgclient/connection.h"
#include "pgclient/server_queries.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/core.h>
#include <functional>
#include <string_view>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kWatchPeriod = 100ms; // interval of the timer that checks for due work
constexpr auto kWatchPause = 500ms;  // least time between two checks for changes
constexpr auto kWatchReopenSpacing = 1s;
constexpr auto kWatchRefusedSpacing = 10s;

// If more names than this have changed, all connections are renewed. Less than the size of SegmentShm::last_renewals.
constexpr size_t kMaxChangedNames = 32;

// Returns the pause after a query over `rows` rows. A row takes 1 to 2 µs, so the server uses at most 2 % of a CPU.
constexpr std::chrono::microseconds pause_after(uint64_t rows) {
    return std::chrono::microseconds(rows < 100'000'000 ? rows * 100 : uint64_t{10'000'000'000});
}

// Returns true if any worker has a server connection for this role or database.
bool is_pooled(const SharedState &shared, const std::string &name) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.used_slots(worker); slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (shared.connection(worker, static_cast<int>(slot)).read(info, lease) &&
                (info.user.view() == name || info.database.view() == name)) {
                return true;
            }
        }
    }
    return false;
}

// Publishes the keys of the roles, or of the databases, that have CONNECTION LIMIT 0.
void publish_zero_connection_limits(const DefaultsByName &all, bool Defaults::*is_closed, NameKeysShm &keys) {
    size_t used = 0;
    for (const auto &[name, defaults] : all) {
        if (defaults.*is_closed && used < keys.size()) {
            keys[used++].store(SharedState::name_key(name), std::memory_order_relaxed);
        }
    }
    for (; used < keys.size(); used++) {
        keys[used].store(0, std::memory_order_relaxed);
    }
}

// ---- The queries ----
//
// The queries cover the session defaults of roles and databases (ALTER ROLE|DATABASE … SET), their names and OIDs, and
// the time of the last configuration reload. They also detect that role memberships have changed; kRoleMembersQuery
// fetches the members.
//
// There are two steps, because the check runs constantly and there may be thousands of roles. The first step detects a
// change, and reads no role unless a transaction has changed something on the server. The second step fetches the rows.
// The queries need no privilege other than CONNECT.

// The hash includes rolsuper, because sessions report is_superuser. Other role attributes do not affect open sessions.
constexpr const char *kRoleHash =
    "pg_catalog.hashtextextended(pg_catalog.concat_ws(' ', r.oid, r.rolname, r.rolsuper), 0)";
constexpr const char *kSettingHash =
    "pg_catalog.hashtextextended(pg_catalog.concat_ws(' ', s.setdatabase, s.setrole, s.setconfig), 0)";
// Hashes the whole row, because its columns differ between versions: PostgreSQL 16 added the SET option.
constexpr const char *kMembershipHash = "pg_catalog.hashtextextended(m::pg_catalog.text, 0)";

// SQL for the privileges to set parameters, which decide whether startup values are allowed. pg_parameter_acl (6243)
// exists only from PostgreSQL 15 on, so its grantees are read from pg_shdepend, which every version has.
constexpr const char *kParameterGrants =
    "(SELECT pg_catalog.hashtextextended(g::pg_catalog.text, 0) AS hash, g.refobjid FROM pg_catalog.pg_shdepend g "
    "WHERE g.dbid OPERATOR(pg_catalog.=) 0 AND g.classid OPERATOR(pg_catalog.=) 6243) p";

// Whether a default for `role` takes effect depends on the grants that lead from the login role to that role, and on
// its name. Gives (member, role, hash) for every grant that a login role with such a default can reach.
std::string grants_behind_default_roles() {
    return fmt::format(
        "WITH RECURSIVE takers AS (SELECT s.setrole FROM pg_catalog.pg_db_role_setting s, "
        "pg_catalog.unnest(s.setconfig) c WHERE pg_catalog.starts_with(c, 'role=')), "
        "reached(member, role, hash) AS (SELECT r.rolname, r.oid, 0::pg_catalog.int8 FROM pg_catalog.pg_roles r "
        "WHERE r.oid OPERATOR(pg_catalog.=) ANY (SELECT setrole FROM takers) "
        "OR EXISTS (SELECT FROM takers WHERE setrole OPERATOR(pg_catalog.=) 0) "
        "UNION SELECT reached.member, m.roleid, {} OPERATOR(pg_catalog.#) {} "
        "FROM reached JOIN pg_catalog.pg_auth_members m ON m.member OPERATOR(pg_catalog.=) reached.role "
        "JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) m.roleid) ",
        kMembershipHash, kRoleHash);
}

uint64_t digest_of_sum(std::string_view sum) { return sum == "0" ? 0 : std::hash<std::string_view>{}(sum); }

// The snapshot comparison does not depend on a row. The server evaluates it first, and reads no rows if it is false.
std::string prepare_summary_query() {
    return fmt::format(
        "PREPARE pgbalancer_defaults(pg_catalog.text) AS "
        "SELECT n.snapshot, pg_catalog.pg_conf_load_time(), d.digest, d.rows "
        "FROM (SELECT pg_catalog.txid_current_snapshot()::pg_catalog.text AS snapshot) n "
        "LEFT JOIN LATERAL (SELECT pg_catalog.sum(h.hash) AS digest, pg_catalog.count(*) AS rows FROM ("
        "SELECT pg_catalog.hashint8extended({}, r.rolconnlimit) AS hash FROM pg_catalog.pg_roles r "
        "UNION ALL SELECT {} FROM pg_catalog.pg_db_role_setting s "
        "UNION ALL SELECT {} FROM pg_catalog.pg_auth_members m UNION ALL SELECT hash FROM {} "
        "UNION ALL SELECT pg_catalog.hashtextextended(pg_catalog.concat_ws(' ', b.oid, b.datname, b.datconnlimit), 0) "
        "FROM pg_catalog.pg_database b) h WHERE n.snapshot OPERATOR(pg_catalog.<>) $1) d ON true",
        kRoleHash, kSettingHash, kMembershipHash, kParameterGrants);
}

// Returns the statement of the first step. `snapshot` comes from the previous answer, and is empty if there is none.
std::string summary_query(const std::string &snapshot) {
    // The snapshot text came from the server, so it is put into SQL only if it has a snapshot's characters.
    const bool plain = snapshot.find_first_not_of("0123456789:,") == std::string::npos;
    return fmt::format("EXECUTE pgbalancer_defaults('{}')", plain ? snapshot : "");
}

// A setting for a role in one database (ALTER ROLE … IN DATABASE) is counted under the role's name.
std::string defaults_query() {
    return fmt::format(
        "{}, holders(hash, role) AS (SELECT * FROM {} UNION SELECT h.hash, m.member FROM holders h "
        "JOIN pg_catalog.pg_auth_members m ON m.roleid OPERATOR(pg_catalog.=) h.role) "
        "SELECT d.name, pg_catalog.max(d.role), pg_catalog.sum(d.hash), pg_catalog.max(d.base), "
        "pg_catalog.sum(d.membership), pg_catalog.bool_or(d.role_closed), pg_catalog.bool_or(d.base_closed), "
        "pg_catalog.sum(d.setting) FROM (SELECT r.rolname, r.oid, {}, 0::pg_catalog.oid, 0::pg_catalog.int8, "
        "r.rolconnlimit OPERATOR(pg_catalog.=) 0, false, 0::pg_catalog.int8 FROM pg_catalog.pg_roles r "
        "UNION ALL SELECT b.datname, 0, 0, b.oid, 0, false, b.datconnlimit OPERATOR(pg_catalog.=) 0, 0 "
        "FROM pg_catalog.pg_database b UNION ALL SELECT '', 0, 0, 0, 0, false, false, 0 "
        "UNION ALL SELECT member, 0, hash, 0, 0, false, false, 0 FROM reached "
        "UNION ALL SELECT r.rolname, 0, h.hash, 0, 0, false, false, 0 FROM holders h "
        "JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) h.role "
        "UNION ALL SELECT '', 0, 0, 0, {}, false, false, 0 FROM pg_catalog.pg_auth_members m "
        "UNION ALL SELECT COALESCE(r.rolname, b.datname, ''), 0, 0, 0, 0, false, false, {} "
        "FROM pg_catalog.pg_db_role_setting s "
        "LEFT JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) s.setrole "
        "LEFT JOIN pg_catalog.pg_database b ON b.oid OPERATOR(pg_catalog.=) s.setdatabase) "
        "d(name, role, hash, base, membership, role_closed, base_closed, setting) GROUP BY d.name",
        grants_behind_default_roles(), kParameterGrants, kRoleHash, kMembershipHash, kSettingHash);
}

// Returns a clause about one default that makes commits asynchronous, or no row. Any role's commits count, because
// other roles read them. A default of this connection's own role or database hides the server's value.
constexpr const char *kAsynchronousDefaultQuery =
    "SELECT pg_catalog.concat('synchronous_commit is off for ', COALESCE('role ' OPERATOR(pg_catalog.||) r.rolname, "
    "'all roles'), "
    "' in database ' OPERATOR(pg_catalog.||) b.datname) "
    "FROM pg_catalog.pg_db_role_setting s CROSS JOIN pg_catalog.unnest(s.setconfig) c "
    "LEFT JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) s.setrole "
    "LEFT JOIN pg_catalog.pg_database b ON b.oid OPERATOR(pg_catalog.=) s.setdatabase "
    "WHERE c OPERATOR(pg_catalog.~*) '^synchronous_commit=(off|false|no|0)$' "
    "UNION ALL SELECT CASE WHEN setting OPERATOR(pg_catalog.=) 'off' THEN 'synchronous_commit is off at the primary' "
    "ELSE 'A setting of the monitoring role or its database hides whether synchronous_commit is off' END "
    "FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.=) 'synchronous_commit' "
    "AND (setting OPERATOR(pg_catalog.=) 'off' OR source OPERATOR(pg_catalog.~) 'user|database') LIMIT 1";

// The two parsers take a result whose status is PGRES_TUPLES_OK. They return nullopt if the result is malformed.
std::optional<DefaultsSummary> parse_defaults_summary(const PGresult &answer) {
    const std::vector<std::string> row = result_single_row(answer);
    if (row.size() != 4 || row[0].empty()) {
        return std::nullopt;
    }
    return DefaultsSummary{
        .snapshot = row[0], .configuration = row[1], .digest = row[2], .rows = number_or_zero<uint64_t>(row[3])};
}

std::optional<DefaultsByName> parse_defaults(const PGresult &answer) {
    constexpr int kColumns = 8;
    if (PQnfields(&answer) != kColumns) {
        return std::nullopt;
    }
    DefaultsByName defaults;
    for (int row = 0; row < PQntuples(&answer); row++) {
        Defaults &of_name = defaults[std::string(result_value(answer, row, 0))];
        of_name.role = number_or_zero<uint32_t>(result_value(answer, row, 1));
        of_name.digest = digest_of_sum(result_value(answer, row, 2));
        of_name.database = number_or_zero<uint32_t>(result_value(answer, row, 3));
        of_name.memberships = digest_of_sum(result_value(answer, row, 4));
        of_name.role_is_closed = result_value(answer, row, 5) == "t";
        of_name.database_is_closed = result_value(answer, row, 6) == "t";
        of_name.settings = digest_of_sum(result_value(answer, row, 7));
    }
    return defaults;
}

} // namespace

// ---- Comparing two answers ----

std::vector<ChangedDefaults> changed_defaults(const DefaultsByName &before, const DefaultsByName &now) {
    std::vector<ChangedDefaults> changed;
    for (const auto &[name, defaults] : now) {
        const auto known = before.find(name);
        if (known == before.end()) {
            // A new database without settings is no change, because its first connections have the right defaults.
            if (defaults.digest != 0 || defaults.settings != 0) {
                changed.push_back({.name = name, .is_new = true});
            }
        } else if (known->second.role != defaults.role || known->second.digest != defaults.digest ||
                   known->second.database != defaults.database) {
            const uint32_t former = known->second.role;
            changed.push_back({.name = name, .other_role = former != 0 && former != defaults.role});
        } else if (known->second.settings != defaults.settings) {
            changed.push_back({.name = name, .only_settings = true});
        }
    }
    for (const auto &[name, defaults] : before) {
        if (!now.contains(name)) {
            changed.push_back({.name = name});
        }
    }
    return changed;
}

bool have_memberships_changed(const DefaultsByName &before, const DefaultsByName &now) {
    const auto of = [](const DefaultsByName &all) {
        const auto for_all = all.find(std::string());
        return for_all == all.end() ? 0 : for_all->second.memberships;
    };
    return of(before) != of(now);
}

uint64_t digest_of(const DefaultsByName &defaults) {
    uint64_t sum = 0; // a sum, so that the order of the entries does not matter
    for (const auto &[name, of_name] : defaults) {
        const std::string one = fmt::format("{}{}{} {} {} {} {}", name, '\0', of_name.role, of_name.digest,
                                            of_name.database, of_name.memberships, of_name.settings);
        sum += std::hash<std::string>{}(one);
    }
    return sum | 1;
}

// ---- DefaultsWatch ----

DefaultsWatch::DefaultsWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), instances_(shared.instances(), config),
      connection_(loop, instances_.application_name(), [this](const auto &failure) { on_failure(failure); }) {
    connection_.keep_synchronous_commit();
    period_.arm<&DefaultsWatch::on_period>(loop_, kWatchPeriod, this, true);
    on_period();
}

// Returns the node to query, or -1. Until a primary is known, any node can give the first answer. That answer is older
// than the workers' first connections, and is later compared with the primary's.
int DefaultsWatch::node_to_query() const {
    const int primary = shared_.primary_node();
    const auto nodes = static_cast<int>(config_.backends.size());
    return primary >= 0 ? (primary < nodes ? primary : -1) : defaults_ || nodes == 0 ? -1 : attempts_ % nodes;
}

void DefaultsWatch::follow_primary() {
    const int node = node_to_query();
    std::optional<NodeTarget> target;
    if (node >= 0) {
        target = addresses_.monitoring_target(node, config_);
        timeout_ = config_.backends[static_cast<size_t>(node)].health_check_timeout;
    }
    if (target != target_) {
        connection_.close();
        target_ = std::move(target);
        not_before_ = 0ns;
        last_.snapshot.clear(); // a snapshot from one server means nothing on another
        shared_.instances().commits_are_flushed = false;
    }
}

void DefaultsWatch::on_period() {
    follow_primary();
    const auto now = monotonic_now();
    if (target_ && connection_.is_closed() && now >= not_before_) {
        not_before_ = now + kWatchReopenSpacing;
        connection_.open(*target_, now + timeout_, [this] { on_open(); });
    } else if (connection_.is_idle() && now >= not_before_) {
        instances_.look(connection_, now + timeout_, [this] { check_for_changes(); });
    }
}

// Runs a query that returns rows, and passes the parsed rows to take().
template <class Value>
void DefaultsWatch::query(const std::string &text, std::optional<Value> (*parse)(const PGresult &)) {
    connection_.query(text, monotonic_now() + timeout_, [this, parse](const PGresult &result) {
        const bool has_rows = connection_.is_idle() && PQresultStatus(&result) == PGRES_TUPLES_OK;
        if (auto value = has_rows ? parse(result) : std::nullopt) {
            take(std::move(*value));
        } else {
            reject(result);
        }
    });
}

void DefaultsWatch::on_open() {
    prepared_ = knows_commits_ = false;
    // If the last connection was lost while a change was being fetched, fetch the rows again.
    if (!defaults_ || fetching_) {
        fetch_defaults();
    } else {
        prepare();
    }
}

void DefaultsWatch::prepare() {
    fetching_ = false;
    connection_.query(prepare_summary_query(), monotonic_now() + timeout_, [this](const PGresult &result) {
        prepared_ = connection_.is_idle() && PQresultStatus(&result) == PGRES_COMMAND_OK;
        if (prepared_) {
            check_for_changes();
        } else {
            reject(result);
        }
    });
}

void DefaultsWatch::check_for_changes() {
    fetching_ = false;
    query(summary_query(last_.snapshot), parse_defaults_summary);
}

void DefaultsWatch::fetch_defaults() {
    fetching_ = true;
    knows_commits_ = false;
    query(defaults_query(), parse_defaults);
}

void DefaultsWatch::check_commits() {
    if (std::exchange(knows_commits_, true)) {
        return;
    }
    connection_.query(kAsynchronousDefaultQuery, monotonic_now() + timeout_, [this](const PGresult &result) {
        const std::vector<std::string> row = result_single_row(result);
        FixedText<256> clause;
        clause.set(row.empty() ? "" : shortened(visible(row[0]), clause.kMaxBytes));
        shared_.instances().asynchronous_default.write(clause);
        shared_.instances().commits_are_flushed = PQresultStatus(&result) == PGRES_TUPLES_OK && row.empty();
    });
}

void DefaultsWatch::reject(const PGresult &result) {
    log_error_once(result_error(result));
    connection_.close();
}

void DefaultsWatch::take(DefaultsSummary summary) {
    last_error_.clear();
    not_before_ = monotonic_now() + std::max<std::chrono::nanoseconds>(kWatchPause, pause_after(summary.rows));
    if (summary.configuration != last_.configuration &&
        !std::exchange(last_.configuration, summary.configuration).empty()) {
        shared_.renew(Renewal::configuration);
        knows_commits_ = false;
    }
    last_.snapshot = std::move(summary.snapshot);
    if (summary.digest.empty() || summary.digest == last_.digest) {
        check_commits();
        return;
    }
    last_.digest = std::move(summary.digest);
    fetch_defaults();
}

bool DefaultsWatch::has_names(const std::string &database, const std::string &role) const {
    const auto has = [this](const std::string &name, uint32_t Defaults::*oid) {
        return defaults_ && defaults_->contains(name) && defaults_->at(name).*oid != 0;
    };
    return has(database, &Defaults::database) && has(role, &Defaults::role);
}

void DefaultsWatch::take(DefaultsByName now) {
    const uint64_t digest = digest_of(now);
    if (!defaults_) {
        // Workers may already have connections. Renew them unless a previous health process saw the same defaults.
        if (const uint64_t seen = shared_.defaults_digest();
            seen != digest && (seen != 0 || shared_.primary_node() >= 0)) {
            shared_.renew(Renewal::defaults);
        }
    } else {
        std::vector<ChangedDefaults> changed = changed_defaults(*defaults_, now);
        std::erase_if(changed, [this](const ChangedDefaults &one) {
            // Skip new names that no pool uses, because some servers get new roles constantly.
            return one.is_new && !is_pooled(shared_, one.name);
        });
        if (changed.size() > kMaxChangedNames) {
            const bool only_settings = std::ranges::all_of(changed, &ChangedDefaults::only_settings);
            changed = {{.name = {}, .other_role = !only_settings, .only_settings = only_settings}};
        }
        for (const ChangedDefaults &one : changed) {
            has_old_defaults_ |= one.only_settings && !shared_.instances().commits_are_flushed;
            log_at(LogLevel::info, "{}{}: the default session settings were changed on the server",
                   one.name.empty() ? "all roles" : "role or database ", one.name);
            const Renewal why = one.other_role      ? Renewal::role
                                : one.only_settings ? Renewal::settings
                                                    : Renewal::defaults;
            shared_.renew(why, one.name.empty() ? SharedState::kAllNames : SharedState::name_key(one.name));
        }
        if (have_memberships_changed(*defaults_, now)) {
            // No role has the empty name, so this renews only connections on which a client has set a role.
            shared_.renew(Renewal::role, SharedState::name_key(""));
        }
    }
    publish_zero_connection_limits(now, &Defaults::role_is_closed, shared_.closed_roles());
    publish_zero_connection_limits(now, &Defaults::database_is_closed, shared_.closed_databases());
    defaults_ = std::move(now);
    shared_.note_defaults_digest(digest);
    query(kRoleMembersQuery, parse_role_members);
}

void DefaultsWatch::take(const RoleMembers &members) {
    if (!shared_.role_members().write(members)) {
        log_at(LogLevel::warning, "{}", kTooManyMembers);
    }
    if (std::exchange(has_old_defaults_, false)) {
        connection_.close();
        not_before_ = 0ns;
    } else if (!prepared_) {
        prepare();
    } else {
        check_commits();
    }
}

void DefaultsWatch::on_failure(const NodeConnection::Failure &failure) {
    attempts_++;
    // Log only refusals. The health check reports a server that does not answer.
    if (failure.is_refusal()) {
        log_error_once(tidy_message(failure.message));
    }
}

void DefaultsWatch::log_error_once(const std::string &why) {
    not_before_ = monotonic_now() + kWatchRefusedSpacing;
    if (why != last_error_) {
        log_at(LogLevel::warning, "cannot detect changes to role and database settings on the server: {}", why);
        last_error_ = why;
    }
}

} // namespace pgbalancer
