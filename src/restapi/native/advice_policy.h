// advice_policy.h: finds in the statements of the last minutes what an operator can improve. Pure.
#pragma once

#include "config/config.h"
#include "ipc/statement_report.h"

#include <cstdint>
#include <map>
#include <span>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

struct AdviceFacts {
    const Config &config;
    std::span<const StatementReport> statements;
    double standby_weight = 0;          // the standbys' share of the weights of the nodes that are up
    int max_connections = 0;            // the primary's; 0 = not known
    bool reads_sequence_values = false; // a client or a function may ask for them in a later transaction
    // Host and port of the standbys that lack hot_standby_feedback.
    std::vector<std::pair<std::string, uint16_t>> without_feedback = {};
    std::string stale_reads = {};                              // see stale_reads_reason() in pgclient/instances.h
    std::vector<int64_t> other_pools = {};                     // see pool_capacities() there
    std::string asynchronous_default = {};                     // see InstancesShm
    std::map<std::string, std::string> unrepeatable_code = {}; // by database; see CatalogSnapshot
};

// Empty texts do not apply.
struct Advice {
    std::string topic;
    std::string database = {};
    uint64_t gain = 0; // how many of the counted statements the change would have helped
    std::string finding = {};
    std::string statement = {}; // the one most concerned
    std::string change = {};
    std::string sql = {};
    std::string command = {}; // for a shell
    std::string effect = {};
    std::string risk = {};
};

// Returns the advice with the highest gain first, after any advice against stale reads.
std::vector<Advice> decide_advice(const AdviceFacts &facts);

} // namespace pgbalancer
