// pool_table.h: the pools of one worker, and which of them serves a database name. It opens and closes no connection.
//
// A Pool always leads to the same database. If its entry gets another host or database, the Pool is *replaced*: its
// connections are closed as they become free, and each session joins a new Pool when it next needs a connection.
#pragma once

#include "child/pool/pool_state.h"

#include <functional>
#include <map>
#include <tuple>

namespace pgbalancer {

class PoolTable {
  public:
    explicit PoolTable(Worker &worker) : worker_(worker) {}

    auto begin() const { return pools_.begin(); }
    auto end() const { return pools_.end(); }
    const auto &databases() const { return databases_; }

    // `name` is the database name that the client gave. Without `sessions`, the configuration decides.
    Pool &find_or_make(const std::string &name, const std::string &user, std::optional<SessionTarget> sessions = {});
    // Configures all pools, and marks those that are replaced.
    void apply_configuration();
    void forget_unused(const std::function<bool(Pool &)> &must_stay);

    // -- min_pool_size.
    bool keeps_minimum(const Pool &pool) const;
    void make_minimum_pools(Places &places);

  private:
    // The name, the server user, 0 or the serial number of a replaced pool, and the target of the sessions.
    using PoolKey = std::tuple<std::string, std::string, uint64_t, SessionTarget>;

    Worker &worker_;
    std::map<PoolKey, std::unique_ptr<Pool>> pools_;
    std::map<std::string, std::unique_ptr<Database>> databases_;
    uint32_t last_database_ = 0;
    uint64_t replaced_pools_ = 0;
    std::vector<std::pair<std::string, std::string>> minimum_entries_; // name and forced user
    size_t next_minimum_ = 0;
};

} // namespace pgbalancer
