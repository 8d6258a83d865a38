// hba_names.h: matches database and role names against the names, patterns and keywords in pool_hba, and against the
// maps of pool_ident. Pure; any process.
#pragma once

#include "child/login/hba_file.h"
#include "common/result.h"
#include "shm/catalog_layout.h"

#include <algorithm>
#include <memory>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace re2 {
class RE2;
}

namespace pgbalancer {

// A regular expression for names, as in pg_hba.conf and pg_ident.conf from PostgreSQL 16 on.
//
// The syntax is PostgreSQL's (manual, "POSIX Regular Expressions"), but RE2 does the matching. So the time is linear in
// the name's length, whatever name a client sends. compile() refuses syntax that RE2 lacks (back references, lookahead)
// or would read differently. Names are matched as bytes, as PostgreSQL does before it knows the database. An
// AuthPattern is immutable and movable; any process.
class AuthPattern {
  public:
    // The error's message says what is wrong with the expression.
    static Result<AuthPattern> compile(std::string_view expression);
    AuthPattern(AuthPattern &&) noexcept;
    AuthPattern &operator=(AuthPattern &&) noexcept;
    ~AuthPattern();

    // Returns true if the pattern matches anywhere in `name`.
    bool matches(std::string_view name) const;
    // Returns the text that the first group matches, or nullopt if the pattern or that group does not match.
    std::optional<std::string> first_group(std::string_view name) const;

  private:
    explicit AuthPattern(std::unique_ptr<re2::RE2> regex);
    std::unique_ptr<re2::RE2> regex_;
};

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

// The maps of pool_ident, which say which roles an operating system user or a certificate's subject may log in as
// (PostgreSQL manual, "User Name Maps").
class IdentMaps {
  public:
    // Parses the lines, and adds their errors and warnings to `problems`.
    static IdentMaps parse(const std::vector<AuthRecord> &records, FileProblems &problems);

    // Adds a line whose system user is no pattern.
    void add(std::string map, std::string system_user, AuthName role) {
        lines_.push_back({std::move(map), {.text = std::move(system_user)}, std::move(role)});
    }
    bool has(std::string_view map) const { return std::ranges::contains(lines_, map, &Line::map); }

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
