// auth_names.h: matches database and role names against the names in pool_hba and pool_ident. Pure; any process.
#pragma once

#include "child/login/auth_hba_lexer.h"
#include "child/login/auth_pattern.h"
#include "common/result.h"
#include "shm/role_members.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

enum class Replication : uint8_t {
    none,
    physical, // replication=true: only the keyword `replication` matches
    logical,  // replication=database: matched by its database name
};

// Whether a rule or a name matches a client, or what must be looked up to decide that.
enum class HbaMatch : uint8_t {
    no,
    yes,
    needs_host_name,
    needs_members, // the role memberships are needed
};

struct AuthName {
    enum class Kind : uint8_t { literal, pattern, all, sameuser, samerole, member, replication };
    Kind kind = Kind::literal;
    std::string text = {};
    std::optional<AuthPattern> pattern = {};

    // The error's message says what is wrong with the token.
    static Result<AuthName> of_database(const HbaToken &token);
    static Result<AuthName> of_role(const HbaToken &token);
};

// `members` is null if the role memberships are not known yet.
HbaMatch match_role(const AuthName &name, std::string_view user, const RoleMembers *members);
HbaMatch match_database(const AuthName &name, std::string_view database, std::string_view user, Replication replication,
                        const RoleMembers *members);

} // namespace pgbalancer
