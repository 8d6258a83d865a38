#include "sql/classifier.h"

#include "sql/canonical_text.h"
#include "sql/inner_commits.h"
#include "sql/parse_tree.h"
#include "sql/routing_hint.h"
#include "sql/statement_classifier.h"

#include <algorithm>
#include <string>
#include <string_view>

namespace pgbalancer {

namespace {

constexpr size_t kLongestParsed = 64 * 1024;
// Limit for CanonicalText::nesting. It allows two megabytes of the usual eight-megabyte stack.
constexpr size_t kDeepestParsed = 1000;
// Limit for nesting times text length, because at every level libpg_query copies everything below that level.
constexpr size_t kMostCopied = 16 * 1024 * 1024;
// A statement with more names than this counts as opaque, and its names are not kept.
constexpr size_t kMostNames = 500;
constexpr size_t kMostAttributes = 2000;

// With any of these effects, a statement of kind `read` becomes `write`, because it is not proven to be harmless.
constexpr uint32_t kNotARead = ~uint32_t{kNow | kNodeBound | kShowsSetting | kNamesPrepared};

StatementVerb verb_of(const PgQuery__Node &node, StatementKind kind) {
    if (kind == StatementKind::ddl) {
        return StatementVerb::ddl;
    }
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_SELECT_STMT: return StatementVerb::select;
    case PG_QUERY__NODE__NODE_INSERT_STMT: return StatementVerb::insert;
    case PG_QUERY__NODE__NODE_UPDATE_STMT: return StatementVerb::update;
    case PG_QUERY__NODE__NODE_DELETE_STMT: return StatementVerb::delete_;
    default: return StatementVerb::other;
    }
}

// Whether a statement's outcome is the same whatever the settings are.
bool ignores_settings(StatementKind kind) {
    switch (kind) {
    case StatementKind::reset:
    case StatementKind::commit:
    case StatementKind::rollback:
    case StatementKind::listen:
    case StatementKind::unlisten:
    case StatementKind::notify:
    case StatementKind::deallocate: return true;
    default: return false;
    }
}

template <class Names> void sort_unique(Names &names) {
    std::ranges::sort(names);
    // Not std::ranges::unique: clang 14, which builds the fuzz targets, cannot compile libstdc++'s version.
    names.erase(std::unique(names.begin(), names.end()), names.end());
    names.shrink_to_fit();
}

void tidy(Classification &what) {
    sort_unique(what.functions);
    sort_unique(what.relations);
    sort_unique(what.filled);
    sort_unique(what.queries);
    sort_unique(what.written);
    sort_unique(what.operators);
    sort_unique(what.types);
    sort_unique(what.builtins);
    sort_unique(what.attributes);
    if (what.functions.size() + what.relations.size() + what.operators.size() + what.types.size() +
                what.builtins.size() >
            kMostNames ||
        what.attributes.size() > kMostAttributes) {
        what.effects |= kOpaque | kSerialInsert | kNodeBound;
        for (auto *names : {&what.functions, &what.relations, &what.filled, &what.operators, &what.types,
                            &what.builtins, &what.queries, &what.written}) {
            *names = {};
        }
        what.uses_unnamed_tables = true;
        what.attributes = {};
        what.only_place_hidden = false;
    }
    if (what.kind == StatementKind::read && (what.effects & kNotARead) != 0) {
        what.kind = StatementKind::write;
    }
}

Classification unknown() {
    Classification what;
    what.effects = kUnknownEffects;
    what.uses_unnamed_tables = true;
    return what;
}

Classification classify_statements(ParsedStatements statements) {
    Classification what;
    StatementClassifier classifier(what);
    what.only_queries = true;
    for (const PgQuery__RawStmt *raw : statements) {
        if (raw->stmt != nullptr) {
            const bool after_reset = (what.effects & kResets) != 0;
            classifier.statement(*raw->stmt);
            what.only_queries = what.only_queries && classifier.was_query();
            if (raw == statements.front()) {
                what.begins_with_rollback =
                    statements.size() > 1 && what.kind == StatementKind::rollback && !what.opens_transaction;
            }
            what.verb = verb_of(*raw->stmt, what.kind);
            what.verbs[static_cast<size_t>(what.verb)]++; // cannot overflow: fewer than kLongestParsed statements
            if (after_reset && !ignores_settings(what.kind)) {
                what.effects |= kResetsInside;
            }
        }
    }
    what.commits_inside =
        statements.size() == 1 && statements[0]->stmt != nullptr && commits_inside(*statements[0]->stmt);
    if (statements.size() != 1) {
        what.kind = statements.empty() ? StatementKind::empty : StatementKind::multiple;
        what.name.clear();
        what.runs_query = what.only_place_hidden = false; // these two apply only to a single statement
        what.access = TransactionAccess::unspecified;
        what.isolation = TransactionIsolation::unspecified;
        what.verb = StatementVerb::other;
    }
    what.pooler_setting =
        what.pooler_setting || (what.only_queries && (what.effects & (kSetsSetting | kSetsLocally)) != 0);
    tidy(what);
    return what;
}

Classification classify_canonical(const CanonicalText &canonical) {
    Classification what = unknown();
    if (!canonical.too_long && canonical.text.size() <= kLongestParsed && canonical.nesting <= kDeepestParsed &&
        canonical.text.size() * canonical.nesting <= kMostCopied) {
        read_parse_tree(canonical.text, [&what](ParsedStatements parsed) { what = classify_statements(parsed); });
    }
    return what;
}

} // namespace

Classification classify_text(std::string_view sql, LexRules rules) {
    const auto canonical = canonical_text(sql, rules);
    Classification what = canonical ? classify_canonical(*canonical) : unknown();
    const HintValue value = routing_hint(sql);
    what.hint = value.hint;
    what.hint_node = value.node;
    what.hint_ticket = !value.ticket.empty();
    return what;
}

} // namespace pgbalancer
