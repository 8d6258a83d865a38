// pgbouncer_files.cpp: auth_file, auth_hba_file and auth_ident_file, read as pgbouncer reads them.
//
// pgbouncer skips the lines that it does not understand, and knows less than PostgreSQL: no patterns, roles, host names
// or includes. The same lines are skipped here, with a warning. Otherwise a line could admit a client that pgbouncer
// refuses.
#include "child/login/hba.h"
#include "child/login/passwords.h"
#include "common/text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Takes the next text in double quotes, and all that precedes it. A doubled quote stands for one.
std::optional<SecretText> take_next_quoted(std::string_view &line) {
    SecretText text;
    for (size_t begin = line.find('"'); begin != std::string_view::npos; begin = 0) {
        const size_t end = line.find('"', begin + 1);
        if (end == std::string_view::npos) {
            break;
        }
        text.append(line.substr(begin + 1, end - begin - 1));
        line.remove_prefix(end + 1);
        if (!line.starts_with('"')) {
            return text;
        }
        text.append("\"");
    }
    return std::nullopt;
}

// A text is a clear-text password unless it is a valid hash.
Secret secret_in_auth_file(const SecretText &text) {
    const Result<Secret> parsed = parse_secret(text.view());
    return parsed && !std::holds_alternative<PlainSecret>(*parsed) ? *parsed : Secret(PlainSecret{text});
}

std::optional<SecretText> read_or_warn(const std::string &path, FileProblems &problems) {
    unsigned mode = 0;
    FileProblems own;
    auto text = read_auth_file(path, mode, own);
    problems.warnings.insert(problems.warnings.end(), own.errors.begin(), own.errors.end());
    return text;
}

// Removes the blanks before commas: for pgbouncer, "a ,b" is one list.
std::string with_joined_lists(std::string_view line) {
    std::string out;
    bool quoted = false;
    for (const char c : line) {
        quoted = quoted != (c == '"');
        while (c == ',' && !quoted && !out.empty() && (out.back() == ' ' || out.back() == '\t')) {
            out.pop_back();
        }
        out += c;
    }
    return out;
}

// Calls `take` for each line that has fields. A line for which it returns an error is skipped.
template <class Take> void for_each_record(const std::string &path, FileProblems &problems, Take take) {
    const auto file = path.empty() ? std::nullopt : read_or_warn(path, problems);
    std::string_view text = file ? file->view() : std::string_view();
    AuthFilesOnDisk files;
    for (int number = 1; !text.empty(); number++) {
        const std::string line = with_joined_lists(take_until(text, '\n'));
        const std::vector<HbaField> fields = split_hba_line(line).fields;
        if (fields.empty()) {
            continue;
        }
        Status taken = Error{"unsupported syntax"};
        // read_auth_records() adds the names of @files. It would also follow an include line, which has two fields.
        if (fields.size() > 2 && !fields.back().back().text.ends_with('\\')) {
            for (AuthRecord &record : read_auth_records(line, path, files)) {
                record.line = number;
                taken = record.error.empty() ? take(record) : Error{record.error};
            }
        }
        if (!taken) {
            problems.warnings.push_back(
                fmt::format("{}:{}: {}; the line is skipped", path, number, taken.error().message));
        }
    }
}

// Returns the field at `at` if it is one word without quotes, or else an empty text.
std::string_view word_at(const AuthRecord &record, size_t at) {
    const bool is_word = at < record.fields.size() && record.fields[at].size() == 1 && !record.fields[at][0].quoted;
    return is_word ? std::string_view(record.fields[at][0].text) : std::string_view();
}

// pgbouncer reads the keywords for databases among the users, too.
bool read_pgbouncer_names(const HbaField &field, std::vector<AuthName> &names) {
    for (const HbaToken &token : field) {
        if (token.is("samerole") || token.is("samegroup") || (!token.quoted && token.text.starts_with('+'))) {
            return false;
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
    const bool has_bits = bits.find('/') != std::string_view::npos;
    const std::string_view text = take_until(bits, '/');
    const auto base = PeerAddress::from_text(text);
    std::optional<PeerAddress> mask = has_bits ? std::nullopt : PeerAddress::from_text(word_at(record, at++));
    if (const auto count = parse_number<int>(bits); base && count && *count >= 0 && *count <= base->width()) {
        mask = prefix_mask(base->family, *count);
    }
    if (!base || !mask || mask->family != base->family ||
        (base->family == PeerAddress::Family::ipv4 && text.find(':') != std::string_view::npos)) {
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
                                           HbaMethod::cert,   HbaMethod::ldap};
    HbaRule rule{.file = record.file, .line = record.line, .text = without_secrets(record.text)};
    const auto *type = std::ranges::find(kTypes, word_at(record, 0));
    if (type == std::end(kTypes)) {
        return Error{"unsupported connection type"};
    }
    rule.connection = static_cast<HbaRule::Connection>(type - kTypes);
    if (!read_pgbouncer_names(record.fields[1], rule.databases) ||
        !read_pgbouncer_names(record.fields[2], rule.users)) {
        return Error{"role memberships are not supported"};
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
    const auto whole = config.pgbouncer_auth
                           ? read_or_warn(config.pool_passwd, config.as_pgbouncer ? problems : ignored)
                           : std::nullopt;
    if (!config.as_pgbouncer && !(whole && is_userlist(whole->view()))) {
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
        const auto name = line.starts_with('"') ? take_next_quoted(line) : std::nullopt;
        const auto password = name ? take_next_quoted(line) : std::nullopt;
        if (!password) {
            problems.warnings.push_back(fmt::format(
                "{}:{}: broken auth file: expected \"user\" \"password\"; this line and all later lines are ignored",
                config.pool_passwd, number));
            break;
        }
        const std::string user(name->view());
        file.users_.erase(user); // a user's last line counts
        if (password->empty()) {
            file.without_secret_.insert(user);
        } else {
            file.kinds_.count(file.users_.emplace(user, secret_in_auth_file(*password)).first->second);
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
