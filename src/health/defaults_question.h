// defaults_question.h: queries for the session defaults of roles and databases (ALTER ROLE|DATABASE … SET), for their
// names and OIDs, and for the time of the last configuration reload; and the parsers of the results. The queries also
// detect that role memberships have changed. The members themselves come from role_members_question.h.
//
// There are two steps, because the check runs constantly and there may be thousands of roles. The first step detects a
// change, and reads no role unless a transaction has changed something on the server. The second step fetches the rows.
// The queries need no privilege other than CONNECT.
#pragma once

#include <cstdint>
#include <libpq-fe.h>
#include <optional>
#include <string>
#include <unordered_map>

namespace pgbalancer {

struct Defaults {
    uint32_t role = 0;           // OID of the role with this name; 0 if there is none
    uint64_t digest = 0;         // hash of the defaults that sessions start with; 0 for a database without settings
    uint32_t database = 0;       // OID of the database with this name; 0 if there is none
    uint64_t memberships = 0;    // only in the entry with the empty name: hash of all role memberships
    bool role_is_closed = false; // CONNECTION LIMIT 0
    bool database_is_closed = false;
    bool operator==(const Defaults &) const = default;
};
// Keyed by role or database name; a role and a database of one name share an entry. The key "" is for all sessions.
using DefaultsByName = std::unordered_map<std::string, Defaults>;

struct DefaultsLook {
    std::string snapshot;      // the query's transaction snapshot, as text
    std::string configuration; // the time at which the server last read its configuration
    std::string digest;        // hash of all rows; empty if no transaction has ended since the given snapshot
    uint64_t rows = 0;         // number of rows read for the digest
};

std::string prepare_defaults_look();
// Returns the statement of the first step. `snapshot` comes from the previous answer, and is empty if there is none.
std::string defaults_look(const std::string &snapshot);
std::string defaults_rows();

// These parse a result whose status is PGRES_TUPLES_OK. They return nullopt if the result is malformed.
std::optional<DefaultsLook> read_defaults_look(const PGresult &answer);
std::optional<DefaultsByName> read_defaults_rows(const PGresult &answer);

} // namespace pgbalancer
