// init_report.h: what `pgbalancer init` tells the user, and the checks that only add to it. The checks block.
#pragma once

#include "cli/setup/cluster_search.h"
#include "cli/setup/config_files.h"
#include "config/config.h"

#include <fmt/format.h>
#include <string>
#include <utility>

namespace pgbalancer {

struct InitReport {
    std::string done;  // lines about what was found and done
    std::string to_do; // lines about what the operator still has to decide or fix

    void add_done(const char *title, const std::string &text) { done += fmt::format("{:<10} {}\n", title, text); }
    template <class... Args> void add_to_do(fmt::format_string<Args...> format, Args &&...args) {
        to_do += "  - " + fmt::format(format, std::forward<Args>(args)...) + "\n";
    }
};

// Tries each login that the new configuration needs, on each node.
void report_failed_logins(const InspectedCluster &cluster, const Config &config, InitReport &report);
// Reports the servers that were named, but were not added to the configuration because they did not answer.
void report_unreachable_servers(const InspectedCluster &cluster, const Config &config, InitReport &report);
// Reports what would keep the service from working, or clients from logging in.
void report_remaining_work(const InspectedCluster &cluster, const Config &config, const ServiceOwner &owner,
                           InitReport &report);

} // namespace pgbalancer
