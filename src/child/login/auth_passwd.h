// auth_passwd.h: pool_passwd, the users who may log in and their secrets.
//
// Each line is `user:secret` (see auth_secret.h), and the user name ends at the first colon. Empty lines and lines that
// begin with '#' are skipped. pgbouncer's userlist.txt format is accepted too (see userlist.h). A PasswordFile is
// immutable. A reload creates a new one, but keeps the old one if there are errors, so that a typo locks no user out.
// Runs in the worker; load() blocks on the disk, find() does not.
#pragma once

#include "child/login/auth_file.h"
#include "common/auth_secret.h"

#include <cstddef>
#include <functional>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <variant>

namespace pgbalancer {

// Counts the secrets by kind. The login of an unknown user imitates one of these kinds.
struct SecretKinds {
    size_t verifiers = 0; // SCRAM verifiers
    size_t others = 0;
    void count(const Secret &secret) { (std::holds_alternative<ScramVerifier>(secret) ? verifiers : others)++; }
};

class PasswordFile {
  public:
    // Creates a file without entries.
    PasswordFile() = default;

    // Returns nullopt if there is any error; `problems` receives all of them. Group or world access causes a warning.
    static std::optional<PasswordFile> load(const std::string &path, FileProblems &problems);
    // `name` is the path shown in messages.
    static std::optional<PasswordFile> parse(std::string_view text, std::string_view name, FileProblems &problems);

    // Returns null if the user has no entry. The secret lives as long as this object; copy it to keep it past a reload.
    const Secret *find(std::string_view user) const;
    // Returns null if the user has no entry, or the entry is not a SCRAM verifier.
    const ScramVerifier *find_verifier(std::string_view user) const;

    size_t size() const { return users_.size(); }
    const SecretKinds &kinds() const { return kinds_; }
    auto begin() const { return users_.begin(); }
    auto end() const { return users_.end(); }

  private:
    struct Hash {
        using is_transparent = void;
        size_t operator()(std::string_view text) const { return std::hash<std::string_view>{}(text); }
    };
    std::unordered_map<std::string, Secret, Hash, std::equal_to<>> users_;
    SecretKinds kinds_;
};

} // namespace pgbalancer
