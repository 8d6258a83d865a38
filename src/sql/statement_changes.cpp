#include "sql/statement_changes.h"

#include "sql/tree_walk.h"

#include <algorithm>
#include <iterator>
#include <span>
#include <string>

namespace pgbalancer {

namespace {

Classification names_in(const PgQuery__Node &statement) {
    Classification found;
    collect_names(statement.base, found);
    return found;
}

// If the relation is temporary, adds its name to `what.temporary` and returns true.
bool creates_temporary(const PgQuery__RangeVar *relation, Classification &what) {
    if (relation == nullptr || !is_temporary(*relation)) {
        return false;
    }
    what.temporary.emplace_back(relation->relname);
    return true;
}

bool selects_into_temporary(const PgQuery__SelectStmt *select, Classification &what) {
    while (select->larg != nullptr) {
        select = select->larg;
    }
    return select->into_clause != nullptr && creates_temporary(select->into_clause->rel, what);
}

bool creates_temporary_table(const PgQuery__Node &statement, Classification &what) {
    if (!creates_temporary(statement.create_stmt->relation, what)) {
        return false;
    }
    const Classification used = names_in(statement);
    what.temporary_code |= !used.functions.empty();
    const bool self_contained = used.functions.empty() && used.operators.empty() && used.types.empty() &&
                                used.relations.size() == 1 &&
                                (used.effects & ~(kPinTempObject | kNow | kVolatile)) == 0;
    if (self_contained && statement.create_stmt->oncommit == PG_QUERY__ON_COMMIT_ACTION__ONCOMMIT_DROP) {
        what.transient.push_back(what.temporary.back());
    }
    return true;
}

bool fills_temporary_table(const PgQuery__IntoClause &into, Classification &what) {
    if (!creates_temporary(into.rel, what)) {
        return false;
    }
    if (into.on_commit == PG_QUERY__ON_COMMIT_ACTION__ONCOMMIT_DROP) {
        what.transient.push_back(what.temporary.back());
    }
    return true;
}

bool alters_relation(const PgQuery__Node &statement, const PgQuery__RangeVar *relation, Classification &what) {
    if (relation == nullptr || !names_in(statement).functions.empty()) {
        return false;
    }
    what.altered.push_back(relation_name(*relation));
    return true;
}

// The catalog facts do not list indexes, so an index counts as temporary only if the session is known to have created
// it. The suffix prevents the index from being mistaken for a table that a function has created.
std::string index_name(const std::string &name) { return name + ".index"; }

bool drops_relations(const PgQuery__DropStmt &drop, Classification &what) {
    const bool index = drop.remove_type == PG_QUERY__OBJECT_TYPE__OBJECT_INDEX;
    if (!index && drop.remove_type != PG_QUERY__OBJECT_TYPE__OBJECT_TABLE &&
        drop.remove_type != PG_QUERY__OBJECT_TYPE__OBJECT_VIEW &&
        drop.remove_type != PG_QUERY__OBJECT_TYPE__OBJECT_SEQUENCE) {
        return false;
    }
    for (const PgQuery__Node *object : std::span(drop.objects, drop.n_objects)) {
        const std::string name = relation_name(*object->list);
        (index || drop.missing_ok == 0 ? what.altered : what.dropped).push_back(index ? index_name(name) : name);
    }
    return true;
}

// Adds the statement's relations to `what`. Returns true if these names describe all its changes to the catalog.
bool collect_relations(const PgQuery__Node &statement, Classification &what) {
    switch (statement.node_case) {
    case PG_QUERY__NODE__NODE_CREATE_STMT: return creates_temporary_table(statement, what);
    case PG_QUERY__NODE__NODE_CREATE_TABLE_AS_STMT:
        return fills_temporary_table(*statement.create_table_as_stmt->into, what);
    case PG_QUERY__NODE__NODE_SELECT_STMT: return selects_into_temporary(statement.select_stmt, what);
    case PG_QUERY__NODE__NODE_CREATE_SEQ_STMT: return creates_temporary(statement.create_seq_stmt->sequence, what);
    case PG_QUERY__NODE__NODE_VIEW_STMT:
        what.temporary_code = true;
        return creates_temporary(statement.view_stmt->view, what);
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT:
        return statement.alter_table_stmt->objtype == PG_QUERY__OBJECT_TYPE__OBJECT_TABLE &&
               alters_relation(statement, statement.alter_table_stmt->relation, what);
    case PG_QUERY__NODE__NODE_RENAME_STMT:
        return (statement.rename_stmt->rename_type == PG_QUERY__OBJECT_TYPE__OBJECT_TABLE ||
                statement.rename_stmt->rename_type == PG_QUERY__OBJECT_TYPE__OBJECT_COLUMN) &&
               alters_relation(statement, statement.rename_stmt->relation, what);
    case PG_QUERY__NODE__NODE_INDEX_STMT:
        if (*statement.index_stmt->idxname != '\0') {
            what.temporary.push_back(index_name(statement.index_stmt->idxname));
        }
        return alters_relation(statement, statement.index_stmt->relation, what);
    case PG_QUERY__NODE__NODE_DROP_STMT: return drops_relations(*statement.drop_stmt, what);
    default: return false;
    }
}

bool is_shared_object(PgQuery__ObjectType type) {
    return type == PG_QUERY__OBJECT_TYPE__OBJECT_ROLE || type == PG_QUERY__OBJECT_TYPE__OBJECT_DATABASE ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_TABLESPACE || type == PG_QUERY__OBJECT_TYPE__OBJECT_PARAMETER_ACL;
}

DdlScope scope_of(const PgQuery__Node &statement) {
    const auto by_type = [](PgQuery__ObjectType type) {
        return is_shared_object(type) ? DdlScope::shared_objects : DdlScope::database;
    };
    switch (statement.node_case) {
    case PG_QUERY__NODE__NODE_CREATE_ROLE_STMT:
    case PG_QUERY__NODE__NODE_ALTER_ROLE_STMT:
    case PG_QUERY__NODE__NODE_ALTER_ROLE_SET_STMT:
    case PG_QUERY__NODE__NODE_DROP_ROLE_STMT:
    case PG_QUERY__NODE__NODE_GRANT_ROLE_STMT:
    case PG_QUERY__NODE__NODE_CREATEDB_STMT:
    case PG_QUERY__NODE__NODE_ALTER_DATABASE_STMT:
    case PG_QUERY__NODE__NODE_ALTER_DATABASE_SET_STMT:
    case PG_QUERY__NODE__NODE_DROPDB_STMT:
    case PG_QUERY__NODE__NODE_CREATE_TABLE_SPACE_STMT:
    case PG_QUERY__NODE__NODE_ALTER_TABLE_SPACE_OPTIONS_STMT:
    case PG_QUERY__NODE__NODE_DROP_TABLE_SPACE_STMT: return DdlScope::shared_objects;
    case PG_QUERY__NODE__NODE_REASSIGN_OWNED_STMT:
    case PG_QUERY__NODE__NODE_DROP_OWNED_STMT: return DdlScope::both;
    case PG_QUERY__NODE__NODE_GRANT_STMT: return by_type(statement.grant_stmt->objtype);
    case PG_QUERY__NODE__NODE_RENAME_STMT: return by_type(statement.rename_stmt->rename_type);
    case PG_QUERY__NODE__NODE_ALTER_OWNER_STMT: return by_type(statement.alter_owner_stmt->object_type);
    case PG_QUERY__NODE__NODE_COMMENT_STMT: return by_type(statement.comment_stmt->objtype);
    default: return DdlScope::database;
    }
}

} // namespace

void collect_changes(const PgQuery__Node &statement, bool is_ddl, Classification &what) {
    if (!collect_relations(statement, what) && is_ddl) {
        const DdlScope scope = scope_of(statement);
        what.ddl_scope = what.ddl_scope == DdlScope::none || what.ddl_scope == scope ? scope : DdlScope::both;
    }
    switch (statement.node_case) {
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
        what.uses_unnamed_tables |= statement.truncate_stmt->behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE;
        [[fallthrough]];
    case PG_QUERY__NODE__NODE_REFRESH_MAT_VIEW_STMT:
        std::ranges::move(names_in(statement).relations, std::back_inserter(what.written));
        break;
    case PG_QUERY__NODE__NODE_TRANSACTION_STMT:
        what.uses_unnamed_tables |=
            statement.transaction_stmt->kind == PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_COMMIT_PREPARED;
        break;
    default: break;
    }
}

} // namespace pgbalancer
