// details_question.h: the query for the server details that monitoring shows, and the parser of its result.
#pragma once

#include "shm/node_layout.h"

#include <libpq-fe.h>

namespace pgbalancer {

// This query needs only CONNECT. Members of pg_monitor see more about the server's WAL receivers.
extern const char *const kDetailsQuestion;

// Parses the result, whose status must be PGRES_TUPLES_OK. Returns empty details if the result is malformed.
NodeDetails read_details_answer(const PGresult &answer);

} // namespace pgbalancer
