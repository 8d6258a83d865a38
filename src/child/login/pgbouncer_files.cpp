// pgbouncer_files.cpp: auth_file, auth_hba_file and auth_ident_file, read as pgbouncer reads them.
//
// pgbouncer skips the lines that it does not understand, and knows less than PostgreSQL: no patterns, roles, host names
// or includes. The same lines are skipped here, with a warning. Otherwise a line could admit a client that pgbouncer
// refuses.
#include "child/login/hba.h"
#include "child/login/passwords.h"
#include "common/text.h"

#include <algorithm>
#include <filesystem>
#include <utility>

namespace pgbalancer {

namespace {

std::optional<SecretText> read_or_warn(const std::string &path, FileProblems &problems) {
    unsigned mode = 0;
    FileProblems own;
    auto text = read_auth_file(path, mode, own);
    problems.warnings.insert(problems.warnings.end(), own.errors.begin(), own.errors.end());
    return text;
}

// Splits a line. For pgbouncer, "a ,b" is one list, and a comma before the first or after the last name is an error,
// which gives one empty field.
std::vector<HbaField> pgbouncer_fields(std::string_view line) {
    std::string joined;
    bool quoted = false;
    for (const char c : trimmed(line)) {
        quoted = quoted != (c == '"');
        if (c == '#' && !quoted) {
            break;
        }
        while (c == ',' && !quoted && !joined.empty() && is_space(joined.back())) {
            joined.pop_back();
        }
        joined += c;
    }
    const bool is_broken = quoted || joined.starts_with(',') || trimmed(joined).ends_with(',');
    return is_broken ? std::vector<HbaField>(1) : split_hba_line(joined).fields;
}

// Calls `take` for each line that has fields. A line for which it returns an error is skipped.
template <class Take> void for_each_record(const std::string &path, FileProblems &problems, Take take) {
    const auto file = path.empty() ? std::nullopt : read_or_warn(path, problems);
    std::string_view text = file ? file->view() : std::string_view();
    for (int number = 1; !text.empty(); number++) {
        const std::string_view line = take_until(text, '\n');
        const AuthRecord record{
            .file = path, .line = number, .text = std::string(line), .fields = pgbouncer_fields(line)};
        if (const Status taken = record.fields.empty() ? Status(Ok{}) : take(record); !taken) {
            problems.warnings.push_back(
                fmt::format("{}: {}; the line is skipped", record.location(), taken.error().message));
        }
    }
}

// Returns the field at `at` if it is one word without quotes, or else an empty text.
std::string_view word_at(const AuthRecord &record, size_t at) {
    const bool is_word = at < record.fields.size() && record.fields[at].size() == 1 && !record.fields[at][0].quoted;
    return is_word ? std::string_view(record.fields[at][0].text) : std::string_view();
}

// pgbouncer reads the keywords for databases among the users, too. Of an @file it reads the first list in each line,
// and a line without a list is an error. `file` is the path of the file that `field` is in.
bool read_pgbouncer_names(const HbaField &field, const std::string &file, std::vector<AuthName> &names, int depth = 0) {
    for (const HbaToken &token : field) {
        if (token.is("samerole") || token.is("samegroup") || (!token.quoted && token.text.starts_with('+'))) {
            return false;
        }
        if (!token.quoted && token.text.starts_with('@')) {
            const std::string path = std::filesystem::path(file).parent_path() / token.text.substr(1);
            const AuthFiles::Text listed = AuthFilesOnDisk().read(path);
            bool is_valid = listed.error.empty() && depth < 10;
            for (std::string_view rest = listed.text; is_valid && !rest.empty();) {
                const std::vector<HbaField> lists = pgbouncer_fields(take_until(rest, '\n'));
                is_valid =
                    !lists.empty() && !lists[0].empty() && read_pgbouncer_names(lists[0], path, names, depth + 1);
            }
            if (!is_valid) {
                return false;
            }
            continue;
        }
        names.push_back(token.is("all")           ? AuthName{.kind = AuthName::Kind::all}
                        : token.is("sameuser")    ? AuthName{.kind = AuthName::Kind::sameuser}
                        : token.is("replication") ? AuthName{.kind = AuthName::Kind::replication}
                                                  : AuthName{.text = token.text});
    }
    return true;
}

// Reads "all", "address/bits" or "address mask", and moves `at` behind it.
Status read_pgbouncer_address(const AuthRecord &record, size_t &at, HbaRule &rule) {
    std::string_view bits = word_at(record, at++);
    if (bits == "all") {
        return Ok{};
    }
    const bool has_bits = bits.contains('/');
    const std::string_view text = take_until(bits, '/');
    const auto base = PeerAddress::from_text(text);
    std::optional<PeerAddress> mask = has_bits ? std::nullopt : PeerAddress::from_text(word_at(record, at++));
    if (const auto count = parse_number<int>(bits); base && count && *count >= 0 && *count <= base->width()) {
        mask = prefix_mask(base->family, *count);
    }
    if (!base || !mask || mask->family != base->family ||
        (base->family == PeerAddress::Family::ipv4 && text.contains(':'))) {
        return Error{"expected an IP address with a mask, or \"all\""};
    }
    if (!std::ranges::equal(base->bytes, mask->bytes, [](auto byte, auto allowed) { return (byte & ~allowed) == 0; })) {
        return Error{"the address has bits set outside its mask"}; // such a rule never matches in pgbouncer
    }
    rule.peers = HbaRule::Peers::ranges;
    rule.ranges = {{*base, *mask}};
    return Ok{};
}

Result<HbaRule> parse_pgbouncer_rule(const AuthRecord &record, const IdentMaps &maps, FileProblems &problems) {
    static constexpr std::string_view kTypes[] = {"local", "host", "hostssl", "hostnossl"}; // as in HbaRule::Connection
    static constexpr HbaMethod kKnown[] = {HbaMethod::reject, HbaMethod::trust,         HbaMethod::password,
                                           HbaMethod::md5,    HbaMethod::scram_sha_256, HbaMethod::peer,
                                           HbaMethod::cert,   HbaMethod::ldap,          HbaMethod::pam};
    HbaRule rule{.file = record.file, .line = record.line, .text = without_secrets(record.text)};
    const auto *type = std::ranges::find(kTypes, word_at(record, 0));
    if (type == std::end(kTypes)) {
        return Error{"unsupported connection type"};
    }
    rule.connection = static_cast<HbaRule::Connection>(type - kTypes);
    if (!read_pgbouncer_names(record.fields[1], record.file, rule.databases) ||
        !read_pgbouncer_names(record.fields[2], record.file, rule.users)) {
        return Error{"role memberships are not supported, and each line of an @file must begin with a name"};
    }
    size_t at = 3;
    if (const Status read = *type == "local" ? Status(Ok{}) : read_pgbouncer_address(record, at, rule); !read) {
        return read.error();
    }
    const auto *method = std::ranges::find(kKnown, word_at(record, at++), [](HbaMethod one) { return to_string(one); });
    if (method == std::end(kKnown)) {
        return Error{"unsupported authentication method"};
    }
    rule.method = *method;
    rule.client_cert = *method == HbaMethod::cert ? HbaRule::ClientCert::verify_full : HbaRule::ClientCert::off;
    if (*method == HbaMethod::ldap) {
        if (const Status set = set_ldap_method(rule, std::span(record.fields).subspan(at)); !set) {
            problems.warnings.push_back(
                fmt::format("{}: {}; the rule rejects its clients", rule.location(), set.error().message));
        }
        return rule;
    }
    if (*method == HbaMethod::pam) {
        rule.external = std::make_shared<const ExternalRule>(PamRule{.service = "pgbouncer"});
    }
    if (word_at(record, at).starts_with("map=")) {
        rule.map = word_at(record, at++).substr(4);
        if (!maps.has(rule.map)) {
            return make_error("auth_ident_file has no map \"{}\"", rule.map);
        }
    }
    if (at != record.fields.size()) {
        return Error{"unsupported option"};
    }
    return rule;
}

} // namespace

std::optional<PasswordFile> PasswordFile::load(const Config &config, FileProblems &problems) {
    FileProblems ignored;
    const auto whole = config.pgbouncer_auth || config.pgbouncer_files
                           ? read_or_warn(config.pool_passwd, config.pgbouncer_files ? problems : ignored)
                           : std::nullopt;
    if (!config.pgbouncer_files && !(whole && is_userlist(whole->view()))) {
        return load(config.pool_passwd, problems);
    }
    if (!whole) {
        return std::nullopt;
    }
    PasswordFile file;
    std::string_view text = whole->view();
    for (int number = 1; !text.empty(); number++) {
        std::string_view line = trimmed(take_until(text, '\n'));
        if (line.empty() || line.starts_with(';')) {
            continue;
        }
        auto entry = parse_userlist_line(line);
        if (!entry) {
            take_until(line, '"');
            file.users_.erase(std::string(take_until(line, '"'))); // the line may be meant to replace this password
            problems.warnings.push_back(fmt::format(
                "{}:{}: broken auth file: expected \"user\" \"password\"; this line and all later lines are ignored",
                config.pool_passwd, number));
            break;
        }
        file.users_.erase(entry->user); // a user's last line counts
        if (auto secret = parse_secret(entry->secret.view())) {
            file.kinds_.count(file.users_.emplace(entry->user, std::move(*secret)).first->second);
        } else {
            file.without_secret_.insert(entry->user);
        }
    }
    return file;
}

void HbaRules::load_for_pgbouncer(const Config &config, FileProblems &problems) {
    *this = {}; // without a readable file, every client is refused
    for_each_record(config.pool_ident_file, problems, [this](const AuthRecord &record) -> Status {
        const std::vector<HbaField> &fields = record.fields;
        if (fields.size() != 3 || word_at(record, 0).empty() || fields[1].size() != 1 || fields[2].size() != 1) {
            return Error{"expected a map name, a system user name and a user name"};
        }
        const HbaToken &role = fields[2][0];
        maps_.add(fields[0][0].text, fields[1][0].text,
                  {.kind = role.is("all") ? AuthName::Kind::all : AuthName::Kind::literal, .text = role.text});
        return Ok{};
    });
    for_each_record(config.pool_hba_file, problems, [&](const AuthRecord &record) -> Status {
        auto rule = record.fields.size() > 3 ? parse_pgbouncer_rule(record, maps_, problems) : Error{"too few fields"};
        if (!rule) {
            return rule.error();
        }
        rules_.push_back(std::move(*rule));
        return Ok{};
    });
}

} // namespace pgbalancer
