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

bool discovers_by_dns(const Config &config);

// Returns the message that explains why pgbalancer changes no server while backend_discovery is set.
std::string managed_elsewhere(const Config &config);

// Returns the URLs in 'patroni:http://db1:8008,https://db2:8008', without trailing slashes. An error says what is wrong
// with the text.
Result<std::vector<std::string>> discovery_urls(std::string_view text);

// One NAME[:PORT] in backend_discovery = 'dns:…'. Each address of NAME becomes a cluster member, with NAME as its
// `host` and "dns:ADDRESS/PORT" as its name.
struct DiscoveryName {
    std::string host;
    uint16_t port = 5432;
    bool operator==(const DiscoveryName &) const = default;

    DiscoveredNode member_at(std::string_view address) const;
    bool supplied(const DiscoveredNode &member) const { return member.host == host && member.port == port; }
};

// The most members that all names together supply.
inline constexpr size_t kMaxDnsMembers = 32;

// Returns the names in 'dns:db.example.com,ro.example.com:5433'. An error says what is wrong with the text.
Result<std::vector<DiscoveryName>> discovery_names(std::string_view text);

// Returns the host to connect to: the address of a member from DNS, otherwise `member.host`.
std::string server_of(const DiscoveredNode &member);

// Removes the members that the value of backend_discovery cannot have supplied, because the value has changed since.
void drop_foreign_members(std::vector<DiscoveredNode> &members, std::string_view backend_discovery);

// Returns true if both lists have the same names at the same hosts, apart from members that are gone.
bool are_same_members(std::span<const DiscoveredNode> some, std::span<const DiscoveredNode> others);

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

// Like update_members(), for the complete list from DNS. At most `room` members are added. An address seldom returns,
// so a member that is gone keeps its number only until the next update. A new node must not take that number at once:
// it would count as the last primary at a new address.
std::vector<DiscoveredNode> update_dns_members(std::vector<DiscoveredNode> known,
                                               std::span<const DiscoveredNode> listed, size_t room);

// Gives each member a node number. `configured` holds the configured nodes: a member with the name or the address of
// such a node gets that node's number. Any other member keeps its number, or gets a number that is not configured.
void number_members(std::vector<DiscoveredNode> &members, std::span<const BackendConfig> configured);

} // namespace pgbalancer
