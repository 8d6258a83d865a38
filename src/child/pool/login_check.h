// login_check.h: whether one node still accepts the logins of one pool.
//
// PostgreSQL looks at pg_hba.conf, the password, LOGIN, CONNECT and connection limits only when a connection is opened.
// A new client that is served by pooled connections would escape all of that. So it is admitted only if the server has
// accepted a login of its pool in the last seconds. Every connection that the pool opens counts. If there was none, a
// *login check* opens a connection for this purpose alone and closes it again.
//
// A member of each Lane; Pools runs the checks (pool_login_checks.cpp). Times are Worker::now_ms().
#pragma once

#include "child/server/server_connection.h"

#include <cstdint>
#include <memory>
#include <string>

namespace pgbalancer {

// How long an accepted login admits new clients. SECURITY.md promises ten seconds.
inline constexpr int64_t kLoginHoldsMs = 8000;
// If the last result is older than this, a new client starts the next check. The client waits for that check only if
// the result is also older than kLoginHoldsMs.
inline constexpr int64_t kLoginRecheckMs = 5000;

struct LoginCheck {
    enum class Result : uint8_t {
        none,
        accepted,
        refused,
        full, // the server has no free connection, and the lane has no open one
    };
    enum class Stage : uint8_t {
        none,
        logs_in,
        // The server is full or does not answer the login, so the check reads the catalog over a pooled connection.
        awaits_connection,
        reads_catalog,
    };

    bool is_newer_than(int64_t ms) const { return result != Result::none && as_of_ms >= ms; }
    // The result of a login that began earlier than the last one is ignored.
    void note(Result found, int64_t login_began_ms) {
        if (login_began_ms >= as_of_ms) {
            result = found;
            as_of_ms = login_began_ms;
        }
    }

    Result result = Result::none;
    int64_t as_of_ms = 0; // when the login that gave `result` began
    std::string refusal;  // with Result::refused: body of the ErrorResponse

    // -- The check in progress, or the last one.
    Stage stage = Stage::none;
    bool bars_reads = false; // reads avoid this standby: a client was admitted without a recent result from it
    int64_t began_ms = 0;
    std::unique_ptr<ServerConnection> connection; // exists during Stage::logs_in
    std::string failure;                          // why the check's login failed: body of an ErrorResponse
};

} // namespace pgbalancer
