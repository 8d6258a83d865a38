// parameter_task.h: the process that changes or lists PostgreSQL's parameters, or reloads a server.
//
// A change is checked by the primary, then stored as server_parameters (config/server_parameters.h), and only then
// written with ALTER SYSTEM. *Rounds* repeat that last step, so a task may be interrupted after any step, and a server
// that was absent gets the values later. A reset stays stored until every server has it.
//
// The texts of requests and answers are JSON objects:
//   change_parameters  {"values": {NAME: TEXT or null}, "all_or_nothing": BOOLEAN}
//   ask_servers        {"name": NAME or ""}; with a node, the request reloads that server instead
//   the answer         {"refused": {NAME: WHY}, "parameters": [ROW]}; for a row, see ServerParameter in openapi.json
#pragma once

#include "failover/operation.h"
#include "ipc/control_channel.h"

#include <cstdint>
#include <optional>
#include <string>

namespace pgbalancer {

// The exit code of a task's process.
enum class ParameterRound : uint8_t {
    settled,
    failed,
    unfinished, // an entry must wait, so a later round has more to do
};

struct ParameterTask {
    std::optional<RequestBody> request = {}; // a round has none
    std::string text = {};
    std::optional<ParameterRound> previous = {}; // how the last round ended, if it ran under the same leader
};

// Runs the task, answers its request over the control channel, and blocks. `context.operation.old_primary` is the
// primary, or -1.
ParameterRound run_parameter_task(OperationContext context, const ParameterTask &task);

} // namespace pgbalancer
