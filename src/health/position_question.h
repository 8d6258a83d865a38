// position_question.h: the query for a server's WAL position, and the parser of its result.
#pragma once

#include "health/position_sample.h"

#include <libpq-fe.h>
#include <optional>

namespace pgbalancer {

// One query serves primaries and standbys. It needs only CONNECT, but only members of pg_monitor see a standby's
// received timeline and the details in pg_stat_replication.
// Planning the query costs several times as much as running it, so it is prepared once per connection.
extern const char *const kPreparePositionQuestion;
inline constexpr const char *kPositionQuestion = "EXECUTE pgbalancer_positions";

// Parses a PGRES_TUPLES_OK result into all fields except asked_us. Returns nullopt if the result is malformed.
std::optional<PositionSample> read_position_answer(const PGresult &answer);

} // namespace pgbalancer
