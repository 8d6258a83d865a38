// failure.h: the reason why a command failed, and the exit code that reports it to scripts. The codes are a stable
// interface, listed in doc/bctl.1.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <string>

namespace pgbalancer::bctl {

enum class ExitCode : uint8_t {
    done = 0,
    failed = 1,         // pgbalancer could not do it, or an operation has failed
    usage = 2,          // a wrong command line or bctl configuration, or a value that pgbalancer refuses
    no_answer = 3,      // no connection, a timeout, or a failed TLS verification
    not_allowed = 4,    // credentials are missing or insufficient
    not_found = 5,      // no such node, parameter, key
    conflict = 6,       // not possible in the present state
    not_understood = 7, // the response is not from pgbalancer, or not from a compatible one
    degraded = 8,       // bctl health: pgbalancer serves clients, but has a problem
    down = 9,           // bctl health: pgbalancer cannot serve clients
};

struct Failure {
    ExitCode code;
    std::string message; // human-readable
    bool needs_login = false;
};

inline Failure usage_failure(const std::string &message) { return {.code = ExitCode::usage, .message = message}; }

template <class T> using Attempt = Result<T, Failure>;

} // namespace pgbalancer::bctl
