#include "child/login/hba_names.h"

#include <re2/re2.h>
#include <re2/stringpiece.h>
#include <utility>

namespace pgbalancer {

namespace {

bool is_letter_or_digit(char c) { return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9'); }

// Translates PostgreSQL's regular expression syntax to RE2's, from left to right.
class SyntaxTranslator {
  public:
    explicit SyntaxTranslator(std::string_view expression) : rest_(expression) {}

    Result<std::string> translate() {
        if (rest_.starts_with("***")) {
            bad_ = "***";
        } else if (rest_.starts_with("(?i)")) {
            take(4);
        }
        while (!rest_.empty() && bad_.empty()) {
            if (rest_.front() == '\\') {
                take_escape(false);
            } else if (rest_.front() == '[') {
                take_brackets();
            } else if (rest_.starts_with("(?") && !rest_.starts_with("(?:")) {
                bad_ = rest_.substr(0, 3);
            } else {
                take(1);
            }
        }
        return bad_.empty() ? Result<std::string>(std::move(out_)) : make_error("\"{}\" is not supported here", bad_);
    }

  private:
    void take(size_t bytes) {
        out_ += rest_.substr(0, bytes);
        rest_.remove_prefix(bytes);
    }

    void take_escape(bool in_brackets) {
        const std::string_view escape = rest_.substr(0, 2);
        const char c = escape.size() == 2 ? escape[1] : '\0';
        constexpr std::string_view kSame = "afnrtvdsw";
        constexpr std::string_view kSameOutside = "DSWA";
        constexpr std::pair<char, std::string_view> kOtherwise[] = {
            {'y', "\\b"}, {'Y', "\\B"}, {'Z', "\\z"}, {'B', "\\\\"}};
        if (escape.size() == 2 &&
            (!is_letter_or_digit(c) || kSame.contains(c) || (!in_brackets && kSameOutside.contains(c)))) {
            take(2);
            return;
        }
        for (const auto &[theirs, ours] : kOtherwise) {
            if (c == theirs && !in_brackets) {
                out_ += ours;
                rest_.remove_prefix(2);
                return;
            }
        }
        bad_ = escape;
    }

    void take_brackets() {
        take(rest_.starts_with("[^") ? 2 : 1);
        if (rest_.starts_with(']')) {
            take(1);
        }
        while (!rest_.empty() && rest_.front() != ']' && bad_.empty()) {
            if (rest_.front() == '\\') {
                take_escape(true);
            } else if (rest_.starts_with("[:")) {
                const size_t end = rest_.find(":]");
                take(end == std::string_view::npos ? rest_.size() : end + 2);
            } else if (rest_.starts_with("[.") || rest_.starts_with("[=")) {
                bad_ = rest_.substr(0, 2);
            } else {
                take(1);
            }
        }
        if (bad_.empty() && !rest_.empty()) {
            take(1);
        }
    }

    std::string_view rest_;
    std::string_view bad_;
    std::string out_;
};

// True if the expression has a non-greedy quantifier. Without one, the longest match wins, as POSIX requires.
bool has_non_greedy_quantifier(std::string_view expression) {
    const auto has = [&](std::string_view quantifier) { return expression.contains(quantifier); };
    return has("*?") || has("+?") || has("??") || has("}?");
}

} // namespace

AuthPattern::AuthPattern(std::unique_ptr<re2::RE2> regex) : regex_(std::move(regex)) {}
AuthPattern::AuthPattern(AuthPattern &&) noexcept = default;
AuthPattern &AuthPattern::operator=(AuthPattern &&) noexcept = default;
AuthPattern::~AuthPattern() = default;

Result<AuthPattern> AuthPattern::compile(std::string_view expression) {
    const auto translated = SyntaxTranslator(expression).translate();
    if (!translated) {
        return translated.error();
    }
    re2::RE2::Options options;
    options.set_encoding(re2::RE2::Options::EncodingLatin1);
    options.set_dot_nl(true);
    options.set_log_errors(false);
    options.set_longest_match(!has_non_greedy_quantifier(expression));
    auto regex = std::make_unique<re2::RE2>(*translated, options);
    if (!regex->ok()) {
        return Error{regex->error()};
    }
    return AuthPattern(std::move(regex));
}

bool AuthPattern::matches(std::string_view name) const {
    return regex_->Match({name.data(), name.size()}, 0, name.size(), re2::RE2::UNANCHORED, nullptr, 0);
}

std::optional<std::string> AuthPattern::first_group(std::string_view name) const {
    if (regex_->NumberOfCapturingGroups() < 1) {
        return std::nullopt;
    }
    re2::StringPiece groups[2];
    if (!regex_->Match({name.data(), name.size()}, 0, name.size(), re2::RE2::UNANCHORED, groups, 2) ||
        groups[1].data() == nullptr) {
        return std::nullopt;
    }
    return std::string(groups[1].data(), groups[1].size());
}

// ---- Names and keywords ----

namespace {

Result<AuthName> name_or_pattern(const HbaToken &token) {
    if (!token.text.starts_with('/')) {
        return AuthName{.kind = AuthName::Kind::literal, .text = token.text};
    }
    const std::string_view expression = std::string_view(token.text).substr(1);
    auto pattern = AuthPattern::compile(expression);
    if (!pattern) {
        return make_error("invalid regular expression \"{}\": {}", expression, pattern.error().message);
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

// ---- The maps of pool_ident ----

constexpr std::string_view kFirstGroup = "\\1";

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
    auto user_name = AuthName::of_role({.text = system_user.text, .quoted = true});
    if (!user_name) {
        return user_name.error();
    }
    auto role_name = AuthName::of_role(role);
    if (!role_name) {
        return role_name.error();
    }
    const bool takes_group = user_name->kind == AuthName::Kind::pattern && role_name->kind == AuthName::Kind::literal &&
                             role.text.contains(kFirstGroup);
    return Line{.map = fields[0].front().text,
                .system_user = std::move(*user_name),
                .role = std::move(*role_name),
                .role_takes_group = takes_group};
}

IdentMaps IdentMaps::parse(const std::vector<AuthRecord> &records, FileProblems &problems) {
    IdentMaps maps;
    for (const AuthRecord &record : records) {
        check_encoding(record, problems);
        if (auto line = parse_line(record)) {
            maps.lines_.push_back(std::move(*line));
        } else {
            problems.errors.push_back(fmt::format("{}: {}", record.location(), line.error().message));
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
        match = if_true(expanded == role);
    } else {
        match = match_role(line.role, role, members);
    }
    return match == HbaMatch::no ? std::nullopt : std::optional(match);
}

HbaMatch IdentMaps::allow(std::string_view map, std::string_view system_user, std::string_view role,
                          const RoleMembers *members) const {
    if (map.empty()) {
        return if_true(system_user == role);
    }
    for (const Line &line : lines_) {
        if (const auto answer = line.map == map ? allow(line, system_user, role, members) : std::nullopt) {
            return *answer;
        }
    }
    return HbaMatch::no;
}

} // namespace pgbalancer
