// standing.h: queries for a server's role, timeline and WAL positions, by which a failover chooses the new primary.
#pragma once

#include "shm/layout.h"

#include <optional>
#include <span>
#include <string>

namespace pgbalancer {

// This query needs a superuser, or a user who may list the server's WAL files. It also tests the right to promote.
extern const char *const kStandingQuestion;

// Parses the single result row of kStandingQuestion. Returns nullopt if the row is malformed.
std::optional<ServerStanding> read_standing(std::span<const std::string> row);

// The query for a primary's timeline history. The user must be allowed to read the server's files.
extern const char *const kTimelinesQuestion;
// Parses one result row of kTimelinesQuestion, given as the text of each column.
TimelineEnd read_timeline_end(std::span<const std::string> row);

} // namespace pgbalancer
