#include "child/login/auth_ident.h"

#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kFirstGroup = "\\1";

} // namespace

Result<IdentMaps::Line> IdentMaps::parse_line(const AuthRecord &record) {
    if (!record.error.empty()) {
        return Error{record.error};
    }
    const std::vector<HbaField> &fields = record.fields;
    for (size_t i = 0; i < 3; i++) {
        if (i == fields.size() || fields[i].empty()) {
            return Error{"missing entry at end of line"};
        }
        if (fields[i].size() > 1) {
            return Error{"multiple values in ident field"};
        }
    }
    const HbaToken &system_user = fields[1].front();
    const HbaToken &role = fields[2].front();
    // Treat the system user as quoted, because `all` and +role have no special meaning in that field.
    auto whom = AuthName::of_role({.text = system_user.text, .quoted = true});
    if (!whom) {
        return whom.error();
    }
    auto as_whom = AuthName::of_role(role);
    if (!as_whom) {
        return as_whom.error();
    }
    const bool takes_group = whom->kind == AuthName::Kind::pattern && as_whom->kind == AuthName::Kind::literal &&
                             role.text.find(kFirstGroup) != std::string::npos;
    return Line{.map = fields[0].front().text,
                .system_user = std::move(*whom),
                .role = std::move(*as_whom),
                .role_takes_group = takes_group};
}

IdentMaps IdentMaps::parse(const std::vector<AuthRecord> &records, FileProblems &problems) {
    IdentMaps maps;
    for (const AuthRecord &record : records) {
        check_encoding(record, problems);
        if (auto line = parse_line(record)) {
            maps.lines_.push_back(std::move(*line));
        } else {
            problems.errors.push_back(record.place() + ": " + line.error().message);
        }
    }
    return maps;
}

std::optional<HbaMatch> IdentMaps::allow(const Line &line, std::string_view system_user, std::string_view role,
                                         const RoleMembers *members) {
    if (match_role(line.system_user, system_user, members) != HbaMatch::yes) {
        return std::nullopt;
    }
    HbaMatch match = HbaMatch::no;
    if (line.role_takes_group) {
        const auto group = line.system_user.pattern->first_group(system_user);
        if (!group) {
            return HbaMatch::no; // no group for \1: PostgreSQL reports an error and tries no further lines
        }
        std::string expanded = line.role.text;
        expanded.replace(expanded.find(kFirstGroup), kFirstGroup.size(), *group);
        match = expanded == role ? HbaMatch::yes : HbaMatch::no;
    } else {
        match = match_role(line.role, role, members);
    }
    return match == HbaMatch::no ? std::nullopt : std::optional(match);
}

HbaMatch IdentMaps::allow(std::string_view map, std::string_view system_user, std::string_view role,
                          const RoleMembers *members) const {
    if (map.empty()) {
        return system_user == role ? HbaMatch::yes : HbaMatch::no;
    }
    for (const Line &line : lines_) {
        if (const auto answer = line.map == map ? allow(line, system_user, role, members) : std::nullopt) {
            return *answer;
        }
    }
    return HbaMatch::no;
}

} // namespace pgbalancer
