// classifier.cpp: classifies a text from its parse tree. Each kind of statement whose details matter has a function in
// StatementClassifier; a table covers the other kinds.
#include "sql/classifier.h"

#include "common/text.h"
#include "sql/classification.h"
#include "sql/fingerprint.h"
#include "sql/parsed_commands.h"
#include "sql/statement/parse_tree.h"
#include "sql/statement/strong_locks.h"
#include "sql/statement_text.h"

#include <algorithm>
#include <iterator>
#include <span>
#include <string>
#include <string_view>

namespace pgbalancer {

// How much of a statement's content (its expressions and subqueries) is executed when the statement runs.
enum class ContentUse {
    runs,    // all of it
    planned, // only functions that the planner may call: EXPLAIN
    stored,  // nothing: the body of a view, a column's default
    unread,  // nothing, and the content says nothing about the session, so it is not examined
};

// Classifies the statements of one text into one Classification.
class StatementClassifier {
  public:
    explicit StatementClassifier(Classification &what) : what_(what) {}

    void statement(const PgQuery__Node &node);
    // Whether the last statement was a query that itself writes nothing.
    bool was_query() const { return query_; }

  private:
    void dispatch(const PgQuery__Node &node);
    void read_content(const ProtobufCMessage &tree, ContentUse how);
    void ddl(const PgQuery__Node &node, uint32_t effects = 0, ContentUse how = ContentUse::runs);
    void note_role_or_database(std::string_view role_or_database);
    void creates(const PgQuery__Node &node, const PgQuery__RangeVar *relation, ContentUse how);
    void fills(const PgQuery__RangeVar *relation);
    bool creates_in_schema(const PgQuery__Node &node);
    bool affects_roles_or_databases(const PgQuery__Node &node);
    void classify_by_table(const PgQuery__Node &node);

    void select(const PgQuery__SelectStmt &stmt);
    void transaction(const PgQuery__TransactionStmt &stmt);
    void transaction_options(std::span<PgQuery__Node *const> options);
    void variable_set(const PgQuery__VariableSetStmt &stmt);
    void discard(const PgQuery__DiscardStmt &stmt);
    void deallocate(const PgQuery__DeallocateStmt &stmt);
    void declare_cursor(const PgQuery__DeclareCursorStmt &stmt);
    void explain(const PgQuery__ExplainStmt &stmt);
    void copy(const PgQuery__CopyStmt &stmt);
    void create_table_as(const PgQuery__Node &node, const PgQuery__CreateTableAsStmt &stmt);

    void set_kind(StatementKind kind) { what_.kind = kind; }
    void add(uint32_t effects) { what_.effects |= effects; }
    void note_pooler_setting();

    Classification &what_;
    bool query_ = false;
};

namespace {

// An explicitly temporary relation does not change the catalog for other sessions. A relation without a schema is
// opaque: it is temporary if pg_temp comes first in the search_path, and the text does not show that.
uint32_t effects_of_creating(const PgQuery__RangeVar *relation) {
    if (relation != nullptr && text_of(relation->relpersistence) == "t") {
        return kPinTempObject;
    }
    return kDdl | (relation == nullptr || text_of(relation->schemaname).empty() ? kOpaque : kNoEffect);
}

// Returns the template of CREATE DATABASE, or "" if it is a string literal, which canonical_text() has replaced by 'x'.
std::string_view canonical_template(const PgQuery__CreatedbStmt &stmt) {
    const std::string_view name = template_of(stmt);
    return name == "x" ? "" : name;
}

} // namespace

void StatementClassifier::read_content(const ProtobufCMessage &tree, ContentUse how) {
    if (how == ContentUse::runs) {
        collect_names(tree, what_);
        return;
    }
    if (how == ContentUse::unread) {
        return;
    }
    Classification found;
    collect_names(tree, found);
    if (how == ContentUse::stored) {
        // An object in a temporary schema, or one that depends on a temporary object, ends with the session.
        add(found.effects & kPinTempObject);
    } else {
        // The planner calls stable and immutable functions, so keep the names for the catalog facts to judge.
        add(found.effects & (kOpaque | kNamesPrepared));
        const auto append = [](auto &to, auto &from) { to.insert(to.end(), from.begin(), from.end()); };
        append(what_.functions, found.functions);
        append(what_.relations, found.relations);
        append(what_.filled, found.filled);
        append(what_.operators, found.operators);
        append(what_.types, found.types);
        append(what_.builtins, found.builtins);
        append(what_.attributes, found.attributes);
    }
}

void StatementClassifier::ddl(const PgQuery__Node &node, uint32_t effects, ContentUse how) {
    set_kind(StatementKind::ddl);
    add(kDdl | effects);
    read_content(node.base, how);
}

// Notes the affected role or database. CURRENT_USER and ALL add no name; an empty list means that it may be any.
void StatementClassifier::note_role_or_database(std::string_view role_or_database) {
    if (!role_or_database.empty()) {
        what_.concerned.emplace_back(role_or_database);
    }
}

void StatementClassifier::creates(const PgQuery__Node &node, const PgQuery__RangeVar *relation, ContentUse how) {
    set_kind(StatementKind::ddl);
    add(effects_of_creating(relation));
    read_content(node.base, how);
}

// Classifies a statement that creates a relation from a query's result: SELECT INTO or CREATE TABLE AS.
void StatementClassifier::fills(const PgQuery__RangeVar *relation) {
    const uint32_t effects = effects_of_creating(relation);
    set_kind(StatementKind::ddl);
    what_.opaque_only_by_schema = (what_.effects & kOpaque) == 0 && (effects & kOpaque) != 0;
    add(effects);
}

void StatementClassifier::select(const PgQuery__SelectStmt &stmt) {
    read_content(stmt.base, ContentUse::runs);
    what_.runs_query = true;
    // SELECT INTO is allowed in the first arm of a set operation only.
    const PgQuery__SelectStmt *first = &stmt;
    while (first->larg != nullptr) {
        first = first->larg;
    }
    if (first->into_clause != nullptr) {
        return fills(first->into_clause->rel);
    }
    set_kind(what_.writes_relations ? StatementKind::write : StatementKind::read);
    query_ = !what_.writes_relations;
}

void StatementClassifier::transaction_options(std::span<PgQuery__Node *const> options) {
    for (const PgQuery__Node *node : options) {
        if (node->node_case != PG_QUERY__NODE__NODE_DEF_ELEM || node->def_elem->arg == nullptr ||
            node->def_elem->arg->node_case != PG_QUERY__NODE__NODE_A_CONST) {
            continue;
        }
        // The grammar makes these constants from key words, so canonical_text() has not replaced their values.
        const std::string_view name = text_of(node->def_elem->defname);
        const PgQuery__AConst &value = *node->def_elem->arg->a_const;
        if (name == "transaction_isolation" && value.val_case == PG_QUERY__A__CONST__VAL_SVAL) {
            const std::string_view level = text_of(value.sval->sval);
            what_.isolation = level == "serializable"      ? TransactionIsolation::serializable
                              : level == "repeatable read" ? TransactionIsolation::repeatable_read
                              : level == "read committed"  ? TransactionIsolation::read_committed
                                                           : TransactionIsolation::read_uncommitted;
        } else if (name == "transaction_read_only" && value.val_case == PG_QUERY__A__CONST__VAL_IVAL) {
            what_.access = value.ival->ival != 0 ? TransactionAccess::read_only : TransactionAccess::read_write;
        }
    }
}

void StatementClassifier::transaction(const PgQuery__TransactionStmt &stmt) {
    add(kTransactionControl | (stmt.chain ? kChain : kNoEffect));
    switch (stmt.kind) {
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_BEGIN:
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_START:
        set_kind(StatementKind::begin);
        transaction_options({stmt.options, stmt.n_options});
        break;
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_COMMIT: set_kind(StatementKind::commit); break;
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_ROLLBACK: set_kind(StatementKind::rollback); break;
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_PREPARE: set_kind(StatementKind::prepare_transaction); break;
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_COMMIT_PREPARED:
    case PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_ROLLBACK_PREPARED: set_kind(StatementKind::commit_prepared); break;
    default:
        set_kind(StatementKind::savepoint);
        what_.name = text_of(stmt.savepoint_name);
        what_.savepoint_action =
            stmt.kind == PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_SAVEPOINT ? SavepointAction::define
            : stmt.kind == PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_RELEASE ? SavepointAction::release
                                                                               : SavepointAction::roll_back;
        return;
    }
    const bool begins = what_.kind == StatementKind::begin;
    what_.ends_transaction = what_.ends_transaction || !begins;
    what_.opens_transaction = begins || stmt.chain;
}

void StatementClassifier::variable_set(const PgQuery__VariableSetStmt &stmt) {
    const std::string written = lower_case(text_of(stmt.name)); // PostgreSQL still accepts two former names
    what_.name = written == "sort_mem" ? "work_mem" : written == "vacuum_mem" ? "maintenance_work_mem" : written;
    note_pooler_setting();
    if (stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_MULTI) {
        // SET TRANSACTION …, SET TRANSACTION SNAPSHOT, SET SESSION CHARACTERISTICS AS TRANSACTION …
        const bool session = what_.name == "session characteristics";
        what_.name.clear();
        set_kind(session ? StatementKind::set : StatementKind::set_local);
        add(session ? kSetsSetting : kNoEffect); // sets default_transaction_isolation and the like
        transaction_options({stmt.args, stmt.n_args});
        for (const PgQuery__Node *option : std::span(stmt.args, session ? stmt.n_args : 0)) {
            what_.setting_changes.push_back({"default_" + std::string(text_of(option->def_elem->defname))});
        }
        return;
    }
    const bool reset = stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET ||
                       stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_DEFAULT ||
                       stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET_ALL;
    // These settings last for one transaction only: the server sets them again when the next one starts.
    const bool of_transaction = what_.name == "transaction_isolation" || what_.name == "transaction_read_only" ||
                                what_.name == "transaction_deferrable";
    add(what_.name == "seed" && !reset ? kPinSession : kNoEffect); // a seed outlasts even SET LOCAL
    if (stmt.is_local || of_transaction) {
        set_kind(StatementKind::set_local);
        return add(reset && !of_transaction ? kResetsInside : kNoEffect);
    }
    const bool authorization = what_.name == "session_authorization";
    add(authorization || what_.name == "role" ? kSetsRole : kNoEffect);
    what_.setting_changes.push_back(
        {stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET_ALL ? "all" : what_.name, reset});
    if (authorization && reset) {
        what_.setting_changes.push_back({"role", true});
    }
    if (stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_CURRENT) {
        what_.name.clear(); // SET … FROM CURRENT: the text does not show the new value
    }
    if (reset) {
        set_kind(StatementKind::reset);
        add(kResets | kMayUnpin);
        if (stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET_ALL) {
            what_.name = "all";
        }
        return;
    }
    set_kind(StatementKind::set);
    add(kSetsSetting | (authorization ? kPinSetting : kNoEffect));
}

void StatementClassifier::discard(const PgQuery__DiscardStmt &stmt) {
    set_kind(StatementKind::discard);
    switch (stmt.target) {
    case PG_QUERY__DISCARD_MODE__DISCARD_ALL:
        what_.name = "all";
        add(kResets | kMayUnpin | kDeallocatesAll);
        what_.setting_changes.insert(what_.setting_changes.end(),
                                     {{"all", true}, {"session_authorization", true}, {"role", true}});
        break;
    case PG_QUERY__DISCARD_MODE__DISCARD_TEMP:
        what_.name = "temp";
        add(kMayUnpin);
        break;
    case PG_QUERY__DISCARD_MODE__DISCARD_SEQUENCES:
        what_.name = "sequences";
        add(kMayUnpin);
        break;
    default: what_.name = "plans"; break;
    }
}

void StatementClassifier::deallocate(const PgQuery__DeallocateStmt &stmt) {
    set_kind(StatementKind::deallocate);
    what_.name = text_of(stmt.name);
    add(kMayUnpin | (what_.name.empty() ? kDeallocatesAll : kNamesPrepared));
}

void StatementClassifier::declare_cursor(const PgQuery__DeclareCursorStmt &stmt) {
    constexpr int kHold = 0x20; // CURSOR_OPT_HOLD in PostgreSQL 15's nodes/parsenodes.h
    set_kind(StatementKind::declare_cursor);
    add((stmt.options & kHold) != 0 ? kPinHoldCursor : kNoEffect);
    what_.runs_query = true;
    read_content(stmt.base, ContentUse::runs);
}

void StatementClassifier::explain(const PgQuery__ExplainStmt &stmt) {
    // The option's value may be a literal, which canonical_text() replaces. So ANALYZE off also counts as ANALYZE.
    const bool analyze = option_named({stmt.options, stmt.n_options}, "analyze") != nullptr;
    if (stmt.query != nullptr) {
        const bool execute = stmt.query->node_case == PG_QUERY__NODE__NODE_EXECUTE_STMT;
        if (analyze) {
            statement(*stmt.query);
        } else {
            add(execute ? kNamesPrepared | kOpaque : kNoEffect);
            read_content(stmt.query->base, ContentUse::planned);
            query_ = true;
        }
        what_.name = execute ? text_of(stmt.query->execute_stmt->name) : std::string_view();
    }
    set_kind(StatementKind::explain);
}

void StatementClassifier::copy(const PgQuery__CopyStmt &stmt) {
    read_content(stmt.base, ContentUse::runs);
    what_.runs_query = !stmt.is_from;
    if (stmt.is_from) {
        set_kind(text_of(stmt.filename).empty() ? StatementKind::copy_from : StatementKind::write);
        what_.writes_relations = true;
    } else if (stmt.is_program || !text_of(stmt.filename).empty()) {
        set_kind(StatementKind::write); // writes a file on the server
    } else {
        set_kind(StatementKind::copy_to);
        what_.copies_out = true;
        query_ = !what_.writes_relations;
    }
}

void StatementClassifier::create_table_as(const PgQuery__Node &node, const PgQuery__CreateTableAsStmt &stmt) {
    const bool executes = is_kind(stmt.query, PG_QUERY__NODE__NODE_EXECUTE_STMT);
    add(executes ? kNamesPrepared | kOpaque : kNoEffect);
    what_.uses_unnamed_tables |= executes;
    read_content(node.base, ContentUse::runs);
    fills(stmt.into == nullptr ? nullptr : stmt.into->rel);
    what_.runs_query = stmt.objtype == PG_QUERY__OBJECT_TYPE__OBJECT_TABLE && !executes;
}

void StatementClassifier::note_pooler_setting() {
    what_.pooler_setting = what_.pooler_setting || is_pooler_item(what_.name);
}

namespace {

// Rules for statements that dispatch() does not handle itself, and whose node type alone decides their kind. A
// statement without a rule (GRANT, COMMENT …) gets kAnyOther: it changes the catalog and nothing in the session.
struct StatementRule {
    PgQuery__Node__NodeCase node;
    StatementKind kind;
    uint32_t effects;
    ContentUse how;
};
constexpr StatementRule kStatementRules[] = {
    {PG_QUERY__NODE__NODE_INSERT_STMT, StatementKind::write, kNoEffect, ContentUse::runs},
    {PG_QUERY__NODE__NODE_UPDATE_STMT, StatementKind::write, kNoEffect, ContentUse::runs},
    {PG_QUERY__NODE__NODE_DELETE_STMT, StatementKind::write, kNoEffect, ContentUse::runs},
    {PG_QUERY__NODE__NODE_MERGE_STMT, StatementKind::write, kNoEffect, ContentUse::runs},
    {PG_QUERY__NODE__NODE_FETCH_STMT, StatementKind::fetch_or_close, kNoEffect, ContentUse::unread},
    {PG_QUERY__NODE__NODE_CLOSE_PORTAL_STMT, StatementKind::fetch_or_close, kMayUnpin, ContentUse::unread},
    {PG_QUERY__NODE__NODE_LISTEN_STMT, StatementKind::listen, kPinListen, ContentUse::unread},
    {PG_QUERY__NODE__NODE_UNLISTEN_STMT, StatementKind::unlisten, kMayUnpin, ContentUse::unread},
    {PG_QUERY__NODE__NODE_NOTIFY_STMT, StatementKind::notify, kNoEffect, ContentUse::unread},
    {PG_QUERY__NODE__NODE_LOCK_STMT, StatementKind::lock, kLocks, ContentUse::runs},
    {PG_QUERY__NODE__NODE_CALL_STMT, StatementKind::call, kRunsCode, ContentUse::runs},
    // DO counts as DDL, because it is mostly used for migrations.
    {PG_QUERY__NODE__NODE_DO_STMT, StatementKind::do_block, kOpaque | kDdl | kResetsInside, ContentUse::unread},
    {PG_QUERY__NODE__NODE_CONSTRAINTS_SET_STMT, StatementKind::set_local, kNoEffect, ContentUse::unread},
    {PG_QUERY__NODE__NODE_LOAD_STMT, StatementKind::write, kPinLoad, ContentUse::unread},
    {PG_QUERY__NODE__NODE_CHECK_POINT_STMT, StatementKind::write, kNoEffect, ContentUse::unread},
    {PG_QUERY__NODE__NODE_ALTER_SYSTEM_STMT, StatementKind::write, kAltersDefaults, ContentUse::unread},
    // These statements run the functions in indexes, statistics and stored queries, which only the catalog knows.
    {PG_QUERY__NODE__NODE_VACUUM_STMT, StatementKind::write, kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_CLUSTER_STMT, StatementKind::write, kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_REINDEX_STMT, StatementKind::write, kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_REFRESH_MAT_VIEW_STMT, StatementKind::write, kOpaque, ContentUse::runs},
    // These statements run scripts or further commands.
    {PG_QUERY__NODE__NODE_CREATE_EXTENSION_STMT, StatementKind::ddl, kDdl | kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_ALTER_EXTENSION_STMT, StatementKind::ddl, kDdl | kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_IMPORT_FOREIGN_SCHEMA_STMT, StatementKind::ddl, kDdl | kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_CREATE_SCHEMA_STMT, StatementKind::ddl, kDdl | kOpaque, ContentUse::runs},
    {PG_QUERY__NODE__NODE_RULE_STMT, StatementKind::ddl, kDdl, ContentUse::stored},
    {PG_QUERY__NODE__NODE_CREATE_TRIG_STMT, StatementKind::ddl, kDdl, ContentUse::stored},
    {PG_QUERY__NODE__NODE_CREATE_POLICY_STMT, StatementKind::ddl, kDdl, ContentUse::stored},
    {PG_QUERY__NODE__NODE_ALTER_POLICY_STMT, StatementKind::ddl, kDdl, ContentUse::stored},
    {PG_QUERY__NODE__NODE_DROP_STMT, StatementKind::ddl, kDdl | kMayUnpin, ContentUse::unread},
    {PG_QUERY__NODE__NODE_DROP_OWNED_STMT, StatementKind::ddl, kDdl | kMayUnpin, ContentUse::unread},
};
constexpr StatementRule kAnyOther = {PG_QUERY__NODE__NODE__NOT_SET, StatementKind::ddl, kDdl, ContentUse::runs};

} // namespace

void StatementClassifier::classify_by_table(const PgQuery__Node &node) {
    const auto *known = std::ranges::find(kStatementRules, node.node_case, &StatementRule::node);
    const StatementRule &what = known == std::end(kStatementRules) ? kAnyOther : *known;
    set_kind(what.kind);
    add(what.effects);
    read_content(node.base, what.how);
    what_.runs_query = what_.writes_relations;
}

// Classifies a statement that affects the defaults or connections of a role or database. Returns false for others.
bool StatementClassifier::affects_roles_or_databases(const PgQuery__Node &node) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_ALTER_ROLE_SET_STMT: {
        const PgQuery__AlterRoleSetStmt &stmt = *node.alter_role_set_stmt;
        note_role_or_database(text_of(stmt.role != nullptr ? stmt.role->rolename : stmt.database));
        ddl(node, kAltersDefaults, ContentUse::stored);
        return true;
    }
    case PG_QUERY__NODE__NODE_ALTER_DATABASE_SET_STMT:
        note_role_or_database(text_of(node.alter_database_set_stmt->dbname));
        ddl(node, kAltersDefaults, ContentUse::stored);
        return true;
    case PG_QUERY__NODE__NODE_CREATEDB_STMT: note_role_or_database(canonical_template(*node.createdb_stmt)); break;
    case PG_QUERY__NODE__NODE_DROPDB_STMT: note_role_or_database(text_of(node.dropdb_stmt->dbname)); break;
    case PG_QUERY__NODE__NODE_ALTER_DATABASE_STMT:
        note_role_or_database(text_of(node.alter_database_stmt->dbname));
        break;
    case PG_QUERY__NODE__NODE_RENAME_STMT: {
        const PgQuery__RenameStmt &stmt = *node.rename_stmt;
        const bool role = stmt.rename_type == PG_QUERY__OBJECT_TYPE__OBJECT_ROLE;
        if (!role && stmt.rename_type != PG_QUERY__OBJECT_TYPE__OBJECT_DATABASE) {
            return false;
        }
        note_role_or_database(text_of(stmt.subname));
        what_.removes_role |= role;
        ddl(node, role ? kAltersDefaults : kNeedsIdleDatabase);
        return true;
    }
    case PG_QUERY__NODE__NODE_DROP_ROLE_STMT:
        for (const PgQuery__Node *role : std::span(node.drop_role_stmt->roles, node.drop_role_stmt->n_roles)) {
            note_role_or_database(text_of(role->role_spec->rolename));
        }
        what_.removes_role = true;
        ddl(node, kAltersDefaults);
        return true;
    default: return false;
    }
    ddl(node, kNeedsIdleDatabase);
    return true;
}

// Classifies a statement that creates an object which may go into a temporary schema. Returns false for others.
bool StatementClassifier::creates_in_schema(const PgQuery__Node &node) {
    const auto relation = [&](const PgQuery__RangeVar *name) { creates(node, name, ContentUse::stored); };
    // An object whose name has no schema may become temporary, so the statement is opaque.
    const auto other = [&](size_t name_parts) { ddl(node, name_parts < 2 ? kOpaque : kNoEffect, ContentUse::stored); };
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_CREATE_STMT: relation(node.create_stmt->relation); break;
    case PG_QUERY__NODE__NODE_VIEW_STMT: relation(node.view_stmt->view); break;
    case PG_QUERY__NODE__NODE_CREATE_SEQ_STMT: relation(node.create_seq_stmt->sequence); break;
    case PG_QUERY__NODE__NODE_COMPOSITE_TYPE_STMT: relation(node.composite_type_stmt->typevar); break;
    case PG_QUERY__NODE__NODE_CREATE_FUNCTION_STMT: other(node.create_function_stmt->n_funcname); break;
    case PG_QUERY__NODE__NODE_CREATE_DOMAIN_STMT: other(node.create_domain_stmt->n_domainname); break;
    case PG_QUERY__NODE__NODE_CREATE_ENUM_STMT: other(node.create_enum_stmt->n_type_name); break;
    case PG_QUERY__NODE__NODE_CREATE_RANGE_STMT: other(node.create_range_stmt->n_type_name); break;
    case PG_QUERY__NODE__NODE_DEFINE_STMT: other(node.define_stmt->n_defnames); break;
    default: return false;
    }
    return true;
}

void StatementClassifier::statement(const PgQuery__Node &node) {
    const uint32_t earlier = what_.effects & (kDdl | kPinTempObject);
    const size_t transient = what_.transient.size();
    what_.effects &= ~earlier;
    query_ = false;
    dispatch(node);
    collect_changes(node, (what_.effects & kDdl) != 0, what_);
    what_.has_lasting_temporary |= (what_.effects & kPinTempObject) != 0 && what_.transient.size() == transient;
    add(earlier);
}

void StatementClassifier::dispatch(const PgQuery__Node &node) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_SELECT_STMT: return select(*node.select_stmt);
    case PG_QUERY__NODE__NODE_TRANSACTION_STMT: return transaction(*node.transaction_stmt);
    case PG_QUERY__NODE__NODE_VARIABLE_SET_STMT: return variable_set(*node.variable_set_stmt);
    case PG_QUERY__NODE__NODE_VARIABLE_SHOW_STMT:
        set_kind(StatementKind::show);
        what_.name = lower_case(text_of(node.variable_show_stmt->name));
        return note_pooler_setting();
    case PG_QUERY__NODE__NODE_DISCARD_STMT: return discard(*node.discard_stmt);
    case PG_QUERY__NODE__NODE_PREPARE_STMT:
        read_content(node.base, ContentUse::runs);
        set_kind(StatementKind::prepare);
        what_.name = text_of(node.prepare_stmt->name);
        return add(kPinPrepare | kNamesPrepared);
    case PG_QUERY__NODE__NODE_EXECUTE_STMT:
        read_content(node.base, ContentUse::runs);
        set_kind(StatementKind::execute);
        what_.uses_unnamed_tables = true;
        what_.name = text_of(node.execute_stmt->name);
        return add(kNamesPrepared | kOpaque);
    case PG_QUERY__NODE__NODE_DEALLOCATE_STMT: return deallocate(*node.deallocate_stmt);
    case PG_QUERY__NODE__NODE_DECLARE_CURSOR_STMT: return declare_cursor(*node.declare_cursor_stmt);
    case PG_QUERY__NODE__NODE_COPY_STMT: return copy(*node.copy_stmt);
    case PG_QUERY__NODE__NODE_EXPLAIN_STMT: return explain(*node.explain_stmt);
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
        read_content(node.base, ContentUse::runs);
        set_kind(StatementKind::write);
        what_.writes_relations = true;
        return;
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT:
        what_.writes_relations = true; // ALTER TABLE may rewrite the table and run its defaults, constraints, indexes
        return ddl(node);
    case PG_QUERY__NODE__NODE_INDEX_STMT: return ddl(node, evaluates_nothing(node) ? kNoEffect : kOpaque);
    case PG_QUERY__NODE__NODE_CREATE_TABLE_AS_STMT: return create_table_as(node, *node.create_table_as_stmt);
    default: break;
    }
    if (!creates_in_schema(node) && !affects_roles_or_databases(node)) {
        classify_by_table(node);
    }
}

namespace {

constexpr size_t kLongestParsed = 64 * 1024;
// Limit for CanonicalText::nesting. It allows two megabytes of the usual eight-megabyte stack.
constexpr size_t kDeepestParsed = 1000;
// Limit for nesting times text length, because at every level libpg_query copies everything below that level.
constexpr size_t kMaxCopiedBytes = 16 * 1024 * 1024;
// A statement with more names than this counts as opaque, and its names are not kept.
constexpr size_t kMaxNames = 500;
constexpr size_t kMaxAttributes = 2000;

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
bool ignores_settings(const PgQuery__Node &node) {
    Classification what;
    StatementClassifier(what).statement(node);
    switch (what.kind) {
    case StatementKind::fetch_or_close: return (what.effects & kMayUnpin) != 0;
    case StatementKind::read: // SELECT pg_advisory_unlock_all(), with which drivers reset a connection
        return (what.effects & kMayUnpin) != 0 && node.select_stmt->n_target_list == 1 && what.relations.empty() &&
               what.functions.empty() && what.builtins.size() <= 1;
    case StatementKind::discard:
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

void normalize(Classification &what) {
    const auto name_lists = {&what.functions, &what.relations, &what.filled,  &what.operators,
                             &what.types,     &what.builtins,  &what.queries, &what.written};
    for (auto *names : name_lists) {
        sort_unique(*names);
    }
    sort_unique(what.attributes);
    sort_unique(what.updated_columns);
    if (what.functions.size() + what.relations.size() + what.operators.size() + what.types.size() +
                what.builtins.size() >
            kMaxNames ||
        what.attributes.size() > kMaxAttributes) {
        what.effects |= kOpaque | kSerialInsert | kNodeBound;
        for (auto *names : name_lists) {
            *names = {};
        }
        what.uses_unnamed_tables = true;
        what.attributes = {};
        what.opaque_only_by_schema = false;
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

// Returns the name in the text's one DEALLOCATE, if all else is transaction control. psqlODBC adds a savepoint.
std::string lone_deallocation(ParsedStatements statements) {
    const auto is_other = [](const auto *raw) { return !is_kind(raw->stmt, PG_QUERY__NODE__NODE_TRANSACTION_STMT); };
    const auto other = std::ranges::find_if(statements, is_other);
    return std::ranges::count_if(statements, is_other) == 1 &&
                   is_kind((*other)->stmt, PG_QUERY__NODE__NODE_DEALLOCATE_STMT)
               ? std::string(text_of((*other)->stmt->deallocate_stmt->name))
               : std::string();
}

Classification classify_statements(ParsedStatements statements, const std::vector<std::string> &omitted_columns) {
    Classification what;
    std::ranges::transform(omitted_columns, std::back_inserter(what.attributes), attribute_hash);
    StatementClassifier classifier(what);
    what.only_queries = true;
    what.only_sets_locally = what.evaluates_nothing = !statements.empty();
    for (const PgQuery__RawStmt *raw : statements) {
        if (raw->stmt != nullptr) {
            const bool after_reset = (what.effects & kResets) != 0;
            classifier.statement(*raw->stmt);
            what.only_queries = what.only_queries && classifier.was_query();
            what.only_sets_locally = what.only_sets_locally && only_sets_locally(*raw->stmt, what);
            what.evaluates_nothing = what.evaluates_nothing && evaluates_nothing(*raw->stmt);
            if (raw == statements.front()) {
                what.begins_with_rollback =
                    statements.size() > 1 && what.kind == StatementKind::rollback && !what.opens_transaction;
            }
            what.verb = verb_of(*raw->stmt, what.kind);
            what.verbs[static_cast<size_t>(what.verb)]++; // cannot overflow: fewer than kLongestParsed statements
            if (after_reset && !ignores_settings(*raw->stmt)) {
                what.effects |= kResetsInside;
            }
        }
    }
    what.commits_inside =
        statements.size() == 1 && statements[0]->stmt != nullptr && commits_inside(*statements[0]->stmt);
    what.repeatable_statements = count_repeatable_statements(statements, what);
    collect_linked_relations(statements, what);
    what.defines_enum = std::ranges::any_of(statements, [](const PgQuery__RawStmt *raw) {
        return is_kind(raw->stmt, PG_QUERY__NODE__NODE_CREATE_ENUM_STMT) ||
               is_kind(raw->stmt, PG_QUERY__NODE__NODE_ALTER_ENUM_STMT);
    });
    if (statements.size() != 1) {
        what.kind = statements.empty() ? StatementKind::empty : StatementKind::multiple;
        what.name = lone_deallocation(statements);
        what.runs_query = what.opaque_only_by_schema = false; // these two apply only to a single statement
        what.access = TransactionAccess::unspecified;
        what.isolation = TransactionIsolation::unspecified;
        what.verb = StatementVerb::other;
    }
    what.pooler_setting =
        what.pooler_setting || (what.only_queries && (what.effects & (kSetsSetting | kSetsLocally)) != 0);
    normalize(what);
    return what;
}

Classification classify_canonical(const CanonicalText &canonical) {
    Classification what = unknown();
    if (!canonical.too_long && canonical.text.size() <= kLongestParsed && canonical.nesting <= kDeepestParsed &&
        canonical.text.size() * canonical.nesting <= kMaxCopiedBytes) {
        read_parse_tree(canonical.text, [&](ParsedStatements parsed) {
            what = classify_statements(parsed, canonical.omitted_columns);
        });
    }
    return what;
}

Classification with_hint(Classification what, std::string_view sql) {
    const HintValue value = routing_hint(sql);
    what.hint = value.hint;
    what.hint_node = value.node;
    what.hint_ticket = !value.ticket.empty();
    return what;
}

} // namespace

bool is_ddl_statement(const PgQuery__Node &statement) {
    Classification what;
    StatementClassifier(what).statement(statement);
    return (what.effects & kDdl) != 0;
}

Classification classify_text(std::string_view sql, LexRules rules) {
    const auto canonical = canonical_text(sql, rules, PlainColumns::omit);
    Classification what = canonical ? classify_canonical(*canonical) : unknown();
    if (canonical && what.kind == StatementKind::unknown && wait_arguments(canonical->text)) {
        what.waits_for_lsn = what.pooler_setting = true;
    }
    return with_hint(std::move(what), sql);
}

Classification classify_unparsed(std::string_view sql) { return with_hint(unknown(), sql); }

} // namespace pgbalancer
