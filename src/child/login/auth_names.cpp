#include "child/login/auth_names.h"

#include <utility>

namespace pgbalancer {

namespace {

Result<AuthName> name_or_pattern(const HbaToken &token) {
    if (!token.text.starts_with('/')) {
        return AuthName{.kind = AuthName::Kind::literal, .text = token.text};
    }
    const std::string_view expression = std::string_view(token.text).substr(1);
    auto pattern = AuthPattern::compile(expression);
    if (!pattern) {
        return Error{"invalid regular expression \"" + std::string(expression) + "\": " + pattern.error().message};
    }
    return AuthName{.kind = AuthName::Kind::pattern, .text = token.text, .pattern = std::move(*pattern)};
}

HbaMatch if_true(bool matches) { return matches ? HbaMatch::yes : HbaMatch::no; }

HbaMatch match_member(std::string_view user, std::string_view role, const RoleMembers *members) {
    return members == nullptr || members->too_many() ? HbaMatch::needs_members : if_true(members->has(user, role));
}

} // namespace

Result<AuthName> AuthName::of_database(const HbaToken &token) {
    constexpr std::pair<std::string_view, Kind> kKeywords[] = {{"all", Kind::all},
                                                               {"sameuser", Kind::sameuser},
                                                               {"samerole", Kind::samerole},
                                                               {"samegroup", Kind::samerole},
                                                               {"replication", Kind::replication}};
    for (const auto &[keyword, kind] : kKeywords) {
        if (token.is(keyword)) {
            return AuthName{.kind = kind, .text = token.text};
        }
    }
    return name_or_pattern(token);
}

Result<AuthName> AuthName::of_role(const HbaToken &token) {
    if (!token.quoted && token.text.starts_with('+')) {
        return AuthName{.kind = Kind::member, .text = token.text.substr(1)};
    }
    return token.is("all") ? AuthName{.kind = Kind::all, .text = token.text} : name_or_pattern(token);
}

HbaMatch match_role(const AuthName &name, std::string_view user, const RoleMembers *members) {
    switch (name.kind) {
    case AuthName::Kind::all: return HbaMatch::yes;
    case AuthName::Kind::member: return match_member(user, name.text, members);
    case AuthName::Kind::pattern: return if_true(name.pattern->matches(user));
    default: return if_true(name.text == user);
    }
}

HbaMatch match_database(const AuthName &name, std::string_view database, std::string_view user, Replication replication,
                        const RoleMembers *members) {
    if (replication == Replication::physical) {
        return if_true(name.kind == AuthName::Kind::replication);
    }
    switch (name.kind) {
    case AuthName::Kind::all: return HbaMatch::yes;
    case AuthName::Kind::sameuser: return if_true(database == user);
    case AuthName::Kind::samerole: return match_member(user, database, members);
    case AuthName::Kind::replication: return HbaMatch::no;
    case AuthName::Kind::pattern: return if_true(name.pattern->matches(database));
    default: return if_true(name.text == database);
    }
}

} // namespace pgbalancer
