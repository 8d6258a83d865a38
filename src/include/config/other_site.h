// other_site.h: the parameter standby_cluster, which names the servers of the site that has the primary.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// In a standby cluster every node is a standby. One of them, the standby leader, streams from the other site.
inline bool is_standby_cluster(const Config &config) { return !config.standby_cluster.empty(); }

struct SiteServer {
    std::string host;
    uint16_t port = 5432;
    bool operator==(const SiteServer &) const = default;
};

// Returns the servers in 'db1,db2:5433,[fd00::3]:5432'. An error says what is wrong with the text.
Result<std::vector<SiteServer>> parse_site_servers(std::string_view text);

// Returns the servers of standby_cluster, which loading the configuration has checked.
std::vector<SiteServer> other_site(const Config &config);

} // namespace pgbalancer
