// ddl_change.cpp: one function for each kind of DDL whose effects can be bounded. Any other kind may redefine any
// object.
#include "sql/ddl_change.h"

#include "sql/catalog/catalog_graph.h"
#include "sql/classifier.h"
#include "sql/statement/parse_tree.h"

#include <algorithm>
#include <span>
#include <string>

namespace pgbalancer {

namespace {

using Reach = DdlChange::Reach;
using Nodes = std::span<PgQuery__Node *const>;

// These subcommands of ALTER TABLE add nothing to a table's facts, except by the functions and types that they name.
constexpr PgQuery__AlterTableType kPlainAlterations[] = {
    PG_QUERY__ALTER_TABLE_TYPE__AT_AddColumn,         PG_QUERY__ALTER_TABLE_TYPE__AT_DropColumn,
    PG_QUERY__ALTER_TABLE_TYPE__AT_AlterColumnType,   PG_QUERY__ALTER_TABLE_TYPE__AT_ColumnDefault,
    PG_QUERY__ALTER_TABLE_TYPE__AT_SetNotNull,        PG_QUERY__ALTER_TABLE_TYPE__AT_DropNotNull,
    PG_QUERY__ALTER_TABLE_TYPE__AT_AddConstraint,     PG_QUERY__ALTER_TABLE_TYPE__AT_DropConstraint,
    PG_QUERY__ALTER_TABLE_TYPE__AT_AlterConstraint,   PG_QUERY__ALTER_TABLE_TYPE__AT_ValidateConstraint,
    PG_QUERY__ALTER_TABLE_TYPE__AT_DropIdentity,      PG_QUERY__ALTER_TABLE_TYPE__AT_DropExpression,
    PG_QUERY__ALTER_TABLE_TYPE__AT_SetStatistics,     PG_QUERY__ALTER_TABLE_TYPE__AT_SetStorage,
    PG_QUERY__ALTER_TABLE_TYPE__AT_SetOptions,        PG_QUERY__ALTER_TABLE_TYPE__AT_ResetOptions,
    PG_QUERY__ALTER_TABLE_TYPE__AT_SetRelOptions,     PG_QUERY__ALTER_TABLE_TYPE__AT_ResetRelOptions,
    PG_QUERY__ALTER_TABLE_TYPE__AT_ChangeOwner,       PG_QUERY__ALTER_TABLE_TYPE__AT_SetTableSpace,
    PG_QUERY__ALTER_TABLE_TYPE__AT_ClusterOn,         PG_QUERY__ALTER_TABLE_TYPE__AT_ReplicaIdentity,
    PG_QUERY__ALTER_TABLE_TYPE__AT_EnableTrig,        PG_QUERY__ALTER_TABLE_TYPE__AT_DisableTrig,
    PG_QUERY__ALTER_TABLE_TYPE__AT_EnableTrigAll,     PG_QUERY__ALTER_TABLE_TYPE__AT_DisableTrigAll,
    PG_QUERY__ALTER_TABLE_TYPE__AT_EnableTrigUser,    PG_QUERY__ALTER_TABLE_TYPE__AT_DisableTrigUser,
    PG_QUERY__ALTER_TABLE_TYPE__AT_EnableRowSecurity, PG_QUERY__ALTER_TABLE_TYPE__AT_DisableRowSecurity,
    PG_QUERY__ALTER_TABLE_TYPE__AT_ForceRowSecurity,  PG_QUERY__ALTER_TABLE_TYPE__AT_NoForceRowSecurity,
};

// These extensions define only types, operators, index methods and functions. Their scripts change no other object.
// Only set_limit() of pg_trgm leaves state that a probe must know of.
constexpr std::string_view kPlainExtensions[] = {
    "amcheck",
    "autoinc",
    "bloom",
    "btree_gin",
    "btree_gist",
    "citext",
    "cube",
    "dict_int",
    "dict_xsyn",
    "earthdistance",
    "file_fdw",
    "fuzzystrmatch",
    "hstore",
    "insert_username",
    "intagg",
    "intarray",
    "lo",
    "ltree",
    "moddatetime",
    "pageinspect",
    "pg_freespacemap",
    "pg_prewarm",
    "pg_trgm",
    "pg_visibility",
    "pg_walinspect",
    "pgcrypto",
    "pgrowlocks",
    "pgstattuple",
    "postgres_fdw",
    "refint",
    "seg",
    "sslinfo",
    "tablefunc",
    "tcn",
    "tsm_system_rows",
    "tsm_system_time",
    "unaccent",
    "uuid-ossp",
    "vector",
    "xml2",
};

bool is_relation(PgQuery__ObjectType type) {
    return type == PG_QUERY__OBJECT_TYPE__OBJECT_TABLE || type == PG_QUERY__OBJECT_TYPE__OBJECT_VIEW ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_MATVIEW || type == PG_QUERY__OBJECT_TYPE__OBJECT_FOREIGN_TABLE ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_SEQUENCE || type == PG_QUERY__OBJECT_TYPE__OBJECT_INDEX;
}

bool is_routine(PgQuery__ObjectType type) {
    return type == PG_QUERY__OBJECT_TYPE__OBJECT_FUNCTION || type == PG_QUERY__OBJECT_TYPE__OBJECT_PROCEDURE ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_ROUTINE || type == PG_QUERY__OBJECT_TYPE__OBJECT_AGGREGATE;
}

bool is_part_of_table(PgQuery__ObjectType type) {
    return type == PG_QUERY__OBJECT_TYPE__OBJECT_TRIGGER || type == PG_QUERY__OBJECT_TYPE__OBJECT_POLICY ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_RULE || type == PG_QUERY__OBJECT_TYPE__OBJECT_COLUMN ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_TABCONSTRAINT;
}

// Returns "name" or "schema.name".
std::string qualified_name(Nodes parts) {
    const std::string name(parts.empty() ? "" : string_of(parts.back()));
    return parts.size() < 2 ? name : std::string(string_of(parts[parts.size() - 2])) + '.' + name;
}

// Returns the name of an object in DROP, GRANT or RENAME, or "" if it has another form.
std::string object_name(const PgQuery__Node *object) {
    if (is_kind(object, PG_QUERY__NODE__NODE_OBJECT_WITH_ARGS)) {
        return qualified_name({object->object_with_args->objname, object->object_with_args->n_objname});
    }
    if (is_kind(object, PG_QUERY__NODE__NODE_RANGE_VAR)) {
        return relation_name(*object->range_var);
    }
    return is_kind(object, PG_QUERY__NODE__NODE_LIST) ? relation_name(*object->list) : std::string();
}

class DdlChangeReader {
  public:
    explicit DdlChangeReader(DdlChange &change) : change_(change) {}

    void statement(const PgQuery__Node &node);
    void finish() { change_.keeps_temporary_function = !temporary_functions_.empty(); }

  private:
    using Names = std::vector<std::string>;

    void reaches(Reach reach) { change_.reach = std::max(change_.reach, reach); }
    void note(Names &names, std::string_view name) {
        reaches(name.empty() ? Reach::any_object : Reach::named);
        names.emplace_back(name);
    }
    void touches(std::string_view name) { note(change_.touched, name); }
    void redefines(std::string_view name) { note(change_.redefined, name); }
    // The relation becomes a part of another one, or takes over its rows or its name. So a write can arrive there.
    void connects(std::string_view relation) { change_.code.written.emplace_back(name_without_schema(relation)); }

    void add_code(const Classification &code);
    Classification add_stored_code(const ProtobufCMessage &tree);
    bool creates(const PgQuery__RangeVar *relation);
    bool adds_to_writes(const PgQuery__Node *element);

    void create_table(const PgQuery__CreateStmt &stmt);
    void alter_table(const PgQuery__AlterTableStmt &stmt);
    void create_function(const PgQuery__CreateFunctionStmt &stmt);
    void drop(const PgQuery__DropStmt &stmt);
    void drop_function(const std::string &name);
    void rename(PgQuery__ObjectType type, const PgQuery__RangeVar *relation, const PgQuery__Node *object,
                std::string_view new_name);
    void grant(const PgQuery__GrantStmt &stmt);
    void extension(std::string_view name);
    void select(const PgQuery__SelectStmt *stmt);
    bool definition(const PgQuery__Node &node);

    DdlChange &change_;
    Names temporary_functions_; // created and not dropped yet
};

void DdlChangeReader::add_code(const Classification &code) {
    const auto append = [](auto &to, const auto &from) { to.insert(to.end(), from.begin(), from.end()); };
    Classification &all = change_.code;
    all.effects |= code.effects;
    all.uses_unnamed_tables |= code.uses_unnamed_tables || code.ddl_scope != DdlScope::none;
    append(all.functions, code.functions);
    append(all.functions, code.builtins);
    append(all.relations, code.relations);
    append(all.written, code.written);
    append(all.operators, code.operators);
    append(all.types, code.types);
    append(all.attributes, code.attributes);
}

Classification DdlChangeReader::add_stored_code(const ProtobufCMessage &tree) {
    Classification code;
    collect_names(tree, code);
    add_code(code);
    return code;
}

// Returns false for a temporary relation.
bool DdlChangeReader::creates(const PgQuery__RangeVar *relation) {
    const bool permanent = relation != nullptr && !is_temporary(*relation);
    if (permanent) {
        redefines(relation_name(*relation));
    }
    return permanent;
}

// Whether a column or a constraint makes writes use a sequence. Notes the table that a cascading foreign key refers to.
bool DdlChangeReader::adds_to_writes(const PgQuery__Node *element) {
    if (is_kind(element, PG_QUERY__NODE__NODE_COLUMN_DEF)) {
        const PgQuery__ColumnDef &column = *element->column_def;
        const PgQuery__TypeName *type = column.type_name;
        bool adds = type != nullptr && qualified_name({type->names, type->n_names}).contains("serial");
        for (const PgQuery__Node *constraint : Nodes(column.constraints, column.n_constraints)) {
            adds |= adds_to_writes(constraint);
        }
        return adds;
    }
    if (!is_kind(element, PG_QUERY__NODE__NODE_CONSTRAINT)) {
        return false;
    }
    const PgQuery__Constraint &constraint = *element->constraint;
    const auto cascades = [](const char *action) { return text_of(action).find_first_of("cnd") != std::string::npos; };
    if (constraint.pktable != nullptr && (cascades(constraint.fk_del_action) || cascades(constraint.fk_upd_action))) {
        note(change_.writes_redefined, relation_name(*constraint.pktable));
    }
    return constraint.contype == PG_QUERY__CONSTR_TYPE__CONSTR_IDENTITY;
}

void DdlChangeReader::create_table(const PgQuery__CreateStmt &stmt) {
    if (is_temporary(*stmt.relation)) {
        return;
    }
    // Reading a plain table runs no code. So reads of other tables with its name keep their facts.
    const auto is_like = [](const PgQuery__Node *node) {
        return is_kind(node, PG_QUERY__NODE__NODE_TABLE_LIKE_CLAUSE);
    };
    const bool is_plain = add_stored_code(stmt.base).types.empty() && stmt.n_inh_relations == 0 &&
                          text_of(stmt.relation->relpersistence) == "p" &&
                          std::ranges::none_of(Nodes(stmt.table_elts, stmt.n_table_elts), is_like);
    note(is_plain ? change_.writes_redefined : change_.redefined, relation_name(*stmt.relation));
    if (is_plain) {
        redefines(kAnyRelation);
    }
    for (const PgQuery__Node *element : Nodes(stmt.table_elts, stmt.n_table_elts)) {
        (void)adds_to_writes(element);
        if (is_like(element)) {
            connects(element->table_like_clause->relation->relname); // the new table may get its defaults
        }
    }
    for (const PgQuery__Node *parent : Nodes(stmt.inh_relations, stmt.n_inh_relations)) {
        redefines(object_name(parent));
        redefines(kAnyPartition);
    }
}

void DdlChangeReader::alter_table(const PgQuery__AlterTableStmt &stmt) {
    const Classification code = add_stored_code(stmt.base);
    const size_t referenced = change_.writes_redefined.size();
    bool plain = code.types.empty(); // a user's type can bring casts and operators
    bool writes_more = !code.functions.empty() || !code.operators.empty() || (code.effects & ~(kNow | kVolatile)) != 0;
    for (const PgQuery__Node *node : Nodes(stmt.cmds, stmt.n_cmds)) {
        const PgQuery__AlterTableCmd &command = *node->alter_table_cmd;
        plain = plain && std::ranges::contains(kPlainAlterations, command.subtype);
        writes_more |= adds_to_writes(command.def);
        if (is_kind(command.def, PG_QUERY__NODE__NODE_PARTITION_CMD) ||
            is_kind(command.def, PG_QUERY__NODE__NODE_RANGE_VAR)) {
            redefines(kAnyPartition);
        }
        if (command.behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE) {
            reaches(Reach::any_table);
        }
    }
    touches(relation_name(*stmt.relation));
    if (change_.writes_redefined.size() > referenced) {
        connects(stmt.relation->relname);
    }
    if (writes_more) {
        note(change_.writes_redefined, relation_name(*stmt.relation));
    }
    for (const std::string &name : plain ? Names() : code.relations) {
        redefines(name);
        connects(name);
    }
}

void DdlChangeReader::create_function(const PgQuery__CreateFunctionStmt &stmt) {
    const std::string name = qualified_name({stmt.funcname, stmt.n_funcname});
    change_.functions.push_back(name);
    if (name.starts_with("pg_temp.")) {
        change_.has_temporary_function = true;
        temporary_functions_.push_back(name);
    } else {
        redefines(name);
    }
    add_stored_code(stmt.base);
    const PgQuery__DefElem *body = option_named({stmt.options, stmt.n_options}, "as");
    const PgQuery__DefElem *language = option_named({stmt.options, stmt.n_options}, "language");
    if (body == nullptr) {
        return; // an SQL-standard body is a part of the tree
    }
    const std::string_view written_in = language != nullptr ? string_of(language->arg) : "";
    const std::string_view text =
        is_kind(body->arg, PG_QUERY__NODE__NODE_LIST) ? string_of(body->arg->list->items[0]) : "";
    if (written_in == "sql" || written_in == "plpgsql") {
        const Classification code = classify_body(text);
        add_code(code);
        change_.code_has_ddl |= code.ddl_scope != DdlScope::none || !code.altered.empty() || !code.dropped.empty() ||
                                (code.uses_unnamed_tables && creates_objects(text));
    } else {
        change_.code_has_ddl |= creates_objects(text);
        change_.code.uses_unnamed_tables = true;
        change_.hides_code |= written_in == "c" || written_in == "internal";
    }
}

void DdlChangeReader::drop_function(const std::string &name) {
    std::erase(temporary_functions_, name);
    if (!name.starts_with("pg_temp.")) {
        touches(name);
    }
}

// A dropped object adds nothing to any statement, so DROP never costs another statement its facts.
void DdlChangeReader::drop(const PgQuery__DropStmt &stmt) {
    if (stmt.behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE) {
        reaches(Reach::any_table);
    }
    for (const PgQuery__Node *object : Nodes(stmt.objects, stmt.n_objects)) {
        if (is_routine(stmt.remove_type)) {
            drop_function(object_name(object));
        } else if (is_part_of_table(stmt.remove_type) && object->list->n_items >= 2) {
            touches(string_of(object->list->items[object->list->n_items - 2]));
        } else if (is_relation(stmt.remove_type)) {
            touches(object_name(object));
            if (stmt.remove_type == PG_QUERY__OBJECT_TYPE__OBJECT_TABLE ||
                stmt.remove_type == PG_QUERY__OBJECT_TYPE__OBJECT_FOREIGN_TABLE) {
                change_.dropped_tables.push_back(object_name(object));
            }
        } else {
            reaches(Reach::any_table);
        }
    }
}

// Handles RENAME, and SET SCHEMA, for which `new_name` is empty.
void DdlChangeReader::rename(PgQuery__ObjectType type, const PgQuery__RangeVar *relation, const PgQuery__Node *object,
                             std::string_view new_name) {
    const std::string name(relation != nullptr ? relation->relname : name_without_schema(object_name(object)));
    if (is_part_of_table(type) || type == PG_QUERY__OBJECT_TYPE__OBJECT_INDEX) {
        touches(name);
    } else if (is_relation(type) || is_routine(type)) {
        redefines(name);
        (is_routine(type) ? change_.code.functions : change_.code.written).emplace_back(name_without_schema(name));
        change_.code.relations.emplace_back(name_without_schema(name)); // a view's code moves to the new name
    } else {
        change_.renames_schema |= type == PG_QUERY__OBJECT_TYPE__OBJECT_SCHEMA;
        reaches(Reach::any_object);
    }
    if (type == PG_QUERY__OBJECT_TYPE__OBJECT_TABLE || type == PG_QUERY__OBJECT_TYPE__OBJECT_FOREIGN_TABLE) {
        redefines(kAnyPartition); // the snapshot cannot find a partition's parent by the new name
    }
    // ALTER INDEX can rename a table, too.
    if (!new_name.empty() && !is_part_of_table(type)) {
        redefines(new_name);
    }
}

void DdlChangeReader::grant(const PgQuery__GrantStmt &stmt) {
    if (stmt.targtype != PG_QUERY__GRANT_TARGET_TYPE__ACL_TARGET_OBJECT ||
        (!is_relation(stmt.objtype) && !is_routine(stmt.objtype))) {
        return reaches(Reach::any_table);
    }
    for (const PgQuery__Node *object : Nodes(stmt.objects, stmt.n_objects)) {
        touches(object_name(object));
    }
}

// A statement that calls a new function or operator by name counts as harmful until a snapshot lists that name.
void DdlChangeReader::extension(std::string_view name) {
    const bool is_plain = std::ranges::contains(kPlainExtensions, name);
    reaches(is_plain ? Reach::any_table : Reach::any_object);
    change_.hides_code |= !is_plain || name == "pg_trgm";
    if (name == "pg_trgm") {
        redefines("set_limit");
    }
}

void DdlChangeReader::select(const PgQuery__SelectStmt *stmt) {
    while (stmt->larg != nullptr) {
        stmt = stmt->larg;
    }
    (void)creates(stmt->into_clause != nullptr ? stmt->into_clause->rel : nullptr);
}

// Handles the statements that define one object and need no function of their own. Returns false for others.
bool DdlChangeReader::definition(const PgQuery__Node &node) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_CREATE_TABLE_AS_STMT: (void)creates(node.create_table_as_stmt->into->rel); return true;
    case PG_QUERY__NODE__NODE_CREATE_SEQ_STMT: (void)creates(node.create_seq_stmt->sequence); return true;
    case PG_QUERY__NODE__NODE_VIEW_STMT:
        if (creates(node.view_stmt->view)) {
            const Classification query = add_stored_code(node.view_stmt->query->base);
            std::ranges::for_each(node.view_stmt->replace ? query.relations : Names(),
                                  [this](const std::string &name) { connects(name); });
        }
        return true;
    case PG_QUERY__NODE__NODE_INDEX_STMT: {
        const Classification code = add_stored_code(node.base);
        const bool plain = code.functions.empty() && code.operators.empty() && code.types.empty();
        note(plain ? change_.touched : change_.writes_redefined, relation_name(*node.index_stmt->relation));
        return true;
    }
    case PG_QUERY__NODE__NODE_CREATE_TRIG_STMT: {
        const PgQuery__CreateTrigStmt &trigger = *node.create_trig_stmt;
        note(change_.writes_redefined, relation_name(*trigger.relation));
        change_.code.functions.push_back(qualified_name({trigger.funcname, trigger.n_funcname}));
        break;
    }
    case PG_QUERY__NODE__NODE_CREATE_POLICY_STMT: redefines(relation_name(*node.create_policy_stmt->table)); break;
    case PG_QUERY__NODE__NODE_ALTER_POLICY_STMT: redefines(relation_name(*node.alter_policy_stmt->table)); break;
    case PG_QUERY__NODE__NODE_COMPOSITE_TYPE_STMT: redefines(node.composite_type_stmt->typevar->relname); break;
    case PG_QUERY__NODE__NODE_CREATE_ENUM_STMT:
        redefines(qualified_name({node.create_enum_stmt->type_name, node.create_enum_stmt->n_type_name}));
        break;
    case PG_QUERY__NODE__NODE_CREATE_DOMAIN_STMT:
        redefines(qualified_name({node.create_domain_stmt->domainname, node.create_domain_stmt->n_domainname}));
        break;
    case PG_QUERY__NODE__NODE_ALTER_FUNCTION_STMT: {
        const PgQuery__ObjectWithArgs &function = *node.alter_function_stmt->func;
        redefines(qualified_name({function.objname, function.n_objname}));
        change_.code.uses_unnamed_tables = true; // a function that becomes volatile can write
        break;
    }
    default: return false;
    }
    add_stored_code(node.base);
    return true;
}

void DdlChangeReader::statement(const PgQuery__Node &node) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_CREATE_STMT: return create_table(*node.create_stmt);
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT: return alter_table(*node.alter_table_stmt);
    case PG_QUERY__NODE__NODE_CREATE_FUNCTION_STMT: return create_function(*node.create_function_stmt);
    case PG_QUERY__NODE__NODE_DROP_STMT: return drop(*node.drop_stmt);
    case PG_QUERY__NODE__NODE_GRANT_STMT: return grant(*node.grant_stmt);
    case PG_QUERY__NODE__NODE_SELECT_STMT: return select(node.select_stmt);
    case PG_QUERY__NODE__NODE_EXPLAIN_STMT: return statement(*node.explain_stmt->query);
    case PG_QUERY__NODE__NODE_ALTER_SEQ_STMT: return touches(node.alter_seq_stmt->sequence->relname);
    case PG_QUERY__NODE__NODE_RENAME_STMT: {
        const PgQuery__RenameStmt &stmt = *node.rename_stmt;
        return rename(stmt.rename_type, stmt.relation, stmt.object, text_of(stmt.newname));
    }
    case PG_QUERY__NODE__NODE_ALTER_OBJECT_SCHEMA_STMT: {
        const PgQuery__AlterObjectSchemaStmt &stmt = *node.alter_object_schema_stmt;
        return rename(stmt.object_type, stmt.relation, stmt.object, {});
    }
    case PG_QUERY__NODE__NODE_CREATE_SCHEMA_STMT:
        add_stored_code(node.base);
        return reaches(node.create_schema_stmt->n_schema_elts == 0 ? Reach::named : Reach::any_object);
    case PG_QUERY__NODE__NODE_COMMENT_STMT:
    case PG_QUERY__NODE__NODE_CREATE_STATS_STMT:
    case PG_QUERY__NODE__NODE_ALTER_DEFAULT_PRIVILEGES_STMT:
    case PG_QUERY__NODE__NODE_CREATE_PUBLICATION_STMT:
    case PG_QUERY__NODE__NODE_ALTER_PUBLICATION_STMT: return reaches(Reach::named); // only the catalog shows these
    case PG_QUERY__NODE__NODE_ALTER_ENUM_STMT:
    case PG_QUERY__NODE__NODE_ALTER_OWNER_STMT:
    case PG_QUERY__NODE__NODE_REASSIGN_OWNED_STMT:
    case PG_QUERY__NODE__NODE_DROP_OWNED_STMT: return reaches(Reach::any_table);
    case PG_QUERY__NODE__NODE_CREATE_EXTENSION_STMT: return extension(text_of(node.create_extension_stmt->extname));
    case PG_QUERY__NODE__NODE_ALTER_EXTENSION_STMT: return extension(text_of(node.alter_extension_stmt->extname));
    default: break;
    }
    const DdlScope scope = is_ddl_statement(node) ? ddl_scope_of(node) : DdlScope::none;
    if (!definition(node) && (scope == DdlScope::database || scope == DdlScope::both)) {
        add_stored_code(node.base);
        change_.code.uses_unnamed_tables = true; // an operator or a cast names its function in other ways
        reaches(Reach::any_object);
    }
}

} // namespace

DdlChange read_ddl_change(const Classification &what, std::string_view text) {
    DdlChange change;
    change.code.by_words = true;
    bool parsed = false;
    if (!what.by_words && what.kind != StatementKind::unknown) { // only then is the text's depth known to be safe
        read_parse_tree(std::string(text), [&](ParsedStatements statements) {
            DdlChangeReader reader(change);
            for (const PgQuery__RawStmt *raw : statements) {
                reader.statement(*raw->stmt);
            }
            reader.finish();
            parsed = true;
        });
    }
    if (!parsed) {
        change.reach = Reach::any_object;
        change.code.uses_unnamed_tables = true;
    }
    return change;
}

} // namespace pgbalancer
