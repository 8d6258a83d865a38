#include "sql/catalog_facts.h"

#include "common/text.h"
#include "sql/catalog/catalog_graph.h"
#include "sql/classifier.h"
#include "sql/ddl_change.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <iterator>
#include <set>
#include <utility>

namespace pgbalancer {

namespace {

constexpr uint32_t kUnknownCode = kOpaque | kVolatile;
constexpr uint32_t kForWriting = 1; // offset from a relation's read entry to its write entry
constexpr std::string_view kUserSchema = "$user";

bool has_system_schema(std::string_view name) {
    return name.starts_with("pg_catalog.") || name.starts_with("information_schema.");
}

// MurmurHash3's finalizer. The key's low bits select a table mark, so they must depend on all bits of the hash.
uint32_t mixed_key(uint32_t hash) {
    hash = (hash ^ hash >> 16) * 0x85ebca6bU;
    hash = (hash ^ hash >> 13) * 0xc2b2ae35U;
    return std::max<uint32_t>(hash ^ hash >> 16, kAllDatabases + 1);
}

TableKey key_of_hash(uint32_t database_hash, uint32_t name_hash) {
    return mixed_key(mixed_key(database_hash) + name_hash);
}

// A name may itself have dots, so only the last two parts count. They are the same with and without the real schema.
TableKey key_with_schema(uint32_t database_hash, std::string_view name) {
    const size_t last = name.rfind('.');
    return table_key(database_hash, name.substr(name.substr(0, last).rfind('.') + 1));
}

// The key of the mark that DDL raises if it gives any schema with this name.
TableKey key_in_some_schema(uint32_t database_hash, uint32_t name_hash) {
    return key_of_hash(database_hash, ~name_hash);
}

// Whether the text has DDL, and no query or write that could run what the DDL has defined.
bool only_defines(const Classification &what) {
    const bool may_fill_domain = what.writes_relations && !what.types.empty(); // ALTER TABLE runs a domain's default
    return (what.effects & kDdl) != 0 && !what.validates && !may_fill_domain && !what.runs_query &&
           what.written.empty() && !what.by_words && what.verbs[static_cast<size_t>(StatementVerb::select)] == 0 &&
           (what.effects & kRunsCode) == 0;
}

// Event triggers fire for DDL, also on temporary tables, and for REFRESH MATERIALIZED VIEW and REINDEX. The last two
// are opaque writes that are no query.
bool may_fire_event_triggers(const Classification &what) {
    return (what.effects & kDdl) != 0 || what.has_relation_ddl() || what.ddl_scope != DdlScope::none ||
           ((what.effects & kOpaque) != 0 && !what.only_queries && !what.runs_query) ||
           (what.by_words && (std::ranges::binary_search(what.relations, "refresh") ||
                              std::ranges::binary_search(what.relations, "reindex")));
}

// Whether the statement may write one of its `relations`. ALTER TABLE does so without listing it in `written`.
bool may_write(const Classification &what, const std::string &relation) {
    const bool lists_all = what.kind == StatementKind::write && what.write_kinds != 0;
    return what.writes_relations && (!lists_all || std::ranges::count(what.written, relation) != 0);
}

void add_use(const CatalogUse *use, StatementTables &tables) {
    if (use != nullptr) {
        tables.read.add(use->read);
        tables.changed.add(use->changed);
    }
}

} // namespace

TableKey table_key(uint32_t database_hash, std::string_view table) {
    return key_of_hash(database_hash, attribute_hash(table));
}

std::array<TableKey, 2> keys_for_use(uint32_t database_hash, std::string_view name) {
    const std::string_view bare = name_without_schema(name);
    return {table_key(database_hash, bare), bare != name ? key_with_schema(database_hash, name)
                                                         : key_in_some_schema(database_hash, attribute_hash(bare))};
}

uint32_t marked_database_hash(std::string_view database) {
    return attribute_hash(database.substr(0, database.find('@')));
}

// The two database-wide keys use names that no table can have: the empty name and a zero byte.
CatalogFacts::CatalogFacts(uint32_t number, std::string_view database)
    : number_(number), database_hash_(attribute_hash(database)),
      unknown_change_key_(table_key(marked_database_hash(database), "")),
      any_change_key_(table_key(marked_database_hash(database), std::string(1, '\0'))) {}

TableKey CatalogFacts::key_of(std::string_view name) const {
    return table_key(database_hash_, name_without_schema(name));
}

std::vector<TableKey> CatalogFacts::keys_for_ddl(std::string_view name) const {
    const std::string_view bare = name_without_schema(name);
    if (bare == name) {
        return {key_of(name)};
    }
    return {key_with_schema(database_hash_, name), key_in_some_schema(database_hash_, attribute_hash(bare))};
}

void CatalogFacts::take(CatalogSnapshot snapshot) {
    snapshot_ = std::move(snapshot);
    times_.assign(snapshot_.uses.size(), {});
    has_times_ = false;
    generation_++;
}

// -- DDL since the snapshot.

void CatalogFacts::follow_ddl(const DefinitionMarksShm &marks, int64_t unbounded_us) {
    marks_ = &marks;
    unbounded_ = is_newer(unbounded_us);
    generation_++;
    std::vector<std::pair<UseTimes, uint32_t>> changed;
    const auto compare = [&](const CatalogSnapshot::NamedUse &named) {
        const UseTimes times = times_of(named.name, named.writing != 0);
        if (times.touched_us > times_[named.use].touched_us || times.redefined_us > times_[named.use].redefined_us) {
            changed.emplace_back(times, named.use);
        }
    };
    const std::optional<std::vector<TableKey>> raised = marks.raised_since(marks_position_);
    if (std::exchange(has_times_, true) && raised) {
        for (const TableKey name : *raised) {
            std::ranges::for_each(
                std::ranges::lower_bound(snapshot_.named_uses, name, {}, &CatalogSnapshot::NamedUse::name),
                std::ranges::upper_bound(snapshot_.named_uses, name, {}, &CatalogSnapshot::NamedUse::name), compare);
        }
    } else {
        std::ranges::for_each(snapshot_.named_uses, compare);
    }
    // With the newest change first, older ones stop at the uses that it has reached.
    std::ranges::sort(changed, std::greater(), [](const auto &change) { return change.first.touched_us; });
    for (const auto &[times, use] : changed) {
        raise_times(use, times);
    }
}

// Passes the times on to all that can reach the use.
void CatalogFacts::raise_times(uint32_t use, UseTimes times) {
    using Link = CatalogSnapshot::Link;
    for (std::vector<uint32_t> reached{use}; !reached.empty();) {
        const uint32_t next = reached.back();
        reached.pop_back();
        UseTimes &its = times_[next];
        if (times.touched_us <= its.touched_us && times.redefined_us <= its.redefined_us) {
            continue;
        }
        its = {std::max(its.touched_us, times.touched_us), std::max(its.redefined_us, times.redefined_us)};
        for (auto link = std::ranges::lower_bound(snapshot_.links, next, {}, &Link::used);
             link != snapshot_.links.end() && link->used == next; ++link) {
            reached.push_back(link->user);
        }
    }
}

// Returns the marks of one name. `redefined_us` is 0 if the snapshot covers the redefinition.
CatalogFacts::UseTimes CatalogFacts::times_of(TableKey name, bool writing) const {
    if (marks_ == nullptr) {
        return {};
    }
    const DefinitionMarkShm &mark = marks_->of(name);
    const int64_t redefined_us = std::max(mark.redefined_us.load(std::memory_order_acquire),
                                          writing ? mark.writes_redefined_us.load(std::memory_order_acquire) : 0);
    return {mark.touched_us.load(std::memory_order_acquire), is_newer(redefined_us) ? redefined_us : 0};
}

CatalogFacts::UseTimes CatalogFacts::times_of(std::string_view name, bool writing) const {
    const auto [one, other] = keys_for_use(database_hash_, name);
    const UseTimes first = times_of(one, writing);
    const UseTimes second = times_of(other, writing);
    return {std::max(first.touched_us, second.touched_us), std::max(first.redefined_us, second.redefined_us)};
}

// Returns the newest times of the statement's own names, which the snapshot may lack, and of all that they reach.
CatalogFacts::UseTimes CatalogFacts::times_of(const Classification &what) const {
    UseTimes all;
    const auto add = [&all](UseTimes times) {
        all = {std::max(all.touched_us, times.touched_us), std::max(all.redefined_us, times.redefined_us)};
    };
    const auto add_reached = [&](const CatalogUse *use, uint32_t /*if_unlisted*/ = kNoEffect) {
        add(use != nullptr ? times_[static_cast<size_t>(use - snapshot_.uses.data())] : UseTimes());
    };
    for (const auto *names : {&what.functions, &what.builtins, &what.relations, &what.types}) {
        for (const std::string &name : *names) {
            add(times_of(name, false));
        }
    }
    for (const uint32_t hash : what.attributes) {
        add(times_of(key_of_hash(database_hash_, hash), false));
        add(times_of(key_in_some_schema(database_hash_, hash), false));
    }
    if (what.reads_catalog) {
        add(times_of(key_of(kAnyObject), false));
    }
    for_each_call(what, add_reached);
    for_each_implicit_call(what, add_reached);
    for (const std::string &name : what.types) { // a table's row type changes with its parent and its columns' types
        add_reached(find(snapshot_.relations, name));
    }
    for (const std::string &name : what.written) {
        const CatalogUse *writing = find(snapshot_.relations, name, kForWriting);
        add(times_of(name, true));
        add_reached(writing != nullptr || !loaded() ? writing : &snapshot_.uses[snapshot_.defaults]);
    }
    if (what.validates && loaded()) {
        add(times_[snapshot_.defaults]);
        for (const std::string &name : what.relations) {
            add(times_of(name, true));
        }
    }
    if (loaded() && (what.computes || !what.relations.empty() || !what.functions.empty())) {
        add(times_[snapshot_.unnamed]);
    }
    if (snapshot_.event_triggers && may_fire_event_triggers(what)) {
        add(times_[*snapshot_.event_triggers]);
    }
    return all;
}

Classification CatalogFacts::any_use_of(std::string_view name) {
    Classification use;
    use.functions = use.written = {std::string(name)};
    return use;
}

int64_t CatalogFacts::touched_us(std::string_view name) const { return times_of(any_use_of(name)).touched_us; }

bool CatalogFacts::knows_code_of(const Classification &what) const {
    StatementTables tables;
    tables_in_snapshot(what, tables);
    return knows(what) && (what.effects & kOpaque) == 0 && (known_effects(what) & kDynamicQuery) == 0 &&
           !tables.changed.unknown() && !tables.writes_unlisted && implicit_function().empty();
}

// Whether the statement is a query that calls no user's function by name, and names nothing that may be new.
bool CatalogFacts::only_reads_listed_relations(const Classification &what) const {
    const auto is_listed = [&](const std::string &name) {
        return snapshot_.has_relation(name) || has_system_schema(name) || name.starts_with("pg_") ||
               std::ranges::binary_search(what.queries, name);
    };
    const auto is_listed_type = [this](const std::string &name) { return find(snapshot_.types, name) != nullptr; };
    return what.only_queries && what.functions.empty() && std::ranges::all_of(what.types, is_listed_type) &&
           std::ranges::all_of(what.relations, is_listed);
}

// -- Effects.

const CatalogUse *CatalogFacts::find(const CatalogSnapshot::Index &index, std::string_view name,
                                     uint32_t offset) const {
    const auto known = index.find(CatalogSnapshot::key_of(name));
    return known == index.end() ? nullptr : &snapshot_.uses[known->second + offset];
}

const CatalogUse *CatalogFacts::find_attribute(uint32_t hash) const {
    const auto known = snapshot_.attributes.find(hash);
    return known == snapshot_.attributes.end() ? nullptr : &snapshot_.uses[known->second];
}

// Calls visit(use, if_unlisted) for each function that the statement calls, and for reading each of its relations.
// `use` is null if the catalog does not list the name; `if_unlisted` then gives the effects to assume.
template <class Visit> void CatalogFacts::for_each_call(const Classification &what, Visit visit) const {
    for (const std::string &name : what.functions) {
        visit(find(snapshot_.functions, name), kUnknownCode);
    }
    for (const std::string &name : what.builtins) {
        visit(find(snapshot_.functions, name), kNoEffect);
    }
    for (const std::string &name : what.relations) {
        visit(find(snapshot_.relations, name), kNoEffect);
    }
}

// Like for_each_call(), for the operators, casts and row.name forms in the statement.
template <class Visit> void CatalogFacts::for_each_implicit_call(const Classification &what, Visit visit) const {
    for (const std::string &name : what.operators) {
        visit(find(snapshot_.operators, name), kUnknownCode);
    }
    for (const std::string &name : what.types) {
        visit(find(snapshot_.types, name), kNoEffect);
    }
    if (!snapshot_.attributes.empty()) { // saves a lookup for each column reference
        for (const uint32_t hash : what.attributes) {
            visit(find_attribute(hash), kNoEffect);
        }
    }
}

// Calls visit(use) for what the statement's kinds of write do to one relation. `writing` is null if that is not listed.
template <class Visit>
void CatalogFacts::for_each_write(const Classification &what, const CatalogUse *writing, Visit visit) const {
    if (writing == nullptr) {
        return;
    }
    // The kind `unknown` includes the code of a DdlChange, which has names from words.
    if (what.kind == StatementKind::unknown) {
        return visit(*writing);
    }
    const auto index = static_cast<uint32_t>(writing - snapshot_.uses.data());
    snapshot_.for_each_row_write(what, index, is_newer(times_[index].touched_us),
                                 [&](uint32_t write) { visit(snapshot_.uses[write]); });
}

uint32_t CatalogFacts::effects_of(const Classification &what) const {
    const uint32_t listed = known_effects(what) & ~(kPinLoad | kChangesRoles | kDynamicQuery);
    // A statement has kPinSequence only if its own text moves the sequence, so indirect moves become kSerialInsert.
    const uint32_t effects =
        (listed & kPinSequence) != 0 ? (listed & ~kPinSequence) | kSerialInsert | kRunsCode : listed;
    const bool redefined = !loaded() || (!what.evaluates_nothing && is_redefined(what));
    if (!redefined && !unbounded_) {
        return effects;
    }
    const bool user_relation = !std::ranges::all_of(what.relations, has_system_schema);
    // A builtin's name counts too, because it may resolve to a user's overload.
    const bool unknown = user_relation || what.computes || !what.functions.empty() || !what.builtins.empty() ||
                         (what.effects & kDdl) != 0;
    uint32_t in_any_schema = kNoEffect; // two schemas may have swapped their names
    for (const auto *names : {&what.relations, &what.functions}) {
        for (const std::string &name : unbounded_ ? *names : std::vector<std::string>()) {
            in_any_schema |=
                effects_of_name(name_without_schema(name), what.writes_relations) & (kOpaque | kPinSession);
        }
    }
    if (!redefined && in_any_schema == kNoEffect && only_reads_listed_relations(what)) {
        // DDL hardly ever makes such a read leave state. A probe after each one would stop a busy application.
        return effects | (unknown ? kNodeBound : kNoEffect);
    }
    return (unknown ? kUnknownCode : uint32_t{kNoEffect}) | in_any_schema |
           (user_relation && what.writes_relations ? kSerialInsert : kNoEffect) |
           (effects & (kResetsInside | kPinSession | kDdl));
}

uint32_t CatalogFacts::effects_of_name(std::string_view name, bool written) const {
    uint32_t effects = builtin_function_effects(name).value_or(kNoEffect);
    for (const CatalogUse *use : {find(snapshot_.functions, name), find(snapshot_.relations, name),
                                  written ? find(snapshot_.relations, name, kForWriting) : nullptr}) {
        effects |= use != nullptr ? use->effects : kNoEffect;
    }
    return effects;
}

uint32_t CatalogFacts::state_effects_of(const Classification &code) const {
    constexpr uint32_t kOfState = kOpaque | kPinSession | kPinLoad | kResetsInside;
    const bool leaves_state = (code.effects & (kOpaque | kPinAdvisoryLock | kSetsSetting)) != 0;
    uint32_t effects = code.effects | (leaves_state || code.uses_unnamed_tables || !knows(code) ? kOpaque : kNoEffect);
    const auto add = [&effects](const CatalogUse *use, uint32_t /*if_unlisted*/ = kNoEffect) {
        effects |= use != nullptr ? use->effects : kNoEffect;
    };
    for_each_call(code, add);
    for_each_implicit_call(code, add);
    for (const std::string &name : code.written) {
        add(find(snapshot_.relations, name, kForWriting));
    }
    return (effects & (kOpaque | kPinSession)) != 0 ? (effects | kOpaque) & kOfState : effects & kResetsInside;
}

// Whether grows(name, before, now) holds for one of kRowWrites on some relation. A new trigger for INSERT may add
// nothing to all writes together, if a trigger for another event does as much.
template <class Grows> bool CatalogFacts::has_write_that(const CatalogSnapshot &newer, Grows grows) const {
    return std::ranges::any_of(snapshot_.relations, [&](const auto &entry) {
        const auto before = snapshot_.row_writes.find(entry.second + kForWriting);
        const auto same =
            before != snapshot_.row_writes.end() ? newer.relations.find(entry.first) : newer.relations.end();
        if (same == newer.relations.end()) {
            return false;
        }
        const uint32_t whole = same->second + kForWriting;
        const auto now = newer.row_writes.find(whole);
        for (uint32_t i = 0; i < kRowWrites.size(); i++) {
            if (grows(entry.first, snapshot_.uses[before->second + i],
                      newer.uses[now != newer.row_writes.end() ? now->second + i : whole])) {
                return true;
            }
        }
        return false;
    });
}

bool CatalogFacts::has_less_state_than(const CatalogSnapshot &newer) const {
    const auto has_gained = [&](const CatalogSnapshot::Index CatalogSnapshot::*index, uint32_t offset) {
        return std::ranges::any_of(newer.*index, [&](const auto &entry) {
            const uint32_t state = newer.uses[entry.second + offset].effects & (kOpaque | kPinSession);
            const CatalogUse *before = state != 0 ? find(snapshot_.*index, entry.first, offset) : nullptr;
            return before != nullptr && (state & ~before->effects) != 0;
        });
    };
    return has_gained(&CatalogSnapshot::functions, 0) || has_gained(&CatalogSnapshot::relations, 0) ||
           has_gained(&CatalogSnapshot::relations, kForWriting) ||
           has_write_that(newer, [](std::string_view, const CatalogUse &before, const CatalogUse &now) {
               return (now.effects & ~before.effects & (kOpaque | kPinSession)) != 0;
           });
}

bool CatalogFacts::has_fewer_tables_than(const CatalogSnapshot &newer) const {
    const auto has_grown = [](const TableSet &before, const TableSet &now) {
        const auto was_there = [&](TableKey key) {
            return std::ranges::contains(before.keys(), in_any_schema(key), in_any_schema);
        };
        return !before.unknown() && (now.unknown() || !std::ranges::all_of(now.keys(), was_there));
    };
    const auto has_gained = [&](const CatalogSnapshot::Index CatalogSnapshot::*index, uint32_t offset) {
        return std::ranges::any_of(newer.*index, [&](const auto &entry) {
            const CatalogUse &now = newer.uses[entry.second + offset];
            const CatalogUse *before = find(snapshot_.*index, entry.first, offset);
            // A new relation may hide one of the same name.
            if (before == nullptr ? find(snapshot_.*index, name_without_schema(entry.first)) == nullptr ||
                                        index != &CatalogSnapshot::relations
                                  : !has_grown(before->changed, now.changed) && !has_grown(before->read, now.read)) {
                return false;
            }
            Classification use = any_use_of(entry.first);
            use.relations = use.written;
            return knows(use);
        });
    };
    return has_gained(&CatalogSnapshot::functions, 0) || has_gained(&CatalogSnapshot::relations, 0) ||
           has_gained(&CatalogSnapshot::relations, kForWriting) ||
           has_write_that(newer, [&](std::string_view name, const CatalogUse &before, const CatalogUse &now) {
               return has_grown(before.changed, now.changed) && knows_all_behind(name);
           });
}

SequenceUse CatalogFacts::sequence_use_behind(const std::vector<std::string> &relations,
                                              const std::vector<std::string> &functions) const {
    std::set<uint32_t> seen;
    std::vector<uint32_t> reached;
    const auto reach = [&](const CatalogUse *use) {
        if (use != nullptr && seen.insert(static_cast<uint32_t>(use - snapshot_.uses.data())).second) {
            reached.push_back(static_cast<uint32_t>(use - snapshot_.uses.data()));
        }
    };
    for (const std::string &name : relations) {
        reach(find(snapshot_.relations, name));
        reach(find(snapshot_.relations, name, kForWriting));
    }
    for (const std::string &name : functions) {
        reach(find(snapshot_.functions, name));
    }
    SequenceUse all;
    while (!reached.empty()) {
        const uint32_t next = reached.back();
        reached.pop_back();
        if (const auto own = snapshot_.sequence_uses.find(next); own != snapshot_.sequence_uses.end()) {
            std::ranges::copy(own->second.filled, std::back_inserter(all.filled));
            std::ranges::copy(own->second.touched, std::back_inserter(all.touched));
            all.unnamed |= own->second.unnamed;
            all.asked = std::max(all.asked, own->second.asked);
        }
        for (auto link = std::ranges::lower_bound(snapshot_.sequence_links, next, {}, &CatalogSnapshot::Link::user);
             link != snapshot_.sequence_links.end() && link->user == next; ++link) {
            reach(&snapshot_.uses[link->used]);
        }
    }
    sort_unique(all.filled);
    sort_unique(all.touched);
    return all;
}

std::string_view CatalogFacts::implicit_function() const {
    const bool runs_code = loaded() && (snapshot_.uses[snapshot_.unnamed].effects & (kOpaque | kRunsCode)) != 0;
    return runs_code ? std::string_view(snapshot_.causes[snapshot_.uses[snapshot_.unnamed].cause]) : "";
}

std::string_view CatalogFacts::opaque_function(const Classification &what) const {
    uint32_t cause = 0;
    const auto consider = [&cause](const CatalogUse *use, uint32_t /*if_unlisted*/ = kNoEffect) {
        cause = cause == 0 && use != nullptr && (use->effects & kOpaque) != 0 ? use->cause : cause;
    };
    for_each_call(what, consider);
    for (const std::string &name : what.relations) {
        for_each_write(what, may_write(what, name) ? find(snapshot_.relations, name, kForWriting) : nullptr,
                       [&](const CatalogUse &write) { consider(&write); });
    }
    for_each_implicit_call(what, consider);
    for (const std::string &name : what.functions) {
        if (cause == 0 && find(snapshot_.functions, name) == nullptr) {
            return name;
        }
    }
    consider(loaded() ? &snapshot_.uses[snapshot_.unnamed] : nullptr);
    return snapshot_.causes[cause];
}

std::vector<const CatalogUse *> CatalogFacts::uses_of_query(const Classification &what) const {
    std::vector<const CatalogUse *> uses{implicit_function().empty() ? nullptr : &snapshot_.uses[snapshot_.unnamed]};
    const auto add = [&uses](const CatalogUse *use, uint32_t /*if_unlisted*/) { uses.push_back(use); };
    for_each_call(what, add);
    for_each_implicit_call(what, add);
    std::erase(uses, nullptr);
    return uses;
}

bool CatalogFacts::runs_hidden_ddl(const Classification &what) const {
    const bool fires = snapshot_.event_triggers && (what.effects & kDdl) != 0;
    return ((known_effects(what) | (fires ? snapshot_.uses[*snapshot_.event_triggers].effects : kNoEffect)) & kDdl) !=
           0;
}

bool CatalogFacts::may_change_roles(const Classification &what) const {
    return (known_effects(what) & kChangesRoles) != 0;
}

bool CatalogFacts::names_resetting_function(std::string_view text) const {
    const auto resets = [this](std::string_view word) {
        const CatalogUse *function = find(snapshot_.functions, lower_case(word));
        return function != nullptr && (function->effects & kResetsInside) != 0;
    };
    return !snapshot_.reset_settings.empty() && std::ranges::any_of(every_word(text), resets);
}

uint32_t CatalogFacts::known_effects(const Classification &what) const {
    uint32_t effects = unnamed_effects(what);
    for_each_call(what, [&effects](const CatalogUse *use, uint32_t if_unlisted) {
        effects |= use != nullptr ? use->effects : if_unlisted;
    });
    if (!what.writes_relations) {
        return effects;
    }
    // An UPDATE fills in no default, unless a rule rewrites it into another statement.
    const uint32_t written = snapshot_.rules ? ~kNoEffect : ~kSerialInsert;
    for (const std::string &name : what.relations) {
        for_each_write(what, may_write(what, name) ? find(snapshot_.relations, name, kForWriting) : nullptr,
                       [&](const CatalogUse &write) { effects |= write.effects & written; });
    }
    // An unlisted table (temporary, or created directly at the server) may have any default, domain or check.
    const uint32_t of_unlisted = kSerialInsert | (loaded() ? snapshot_.uses[snapshot_.defaults].effects & kOpaque : 0);
    for (const std::string &name : what.filled) {
        const CatalogUse *writing = find(snapshot_.relations, name, kForWriting);
        for_each_write(what, writing, [&effects](const CatalogUse &write) { effects |= write.effects; });
        effects |= writing != nullptr || has_system_schema(name) ? kNoEffect : of_unlisted;
    }
    return effects;
}

// Returns the effects of code that runs without a function call in the text: operators, casts, event triggers.
uint32_t CatalogFacts::unnamed_effects(const Classification &what) const {
    uint32_t effects = kNoEffect;
    for_each_implicit_call(what, [&effects](const CatalogUse *use, uint32_t if_unlisted) {
        effects |= use != nullptr ? use->effects : if_unlisted;
    });
    const bool may_use_unnamed = what.computes || !what.relations.empty() || !what.functions.empty();
    const uint32_t of_unnamed = may_use_unnamed && loaded() ? snapshot_.uses[snapshot_.unnamed].effects : kNoEffect;
    if ((of_unnamed & (kOpaque | kRunsCode)) != 0) {
        effects |= of_unnamed & (kUnknownCode | kRunsCode | kPinSequence);
    }
    effects |= of_unnamed & kLocks;
    if (snapshot_.event_triggers && may_fire_event_triggers(what)) {
        effects |= kUnknownCode;
    }
    return effects;
}

bool CatalogFacts::may_show_setting(const Classification &what) const {
    if (!what.computes && what.relations.empty() && what.functions.empty() && what.builtins.empty() &&
        what.types.empty()) {
        return false;
    }
    if (!knows(what)) {
        return true;
    }
    const std::vector<const CatalogUse *> uses = uses_of_query(what);
    const auto shows_when_written = [&](const std::string &name) {
        const CatalogUse *writing = find(snapshot_.relations, name, kForWriting);
        bool shows = writing == nullptr;
        for_each_write(what, writing, [&shows](const CatalogUse &write) { shows |= write.may_show_setting; });
        return shows;
    };
    return snapshot_.uses[snapshot_.unnamed].may_show_setting ||
           std::ranges::any_of(uses, &CatalogUse::may_show_setting) ||
           std::ranges::any_of(what.written, shows_when_written);
}

// -- Tables.

void CatalogFacts::add_tables_of_calls(const Classification &what, StatementTables &tables) const {
    const auto add_all = [&](const CatalogSnapshot::Index &index, const std::vector<std::string> &names,
                             bool must_exist) {
        for (const std::string &name : names) {
            const CatalogUse *use = find(index, name);
            add_use(use, tables);
            if (use == nullptr && must_exist) {
                tables.read.add_unknown();
                tables.changed.add_unknown();
            }
        }
    };
    add_all(snapshot_.functions, what.functions, !what.by_words);
    add_all(snapshot_.operators, what.operators, !what.by_words);
    add_all(snapshot_.functions, what.builtins, false);
    add_all(snapshot_.types, what.types, false);
    for (const uint32_t hash : what.attributes) {
        add_use(find_attribute(hash), tables);
    }
    // Nearly every statement may use a cast or an operator. If their unknown tables counted, one extension's stable
    // function would keep all reads on the primary.
    const CatalogUse &unnamed = snapshot_.uses[snapshot_.unnamed];
    for (const TableKey key : unnamed.read.keys()) {
        tables.read.add(key);
    }
    for (const TableKey key : unnamed.changed.keys()) {
        tables.changed.add(key);
    }
}

void CatalogFacts::tables_of(const Classification &what, StatementTables &tables) const {
    tables_in_snapshot(what, tables);
    const UseTimes times = times_of(what);
    tables.defined_us = times.touched_us;
    // A new table may hide the ones that the snapshot has, and a statement may set the path for the next one.
    tables.depends_on_path &= !unbounded_ && !is_newer(times.touched_us) && !is_newer(times.redefined_us) &&
                              what.kind != StatementKind::multiple && !what.by_words;
    if (unbounded_ || is_newer(times.redefined_us)) {
        tables.read.add_unknown();
        if (unbounded_ || !only_defines(what)) {
            tables.changed.add_unknown();
        }
    }
}

const StatementTables &CatalogFacts::tables_in_path(const Classification &what, const StatementTables &tables,
                                                    SearchPath path) const {
    if (!tables.depends_on_path || path.schemas.empty() ||
        (path.user.empty() && std::ranges::contains(path.schemas, kUserSchema))) {
        return tables;
    }
    tables_in_snapshot(what, in_path_, path);
    in_path_.defined_us = tables.defined_us;
    return in_path_;
}

// Calls `visit` with the use for reading each relation that the name may mean. Returns false if there is none. A role
// skips the schemas that it may not use, so all schemas of the path count.
template <class Visit>
bool CatalogFacts::for_each_relation(const std::string &name, SearchPath path, Visit visit) const {
    bool found = false;
    for (const std::string &schema : !name.contains('.') ? path.schemas : SearchPath().schemas) {
        qualified_.assign(schema == kUserSchema ? path.user : schema).append(1, '.').append(name);
        if (const CatalogUse *reading = find(snapshot_.relations, qualified_)) {
            visit(reading);
            found = true;
        }
    }
    const CatalogUse *in_any = found ? nullptr : find(snapshot_.relations, name);
    if (in_any != nullptr) {
        visit(in_any);
    }
    return found || in_any != nullptr;
}

void CatalogFacts::tables_in_snapshot(const Classification &what, StatementTables &tables, SearchPath path) const {
    tables.read.clear();
    tables.changed.clear();
    tables.writes_unlisted = tables.depends_on_path = false;
    if (!loaded()) {
        tables.read.add_unknown();
        tables.changed.add_unknown();
        return;
    }
    if (snapshot_.event_triggers && may_fire_event_triggers(what)) {
        tables.changed.add(snapshot_.uses[*snapshot_.event_triggers].changed);
    }
    if (what.uses_unnamed_tables) {
        tables.changed.add_unknown();
    }
    if (what.uses_unnamed_tables || what.kind == StatementKind::explain) { // a plan depends on indexes and statistics
        tables.read.add_unknown();
    }
    add_tables_of_calls(what, tables);
    const auto add_read = [&tables](const CatalogUse *reading) {
        add_use(reading, tables);
        tables.depends_on_path |= reading->is_shared;
    };
    for (const std::string &name : what.relations) {
        if (!for_each_relation(name, path, add_read) && !std::ranges::binary_search(what.queries, name)) {
            tables.read.add_unknown(); // a system catalog, or a relation created directly at the server
        }
    }
    const auto add_write = [&](const CatalogUse *reading) {
        for_each_write(what, reading + kForWriting,
                       [&](const CatalogUse &write) { tables.changed.add(write.changed); });
    };
    for (const std::string &name : what.written) {
        tables.writes_unlisted |= !for_each_relation(name, path, add_write);
    }
    if (tables.writes_unlisted || what.rechecks_rows) {
        tables.changed.add(snapshot_.uses[snapshot_.defaults].changed);
    }
}

std::string_view CatalogFacts::table_name(TableKey key) const {
    const auto known = snapshot_.table_names.find(in_any_schema(key));
    return known != snapshot_.table_names.end() ? std::string_view(known->second) : std::string_view();
}

std::string_view CatalogFacts::origin_of_change(TableKey changed,
                                                const std::function<bool(TableKey)> &was_written) const {
    std::string_view origin;
    size_t most = 0;
    for (const auto &[key, name] : snapshot_.table_names) {
        const std::vector<TableKey> &reached = find(snapshot_.relations, name, kForWriting)->changed.keys();
        if (key != in_any_schema(changed) && reached.size() > most &&
            std::ranges::count(reached, in_any_schema(changed), in_any_schema) != 0 && was_written(key)) {
            origin = name;
            most = reached.size();
        }
    }
    return origin;
}

} // namespace pgbalancer
