// blocking_login.h: blocking logins to a server, for command-line tools. Not for processes that run an event loop.
#pragma once

#include "config/config.h"
#include "pgclient/libpq_handles.h"
#include "pgclient/logins.h"

#include <chrono>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

struct LoginAttempt {
    LibpqConnection connection;
    std::string problem = {}; // libpq's error text, including the SQLSTATE (server_error.h); empty on success
    bool needs_password = false;
};

// Keywords of libpq with their values.
using LoginWords = std::vector<std::pair<std::string, std::string>>;
// Logs in as psql does, with a connection string and libpq's environment variables. `words` override both.
LoginAttempt log_in(const std::string &conninfo, const LoginWords &words, std::chrono::milliseconds patience);

// Logs in to `server` with the address, TLS settings and password that the pgbalancer service would use.
LoginAttempt log_in(const BackendConfig &server, const ServerLogin &login, std::chrono::milliseconds patience);

} // namespace pgbalancer
