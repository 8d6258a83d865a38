// routing_need.h: what a statement requires of a node, from its Classification, the catalog facts and the lists in the
// configuration.
//
// The worker owns a RoutingRules, and builds it from the Config at startup and at each reload. need_of() runs for every
// routed statement, and usually costs one lookup in the CachedStatement. Only primary_routing_query_pattern_list, if
// set, is matched against the text each time. Otherwise pure; nothing blocks.
#pragma once

#include "child/routing/router.h"
#include "child/state/parameter_set.h"
#include "common/text.h"
#include "config/config.h"
#include "sql/catalog_facts.h"
#include "sql/statement_cache.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Returns the need from the text and catalog facts, without the configured lists. `effects` comes from
// CachedStatement::effects(), and `known` from CachedStatement::is_known().
[[nodiscard]] RoutingNeed routing_need(const Classification &what, uint32_t effects, bool known);
// Returns the kind of transaction that this BEGIN starts in a session with the default level `isolation`.
[[nodiscard]] DeferredKind deferred_kind_of(const Classification &begin, DefaultIsolation isolation);

// Whether the setting means the same when each read has a transaction of its own on a standby.
bool is_repeatable_setting(std::string_view name);
// Makes a statement with Classification::only_sets_locally need the primary, unless its settings are repeatable.
// `bound` is as for set_config_calls().
void check_local_settings(RoutingNeed &need, const Classification &what, std::string_view text, std::string_view bound);

// Whether a statement that a standby may run can hold or leave something until COMMIT if the primary runs it; see
// README.md. A standby refuses a write or a row lock, but the primary does not. The function lists prove nothing here.
inline bool may_outlast_read(const RoutingNeed &need, CachedStatement &statement, const CatalogFacts &facts) {
    return statement.tables(facts).read.unknown() ||
           (!need.sets_locally && (statement.effects(facts) & ~(kNow | kShowsSetting)) != 0);
}

// Sets the need's table_mark_us and table. A mark of the whole database, of all, or of DDL counts as
// unknown_change_key().
inline void add_table_marks(RoutingNeed &need, const StatementTables &tables, const CatalogFacts &facts,
                            const TableMarksShm &marks) {
    const TableSet &read = tables.read;
    need.table = facts.unknown_change_key();
    need.table_mark_us =
        std::max({marks.of_database(kAllDatabases),
                  marks.of_database(read.unknown() ? facts.any_change_key() : need.table), tables.defined_us});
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
    // `number` must differ for each RoutingRules of a worker. It identifies the rules behind a statement's cached need.
    RoutingRules(const Config &config, uint32_t number);

    // `text` is the SQL of the Query or Parse, without its NUL. `settings` are the session's, or null if unknown.
    // If the result has `sets_locally`, call check_local_settings() before the statement runs.
    [[nodiscard]] RoutingNeed need_of(CachedStatement &statement, const CatalogFacts &facts, std::string_view text,
                                      const ParameterSet *settings, LocalScope scope = LocalScope::none) const;
    // Records that a standby refused the statement. It goes to the primary until the catalog facts are read again.
    void mark_primary_only(CachedStatement &statement, const CatalogFacts &facts) const;

    const LoadBalancing &balancing() const { return how_; }

  private:
    RoutingNeed need_by_function_lists(const Classification &what, uint32_t effects, const CatalogFacts &facts) const;

    LoadBalancing how_;
    PatternList read_only_functions_;
    PatternList write_functions_;
    PatternList primary_queries_;
    uint32_t number_;
};

// Where the redirect preference lists send a session's reads.
//
// The worker builds this from its Config at startup and at each reload, and asks it once per session, at login. Pure;
// allocates.
class RedirectPreferences {
  public:
    explicit RedirectPreferences(const Config &config);

    // The app_name list has priority over the database list, and that over the user list. In each list, the first
    // pattern that matches the whole name wins. `app_name` is the value from the startup packet.
    [[nodiscard]] RedirectTarget target_for(std::string_view user, std::string_view database,
                                            std::string_view app_name) const;

  private:
    struct Entry {
        Pattern pattern;
        RedirectTarget target;
    };
    static std::vector<Entry> compiled(const std::vector<RedirectEntry> &list);
    static const RedirectTarget *find(const std::vector<Entry> &list, std::string_view name);

    std::vector<Entry> by_user_;
    std::vector<Entry> by_database_;
    std::vector<Entry> by_app_name_;
};

} // namespace pgbalancer
