// authenticator.h: identifies a caller and its role by token, API key, or user name and password.
//
// Secrets are compared in constant time and never written anywhere. All wrong credentials get the same answer. Runs in
// the REST API process. configure() and load() access the disk; checking credentials does not.
#pragma once

#include "common/passwords.h"
#include "common/result.h"
#include "config/config.h"
#include "restapi/access/credentials.h"
#include "restapi/credential_file.h"
#include "restapi/http/http_message.h"

#include <map>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// User name and password from HTTP Basic authentication (RFC 7617).
struct BasicCredentials {
    std::string user;
    SecretText password;
};
// Returns nullopt if the request has no Basic credentials, or if they are malformed.
std::optional<BasicCredentials> basic_credentials(const HttpRequest &request);

struct NewApiKey {
    std::string key;
    std::string hash; // only this is stored
};
NewApiKey new_api_key();

class Authenticator {
  public:
    // Loads users and keys. Returns problems as "PATH:LINE: why"; a faulty file keeps its previous users or keys.
    std::vector<std::string> configure(const Config &config);
    // Loads one of the two files again.
    Status load(CredentialKind kind);

    // Identifies the caller by token or API key. Returns nullopt if the request has no valid one.
    std::optional<Caller> identify(const HttpRequest &request, int64_t now) const;

    struct Login {
        std::string token;
        Access access;
    };
    // Checks the password and issues a token. Takes some milliseconds of CPU time, whether or not the user exists.
    std::optional<Login> log_in(std::string_view user, std::string_view password, int64_t now) const;
    bool issues_tokens() const { return !secret_.empty(); }

    // As slow as log_in() until the password has been right once. After that the password is cached as a hash, made
    // with a random key of this process, until the users are reloaded.
    std::optional<Caller> check_password(const BasicCredentials &basic);
    bool is_cached(const BasicCredentials &basic) const;
    int64_t token_seconds() const { return token_seconds_; }

    const std::vector<Credential> &keys() const { return keys_; }
    std::vector<Credential> users() const; // without their secrets

  private:
    struct User {
        std::string name;
        Access access;
        ScramVerifier verifier;
    };
    static Result<std::vector<User>> load_users(const std::string &path);
    Result<std::vector<Credential>> load_keys() const;
    void set_users(std::vector<User> users);
    std::string password_fingerprint(const User &user) const;
    std::optional<Caller> find_key(std::string_view key) const;
    const User *verify_user(std::string_view name, std::string_view password) const;
    Key cache_hash(const BasicCredentials &basic) const;

    std::string secret_;
    int64_t token_seconds_ = 0;
    std::string users_file_;
    std::string keys_file_;
    std::vector<User> users_;
    std::vector<Credential> keys_;
    Key cache_key_;
    std::map<std::string, Key, std::less<>> password_cache_; // user name → keyed hash of the verified password
};

} // namespace pgbalancer
