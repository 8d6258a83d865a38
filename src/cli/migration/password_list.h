// password_list.h: the users of a pool_passwd or a userlist.txt, with their secrets in pool_passwd's notation. Pure.
#pragma once

#include "common/auth_crypto.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class PasswordList {
  public:
    // Parses the text of either a pool_passwd or a userlist.txt.
    static PasswordList parse(std::string_view text);

    void add(std::string user, SecretText secret);
    // Returns the user's secret, which is empty if the user has none. Returns null if there is no such user.
    const SecretText *find(std::string_view user) const;
    // Returns the user's plain password, or nullopt if the list does not have it in plain form.
    std::optional<SecretText> password_of(std::string_view user) const;
    // Returns the first user whose plain password is known, or an empty string.
    std::string first_with_password() const;
    bool has_md5() const;
    std::vector<std::string> users_without_secret() const;
    // Returns the users whose secrets pgpool-II has encrypted with its AES key.
    std::vector<std::string> users_with_aes() const;

    // Returns the text of a pool_passwd. Omits users without a secret and users with an AES-encrypted one.
    SecretText text() const;

  private:
    struct User {
        std::string name;
        SecretText secret;
    };
    std::vector<User> users_;
};

} // namespace pgbalancer
