// libpq_handles.h: owning pointers for libpq's objects, and the start of a non-blocking login.
#pragma once

#include <libpq-fe.h>
#include <memory>

namespace pgbalancer {

struct ReleaseLibpq {
    void operator()(PGconn *connection) const { PQfinish(connection); }
    void operator()(PGresult *answer) const { PQclear(answer); }
};
using LibpqConnection = std::unique_ptr<PGconn, ReleaseLibpq>;
using LibpqAnswer = std::unique_ptr<PGresult, ReleaseLibpq>;

// Calls PQconnectStartParams(), puts SQLSTATEs into error texts (server_error.h) and discards notices. Any failure,
// even out of memory, shows in PQstatus(). Otherwise the caller must watch the socket for EV_WRITE.
inline LibpqConnection begin_login(const char *const *keywords, const char *const *values) {
    LibpqConnection connection(PQconnectStartParams(keywords, values, 0));
    PQsetErrorVerbosity(connection.get(), PQERRORS_VERBOSE);
    PQsetNoticeProcessor(
        connection.get(), [](void *, const char *) {}, nullptr);
    return connection;
}

} // namespace pgbalancer
