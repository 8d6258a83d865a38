// given_login.h: the login that the user gives `pgbalancer init`: a connection string, completed as psql would complete
// it from PG… variables, ~/.pgpass and a service file.
#pragma once

#include "common/auth_crypto.h"
#include "common/result.h"
#include "pgclient/connection.h"

#include <functional>
#include <string>
#include <vector>

namespace pgbalancer {

class GivenLogin {
  public:
    // Prompts for the password of that user. Returns an error if prompting is not possible.
    using AskPassword = std::function<Result<SecretText>(const std::string &user)>;

    GivenLogin(std::string conninfo, AskPassword ask_password);

    // Checks the syntax of the connection string.
    Status check() const;

    // The servers that the login names. An empty host is libpq's default, a socket on this machine.
    const std::vector<ServerAddress> &servers() const { return servers_; }
    // The TLS options in the connection string itself, not from the environment: sslmode, sslrootcert and others.
    const std::vector<ConninfoOption> &tls() const { return tls_; }

    // Logs in, and prompts for a password if needed. An error has the SQLSTATE if the server sent one.
    Result<ServerLink> open(const ServerAddress &server);
    // Like open(), but never prompts for a password. Used for servers that the user has not named.
    Result<ServerLink> open_unasked(const ServerAddress &server);

  private:
    LoginAttempt attempt(const ServerAddress &server, const std::string &database) const;
    Result<ServerLink> finish(const ServerAddress &server, LoginAttempt tried);

    std::string conninfo_;
    AskPassword ask_password_;
    std::vector<ServerAddress> servers_;
    std::vector<ConninfoOption> tls_;
    std::string user_; // empty means libpq's default
    std::string own_database_;
    SecretText password_;
};

} // namespace pgbalancer
