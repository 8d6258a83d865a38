#include "child/routing/routing_need.h"

#include "child/state/statement_text.h"
#include "common/text.h"
#include "sql/classifier.h"

#include <algorithm>
#include <iterator>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

// A query with these effects is still a read; the effects only limit where it may run.
constexpr uint32_t kReadEffects = kNow | kNodeBound | kShowsSetting;
// A hint overrides these effects: its author knows the function, or wants that node's answer.
constexpr uint32_t kHintableEffects = kReadEffects | kVolatile | kOpaque | kRunsCode | kSignalsBackend;

// Returns the reason why a query with these effects must run on the primary.
RouteReason why_not(uint32_t effects, bool known, uint32_t effects_of_text) {
    if ((effects & kLocks) != 0) {
        return RouteReason::locks;
    }
    if (!known && (effects & ~kReadEffects) == 0 && (effects & ~effects_of_text & kNodeBound) != 0) {
        return RouteReason::facts_unknown;
    }
    if ((effects & ~uint32_t{kNow}) == kShowsSetting) {
        return RouteReason::not_shown;
    }
    if ((effects & (kPinTempObject | kNodeBound | kShowsSetting)) != 0 && (effects & (kVolatile | kOpaque)) == 0) {
        return RouteReason::node_bound;
    }
    if ((effects & (kSetsSetting | kResets | kPinSetting | kNamesPrepared)) != 0 ||
        (effects_of_text & kPinSession) != 0) {
        return RouteReason::session;
    }
    const uint32_t of_calls = kVolatile | kOpaque;
    if (!known && (effects_of_text & of_calls) == 0) {
        return RouteReason::facts_unknown;
    }
    return RouteReason::volatile_call;
}

// Returns the reason why a statement that is not a query must run on the primary.
RouteReason reason_of(StatementKind kind) {
    switch (kind) {
    case StatementKind::unknown: return RouteReason::unreadable;
    case StatementKind::begin:
    case StatementKind::commit:
    case StatementKind::rollback:
    case StatementKind::savepoint:
    case StatementKind::prepare_transaction:
    case StatementKind::commit_prepared: return RouteReason::transaction;
    case StatementKind::set:
    case StatementKind::set_local:
    case StatementKind::reset:
    case StatementKind::discard:
    case StatementKind::prepare:
    case StatementKind::execute:
    case StatementKind::deallocate:
    case StatementKind::declare_cursor:
    case StatementKind::fetch_or_close:
    case StatementKind::listen:
    case StatementKind::unlisten:
    case StatementKind::notify: return RouteReason::session;
    case StatementKind::lock: return RouteReason::locks;
    default: return RouteReason::write;
    }
}

// Whether a statement that is not a query can change what other sessions read.
bool may_change(const Classification &what, uint32_t effects) {
    switch (what.kind) {
    case StatementKind::begin:
    case StatementKind::commit:
    case StatementKind::rollback:
    case StatementKind::savepoint:
    case StatementKind::set:
    case StatementKind::set_local:
    case StatementKind::reset:
    case StatementKind::discard:
    case StatementKind::prepare:
    case StatementKind::deallocate:
    case StatementKind::fetch_or_close:
    case StatementKind::listen:
    case StatementKind::unlisten:
    case StatementKind::notify:
    case StatementKind::lock:
    case StatementKind::show: return false;
    case StatementKind::declare_cursor: return (effects & (kOpaque | kVolatile | kLocks)) != 0;
    default: return true;
    }
}

// Packs a need into 32 bits for the statement cache. The result is never 0, which means "not cached".
uint32_t packed(const RoutingNeed &need) {
    static_assert(kRouteReasons <= 32);
    return 1U << 31 | uint32_t{need.standby} << 30 | uint32_t{need.changes} << 29 | uint32_t{need.uses_now} << 28 |
           uint32_t{need.hintable} << 27 | uint32_t{need.several} << 26 | uint32_t{need.queries} << 25 |
           static_cast<uint32_t>(need.hint) << 23 | uint32_t{need.ticket} << 22 | uint32_t{need.sets_locally} << 21 |
           static_cast<uint32_t>(need.why) << 16 | static_cast<uint16_t>(need.hint_node);
}
RoutingNeed unpacked(uint32_t bits) {
    return {.standby = (bits >> 30 & 1) != 0,
            .why = static_cast<RouteReason>(bits >> 16 & 0x1f),
            .changes = (bits >> 29 & 1) != 0,
            .uses_now = (bits >> 28 & 1) != 0,
            .several = (bits >> 26 & 1) != 0,
            .queries = (bits >> 25 & 1) != 0,
            .hintable = (bits >> 27 & 1) != 0,
            .sets_locally = (bits >> 21 & 1) != 0,
            .hint = static_cast<RoutingHint>(bits >> 23 & 3),
            .hint_node = ShortNodeNumber{static_cast<uint16_t>(bits)},
            .ticket = (bits >> 22 & 1) != 0};
}

} // namespace

RoutingNeed routing_need(const Classification &what, uint32_t effects, bool known) {
    RoutingNeed need{.hint = what.hint, .hint_node = what.hint_node, .ticket = what.hint_ticket};
    need.uses_now = (effects & kNow) != 0;
    need.several = what.kind == StatementKind::multiple;
    need.queries = what.kind != StatementKind::show && what.kind != StatementKind::empty;
    if (what.kind == StatementKind::show) {
        need.standby = false; // need_of() allows a standby if the setting is equal on all nodes
        need.why = RouteReason::not_shown;
        return need;
    }
    if (what.by_words) { // newer syntax may depend on the node, as SYSTEM_USER does
        need.standby = need.hintable = false;
        need.why = RouteReason::unreadable;
        need.changes = !what.only_queries || (effects & ~kReadEffects) != 0;
        return need;
    }
    if (what.only_sets_locally && (effects & ~(kSetsLocally | kVolatile)) == 0) {
        need.standby = need.hintable = false; // need_of() allows a standby in a deferred transaction
        need.why = what.only_queries ? RouteReason::volatile_call : RouteReason::session;
        need.queries = (effects & kSetsLocally) != 0;
        need.sets_locally = true;
        return need;
    }
    if (what.only_queries) {
        need.standby = (effects & ~uint32_t{kNow}) == 0;
        need.why = need.standby ? RouteReason::balanced : why_not(effects, known, what.effects);
        need.changes = (effects & ~kReadEffects) != 0;
        need.hintable = (effects & ~kHintableEffects) == 0;
        return need;
    }
    need.standby = false;
    need.hintable = false;
    need.why = what.kind == StatementKind::multiple && (what.effects & kTransactionControl) != 0
                   ? RouteReason::transaction
                   : reason_of(what.kind);
    need.changes = may_change(what, effects);
    need.sets_locally = what.kind == StatementKind::savepoint; // it is repeated like a local setting
    need.queries &= !need.sets_locally;
    return need;
}

bool is_repeatable_setting(std::string_view name) {
    static constexpr std::string_view kRepeatable[] = {
        "application_name", "jit",         "lock_timeout",      "plan_cache_mode", "role",
        "row_security",     "search_path", "statement_timeout", "timezone",        "work_mem"};
    return name.contains('.') || name.starts_with("enable_") || std::ranges::binary_search(kRepeatable, name);
}

void check_local_settings(RoutingNeed &need, const Classification &what, std::string_view text,
                          std::string_view bound) {
    if (what.only_sets_locally &&
        !(std::ranges::all_of(what.local_settings, is_repeatable_setting) &&
          std::ranges::all_of(set_config_calls(text, bound), is_repeatable_setting, &SetConfigCall::name))) {
        need.merge({.standby = false, .why = RouteReason::session, .hintable = false});
    }
}

std::string describe_reason(const Route &route, const CatalogFacts &facts) {
    std::string text(route_reason_text(route.reason));
    if (const std::string_view table = facts.table_name(route.table); !table.empty()) {
        text.append(": ").append(visible(table));
    }
    return text;
}

DeferredKind deferred_kind_of(const Classification &begin, DefaultIsolation isolation) {
    if (begin.access == TransactionAccess::read_write) {
        return DeferredKind::isolated;
    }
    switch (begin.isolation) {
    case TransactionIsolation::repeatable_read:
    case TransactionIsolation::serializable: return DeferredKind::isolated;
    case TransactionIsolation::unspecified:
        return isolation == DefaultIsolation::read_committed ? DeferredKind::plain : DeferredKind::isolated;
    default: return DeferredKind::plain;
    }
}

// Returns a query's need under the function lists. A call that the lists define as a write goes to the primary.
RoutingNeed RoutingRules::need_by_function_lists(const Classification &what, uint32_t effects,
                                                 const CatalogFacts &facts) const {
    const auto writes = [this](const std::string &name) {
        return write_functions_.matches(name) || write_functions_.matches(name_without_schema(name));
    };
    RoutingNeed listed = routing_need(what, effects, facts.knows(what));
    listed.standby = false;
    listed.why = RouteReason::function_list;
    listed.changes = true;
    listed.hintable = listed.sets_locally = false;
    if (!write_functions_.empty() &&
        (std::ranges::any_of(what.functions, writes) || std::ranges::any_of(what.builtins, writes))) {
        return listed;
    }
    if (read_only_functions_.empty() || what.functions.empty() || what.by_words) {
        return routing_need(what, effects, facts.knows(what));
    }
    // A listed read-only function needs no catalog facts. Any user function that is not listed counts as a write.
    if (!std::ranges::all_of(what.functions,
                             [this](const std::string &name) { return read_only_functions_.matches(name); })) {
        return listed;
    }
    Classification others = what;
    others.functions.clear();
    return routing_need(others, what.effects | facts.effects_of(others), facts.knows(others));
}

RoutingRules::RoutingRules(const Config &config, uint32_t number)
    : how_(LoadBalancing::of(config)), read_only_functions_(config.read_only_function_list, Pattern::Case::matters),
      write_functions_(config.write_function_list, Pattern::Case::matters),
      primary_queries_(config.primary_routing_query_pattern_list, Pattern::Case::ignored), number_(number) {}

RoutingNeed RoutingRules::need_of(CachedStatement &statement, const CatalogFacts &facts, std::string_view text,
                                  const ParameterSet *settings, LocalScope scope) const {
    const uint32_t verdict = statement.verdict(facts, number_);
    RoutingNeed need;
    if (verdict != 0) {
        need = unpacked(verdict);
    } else {
        const uint32_t effects = statement.effects(facts);
        need = (!read_only_functions_.empty() || !write_functions_.empty()) && statement.what().only_queries
                   ? need_by_function_lists(statement.what(), effects, facts)
                   : routing_need(statement.what(), effects, statement.is_known(facts));
        statement.cache_verdict(facts, number_, packed(need));
    }
    if (need.sets_locally
            ? scope != LocalScope::none
            : need.why == RouteReason::not_shown &&
                  shows_the_same_everywhere(statement.what(), text, settings, scope == LocalScope::has_settings)) {
        need.standby = true;
        need.why = RouteReason::balanced;
    }
    need.unparsed_read =
        need.why == RouteReason::unreadable && !need.changes && (statement.effects(facts) & ~uint32_t{kNow}) == 0;
    need.uses_now |= need.standby && has_now_literal(text);
    if (need.standby && !primary_queries_.empty()) {
        const std::string_view query = trimmed_statement(text); // pgpool's patterns may expect one semicolon
        if (statement.is_long() || primary_queries_.matches(query) ||
            primary_queries_.matches(std::string(query) + ";")) {
            need.standby = false;
            need.why = RouteReason::pattern;
            need.hintable = false;
        }
    }
    return need;
}

void RoutingRules::mark_primary_only(CachedStatement &statement, const CatalogFacts &facts) const {
    RoutingNeed need = need_of(statement, facts, {}, nullptr);
    need.standby = false;
    need.why = RouteReason::refused;
    need.hintable = need.sets_locally = false;
    need.changes = true;
    statement.cache_verdict(facts, number_, packed(need));
}

RedirectPreferences::RedirectPreferences(const Config &config)
    : by_user_(compiled(config.user_redirect_preference_list)),
      by_database_(compiled(config.database_redirect_preference_list)),
      by_app_name_(compiled(config.app_name_redirect_preference_list)) {}

std::vector<RedirectPreferences::Entry> RedirectPreferences::compiled(const std::vector<RedirectEntry> &list) {
    using Kind = RedirectTarget::Kind;
    std::vector<Entry> entries;
    for (const RedirectEntry &each : list) {
        const Kind kind = each.kind == RedirectEntry::Kind::primary   ? Kind::primary
                          : each.kind == RedirectEntry::Kind::standby ? Kind::standby
                                                                      : Kind::node;
        if (auto pattern = Pattern::compile(each.pattern, Pattern::Case::matters)) { // src/config refuses bad patterns
            entries.push_back({std::move(*pattern), {kind, each.node_id, static_cast<float>(each.ratio)}});
        }
    }
    return entries;
}

const RedirectTarget *RedirectPreferences::find(const std::vector<Entry> &list, std::string_view name) {
    const auto found = std::ranges::find_if(list, [name](const Entry &entry) { return entry.pattern.matches(name); });
    return found == list.end() ? nullptr : &found->target;
}

RedirectTarget RedirectPreferences::target_for(std::string_view user, std::string_view database,
                                               std::string_view app_name) const {
    const RedirectTarget *target = find(by_app_name_, app_name);
    target = target != nullptr ? target : find(by_database_, database);
    target = target != nullptr ? target : find(by_user_, user);
    return target != nullptr ? *target : RedirectTarget{};
}

} // namespace pgbalancer
