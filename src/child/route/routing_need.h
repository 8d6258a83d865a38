// routing_need.h: what a statement asks of a node, from its Classification, the catalog's facts and the lists in the
// configuration.
//
// RoutingRules is made from a Config (again at each reload) and owned by the worker. need_of() is what the data path
// calls: it costs a look into the CachedStatement unless primary_routing_query_pattern_list is set, which is matched
// with the text itself. Pure otherwise; nothing blocks.
#pragma once

#include "child/route/router.h"
#include "child/state/parameter_set.h"
#include "config/config.h"
#include "sql/catalog_facts.h"
#include "sql/statement_cache.h"

#include <memory>
#include <string>
#include <string_view>

namespace pgbalancer {

// Without any list: what the text and the facts say. `effects` is CachedStatement::effects().
[[nodiscard]] RoutingNeed routing_need(const Classification &what, uint32_t effects, bool facts_loaded);
// The transaction that a BEGIN announces to a session with that default.
[[nodiscard]] Announced announced_by(const Classification &begin, DefaultIsolation isolation);
// Of a function-call message and of messages too large to be looked at: the primary.
[[nodiscard]] RoutingNeed unreadable_need();

// Sets the need's table_mark_us and table. A mark of the whole database, or of all, counts as unknown_change_key().
inline void add_table_marks(RoutingNeed &need, const TableSet &read, const CatalogFacts &facts,
                            const TableMarksShm &marks) {
    const bool known = facts.loaded() && !read.unknown();
    need.table = facts.unknown_change_key();
    need.table_mark_us = std::max(marks.of(kAllDatabases), marks.of(known ? need.table : facts.any_change_key()));
    for (const TableKey key : read.keys()) {
        if (const int64_t mark_us = marks.of(key); mark_us > need.table_mark_us) {
            need.table_mark_us = mark_us;
            need.table = key;
        }
    }
}
// The route's reason as users see it, with the name of its table: "read your writes: orders".
[[nodiscard]] std::string describe_reason(const Route &route, const CatalogFacts &facts);

class RoutingRules {
  public:
    // `number`: another one for each that a worker makes, so that statements know whose needs they remember.
    RoutingRules(const Config &config, uint32_t number);
    ~RoutingRules();
    RoutingRules(RoutingRules &&) noexcept;
    RoutingRules &operator=(RoutingRules &&) noexcept;

    // `text`: the Query's or Parse's, without its terminating NUL. `settings`: the session's; null: not known.
    [[nodiscard]] RoutingNeed need_of(CachedStatement &statement, const CatalogFacts &facts, std::string_view text,
                                      const ParameterSet *settings) const;
    // A standby refused the statement: from now on it is the primary's, until the facts are read again.
    void refuse_standbys(CachedStatement &statement, const CatalogFacts &facts) const;

    const LoadBalancing &how() const { return how_; }

  private:
    struct Lists;

    LoadBalancing how_;
    std::unique_ptr<Lists> lists_;
    uint32_t number_;
};

} // namespace pgbalancer
