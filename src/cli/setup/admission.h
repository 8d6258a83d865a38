// admission.h: advice for an operator whose server refuses a login because of its pg_hba.conf.
#pragma once

#include "pgclient/conninfo.h"

#include <optional>
#include <string>

namespace pgbalancer {

// `reason` is the server's error message. Returns the pg_hba.conf line that admits all users from this machine and
// where to add it, or advice on a client certificate. Returns nullopt if the refusal has another cause, or if `server`
// is a Unix-domain socket.
std::optional<std::string> missing_admission(const ServerAddress &server, const std::string &reason);

} // namespace pgbalancer
