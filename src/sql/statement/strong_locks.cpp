#include "sql/statement/strong_locks.h"

#include <algorithm>
#include <set>
#include <span>
#include <string>

namespace pgbalancer {

namespace {

using Nodes = std::span<PgQuery__Node *const>;

// Whether dropping or renaming an object of this type locks a relation.
bool belongs_to_relation(PgQuery__ObjectType type) {
    switch (type) {
    case PG_QUERY__OBJECT_TYPE__OBJECT_TABLE:
    case PG_QUERY__OBJECT_TYPE__OBJECT_FOREIGN_TABLE:
    case PG_QUERY__OBJECT_TYPE__OBJECT_VIEW:
    case PG_QUERY__OBJECT_TYPE__OBJECT_MATVIEW:
    case PG_QUERY__OBJECT_TYPE__OBJECT_SEQUENCE:
    case PG_QUERY__OBJECT_TYPE__OBJECT_INDEX:
    case PG_QUERY__OBJECT_TYPE__OBJECT_COLUMN:
    case PG_QUERY__OBJECT_TYPE__OBJECT_TABCONSTRAINT:
    case PG_QUERY__OBJECT_TYPE__OBJECT_TRIGGER:
    case PG_QUERY__OBJECT_TYPE__OBJECT_RULE:
    case PG_QUERY__OBJECT_TYPE__OBJECT_POLICY: return true;
    default: return false;
    }
}

// Whether this part of an ALTER TABLE needs only SHARE UPDATE EXCLUSIVE, which stops neither readers nor writers.
bool needs_weak_lock(const PgQuery__Node *command) {
    if (!is_kind(command, PG_QUERY__NODE__NODE_ALTER_TABLE_CMD)) {
        return false;
    }
    switch (command->alter_table_cmd->subtype) {
    case PG_QUERY__ALTER_TABLE_TYPE__AT_ValidateConstraint:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_SetStatistics:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_SetOptions:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_ResetOptions:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_ClusterOn:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_DropCluster:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_DetachPartitionFinalize: return true;
    default: return false;
    }
}

// Whether a column, a constraint or a part of ALTER TABLE adds a constraint of this type.
template <PgQuery__ConstrType type> bool adds(const PgQuery__Node *element) {
    if (is_kind(element, PG_QUERY__NODE__NODE_ALTER_TABLE_CMD)) {
        return adds<type>(element->alter_table_cmd->def);
    }
    if (is_kind(element, PG_QUERY__NODE__NODE_COLUMN_DEF)) {
        return std::ranges::any_of(Nodes(element->column_def->constraints, element->column_def->n_constraints),
                                   adds<type>);
    }
    return is_kind(element, PG_QUERY__NODE__NODE_CONSTRAINT) && element->constraint->contype == type;
}

// ALTER TABLE builds the index of a new constraint before it locks the table that a new foreign key refers to.
bool builds_index_before_lock(const PgQuery__Node *node) {
    if (!is_kind(node, PG_QUERY__NODE__NODE_ALTER_TABLE_STMT)) {
        return false;
    }
    const Nodes commands(node->alter_table_stmt->cmds, node->alter_table_stmt->n_cmds);
    return std::ranges::any_of(commands, adds<PG_QUERY__CONSTR_TYPE__CONSTR_FOREIGN>) &&
           (std::ranges::any_of(commands, adds<PG_QUERY__CONSTR_TYPE__CONSTR_UNIQUE>) ||
            std::ranges::any_of(commands, adds<PG_QUERY__CONSTR_TYPE__CONSTR_PRIMARY>) ||
            std::ranges::any_of(commands, adds<PG_QUERY__CONSTR_TYPE__CONSTR_EXCLUSION>));
}

// LOCK and TRUNCATE do not count. Applications send them all day, and they are no schema changes.
bool needs_strong_lock(const PgQuery__Node &node) {
    if (commits_inside(node) || builds_index_before_lock(&node)) {
        return false; // after a timeout, CONCURRENTLY would leave its work half done
    }
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT:
        return !std::ranges::all_of(Nodes(node.alter_table_stmt->cmds, node.alter_table_stmt->n_cmds), needs_weak_lock);
    case PG_QUERY__NODE__NODE_RENAME_STMT:
        return belongs_to_relation(node.rename_stmt->rename_type) &&
               node.rename_stmt->rename_type != PG_QUERY__OBJECT_TYPE__OBJECT_INDEX;
    case PG_QUERY__NODE__NODE_ALTER_OBJECT_SCHEMA_STMT:
        return belongs_to_relation(node.alter_object_schema_stmt->object_type);
    case PG_QUERY__NODE__NODE_DROP_STMT:
        return belongs_to_relation(node.drop_stmt->remove_type) ||
               node.drop_stmt->behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE;
    case PG_QUERY__NODE__NODE_CREATE_STMT:
        return node.create_stmt->partbound != nullptr ||
               std::ranges::any_of(Nodes(node.create_stmt->table_elts, node.create_stmt->n_table_elts),
                                   adds<PG_QUERY__CONSTR_TYPE__CONSTR_FOREIGN>);
    case PG_QUERY__NODE__NODE_VIEW_STMT: return node.view_stmt->replace != 0;
    case PG_QUERY__NODE__NODE_INDEX_STMT:
    case PG_QUERY__NODE__NODE_CREATE_TRIG_STMT:
    case PG_QUERY__NODE__NODE_RULE_STMT:
    case PG_QUERY__NODE__NODE_CREATE_POLICY_STMT:
    case PG_QUERY__NODE__NODE_ALTER_POLICY_STMT: return true;
    default: return false;
    }
}

// Whether the statement writes only the catalog, so that repeating it costs nothing. `made` collects the text's new
// tables, which are empty.
bool reads_no_rows(const PgQuery__Node &node, std::set<std::string> &made) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_CREATE_STMT:
        if (node.create_stmt->if_not_exists == 0) {
            made.insert(relation_name(*node.create_stmt->relation));
        }
        return node.create_stmt->partbound == nullptr; // the default partition is searched for the new one's rows
    case PG_QUERY__NODE__NODE_INDEX_STMT: return made.contains(relation_name(*node.index_stmt->relation));
    case PG_QUERY__NODE__NODE_CONSTRAINTS_SET_STMT:
    case PG_QUERY__NODE__NODE_CREATE_SEQ_STMT:
    case PG_QUERY__NODE__NODE_CREATE_ENUM_STMT:
    case PG_QUERY__NODE__NODE_VIEW_STMT:
    case PG_QUERY__NODE__NODE_COMMENT_STMT:
    case PG_QUERY__NODE__NODE_GRANT_STMT:
    case PG_QUERY__NODE__NODE_DROP_STMT: return true;
    default: return false;
    }
}

} // namespace

void collect_linked_relations(ParsedStatements statements, Classification &what) {
    // A DROP also locks relations that it does not name.
    if ((what.effects & (kDdl | kMayUnpin)) != kDdl) {
        return;
    }
    Classification named;
    for (const PgQuery__RawStmt *raw : statements) {
        const PgQuery__Node *node = raw->stmt;
        if (is_kind(node, PG_QUERY__NODE__NODE_CREATE_STMT) && node->create_stmt->if_not_exists == 0) {
            what.created.push_back(relation_name(*node->create_stmt->relation));
        } else if (is_kind(node, PG_QUERY__NODE__NODE_CREATE_SEQ_STMT) && node->create_seq_stmt->if_not_exists == 0) {
            what.created.push_back(relation_name(*node->create_seq_stmt->sequence));
        } else if (is_kind(node, PG_QUERY__NODE__NODE_VIEW_STMT) && node->view_stmt->replace == 0) {
            what.created.push_back(relation_name(*node->view_stmt->view));
        }
        collect_names(raw->base, named);
    }
    what.linked = std::move(named.relations);
}

uint8_t count_repeatable_statements(ParsedStatements statements, const Classification &what) {
    // A rollback does not undo these effects, or they interfere with an attempt's savepoint, setting or text.
    constexpr uint32_t kLasting = kPinAdvisoryLock | kPinSession | kSignalsBackend | kSetsSetting | kSetsLocally |
                                  kResets | kResetsInside | kTransactionControl | kReadsSequenceState | kNamesPrepared;
    const auto interferes = [](const PgQuery__RawStmt *raw) {
        return raw->stmt == nullptr || is_kind(raw->stmt, PG_QUERY__NODE__NODE_COPY_STMT) ||
               is_kind(raw->stmt, PG_QUERY__NODE__NODE_VARIABLE_SET_STMT) ||
               is_kind(raw->stmt, PG_QUERY__NODE__NODE_DO_STMT) ||
               (is_kind(raw->stmt, PG_QUERY__NODE__NODE_RULE_STMT) && raw->stmt->rule_stmt->n_actions > 1);
    };
    if (!what.functions.empty() || (what.effects & kLasting) != 0 || std::ranges::any_of(statements, interferes)) {
        return 0;
    }
    std::set<std::string> made;
    uint8_t count = 0;
    for (size_t i = 0; i < std::min<size_t>(statements.size(), UINT8_MAX); i++) {
        count = needs_strong_lock(*statements[i]->stmt) ? static_cast<uint8_t>(i + 1) : count;
        if (!reads_no_rows(*statements[i]->stmt, made)) {
            break;
        }
    }
    return count;
}

} // namespace pgbalancer
