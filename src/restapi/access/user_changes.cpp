// Changes to rest_api_users_file. Each change rereads the file first and keeps all other lines, including comments.
#include "restapi/access/authenticator.h"

#include "common/edited_file.h"
#include "common/scram_keys.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr size_t kMostUserBytes = 1 << 20;

bool is_last_administrator(const std::vector<Credential> &users, const Credential &user) {
    return user.access == Access::admin && std::ranges::count(users, Access::admin, &Credential::access) == 1;
}

} // namespace

std::vector<Credential> Authenticator::users() const {
    std::vector<Credential> users;
    for (const User &user : users_) {
        users.push_back({.name = user.name, .access = user.access, .secret = {}});
    }
    return users;
}

Result<Authenticator::UserChange> Authenticator::change_user(const std::string &name, const UserEdit &edit) {
    const auto file = read_edited_file(users_file_, kMostUserBytes);
    const auto present = file ? parse_credentials(file->text.view(), users_file_)
                              : Error{"cannot read \"" + users_file_ + "\": " + file.error().message};
    if (!present) {
        return present.error();
    }
    const auto found = std::ranges::find(*present, name, &Credential::name);
    std::string text(file->text.view());
    const UserChange outcome = edit(*present, found == present->end() ? nullptr : &*found, text);
    if (outcome != UserChange::done) {
        return outcome;
    }
    if (const Status written = replace_edited_file(users_file_, text); !written) {
        return Error{"cannot write \"" + users_file_ + "\": " + written.error().message};
    }
    auto users = load_users(users_file_);
    if (!users) {
        return users.error();
    }
    take_users(std::move(*users));
    return outcome;
}

Result<Authenticator::UserChange> Authenticator::add_user(const std::string &name, Access access,
                                                          std::string_view password) {
    return change_user(name, [&](const std::vector<Credential> &, const Credential *known, std::string &text) {
        if (known != nullptr) {
            return UserChange::known;
        }
        text = with_credential(
            text, {.name = name, .access = access, .secret = format_verifier(new_verifier(password)), .line = 0});
        return UserChange::done;
    });
}

Result<Authenticator::UserChange> Authenticator::change_password(const std::string &name, std::string_view password) {
    return change_user(name, [&](const std::vector<Credential> &, const Credential *known, std::string &text) {
        if (known == nullptr) {
            return UserChange::unknown;
        }
        Credential changed = *known;
        changed.secret = format_verifier(new_verifier(password));
        text = with_credential(text, changed);
        return UserChange::done;
    });
}

// Refuses to remove the last administrator, because only an administrator can create another one.
Result<Authenticator::UserChange> Authenticator::remove_user(const std::string &name) {
    return change_user(name, [&](const std::vector<Credential> &all, const Credential *known, std::string &text) {
        if (known == nullptr || is_last_administrator(all, *known)) {
            return known == nullptr ? UserChange::unknown : UserChange::last_administrator;
        }
        text = without_credential(text, name);
        return UserChange::done;
    });
}

} // namespace pgbalancer
