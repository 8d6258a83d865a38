// condition_table.h: the rows of the table of conditions (failover/conditions.h), and what a row may look at.
#pragma once

#include "failover/conditions.h"

#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// Subject is the node whose conditions are checked, with access to its answers and to the other nodes.
class Subject {
  public:
    Subject(const AskedCluster &asked, int index) : cluster(asked), node(index) {}

    const AskedCluster &cluster;
    const int node;

    const BackendConfig &backend() const { return cluster.config.backends[static_cast<size_t>(node)]; }
    bool has_answer(std::string_view condition) const { return asked().answers.contains(condition); }
    // Returns the server's answer for the condition, or an empty text if there is no answer.
    std::string_view answer(std::string_view condition) const;
    // These return true if the node is present, has this role, and did not report the other role in its answers.
    bool is_standby() const;
    bool is_primary() const;
    // Returns the current or the lost primary, with its last answers. If no primary is known, the result has no
    // answers.
    Subject primary() const { return {cluster, cluster.primary}; }
    // The other nodes that are present as standbys.
    std::vector<Subject> other_standbys() const;

  private:
    const AskedNode &asked() const;
};

struct Condition {
    std::string_view name = {};
    // An SQL expression, valid on every supported version; empty if the row judges other answers. The search path is
    // pg_catalog, and `configured.directory` is backend_data_directoryN. An error here loses all answers of the server.
    std::string_view question = {};
    bool needs_superuser = false;
    bool costly = false; // if true, the health process asks only every five minutes, and a failover never asks
    unsigned hinders = 0;
    bool warning = false;
    // Returns the problem's message, or an empty text if there is no problem or the answers do not show one. Null if
    // only other rows use this row's answer.
    std::string (*problem)(const Subject &) = nullptr;
    std::string_view hint = {}; // if empty, the message may end with a tab and its own hint
};

std::span<const Condition> condition_table();

} // namespace pgbalancer
