// condition_table.h: the rows of the table of conditions (cluster/conditions.h), and what a row may look at.
#pragma once

#include "cluster/conditions.h"

#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// One node of a cluster, as a row judges it.
class Subject {
  public:
    Subject(const AskedCluster &asked, int index) : cluster(asked), node(index) {}

    const AskedCluster &cluster;
    const int node;

    const BackendConfig &backend() const { return cluster.config.backends[static_cast<size_t>(node)]; }
    bool has_answer(std::string_view condition) const { return asked().answers.contains(condition); }
    // Empty if there is none.
    std::string_view answer(std::string_view condition) const;
    // It is present, and had this role when it answered, too.
    bool is_standby() const;
    bool is_primary() const;
    // The primary or the lost one, with its last answers. Without one: a subject that has no answers.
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
    bool costly = false; // health asks it every five minutes, a failover not at all
    unsigned hinders = 0;
    bool warning = false;
    // The message; empty if the condition holds or is not known. Null if the answer only serves other rows.
    std::string (*problem)(const Subject &) = nullptr;
    std::string_view hint = {}; // empty: the message may end with a tab and its own hint
};

std::span<const Condition> condition_table();

} // namespace pgbalancer
