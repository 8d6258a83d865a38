#include "sql/catalog/catalog_graph.h"

#include "common/text.h"
#include "sql/classifier.h"
#include "sql/ddl_change.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <deque>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

// Marks a function with DDL in its static SQL; becomes kDdl for everything that uses it. DDL in dynamic SQL counts only
// for direct calls, so a trigger that sometimes creates a partition does not cause a catalog query after each row.
constexpr uint32_t kStaticDdl = kChain; // reuses a bit that no catalog object has

// The effects that pass along an edge. Here kPinSequence means that a function advances a sequence, and kSerialInsert
// that a default or a view does.
constexpr uint32_t kToAnyUser =
    kOpaque | kRunsCode | kDynamicQuery | kPinSequence | kResetsInside | kStaticDdl | kChangesRoles;
// kPinSession lasts for ever, so it passes only where a function or relation is named. Elsewhere it becomes kOpaque.
constexpr uint32_t kByName = kPinSession | kPinLoad;
constexpr uint32_t kToWriter = kToAnyUser | kSerialInsert | kByName;
// The effects that only decide where a read runs. A write needs the primary anyway.
constexpr uint32_t kOfRouting = kNodeBound | kNow | kVolatile | kLocks;
constexpr uint32_t kToUserOfType = kToAnyUser | kNodeBound | kLocks;
constexpr uint32_t kToReader = kToWriter | kOfRouting;
// Fewer effects pass to a function from the names in its text, because a word there may mean something else.
constexpr uint32_t kToBody = kOpaque | kDynamicQuery | kPinSequence | kOfRouting | kChangesRoles;
constexpr uint32_t kToNamingFunction = kToBody | kByName | kResetsInside | kReadsSequenceState | kStaticDdl;

constexpr uint32_t kLeavesState = kOpaque | kPinSession;
constexpr uint32_t kOfSession = kLeavesState | kDynamicQuery | kMovesSequences;

// Returns the object name with the same OID and another letter (see catalog_queries.cpp).
std::string as_object(char letter, std::string_view object) {
    return letter + std::string(object.substr(std::min<size_t>(object.size(), 1)));
}

// Undoes encode(…, 'escape'): a backslash is doubled, and other bytes are \ooo.
std::string unescaped(std::string_view text) {
    std::string bytes;
    for (size_t at = text.find('\\'); at != std::string_view::npos && at + 1 < text.size(); at = text.find('\\')) {
        bytes.append(text.substr(0, at));
        const bool octal = text[at + 1] != '\\' && at + 3 < text.size();
        const auto digit = [&](size_t i) { return (text[at + i] - '0') & 7; };
        bytes.push_back(octal ? static_cast<char>(digit(1) << 6 | digit(2) << 3 | digit(3)) : '\\');
        text.remove_prefix(at + (octal ? 4 : 2));
    }
    return bytes.append(text);
}

// Returns a setting's name in lower case. `bytes` is a text value as decimal bytes, which may be signed. The first four
// are its length.
std::string stored_setting_name(std::string_view bytes) {
    std::string value;
    while (!bytes.empty()) {
        value.push_back(static_cast<char>(number_or_zero<int>(take_until(bytes, ' '))));
    }
    return lower_case(value.erase(0, 4));
}

} // namespace

// -- Vertices and names.

CatalogGraph::Vertex CatalogGraph::add_vertices(bool relation) {
    const auto first = static_cast<Vertex>(roles_.size());
    roles_.push_back(relation ? kReads : 0);
    if (relation) {
        roles_.push_back(kWrites);
    }
    snapshot_.uses.resize(roles_.size());
    return first;
}

CatalogGraph::Vertex CatalogGraph::vertex_of(std::string_view object) {
    const bool writing = object.starts_with('w');
    std::string key(object);
    if (writing) {
        key[0] = 'r';
    }
    const auto [known, is_new] = objects_.try_emplace(std::move(key));
    if (is_new) {
        known->second = add_vertices(writing || object.starts_with('r'));
        roles_[known->second] |= object.starts_with('c') ? kUnnamed : 0;
    }
    return known->second + (writing ? 1 : 0);
}

CatalogGraph::Vertex CatalogGraph::vertex_of(const NamePattern &pattern) {
    constexpr size_t kMaxPatterns = 500; // bounds the time for matching; a further pattern matches every name
    const NamePattern used = patterns_.size() < kMaxPatterns ? pattern : NamePattern();
    const auto [known, is_new] = patterns_.try_emplace(used.schema + '.' + used.prefix + '*' + used.suffix);
    if (!is_new) {
        return known->second;
    }
    const Vertex reading = known->second = add_vertices(true);
    note_name(kAnyRelation, reading);
    note_name(kAnyRelation, reading + 1);
    snapshot_.uses[reading].read.add_unknown(); // it may be a system catalog
    for (const Relation &relation : relations_) {
        if (used.matches(relation.schema, relation.name)) {
            edges_.push_back({reading, relation.vertex, kToBody | kByName | kSerialInsert});
            edges_.push_back({reading + 1, relation.vertex + 1, kToBody | kByName | kSerialInsert});
            edges_.push_back({reading + 1, relation.vertex, kToBody | kByName | kSerialInsert});
        }
    }
    for (const auto &[name, type] : snapshot_.types) {
        if (used.matches(used.schema, name)) {
            edges_.push_back({reading, type, kToBody});
        }
    }
    for (const auto &[hash, attribute] : snapshot_.attributes) {
        edges_.push_back({reading, attribute, kToBody});
    }
    return reading;
}

void CatalogGraph::add_use(std::string_view user, std::string_view used, uint8_t write_kinds) {
    // A rule or a foreign key can turn one kind of write into another kind on the same table.
    if (user.empty() || (user == used && user[0] != 'w')) {
        return;
    }
    const uint32_t passing = user[0] == 'r' || user[0] == 'f'   ? kToReader
                             : user[0] == 'w' || user[0] == 'l' ? kToWriter
                             : user[0] == 'o'                   ? kToAnyUser | kOfRouting
                             : user[0] == 't' || user[0] == 'c' ? kToUserOfType
                             : user[0] == 'x'                   ? kToAnyUser | kLocks
                                                                : kToAnyUser;
    const Vertex from = vertex_of(user);
    edges_.push_back({from, vertex_of(used), passing, write_kinds});
    if (used.starts_with('t') && (user[0] == 'w' || user[0] == 't')) { // a column, an element or a domain's base type
        const Vertex container = vertex_of(as_object(user[0] == 'w' ? 'r' : 'c', user));
        edges_.push_back({container, vertex_of(as_object('c', used)), kToUserOfType});
    }
}

// Objects with the same name get a shared vertex, which uses all of them.
void CatalogGraph::add_key(CatalogSnapshot::Index &index, std::string_view key, Vertex vertex, bool relation) {
    const auto [known, is_new] = index.try_emplace(std::string(key), vertex);
    if (is_new) {
        return;
    }
    Vertex &shared = known->second;
    const auto share = [&](Vertex object) {
        edges_.push_back({shared, object, kToSharedName});
        if (relation) {
            edges_.push_back({.user = shared + 1, .used = object + 1, .effects = kToSharedName, .keeps_kind = true});
        }
    };
    if (!snapshot_.uses[shared].is_shared) {
        const Vertex first = std::exchange(shared, add_vertices(relation));
        snapshot_.uses[shared].is_shared = true;
        share(first);
    }
    share(vertex);
}

void CatalogGraph::note_name(std::string_view name, Vertex vertex, bool writing) {
    for (const TableKey key : keys_for_use(database_hash_, name)) {
        snapshot_.named_uses.push_back({key, vertex, writing});
    }
}

void CatalogGraph::add_name(CatalogSnapshot::Index &index, const CatalogRow &row, Vertex vertex) {
    const std::string name = unescaped(row.name);
    const bool relation = &index == &snapshot_.relations;
    const std::string qualified = unescaped(row.schema) + '.' + name;
    note_name(qualified, vertex);
    if (relation) {
        note_name(qualified, vertex + 1, true);
    }
    add_key(index, CatalogSnapshot::key_of(name), vertex, relation);
    add_key(index, CatalogSnapshot::key_of(qualified), vertex, relation);
}

// -- The rows.

void CatalogGraph::add_row(const CatalogRow &row) {
    snapshot_.rows++;
    if (row.kind == "relation" && row.object.starts_with('r')) {
        add_relation(row);
    } else if (row.kind == "function") {
        add_function(row);
    } else if (row.kind == "signature") {
        signatures_[vertex_of(row.object)] = unescaped(row.text);
    } else if (row.kind == "operator") {
        add_name(snapshot_.operators, row, vertex_of(row.object));
    } else if (row.kind == "type") {
        add_name(snapshot_.types, row, vertex_of(row.object));
        add_use(row.object, as_object('c', row.object));
    } else if (row.kind == "uses") {
        add_use(row.object, row.detail, number_or_zero<uint8_t>(row.text));
    } else if (row.kind == "inherits" && row.object.starts_with('r') && row.detail.starts_with('r')) {
        add_inheritance(row);
    } else if (row.kind == "key") {
        add_key_column(row, unescaped(row.name));
    } else if (row.kind == "before") {
        before_update_.emplace_back(vertex_of(row.object), vertex_of(row.detail));
    } else if (row.kind == "calls") {
        add_builtin_call(row);
    } else if (row.kind == "shows") {
        add_system_relation(row);
    } else if (row.kind == "locks") {
        const Vertex vertex = vertex_of(row.object);
        snapshot_.uses[vertex].effects |= kLocks;
    } else if (row.kind == "sets") {
        add_stored_set_config(row);
    } else if (row.kind == "setting") {
        add_stored_current_setting(row);
    } else if (row.kind == "functions") {
        snapshot_.digest = row.object;
        snapshot_.login_trigger = row.detail == "login";
    } else if (row.kind == "names" && !row.object.empty()) {
        note_name(row.name.empty() ? std::string(kAnyObject) : unescaped(row.name), vertex_of(row.object));
        row_type_users_.emplace_back(unescaped(row.name), vertex_of(row.object));
    } else if (row.kind == "rules") {
        snapshot_.rules = true;
    } else if (row.kind == "deferred") {
        snapshot_.deferrable_triggers = true;
    } else if (row.kind == "restricted") {
        snapshot_.restricts_set_config = true;
    } else if (row.kind == "unrepeatable") {
        snapshot_.unrepeatable_code = row.text;
    } else if (row.kind == "cached") {
        snapshot_.caches_sequence_values = true;
    }
}

void CatalogGraph::add_relation(const CatalogRow &row) {
    const Vertex reading = vertex_of(row.object);
    add_name(snapshot_.relations, row, reading);
    const bool sequence = row.detail.starts_with('S');
    const bool foreign = row.detail.starts_with('f');
    if (sequence || foreign || row.detail.ends_with('u')) {
        snapshot_.uses[reading].effects |= kNodeBound;
    }
    // A sequence moves without raising a mark, and a foreign table may point to this database. A write to any
    // hypertable may change TimescaleDB's catalog.
    if (sequence || foreign || row.schema == "_timescaledb_catalog") {
        snapshot_.uses[reading].read.add_unknown();
    }
    if (foreign) {
        snapshot_.uses[reading + 1].changed.add_unknown();
        snapshot_.reaches_other_databases = true;
    }
    relations_.push_back(
        {reading, unescaped(row.schema), unescaped(row.name), !sequence && !row.detail.starts_with('v')});
    edges_.push_back({reading + 1, reading, kNoEffect}); // writing a table applies its policies, too
}

void CatalogGraph::add_function(const CatalogRow &row) {
    const Vertex vertex = vertex_of(row.object);
    if (!function_ || function_->vertex != vertex) {
        classify_last_function();
        function_ = {.vertex = vertex,
                     .schema = unescaped(row.schema),
                     .name = unescaped(row.name),
                     .traits = std::string(row.detail),
                     .text = {}};
        add_name(snapshot_.functions, row, vertex);
    }
    function_->text += unescaped(row.text);
}

void CatalogGraph::add_effects(Vertex vertex, uint32_t effects, std::string cause) {
    snapshot_.uses[vertex].effects |= effects;
    snapshot_.uses[vertex].cause = static_cast<uint32_t>(snapshot_.causes.size());
    snapshot_.causes.push_back(std::move(cause));
}

void CatalogGraph::classify_last_function() {
    if (!function_) {
        return;
    }
    const FunctionTraits traits(function_->traits);
    snapshot_.reaches_other_databases |= traits.extension == "postgres_fdw" || traits.extension == "dblink";
    FunctionEffects verdict = classify_function(traits, function_->name, function_->text);
    std::string full_name = function_->schema + '.' + function_->name;
    if (verdict.only_reads) {
        reading_functions_.insert(function_->vertex);
    } else if (verdict.is_unreadable) {
        unreadable_functions_.insert(function_->vertex);
    }
    if (verdict.is_watermark) {
        watermarks_.insert(function_->vertex);
    }
    if (is_stateless_ && (is_stateless_(function_->name) || is_stateless_(full_name))) {
        roles_[function_->vertex] |= kStateless;
        verdict.effects |= (verdict.effects & kLeavesState) != 0 ? kRunsCode : kNoEffect;
    } else if (traits.has_known_extension() && !traits.is_volatile && (verdict.effects & kLeavesState) == 0) {
        // The names in this function's text may match overloads that are opaque or use tables. So trust it to leave no
        // session state, and ignore those names if it is immutable.
        roles_[function_->vertex] |= kStateless;
        verdict.body = traits.stable ? std::move(verdict.body) : Classification();
    }
    verdict.effects |= verdict.body.uses_unnamed_tables ? kDynamicQuery : kNoEffect;
    if ((verdict.effects & (kLeavesState | kRunsCode | kDynamicQuery)) != 0) {
        add_effects(function_->vertex, verdict.effects, std::move(full_name));
    }
    CatalogUse &use = snapshot_.uses[function_->vertex];
    use.effects |= verdict.effects;
    const bool is_unread = traits.compiled ? !traits.has_known_extension() && !traits.support
                                           : !traits.system && verdict.body.uses_unnamed_tables;
    use.may_show_setting |=
        is_unread || mentions(function_->text, "current_setting") || mentions(function_->text, "show");
    snapshot_.reads_sequence_values |= (verdict.effects & kReadsSequenceState) != 0;
    if (verdict.reads_unknown_tables) {
        use.read.add_unknown();
    }
    if (verdict.changes_unknown_tables) {
        use.changed.add_unknown();
    }
    std::ranges::copy(verdict.settings.sets, std::back_inserter(snapshot_.custom_settings));
    std::ranges::copy(verdict.settings.resets, std::back_inserter(snapshot_.reset_settings));
    if (traits.attribute) {
        const auto [known, is_new] = snapshot_.attributes.try_emplace(attribute_hash(function_->name));
        if (is_new) {
            known->second = add_vertices(false);
        }
        edges_.push_back({known->second, function_->vertex, kOpaque | kRunsCode | kPinSequence | kOfRouting});
    }
    if (traits.sql && (traits.trigger || !verdict.body.written.empty())) {
        note_written_columns(*function_, traits.trigger, verdict.body);
    }
    if (!traits.compiled && !traits.system) {
        bodies_.emplace_back(function_->vertex, std::move(verdict));
    }
    function_.reset();
}

// Reading or writing a parent also reads or writes its children. A child uses its parent's table keys and has none of
// its own, so a partitioned table has one mark, however many partitions it has.
void CatalogGraph::add_inheritance(const CatalogRow &row) {
    const Vertex child = vertex_of(row.object);
    const Vertex parent = vertex_of(row.detail);
    roles_[child] |= kChild;
    edges_.insert(edges_.end(), {{parent, child, kToReader},
                                 {.user = parent + 1, .used = child + 1, .effects = kToWriter, .keeps_kind = true},
                                 {child, parent, kNoEffect},
                                 {.user = child + 1, .used = parent + 1, .effects = kNoEffect, .keeps_kind = true}});
}

void CatalogGraph::add_builtin_call(const CatalogRow &row) {
    const Vertex vertex = vertex_of(row.object);
    const bool of_relation = (roles_[vertex] & (kReads | kWrites)) != 0;
    const bool is_shown = (roles_[vertex] & kReads) != 0 || row.object.starts_with('f');
    const uint32_t effects = builtin_function_effects(row.name).value_or(kNoEffect);
    CatalogUse &use = snapshot_.uses[vertex];
    use.may_show_setting |= (effects & kShowsSetting) != 0;
    if ((effects & (kOpaque | kPinAdvisoryLock | kPinSession)) != 0) {
        add_effects(vertex, kOpaque, std::string(row.name));
    } else if ((effects & (kReadsSequenceState | kPinSequence)) != 0) {
        use.effects |= of_relation ? kSerialInsert : kPinSequence;
        snapshot_.reads_sequence_values |= (effects & kReadsSequenceState) != 0;
        if (row.object.starts_with('f')) { // an SQL-standard body, or the default of an argument
            SequenceUse &sequences = snapshot_.sequence_uses[vertex];
            sequences.unnamed = true;
            sequences.asked = std::max(sequences.asked, sequence_reads_in(row.name));
        }
    } else if (is_shown) {
        use.effects |= row.detail == "v" || (effects & kVolatile) != 0 ? kNodeBound : effects & (kNodeBound | kNow);
    }
    if (is_shown && builtin_reads_catalog(row.name)) {
        note_name(kAnyObject, vertex);
    }
    if (builtin_runs_queries(row.name)) {
        use.read.add_unknown();
        use.changed.add_unknown();
    }
}

void CatalogGraph::add_system_relation(const CatalogRow &row) {
    const Vertex vertex = vertex_of(row.object);
    CatalogUse &use = snapshot_.uses[vertex];
    if ((roles_[vertex] & kReads) == 0 && row.name == "pg_settings") { // updating pg_settings runs SET
        add_effects(vertex, kOpaque, "set_config");
    }
    if ((roles_[vertex] & kWrites) == 0) {
        use.effects |= builtin_relation_effects(row.name) & kNodeBound;
        use.read.add_unknown();
    }
}

void CatalogGraph::add_stored_set_config(const CatalogRow &row) {
    std::string name = stored_setting_name(row.detail);
    if (name.empty()) {
        add_effects(vertex_of(row.object), kOpaque | kPinSession, "set_config");
    } else if (name.contains('.')) {
        snapshot_.custom_settings.push_back(std::move(name));
    }
}

// Custom settings count as the same on all nodes, as in a function's text: a policy mostly reads the session's value.
void CatalogGraph::add_stored_current_setting(const CatalogRow &row) {
    const std::string name = stored_setting_name(row.detail);
    if (!name.contains('.') && !is_same_on_all_nodes(name)) {
        const Vertex vertex = vertex_of(row.object);
        snapshot_.uses[vertex].effects |= kNodeBound;
    }
}

// -- After the last row.

// A function's text is resolved when it runs, so DDL for any of its names concerns it, even if no such object exists.
void CatalogGraph::note_mentions(Vertex function, const FunctionEffects &verdict) {
    const Classification &body = verdict.body;
    for (const std::string &name : verdict.sequences.filled) {
        note_name(name, function);
    }
    for (const std::string &name : body.written) {
        note_name(name, function, true);
    }
    for (const std::string &name : body.relations) {
        note_name(builtin_reads_catalog(name) ? kAnyObject : name, function);
    }
    for (const std::string &name : body.uses_unnamed_tables ? body.functions : std::vector<std::string>()) {
        note_name(name, function);
    }
}

// Links a function to the objects in its text. Unlisted names are variables, columns, key words or temporary tables.
void CatalogGraph::link_body(Vertex function, const FunctionEffects &verdict) {
    const Classification &body = verdict.body;
    const auto link = [&](const CatalogSnapshot::Index &index, const std::vector<std::string> &names, Vertex offset,
                          uint32_t passing) {
        for (const std::string &name : names) {
            if (const auto known = index.find(CatalogSnapshot::key_of(name)); known != index.end()) {
                edges_.push_back({function, known->second + offset, passing});
            }
        }
    };
    // An UPDATE fills in a default only if it says DEFAULT, or if a rule rewrites it into another statement.
    const bool may_fill = snapshot_.rules || std::ranges::binary_search(body.relations, "default");
    link(snapshot_.relations, body.relations, 0, kToBody | kByName | kSerialInsert);
    for (const std::string &name : body.written) {
        const bool fills = may_fill || std::ranges::count(body.filled, name) != 0;
        link_write(function, body, name, kToBody | kByName | (fills ? kSerialInsert : kNoEffect));
    }
    link(snapshot_.functions, body.functions, 0, kToNamingFunction);
    if (verdict.changes_unknown_tables) { // `functions` has all words of dynamic SQL, and each may be a table
        link(snapshot_.relations, body.functions, 0, kByName);
        link(snapshot_.relations, body.functions, 1, kByName);
    }
    if (body.uses_unnamed_tables) {
        link(snapshot_.relations, body.functions, 0, kOfRouting);
    }
    for (const NamePattern &pattern : verdict.computed_reads) {
        const Vertex reading = vertex_of(pattern);
        edges_.push_back({function, reading, kToBody | kByName | kSerialInsert});
    }
    for (const NamePattern &pattern : verdict.computed_writes) {
        const Vertex writing = vertex_of(pattern) + 1;
        edges_.push_back({function, writing, kToBody | kByName | kSerialInsert});
    }
    link(snapshot_.operators, body.operators, 0, kToBody);
    link(snapshot_.types, body.types, 0, kToBody);
    for (const uint32_t hash : body.attributes) {
        if (const auto known = snapshot_.attributes.find(hash); known != snapshot_.attributes.end()) {
            edges_.push_back({function, known->second, kToBody});
        }
    }
    if (snapshot_.event_triggers && body.has_relation_ddl()) {
        edges_.push_back({function, *snapshot_.event_triggers, kNoEffect});
    }
    const auto is_permanent = [this](const std::string &name) { return snapshot_.has_relation(name); };
    if (!std::ranges::all_of(body.written, is_permanent)) {
        edges_.push_back({function, snapshot_.defaults, kToBody});
        snapshot_.uses[function].effects |= body.filled.empty() ? kNoEffect : kPinSequence;
    }
    const bool alters = std::ranges::any_of(body.altered, is_permanent);
    CatalogUse &use = snapshot_.uses[function];
    if (alters || std::ranges::any_of(body.dropped, is_permanent)) {
        use.changed.add_unknown();
    }
    const auto may_be_catalog = [](const std::string &word) {
        return word == "information_schema" || (word.starts_with("pg_") && word != "pg_catalog");
    };
    if (std::ranges::any_of(body.relations, may_be_catalog)) {
        use.read.add_unknown();
    }
    if (verdict.creates_objects) {
        use.effects |= alters || body.ddl_scope != DdlScope::none ? kStaticDdl
                       : body.uses_unnamed_tables                 ? kDdl
                                                                  : kNoEffect;
    }
}

void CatalogGraph::mark_tables() {
    for (const Relation &table : relations_) {
        if (!table.has_rows || (roles_[table.vertex] & kChild) != 0) {
            continue;
        }
        // A key with a schema needs two marks, so a unique name does without.
        const bool is_unique = snapshot_.relations.find(CatalogSnapshot::key_of(table.name))->second == table.vertex;
        const TableKey key =
            table_key(marked_hash_, table.name) | (is_unique ? 0 : table_key(marked_hash_, table.schema) << 32);
        snapshot_.uses[table.vertex].read.add(key);
        snapshot_.uses[table.vertex + 1].changed.add(key);
        if (CatalogSnapshot::key_of(table.name) == table.name) {
            snapshot_.table_names.try_emplace(in_any_schema(key), table.name);
        }
    }
}

uint32_t CatalogGraph::effects_along(const Edge &edge) const {
    uint32_t effects = snapshot_.uses[edge.used].effects;
    if ((roles_[edge.used] & (kReads | kWrites)) == 0 && (effects & kSerialInsert) != 0) {
        effects |= kPinSequence;
    }
    if ((effects & kPinSession) != 0 && !snapshot_.uses[edge.user].is_shared) {
        effects |= kOpaque;
    }
    if ((effects & kDynamicQuery) != 0 && (snapshot_.uses[edge.user].effects & kRunsCode) != 0) {
        effects |= kOpaque;
    }
    // A function that calls volatile code needs the primary, however it is declared. Volatile code needs it anyway.
    effects |= (effects & kRunsCode) != 0 ? kVolatile : kNoEffect;
    effects &= (snapshot_.uses[edge.user].effects & (kRunsCode | kOpaque)) != 0 ? ~kOfRouting : ~kNoEffect;
    return effects & edge.effects & ((roles_[edge.user] & kStateless) != 0 ? ~kOfSession : ~kNoEffect);
}

void CatalogGraph::propagate() {
    for (Vertex vertex = 0; vertex < roles_.size(); vertex++) {
        snapshot_.uses[vertex].effects &= (roles_[vertex] & kStateless) != 0 ? ~kOfSession : ~kNoEffect;
    }
    std::ranges::sort(edges_, {}, &Edge::used);
    // With a queue instead of a stack, a vertex that many others change is visited once for all of those changes.
    std::deque<Vertex> changed;
    std::vector<bool> queued(roles_.size(), true);
    for (Vertex vertex = 0; vertex < roles_.size(); vertex++) {
        changed.push_back(vertex);
    }
    while (!changed.empty()) {
        const Vertex vertex = changed.front();
        changed.pop_front();
        queued[vertex] = false;
        const CatalogUse &used = snapshot_.uses[vertex];
        for (auto edge = std::ranges::lower_bound(edges_, vertex, {}, &Edge::used);
             edge != edges_.end() && edge->used == vertex; ++edge) {
            CatalogUse &user = snapshot_.uses[edge->user];
            const uint32_t effects = effects_along(*edge);
            bool grows = (effects & ~user.effects) != 0;
            if ((user.effects & kLeavesState) == 0 &&
                (effects & ~user.effects & (kLeavesState | kRunsCode | kDynamicQuery)) != 0) {
                user.cause = used.cause;
            }
            user.effects |= effects;
            grows |= used.may_show_setting && !std::exchange(user.may_show_setting, true);
            // A type's casts and operators take no unknown tables from harmless functions. Otherwise one stable
            // function of an extension would add unknown tables to every table that uses the extension's type.
            const bool only_known =
                (roles_[edge->user] & kUnnamed) != 0 && (used.effects & (kOpaque | kRunsCode | kDynamicQuery)) == 0;
            grows |= edge->passes_changes && !(only_known && used.changed.unknown()) && user.changed.add(used.changed);
            grows |=
                !(only_known && used.read.unknown()) && (roles_[edge->user] & kWrites) == 0 && user.read.add(used.read);
            if (grows && !queued[edge->user]) {
                queued[edge->user] = true;
                changed.push_back(edge->user);
            }
        }
    }
}

// Adds kVolatile to every object that may write when it is called or read, because it needs the primary.
void CatalogGraph::finish_effects() {
    for (Vertex vertex = 0; vertex < roles_.size(); vertex++) {
        CatalogUse &use = snapshot_.uses[vertex];
        const bool writes = (use.effects & kMovesSequences) != 0 || !use.changed.empty();
        if ((use.effects & (kOpaque | kRunsCode)) != 0 || (writes && (roles_[vertex] & kWrites) == 0)) {
            use.effects |= kVolatile;
        }
        use.effects |= (use.effects & kStaticDdl) != 0 ? kDdl : kNoEffect;
        use.effects &= ~(kReadsSequenceState | kStaticDdl | ((use.effects & kOpaque) == 0 ? kDynamicQuery : kNoEffect));
    }
}

// Keeps the names through which a function that may move a sequence does so.
void CatalogGraph::note_sequence_use(Vertex function, FunctionEffects &verdict) {
    if ((snapshot_.uses[function].effects & kMayMoveSequences) == 0) {
        return;
    }
    SequenceUse &use = snapshot_.sequence_uses[function];
    use.filled = std::move(verdict.sequences.filled);
    use.unnamed |= verdict.sequences.unnamed;
    use.asked = std::max(use.asked, verdict.sequences.asked);
    // A literal that names no relation is a part of a computed name.
    use.unnamed |= std::erase_if(use.filled, [this](const auto &name) { return !snapshot_.has_relation(name); }) > 0;
    const bool says_default = std::ranges::binary_search(verdict.body.relations, "default");
    std::ranges::copy(says_default ? verdict.body.written : verdict.body.filled, std::back_inserter(use.filled));
    use.touched = verdict.body.written;
    std::ranges::copy_if(verdict.body.relations, std::back_inserter(use.touched), [this](const std::string &name) {
        const auto known = snapshot_.relations.find(name);
        return known != snapshot_.relations.end() && (snapshot_.uses[known->second].effects & kMovesSequences) != 0;
    });
    for (std::vector<std::string> *names : {&use.filled, &use.touched}) { // other names depend on the encoding
        use.unnamed |=
            std::erase_if(*names, [](const auto &name) { return CatalogSnapshot::key_of(name) != name; }) > 0;
    }
}

void CatalogGraph::keep_links() {
    snapshot_.links.reserve(edges_.size());
    for (const Edge &edge : edges_) {
        snapshot_.links.push_back({.used = edge.used, .user = edge.user});
        if ((edge.effects & kMayMoveSequences) != 0 && (snapshot_.uses[edge.used].effects & kMayMoveSequences) != 0) {
            snapshot_.sequence_links.push_back(snapshot_.links.back());
        }
    }
    for (const auto &[name, user] : row_type_users_) { // a row type also changes with the table's parent
        if (const auto table = snapshot_.relations.find(CatalogSnapshot::key_of(name));
            table != snapshot_.relations.end()) {
            snapshot_.links.push_back({.used = table->second, .user = user});
        }
    }
    std::ranges::sort(snapshot_.links, {}, &CatalogSnapshot::Link::used);
    std::ranges::sort(snapshot_.sequence_links, {}, &CatalogSnapshot::Link::user);
}

CatalogSnapshot CatalogGraph::finish() {
    classify_last_function();
    snapshot_.unnamed = vertex_of("x");
    snapshot_.login_triggers = vertex_of("l");
    snapshot_.defaults = vertex_of("d");
    if (objects_.contains("e")) {
        snapshot_.event_triggers = vertex_of("e");
    }
    std::erase_if(edges_, [this](const Edge &edge) {
        return (roles_[edge.user] & kReads) != 0 && watermarks_.contains(edge.used);
    });
    mark_tables();
    find_hidden_key_changes();
    split_row_writes();
    for (const auto &[function, verdict] : bodies_) {
        link_body(function, verdict);
        note_mentions(function, verdict);
    }
    std::vector<uint32_t> own_effects(roles_.size());
    std::ranges::transform(snapshot_.uses, own_effects.begin(), &CatalogUse::effects);
    propagate();
    find_stable_candidates(own_effects);
    find_unreadable_functions(own_effects);
    finish_effects();
    sort_unique(snapshot_.custom_settings);
    sort_unique(snapshot_.reset_settings);
    std::ranges::sort(snapshot_.named_uses, {}, &CatalogSnapshot::NamedUse::name);
    for (auto &[function, verdict] : bodies_) {
        note_sequence_use(function, verdict);
    }
    keep_links();
    return std::move(snapshot_);
}

CatalogReader::CatalogReader(std::string_view database, FunctionFilter is_stateless)
    : graph_(std::make_unique<CatalogGraph>(database, std::move(is_stateless))) {}

CatalogReader::~CatalogReader() = default;

void CatalogReader::add_row(const CatalogRow &row) { graph_->add_row(row); }

CatalogSnapshot CatalogReader::finish() { return graph_->finish(); }

} // namespace pgbalancer
