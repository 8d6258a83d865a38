// auth_pattern.h: a regular expression for names, as in pg_hba.conf and pg_ident.conf from PostgreSQL 16 on.
//
// The syntax is PostgreSQL's (manual, "POSIX Regular Expressions"), but RE2 does the matching. So the time is linear in
// the name's length, whatever name a client sends. compile() refuses syntax that RE2 lacks (back references, lookahead)
// or would read differently. Names are matched as bytes, as PostgreSQL does before it knows the database. An
// AuthPattern is immutable and movable; any process.
#pragma once

#include "common/result.h"

#include <memory>
#include <optional>
#include <string>
#include <string_view>

namespace re2 {
class RE2;
}

namespace pgbalancer {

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

// Translates an expression from PostgreSQL's syntax to RE2's.
Result<std::string> to_re2_syntax(std::string_view expression);

} // namespace pgbalancer
