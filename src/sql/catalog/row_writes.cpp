// row_writes.cpp: the part of CatalogGraph that tells the kinds of write apart.
//
// A trigger or a foreign key acts only on some kinds of write. ON UPDATE CASCADE acts only if a *key column* changes,
// which is a column that the foreign key refers to.
#include "sql/catalog/catalog_graph.h"
#include "sql/text/token_reader.h"

#include <algorithm>
#include <iterator>
#include <span>
#include <unordered_map>

namespace pgbalancer {

namespace {

constexpr uint8_t kAnyRowWrite = kInserts | kDeletes | kUpdates | kUpdatesKey;

// Returns the columns that a PL/pgSQL trigger function may change in the row that it returns, or nullopt for any.
std::optional<std::vector<uint32_t>> assigned_columns(const std::vector<SqlToken> &tokens) {
    const auto at = [&tokens](size_t i) { return i < tokens.size() ? tokens[i] : SqlToken(); };
    // NEW, OLD, and a variable that takes a copy of one.
    std::vector<std::string> rows{"new", "old"};
    const auto is_row = [&rows](const SqlToken &token) {
        return token.is_name() && std::ranges::count(rows, token.name()) != 0;
    };
    const auto copies_row = [&](size_t i) {
        return at(i).is_name() && at(i + 1).is_any({":=", "="}) && is_row(at(i + 2)) && at(i + 3).is(";");
    };
    for (size_t i = 0; i < tokens.size(); i++) {
        if (copies_row(i) && at(i - 1).is("begin")) {
            rows.push_back(at(i).name());
        }
    }
    std::vector<uint32_t> columns;
    bool in_targets = false; // of INTO, FOR, FOREACH or GET DIAGNOSTICS; the list may end earlier
    for (size_t i = 0; i < tokens.size(); i++) {
        if (at(i).is("return") && !((is_row(at(i + 1)) || at(i + 1).is("null")) && at(i + 2).is(";"))) {
            return std::nullopt;
        }
        if (at(i).is("call")) { // a procedure can have output arguments
            return std::nullopt;
        }
        in_targets = at(i).is_any({"into", "for", "foreach", "diagnostics"}) ||
                     (in_targets && !at(i).is_any({";", "(", "from"}));
        const bool is_assigned =
            in_targets || at(i - 1).is_any({";", ".", "begin", "declare", "then", "else", "loop", ">>"});
        const bool is_declared = at(i + 1).is("record") && at(i + 2).is(";");
        if (is_assigned && is_row(at(i)) && !copies_row(i) && !is_declared) {
            if (!at(i + 1).is(".") || !at(i + 2).is_name()) {
                return std::nullopt;
            }
            columns.push_back(attribute_hash(at(i + 2).name()));
        }
    }
    return columns;
}

// Adds the columns in the list after a SET. Without a WHERE, some later names may be added too.
void add_set_targets(std::span<const SqlToken> list, std::vector<uint32_t> &columns) {
    int depth = 0;
    bool in_target = true;
    bool follows_dot = false;
    for (const SqlToken &token : list) {
        depth += token.is_any({"(", "["}) ? 1 : token.is_any({")", "]"}) ? -1 : 0;
        if (depth < 0 || token.is(";") || (depth == 0 && token.is("where") && !follows_dot)) {
            break;
        }
        if (in_target && token.is_name()) {
            columns.push_back(attribute_hash(token.name()));
        }
        in_target = depth == 0 && token.is_any({",", "="}) ? token.is(",") : in_target;
        follows_dot = token.is(".");
    }
}

// Sets `write_kinds` and `updated_columns` for all statements of a function together.
void note_writes(std::span<const SqlToken> tokens, Classification &body) {
    for (size_t i = 0; i < tokens.size(); i++) {
        const SqlToken &token = tokens[i];
        body.write_kinds |= token.is("insert")                                                  ? kInserts
                            : token.is("update")                                                ? kUpdates
                            : token.is("delete")                                                ? kDeletes
                            : token.is_any({"execute", "truncate", "refresh", "copy", "alter"}) ? kWritesOtherwise
                                                                                                : 0;
        if (token.is("set")) {
            add_set_targets(tokens.subspan(i + 1), body.updated_columns);
        }
    }
}

} // namespace

// A foreign key also cascades if the new value is equal but has other bytes, as 1.0 and 1.00 have.
void CatalogGraph::add_key_column(const CatalogRow &row, std::string_view name) {
    const Vertex writing = vertex_of(row.object);
    std::vector<uint32_t> &columns = snapshot_.key_columns[writing];
    columns.push_back(attribute_hash(name));
    if (row.detail != "exact") {
        columns.push_back(~attribute_hash(name));
    }
    roles_[writing] |= row.detail == "generated" ? kHidesKeyChange : 0;
}

void CatalogGraph::note_written_columns(const Function &function, bool is_trigger, Classification &body) {
    const auto tokens = all_tokens(function.text);
    if (!tokens) {
        return;
    }
    note_writes(*tokens, body);
    if (auto columns = is_trigger ? assigned_columns(*tokens) : std::nullopt) {
        trigger_columns_[function.vertex] = std::move(*columns);
    }
}

// Makes every UPDATE cascade if a key column is generated, or if a trigger may set one.
void CatalogGraph::find_hidden_key_changes() {
    for (const auto &[writing, function] : before_update_) {
        const auto keys = snapshot_.key_columns.find(writing);
        const auto assigned = trigger_columns_.find(function);
        if (keys != snapshot_.key_columns.end() &&
            (assigned == trigger_columns_.end() ||
             std::ranges::find_first_of(keys->second, assigned->second) != keys->second.end())) {
            roles_[writing] |= kHidesKeyChange;
        }
    }
    for (Edge &edge : edges_) {
        if ((edge.write_kinds & kUpdatesKey) != 0 && (roles_[edge.user] & kHidesKeyChange) != 0) {
            edge.write_kinds |= kUpdates;
        }
    }
}

// Makes CatalogSnapshot::row_writes for the relations with triggers or cascades, and for all whose writes reach these.
void CatalogGraph::add_row_write_vertices() {
    std::vector<Vertex> reached;
    for (const Edge &edge : edges_) {
        if (edge.write_kinds != 0) {
            reached.push_back(edge.user);
        }
    }
    std::ranges::sort(edges_, {}, &Edge::used);
    while (!reached.empty()) {
        const Vertex writing = reached.back();
        reached.pop_back();
        if (!snapshot_.row_writes.try_emplace(writing, static_cast<Vertex>(roles_.size())).second) {
            continue;
        }
        roles_.resize(roles_.size() + kRowWrites.size(), kWrites);
        snapshot_.uses.resize(roles_.size(), CatalogUse(snapshot_.uses[writing]));
        for (auto edge = std::ranges::lower_bound(edges_, writing, {}, &Edge::used);
             edge != edges_.end() && edge->used == writing; ++edge) {
            if ((roles_[edge->user] & kWrites) != 0) {
                reached.push_back(edge->user);
            }
            if (edge->effects == kToSharedName) {
                std::vector<uint32_t> &columns = snapshot_.key_columns[edge->user];
                std::ranges::copy(snapshot_.key_columns[writing], std::back_inserter(columns));
                sort_unique(columns);
            }
        }
    }
}

// Gives each kind of write its own edges. Through a view, a rule, a foreign key or an SQL-standard body, a write may
// become any of kRowWrites, but never TRUNCATE. So may an UPDATE that moves a row to another partition.
void CatalogGraph::split_row_writes() {
    add_row_write_vertices();
    const std::unordered_map<Vertex, Vertex> &split = snapshot_.row_writes;
    std::vector<Edge> added;
    const auto add = [&](Vertex user, const Edge &edge, uint8_t kinds) {
        const auto used = split.find(edge.used);
        if (used == split.end()) {
            return added.push_back({user, edge.used, edge.effects});
        }
        for (Vertex i = 0; i < kRowWrites.size(); i++) {
            if ((kinds & kRowWrites[i]) != 0) {
                added.push_back({user, used->second + i, edge.effects});
            }
        }
    };
    for (Edge &edge : edges_) {
        if (const auto user = split.find(edge.user); user != split.end()) {
            for (Vertex i = 0; i < kRowWrites.size(); i++) {
                const uint8_t kind = kRowWrites[i];
                const bool may_move = (kind & (kUpdates | kUpdatesKey)) != 0 && edge.effects != kToSharedName;
                if (edge.write_kinds == 0 || (edge.write_kinds & kind) != 0) {
                    add(user->second + i, edge, edge.keeps_kind && !may_move ? kind : kAnyRowWrite);
                }
            }
        } else if (split.contains(edge.used)) { // a function; the edge stays for the marks of DDL
            add(edge.user, edge, kAnyRowWrite);
            edge.effects = kNoEffect;
            edge.passes_changes = false;
        }
    }
    edges_.insert(edges_.end(), added.begin(), added.end());
}

void CatalogGraph::link_write(Vertex function, const Classification &body, const std::string &relation,
                              uint32_t passing) {
    const auto known = snapshot_.relations.find(CatalogSnapshot::key_of(relation));
    if (known == snapshot_.relations.end()) {
        return;
    }
    // The marks of DDL pass along this edge.
    edges_.push_back({.user = function, .used = known->second + 1, .effects = kNoEffect, .passes_changes = false});
    snapshot_.for_each_row_write(body, known->second + 1, false,
                                 [&](Vertex write) { edges_.push_back({function, write, passing}); });
}

void CatalogSnapshot::for_each_row_write(const Classification &what, uint32_t writing, bool may_be_renamed,
                                         const std::function<void(uint32_t)> &visit) const {
    const auto by_kind = row_writes.find(writing);
    if (by_kind == row_writes.end() || what.write_kinds == 0 || (what.write_kinds & kWritesOtherwise) != 0) {
        return visit(writing);
    }
    const auto keys = key_columns.find(writing);
    const bool updates_key =
        keys != key_columns.end() && !what.updated_columns.empty() &&
        (may_be_renamed || std::ranges::find_first_of(keys->second, what.updated_columns) != keys->second.end());
    for (uint32_t i = 0; i < kRowWrites.size(); i++) {
        if (kRowWrites[i] == kUpdatesKey ? updates_key : (what.write_kinds & kRowWrites[i]) != 0) {
            visit(by_kind->second + i);
        }
    }
}

} // namespace pgbalancer
