#include "health/defaults_question.h"

#include "common/number_text.h"
#include "pgclient/connection.h"

#include <functional>
#include <string_view>

namespace pgbalancer {

namespace {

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
    "(SELECT pg_catalog.hashtextextended(g::pg_catalog.text, 0) AS hash, g.refobjid FROM pg_catalog.pg_shdepend "
    "g WHERE g.dbid OPERATOR(pg_catalog.=) 0 AND g.classid OPERATOR(pg_catalog.=) 6243) p";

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

} // namespace

// The snapshot comparison does not depend on a row. The server evaluates it first, and reads no rows if it is false.
std::string prepare_defaults_look() {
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

std::string defaults_look(const std::string &snapshot) {
    // The snapshot text came from the server, so it is put into SQL only if it has a snapshot's characters.
    const bool plain = snapshot.find_first_not_of("0123456789:,") == std::string::npos;
    return fmt::format("EXECUTE pgbalancer_defaults('{}')", plain ? snapshot : "");
}

// A setting for a role in one database (ALTER ROLE … IN DATABASE) is counted under the role's name.
std::string defaults_rows() {
    return fmt::format(
        "{}, holders(hash, role) AS (SELECT * FROM {} UNION SELECT h.hash, m.member FROM holders h "
        "JOIN pg_catalog.pg_auth_members m ON m.roleid OPERATOR(pg_catalog.=) h.role) "
        "SELECT d.name, pg_catalog.max(d.role), pg_catalog.sum(d.hash), pg_catalog.max(d.base), "
        "pg_catalog.sum(d.membership), pg_catalog.bool_or(d.role_closed), pg_catalog.bool_or(d.base_closed) FROM ("
        "SELECT r.rolname, r.oid, {}, 0::pg_catalog.oid, 0::pg_catalog.int8, "
        "r.rolconnlimit OPERATOR(pg_catalog.=) 0, false FROM pg_catalog.pg_roles r "
        "UNION ALL SELECT b.datname, 0, 0, b.oid, 0, false, b.datconnlimit OPERATOR(pg_catalog.=) 0 "
        "FROM pg_catalog.pg_database b UNION ALL SELECT '', 0, 0, 0, 0, false, false "
        "UNION ALL SELECT member, 0, hash, 0, 0, false, false FROM reached "
        "UNION ALL SELECT r.rolname, 0, h.hash, 0, 0, false, false FROM holders h "
        "JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) h.role "
        "UNION ALL SELECT '', 0, 0, 0, {}, false, false FROM pg_catalog.pg_auth_members m "
        "UNION ALL SELECT COALESCE(r.rolname, b.datname, ''), 0, {}, 0, 0, false, false "
        "FROM pg_catalog.pg_db_role_setting s "
        "LEFT JOIN pg_catalog.pg_roles r ON r.oid OPERATOR(pg_catalog.=) s.setrole "
        "LEFT JOIN pg_catalog.pg_database b ON b.oid OPERATOR(pg_catalog.=) s.setdatabase) "
        "d(name, role, hash, base, membership, role_closed, base_closed) GROUP BY d.name",
        grants_behind_default_roles(), kParameterGrants, kRoleHash, kMembershipHash, kSettingHash);
}

std::optional<DefaultsLook> read_defaults_look(const PGresult &answer) {
    constexpr int kColumns = 4;
    if (PQntuples(&answer) != 1 || PQnfields(&answer) != kColumns || result_value(answer, 0, 0).empty()) {
        return std::nullopt;
    }
    DefaultsLook look{.snapshot = std::string(result_value(answer, 0, 0)),
                      .configuration = std::string(result_value(answer, 0, 1)),
                      .digest = std::string(result_value(answer, 0, 2))};
    look.rows = number_or_zero<uint64_t>(result_value(answer, 0, 3));
    return look;
}

std::optional<DefaultsByName> read_defaults_rows(const PGresult &answer) {
    constexpr int kColumns = 7;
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
    }
    return defaults;
}

} // namespace pgbalancer
