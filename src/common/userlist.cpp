#include "common/userlist.h"

#include "common/auth_secret.h"
#include "common/words.h"

namespace pgbalancer {

namespace {

// Removes a double-quoted text from the start of `line`, and returns it without the quotes.
std::optional<SecretText> take_quoted(std::string_view &line) {
    if (!line.starts_with('"')) {
        return std::nullopt;
    }
    line.remove_prefix(1);
    SecretText text;
    for (;;) {
        const size_t quote = line.find('"');
        if (quote == std::string_view::npos) {
            return std::nullopt;
        }
        const bool doubled = line.substr(quote + 1).starts_with('"');
        text.append(line.substr(0, quote + (doubled ? 1 : 0)));
        line.remove_prefix(quote + (doubled ? 2 : 1));
        if (!doubled) {
            return text;
        }
    }
}

bool is_hash(std::string_view secret) {
    const auto read = parse_secret(secret);
    return !secret.starts_with("TEXT") && read && !std::holds_alternative<PlainSecret>(*read);
}

} // namespace

std::optional<UserlistEntry> parse_userlist_line(std::string_view line) {
    line = trimmed(line);
    const auto user = take_quoted(line);
    if (!user || line.empty() || !is_space(line.front())) {
        return std::nullopt;
    }
    line = trimmed(line);
    auto secret = take_quoted(line);
    if (!secret) {
        return std::nullopt;
    }
    if (!secret->empty() && !is_hash(secret->view())) {
        SecretText plain("TEXT");
        plain.append(secret->view());
        secret = std::move(plain);
    }
    return UserlistEntry{.user = std::string(user->view()), .secret = std::move(*secret)};
}

bool is_userlist_comment(std::string_view line) {
    line = trimmed(line);
    return line.empty() || line.starts_with(';') || line.starts_with('#');
}

bool is_userlist(std::string_view text) {
    while (!text.empty()) {
        const std::string_view line = take_until(text, '\n');
        if (!is_userlist_comment(line)) {
            return parse_userlist_line(line).has_value();
        }
    }
    return false;
}

} // namespace pgbalancer
