#include "child/login/auth_passwd.h"

#include "common/pgpass.h"
#include "common/typed_text.h"
#include "common/userlist.h"
#include "common/words.h"

#include <sys/stat.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr const char *kLikePgpass =
    "this looks like a line of .pgpass (host:port:database:user:password), but pool_passwd takes user:password";

// Takes the next line, without its line end.
std::string_view take_line(std::string_view &rest) {
    const size_t end = rest.find('\n');
    std::string_view line = rest.substr(0, end);
    rest.remove_prefix(end == std::string_view::npos ? rest.size() : end + 1);
    if (line.ends_with('\r')) {
        line.remove_suffix(1);
    }
    return line;
}

struct PasswordEntry {
    std::string user;
    std::optional<Secret> secret; // unset if the user has no password
    std::string doubt = {};       // a warning if the line is probably a mistake
};

Error wrong_line(std::string text) { return {.message = std::move(text)}; }

bool says_nothing(std::string_view line) {
    const std::string_view text = without_outer_blanks(line);
    return text.empty() || text.front() == '#';
}

// Returns a warning if the line is valid but probably a mistake. All text after the colon counts as the password.
std::string doubt_about(std::string_view user, std::string_view secret) {
    if (!is_utf8(user) || !is_utf8(secret)) {
        return "this line is not valid UTF-8; save the file as UTF-8";
    }
    if (without_outer_blanks(user) != user) {
        return "the user name begins or ends with a space, which counts as part of the name";
    }
    if (without_outer_blanks(secret) != secret) {
        return "the password begins or ends with a space, which counts as part of the password";
    }
    if (secret.find(" #") != std::string_view::npos) {
        return "the text after # counts as part of the password; put comments on separate lines";
    }
    const bool has_other_case = same_word(secret.substr(0, 4), "TEXT") && !secret.starts_with("TEXT");
    return has_other_case ? "\"" + std::string(secret.substr(0, 4)) +
                                "\" counts as part of the password; write the prefix TEXT in capitals"
                          : "";
}

Result<PasswordEntry> read_line(std::string_view line) {
    const size_t colon = line.find(':');
    if (colon == std::string_view::npos || colon == 0 || line.find('\0') != std::string_view::npos) {
        return wrong_line("expected user:secret");
    }
    const std::string_view user = line.substr(0, colon);
    const std::string_view text = line.substr(colon + 1);
    // Spaces around a hash are ignored. Spaces around a clear-text password are part of the password.
    Result<Secret> secret = parse_secret(without_outer_blanks(text));
    const bool is_plain = secret && std::holds_alternative<PlainSecret>(*secret);
    if (is_plain) {
        secret = parse_secret(text);
    }
    if (!secret) {
        return wrong_line("user \"" + std::string(user) + "\": " + secret.error().message);
    }
    const std::string doubt = is_pgpass_line(line) ? kLikePgpass : doubt_about(user, is_plain ? text : "");
    return PasswordEntry{.user = std::string(user), .secret = std::move(*secret), .doubt = doubt};
}

Result<PasswordEntry> read_userlist_line(std::string_view line) {
    auto entry = parse_userlist_line(line);
    if (!entry) {
        return wrong_line("expected \"user\" \"secret\", as in the other lines");
    }
    if (entry->secret.empty()) {
        return PasswordEntry{.user = std::move(entry->user),
                             .secret = {},
                             .doubt = "the password is empty, so this user cannot log in with a password"};
    }
    Result<Secret> secret = parse_secret(entry->secret.view());
    return secret ? Result(PasswordEntry{.user = std::move(entry->user), .secret = std::move(*secret)})
                  : wrong_line("user \"" + entry->user + "\": " + secret.error().message);
}

} // namespace

std::optional<PasswordFile> PasswordFile::load(const std::string &path, FileProblems &problems) {
    unsigned mode = 0;
    const auto text = read_auth_file(path, mode, problems);
    if (!text) {
        return std::nullopt;
    }
    if ((mode & (S_IRWXG | S_IRWXO)) != 0) {
        problems.warnings.push_back(path + ": password file has group or world access; set its mode to 0600");
    }
    return parse(text->view(), path, problems);
}

std::optional<PasswordFile> PasswordFile::parse(std::string_view text, std::string_view name, FileProblems &problems) {
    PasswordFile file;
    std::unordered_map<std::string, int> first_line;
    const bool of_pgbouncer = is_userlist(text);
    bool bad = false;
    for (int number = 1; !text.empty(); number++) {
        const std::string place = std::string(name) + ":" + std::to_string(number) + ": ";
        const std::string_view line = take_line(text);
        if (of_pgbouncer ? is_userlist_comment(line) : says_nothing(line)) {
            continue;
        }
        auto entry = of_pgbouncer ? read_userlist_line(line) : read_line(line);
        if (entry && !first_line.emplace(entry->user, number).second) {
            entry = wrong_line("user \"" + entry->user + "\" is already listed on line " +
                               std::to_string(first_line[entry->user]));
        }
        if (!entry) {
            problems.errors.push_back(place + entry.error().message);
            bad = true;
            continue;
        }
        if (!entry->doubt.empty()) {
            problems.warnings.push_back(place + "user \"" + entry->user + "\": " + entry->doubt);
        }
        if (entry->secret) {
            file.kinds_.count(*entry->secret);
            file.users_.emplace(std::move(entry->user), std::move(*entry->secret));
        }
    }
    if (bad) {
        return std::nullopt;
    }
    return file;
}

const Secret *PasswordFile::find(std::string_view user) const {
    const auto found = users_.find(user);
    return found == users_.end() ? nullptr : &found->second;
}

const ScramVerifier *PasswordFile::find_verifier(std::string_view user) const {
    const Secret *secret = find(user);
    return secret == nullptr ? nullptr : std::get_if<ScramVerifier>(secret);
}

} // namespace pgbalancer
