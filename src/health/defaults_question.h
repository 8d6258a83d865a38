// defaults_question.h: the statements that ask the primary what sessions begin with by role and database (ALTER ROLE|
// DATABASE … SET), which role or database has which name, and when its configuration was read; and what they answer.
// That members of roles have changed is told by the first step, too; who they are now is another question
// (role_members_question.h).
//
// Two steps, since it is asked all the time and there may be many thousand roles: whether anything is new, which is
// decided without looking at a single role as long as no transaction has changed anything in the server; then the rows.
// Takes no right but to connect.
#pragma once

#include <cstdint>
#include <libpq-fe.h>
#include <optional>
#include <string>
#include <unordered_map>

namespace pgbalancer {

struct Defaults {
    uint32_t role = 0;           // its number, if there is a role of that name
    uint64_t digest = 0;         // of all that its sessions begin with; 0: a database without settings
    uint32_t database = 0;       // its number, if there is a database of that name
    uint64_t memberships = 0;    // for everybody: digest of all grants of roles
    bool role_is_closed = false; // CONNECTION LIMIT 0
    bool database_is_closed = false;
    bool operator==(const Defaults &) const = default;
};
// By the name of a role or database; of a role and a database with the same name together. Empty: for everybody.
using DefaultsByName = std::unordered_map<std::string, Defaults>;

struct DefaultsLook {
    std::string snapshot;      // which transactions the answer could see
    std::string configuration; // when the server read its configuration
    std::string digest;        // of all rows; empty: no transaction has ended since the snapshot given
    uint64_t rows = 0;         // that were looked at for it
};

std::string prepare_defaults_look();
// `snapshot`: of the last answer; empty: none.
std::string defaults_look(const std::string &snapshot);
std::string defaults_rows();

// Nothing when it is no answer to the question. `answer` has tuples.
std::optional<DefaultsLook> read_defaults_look(const PGresult &answer);
std::optional<DefaultsByName> read_defaults_rows(const PGresult &answer);

} // namespace pgbalancer
