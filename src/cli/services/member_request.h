// member_request.h: what one member asks of another member's service.
//
// A connection carries one request, in the format of common/peer_messages.h. The answers are those of the server
// service (server_request.h): lines of output, and then an exit code. The functions block.
#pragma once

#include "cli/services/member_connection.h"
#include "cli/services/server_request.h"

#include <functional>
#include <string>
#include <string_view>

namespace pgbalancer {

// The kinds of request.
inline constexpr std::string_view kServerRequestKind = "server"; // encloses the text of a ServerRequest
inline constexpr std::string_view kPingRequestKind = "ping";     // only tests the connection
inline constexpr std::string_view kLeaveRequestKind = "leave";   // the answering member leaves the site
inline constexpr std::string_view kRemoveRequestKind = "remove"; // the caller wants to be removed; field only_plan

// The beginning of a line in which the service says why it has failed.
inline constexpr std::string_view kMemberErrorPrefix = "pgbalancer: ";

inline constexpr size_t kMaxMemberRequestBytes = 2 * kMaxServerMessageBytes;

using LinePrinter = std::function<void(std::string_view line)>;

// Sends a request, passes on the lines of the answer as they arrive, and returns its exit code. An error means that the
// result is not known.
Result<int> ask_member(MemberConnection &connection, std::string_view request, const LinePrinter &print);

// Returns the node on the member's machine (backend_memberN), or null if that machine has no server.
const BackendConfig *node_of_member(const Config &config, int member);

// While this file exists, the machine is removed from its site: pgbalancer.service does not start, and the member
// service acts on no server.
inline std::string removed_marker_path(const std::string &work_dir) { return work_dir + "/removed"; }
bool is_removed_machine(const Config &config);

} // namespace pgbalancer
