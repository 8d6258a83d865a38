#include "sql/strong_locks.h"

#include <algorithm>
#include <span>

namespace pgbalancer {

namespace {

using Nodes = std::span<PgQuery__Node *const>;

constexpr int kShareLock = 5; // the weakest mode that stops writers (PostgreSQL's storage/lockdefs.h)

StrongLock repeatable_if(bool locks) { return locks ? StrongLock::repeatable : StrongLock::none; }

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

// Whether a column or a constraint of CREATE TABLE has a foreign key, which locks the referenced table.
bool has_foreign_key(const PgQuery__Node *element) {
    if (is_kind(element, PG_QUERY__NODE__NODE_COLUMN_DEF)) {
        return std::ranges::any_of(Nodes(element->column_def->constraints, element->column_def->n_constraints),
                                   has_foreign_key);
    }
    return is_kind(element, PG_QUERY__NODE__NODE_CONSTRAINT) &&
           element->constraint->contype == PG_QUERY__CONSTR_TYPE__CONSTR_FOREIGN;
}

StrongLock lock_of(const PgQuery__Node &node) {
    if (commits_inside(node)) {
        return StrongLock::none; // after a timeout, CONCURRENTLY would leave its work half done
    }
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT:
        return repeatable_if(
            !std::ranges::all_of(Nodes(node.alter_table_stmt->cmds, node.alter_table_stmt->n_cmds), needs_weak_lock));
    case PG_QUERY__NODE__NODE_RENAME_STMT:
        return repeatable_if(belongs_to_relation(node.rename_stmt->rename_type) &&
                             node.rename_stmt->rename_type != PG_QUERY__OBJECT_TYPE__OBJECT_INDEX);
    case PG_QUERY__NODE__NODE_ALTER_OBJECT_SCHEMA_STMT:
        return repeatable_if(belongs_to_relation(node.alter_object_schema_stmt->object_type));
    case PG_QUERY__NODE__NODE_DROP_STMT:
        return repeatable_if(belongs_to_relation(node.drop_stmt->remove_type) ||
                             node.drop_stmt->behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE);
    case PG_QUERY__NODE__NODE_CREATE_STMT:
        return repeatable_if(
            node.create_stmt->partbound != nullptr ||
            std::ranges::any_of(Nodes(node.create_stmt->table_elts, node.create_stmt->n_table_elts), has_foreign_key));
    case PG_QUERY__NODE__NODE_VIEW_STMT: return repeatable_if(node.view_stmt->replace != 0);
    case PG_QUERY__NODE__NODE_LOCK_STMT:
        return node.lock_stmt->mode < kShareLock ? StrongLock::none
               : node.lock_stmt->nowait != 0     ? StrongLock::unrepeatable
                                                 : StrongLock::repeatable;
    case PG_QUERY__NODE__NODE_REFRESH_MAT_VIEW_STMT: // the view's query takes further locks while it runs
        return node.refresh_mat_view_stmt->concurrent != 0 ? StrongLock::none : StrongLock::unrepeatable;
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
    case PG_QUERY__NODE__NODE_INDEX_STMT:
    case PG_QUERY__NODE__NODE_CREATE_TRIG_STMT:
    case PG_QUERY__NODE__NODE_RULE_STMT:
    case PG_QUERY__NODE__NODE_CREATE_POLICY_STMT:
    case PG_QUERY__NODE__NODE_ALTER_POLICY_STMT: return StrongLock::repeatable;
    default: return StrongLock::none;
    }
}

// Whether a statement of a longer text can be repeated with that text. No statement but the last may fire triggers,
// because a later one still needs its locks.
bool is_repeatable_in_text(const PgQuery__Node &node, bool is_last) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_LOCK_STMT: return false; // the statements after it may need a snapshot taken after it
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
    case PG_QUERY__NODE__NODE_CONSTRAINTS_SET_STMT: return is_last;
    case PG_QUERY__NODE__NODE_CREATE_STMT:
    case PG_QUERY__NODE__NODE_CREATE_SEQ_STMT:
    case PG_QUERY__NODE__NODE_VIEW_STMT:
    case PG_QUERY__NODE__NODE_COMMENT_STMT:
    case PG_QUERY__NODE__NODE_GRANT_STMT: return true;
    default: return lock_of(node) == StrongLock::repeatable;
    }
}

} // namespace

StrongLock classify_strong_lock(ParsedStatements statements, const Classification &what) {
    // A rollback does not undo these effects, nor all that a user's function may do.
    constexpr uint32_t kLasting = kPinAdvisoryLock | kPinSession | kSignalsBackend | kSetsSetting | kSetsLocally;
    const bool several = statements.size() > 1;
    bool repeatable = what.functions.empty() && (what.effects & (kLasting | (several ? kPinSequence : kNoEffect))) == 0;
    bool locks = false;
    for (const PgQuery__RawStmt *raw : statements) {
        if (raw->stmt != nullptr) {
            const StrongLock lock = lock_of(*raw->stmt);
            locks = locks || lock != StrongLock::none;
            repeatable = repeatable && (several ? is_repeatable_in_text(*raw->stmt, raw == statements.back())
                                                : lock == StrongLock::repeatable);
        }
    }
    return !locks ? StrongLock::none : repeatable ? StrongLock::repeatable : StrongLock::unrepeatable;
}

} // namespace pgbalancer
