// server_error.h: what the error of a failed login says about the server. Pure.
//
// libpq gives no SQLSTATE for an error during connection, only its text; with PQERRORS_VERBOSE that text has the
// SQLSTATE in a place that no translation changes: "FATAL:  57P03: the database system is starting up".
#pragma once

#include "shm/layout.h"

#include <string>
#include <string_view>

namespace pgbalancer {

// Returns the five-character SQLSTATE in the message, or an empty text if the error did not come from a server.
std::string_view find_sqlstate(std::string_view libpq_message);

// Returns `failed` for an empty SQLSTATE, `starting` if the server is starting or stopping, and otherwise `alive`.
ProbeOutcome classify_refusal(std::string_view sqlstate);

// Returns true if the server, the database or the role has reached its connection limit (53300).
bool has_too_many_connections(std::string_view libpq_message);

// Returns the message as one line for display, without its LOCATION line and without raw control characters.
std::string tidy_message(std::string_view libpq_message);

} // namespace pgbalancer
