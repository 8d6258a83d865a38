// auth_ident.h: the maps of pool_ident, which say which roles an operating system user or a certificate's subject may
// log in as (PostgreSQL manual, "User Name Maps"). Immutable; pure.
#pragma once

#include "child/login/auth_file.h"
#include "child/login/auth_names.h"
#include "child/login/auth_records.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class IdentMaps {
  public:
    // Parses the lines, and adds their errors and warnings to `problems`.
    static IdentMaps parse(const std::vector<AuthRecord> &records, FileProblems &problems);

    // Returns whether `system_user` may log in as `role`. If `map` is empty, the two names must be equal. `members` is
    // null if the role memberships are not known yet.
    HbaMatch allow(std::string_view map, std::string_view system_user, std::string_view role,
                   const RoleMembers *members) const;

  private:
    struct Line {
        std::string map;
        AuthName system_user; // literal or pattern
        AuthName role;
        bool role_takes_group = false; // the role contains \1, which stands for the pattern's first group
    };
    static Result<Line> parse_line(const AuthRecord &record);
    // Returns nullopt if this line does not decide, so that the following lines are tried.
    static std::optional<HbaMatch> allow(const Line &line, std::string_view system_user, std::string_view role,
                                         const RoleMembers *members);

    std::vector<Line> lines_;
};

} // namespace pgbalancer
