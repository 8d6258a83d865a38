#include "cli/migration/password_list.h"

#include "common/auth_secret.h"
#include "common/userlist.h"
#include "common/words.h"

#include <algorithm>

namespace pgbalancer {

namespace {

bool is_aes(std::string_view secret) { return secret.starts_with("AES"); }

} // namespace

PasswordList PasswordList::parse(std::string_view text) {
    PasswordList list;
    const bool of_pgbouncer = is_userlist(text);
    while (!text.empty()) {
        const std::string_view line = trimmed(take_until(text, '\n'));
        if (of_pgbouncer) {
            if (auto entry = parse_userlist_line(line)) {
                list.add(std::move(entry->user), std::move(entry->secret));
            }
            continue;
        }
        const size_t colon = line.find(':');
        if (!line.starts_with('#') && colon != std::string_view::npos && colon > 0) {
            list.add(std::string(line.substr(0, colon)), SecretText(line.substr(colon + 1)));
        }
    }
    return list;
}

void PasswordList::add(std::string user, SecretText secret) {
    const auto known = std::ranges::find(users_, user, &User::name);
    if (known == users_.end()) {
        users_.push_back({.name = std::move(user), .secret = std::move(secret)});
    } else {
        known->secret = std::move(secret);
    }
}

const SecretText *PasswordList::find(std::string_view user) const {
    const auto found = std::ranges::find(users_, user, &User::name);
    return found == users_.end() ? nullptr : &found->secret;
}

std::optional<SecretText> PasswordList::password_of(std::string_view user) const {
    const SecretText *text = find(user);
    const auto secret = text == nullptr ? std::nullopt : std::optional(parse_secret(text->view()));
    if (!secret || !*secret || !std::holds_alternative<PlainSecret>(**secret)) {
        return std::nullopt;
    }
    return std::get<PlainSecret>(**secret).password;
}

std::string PasswordList::first_with_password() const {
    const auto found =
        std::ranges::find_if(users_, [this](const User &user) { return password_of(user.name).has_value(); });
    return found == users_.end() ? "" : found->name;
}

bool PasswordList::has_md5() const {
    return std::ranges::any_of(users_, [](const User &user) {
        const auto secret = parse_secret(user.secret.view());
        return secret && std::holds_alternative<Md5Secret>(*secret);
    });
}

std::vector<std::string> PasswordList::users_without_secret() const {
    std::vector<std::string> names;
    for (const User &user : users_) {
        if (user.secret.empty()) {
            names.push_back(user.name);
        }
    }
    return names;
}

std::vector<std::string> PasswordList::users_with_aes() const {
    std::vector<std::string> names;
    for (const User &user : users_) {
        if (is_aes(user.secret.view())) {
            names.push_back(user.name);
        }
    }
    return names;
}

SecretText PasswordList::text() const {
    SecretText text;
    for (const User &user : users_) {
        if (!user.secret.empty() && !is_aes(user.secret.view())) {
            text.append(user.name);
            text.append(":");
            text.append(user.secret.view());
            text.append("\n");
        }
    }
    return text;
}

} // namespace pgbalancer
