// discovery.h: parses backend_discovery, which names the service that supplies the nodes. Also stores the nodes that
// this service reports (its members), and gives them node numbers. Pure.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The message that explains why pgbalancer changes no server while backend_discovery is set.
inline constexpr std::string_view kManagedByPatroni = "Patroni manages the primary and the standbys: use patronictl";

// Returns the URLs in 'patroni:http://db1:8008,https://db2:8008', without trailing slashes. An error says what is wrong
// with the text.
Result<std::vector<std::string>> discovery_urls(std::string_view text);

// Returns the path of the file that stores the nodes, so that they are known with the same numbers before the discovery
// source answers.
inline std::string members_path(const std::string &work_dir) { return work_dir + "/pgbalancer.members"; }

// Returns the name by which the discovery source knows a node: backend_application_nameN, or "serverN".
std::string name_of_node(const BackendConfig &backend);

// One line each: number, port, host name, name and tags, with tabs between them.
std::string members_text(std::span<const DiscoveredNode> members);
// Skips malformed lines.
std::vector<DiscoveredNode> parse_members(std::string_view text);

// Returns `known`, updated from an answer that lists `listed`. An unlisted node counts as gone only if the answer is
// `complete`. Its entry then stays with an empty host, so that the node gets the same number when it returns.
std::vector<DiscoveredNode> update_members(std::vector<DiscoveredNode> known, std::span<const DiscoveredNode> listed,
                                           bool complete);

// Gives each member a node number. `configured` holds the configured nodes: a member with the name or the address of
// such a node gets that node's number. Any other member keeps its number, or gets a number that is not configured.
void number_members(std::vector<DiscoveredNode> &members, std::span<const BackendConfig> configured);

} // namespace pgbalancer
