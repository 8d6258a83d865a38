#include "sql/statement/parse_tree.h"

#include "sql/classifier.h"
#include "sql/parsed_commands.h"
#include "sql/statement/tree_decoder.h"

#include <algorithm>
#include <array>
#include <cstddef>
#include <cstdint>
#include <cstring>
#include <iterator>
#include <pg_query.h>
#include <span>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

// -- Parsing.
//
// libpg_query builds a tree of protobuf messages, and returns it only in serialized form. Serializing the tree and
// unpacking it again takes ten times as long as the grammar. So this file defines the two functions with which the
// library serializes a tree. The linker prefers these definitions, and they pass the tree directly to the reader.
// From release 18.1 on, the library serializes with other functions, and its result is decoded instead.

namespace {

// The reader that still waits for its tree. It is global because the library's functions have no argument for it.
const std::function<void(ParsedStatements)> *waiting_reader = nullptr;

void pass_to_reader(const PgQuery__ParseResult &tree) noexcept {
    if (const auto *reader = std::exchange(waiting_reader, nullptr)) {
        (*reader)({tree.stmts, tree.n_stmts});
    }
}

} // namespace

int grammar_version() { return PG_VERSION_NUM / 10000; }

const PgQuery__DefElem *option_named(std::span<PgQuery__Node *const> options, std::string_view name) {
    for (const PgQuery__Node *option : options) {
        if (is_kind(option, PG_QUERY__NODE__NODE_DEF_ELEM) && option->def_elem->defname == name) {
            return option->def_elem;
        }
    }
    return nullptr;
}

std::string_view template_of(const PgQuery__CreatedbStmt &stmt) {
    const PgQuery__DefElem *option = option_named({stmt.options, stmt.n_options}, "template");
    return option != nullptr && option->arg != nullptr ? string_of(option->arg) : "template1";
}

void read_parse_tree(const std::string &sql, const std::function<void(ParsedStatements)> &reader) {
    waiting_reader = &reader;
    const PgQueryProtobufParseResult result = pg_query_parse_protobuf(sql.c_str());
    if (waiting_reader != nullptr && result.error == nullptr) {
        std::array<std::byte, 16384> first_block; // holds most trees
        std::pmr::monotonic_buffer_resource memory(first_block.data(), first_block.size());
        const std::string_view bytes(result.parse_tree.data, result.parse_tree.len);
        if (const ProtobufCMessage *tree = decode_tree(pg_query__parse_result__descriptor, bytes, memory)) {
            pass_to_reader(*reinterpret_cast<const PgQuery__ParseResult *>(tree));
        }
    }
    waiting_reader = nullptr;
    pg_query_free_protobuf_parse_result(result);
}

} // namespace pgbalancer

extern "C" {

[[gnu::weak, gnu::used, gnu::visibility("default")]] size_t
pg_query__parse_result__get_packed_size(const PgQuery__ParseResult *message) {
    if (message->n_stmts > 0) { // the library also serializes an empty tree after a syntax error
        pgbalancer::pass_to_reader(*message);
    }
    return 0;
}

[[gnu::weak, gnu::used, gnu::visibility("default")]] size_t pg_query__parse_result__pack(const PgQuery__ParseResult *,
                                                                                         uint8_t *) {
    return 0;
}
}

namespace pgbalancer {

// -- The names in a tree.

namespace {

// The last two parts of a qualified name. The grammar allows three, but the database part does not matter.
struct DottedName {
    std::string_view schema; // empty if the text gives no schema
    std::string_view name;

    bool may_be_builtin() const { return schema.empty() || schema == "pg_catalog"; }
    std::string text() const {
        return schema.empty() ? std::string(name) : std::string(schema) + '.' + std::string(name);
    }
};

DottedName dotted_name(PgQuery__Node *const *parts, size_t count) {
    DottedName result;
    if (count >= 1) {
        result.name = string_of(parts[count - 1]);
    }
    if (count >= 2) {
        result.schema = string_of(parts[count - 2]);
    }
    return result;
}

// Matches pg_temp, and a session's numbered temporary schema such as pg_temp_3.
bool is_temp_schema(std::string_view name) {
    if (!name.starts_with("pg_temp")) {
        return false;
    }
    name.remove_prefix(strlen("pg_temp"));
    return name.empty() || (name.size() > 1 && name.front() == '_' &&
                            name.find_first_not_of("0123456789", 1) == std::string_view::npos);
}

// Returns the key word of a form that PostgreSQL 16 or 17 has added and that looks like a call, or "" for other nodes.
std::string_view name_as_call([[maybe_unused]] const ProtobufCMessage &message) {
#if PG_VERSION_NUM >= 170000
    if (message.descriptor == &pg_query__json_func_expr__descriptor) {
        const PgQuery__JsonExprOp op = reinterpret_cast<const PgQuery__JsonFuncExpr &>(message).op;
        return op == PG_QUERY__JSON_EXPR_OP__JSON_EXISTS_OP  ? "json_exists"
               : op == PG_QUERY__JSON_EXPR_OP__JSON_QUERY_OP ? "json_query"
                                                             : "json_value";
    }
#endif
#if PG_VERSION_NUM >= 160000
    static constexpr std::pair<const ProtobufCMessageDescriptor *, std::string_view> kNames[] = {
        {&pg_query__json_array_agg__descriptor, "json_arrayagg"},
        {&pg_query__json_array_constructor__descriptor, "json_array"},
        {&pg_query__json_object_constructor__descriptor, "json_object"},
#if PG_VERSION_NUM >= 170000
        {&pg_query__json_parse_expr__descriptor, "json"},
        {&pg_query__json_scalar_expr__descriptor, "json_scalar"},
        {&pg_query__json_serialize_expr__descriptor, "json_serialize"},
        {&pg_query__merge_support_func__descriptor, "merge_action"},
#endif
    };
    for (const auto &[type, name] : kNames) {
        if (message.descriptor == type) {
            return name;
        }
    }
#endif
    return {};
}

class Collector {
  public:
    explicit Collector(Classification &what) : what_(what) {}

    void visit(const ProtobufCMessage &message) {
        const ProtobufCMessageDescriptor *type = message.descriptor;
        if (type == &pg_query__node__descriptor) {
            // A Node is a union of hundreds of message pointers. Testing each is slow, so read it through `alias`.
            const auto &node = as<PgQuery__Node>(message);
            if (node.node_case != PG_QUERY__NODE__NODE__NOT_SET && node.alias != nullptr) {
                visit(*reinterpret_cast<const ProtobufCMessage *>(node.alias));
            }
        } else if (type == &pg_query__a__const__descriptor) {
            return;
        } else if (type == &pg_query__string__descriptor) {
            on_string(as<PgQuery__String>(message));
        } else if (type == &pg_query__column_ref__descriptor) {
            on_column_ref(as<PgQuery__ColumnRef>(message));
        } else if (type == &pg_query__func_call__descriptor) {
            on_call(as<PgQuery__FuncCall>(message));
            descend(message);
        } else if (type == &pg_query__a__expr__descriptor) {
            on_expression(as<PgQuery__AExpr>(message));
            descend(message);
        } else if (type == &pg_query__range_var__descriptor) {
            on_relation(as<PgQuery__RangeVar>(message));
            descend(message);
        } else if (type == &pg_query__type_name__descriptor) {
            on_type(as<PgQuery__TypeName>(message));
            descend(message);
        } else {
            on_other_message(message);
            on_newer_syntax(message);
            descend(message);
        }
    }

  private:
    template <class T> static const T &as(const ProtobufCMessage &message) {
        return reinterpret_cast<const T &>(message);
    }

    // Visits every child message, whatever its type.
    void descend(const ProtobufCMessage &message) {
        const auto *base = reinterpret_cast<const std::byte *>(&message);
        const ProtobufCMessageDescriptor &type = *message.descriptor;
        for (const ProtobufCFieldDescriptor &field : std::span(type.fields, type.n_fields)) {
            if (field.type != PROTOBUF_C_TYPE_MESSAGE) {
                continue;
            }
            if (field.label == PROTOBUF_C_LABEL_REPEATED) {
                size_t count = 0;
                memcpy(&count, base + field.quantifier_offset, sizeof count);
                const ProtobufCMessage *const *items = nullptr;
                memcpy(&items, base + field.offset, sizeof(void *));
                for (const ProtobufCMessage *item : std::span(items, count)) {
                    visit(*item);
                }
                continue;
            }
            if ((field.flags & PROTOBUF_C_FIELD_FLAG_ONEOF) != 0) {
                uint32_t chosen = 0;
                memcpy(&chosen, base + field.quantifier_offset, sizeof chosen);
                if (chosen != field.id) {
                    continue;
                }
            }
            const ProtobufCMessage *item = nullptr;
            memcpy(&item, base + field.offset, sizeof(void *));
            if (item != nullptr) {
                visit(*item);
            }
        }
    }

    void on_other_message(const ProtobufCMessage &message) {
        const ProtobufCMessageDescriptor *type = message.descriptor;
        if (type == &pg_query__insert_stmt__descriptor) {
            const auto &insert = as<PgQuery__InsertStmt>(message);
            on_written(insert.relation, insert.on_conflict_clause != nullptr ? kInserts | kUpdates : kInserts);
            on_filled(insert.relation);
        } else if (type == &pg_query__update_stmt__descriptor) {
            on_written(as<PgQuery__UpdateStmt>(message).relation, kUpdates);
            on_update(as<PgQuery__UpdateStmt>(message));
        } else if (type == &pg_query__delete_stmt__descriptor) {
            on_written(as<PgQuery__DeleteStmt>(message).relation, kDeletes);
        } else if (type == &pg_query__merge_stmt__descriptor) {
            on_written(as<PgQuery__MergeStmt>(message).relation, kInserts | kUpdates | kDeletes);
            on_filled(as<PgQuery__MergeStmt>(message).relation);
        } else if (type == &pg_query__merge_when_clause__descriptor) {
            const auto &when = as<PgQuery__MergeWhenClause>(message);
            on_updated(
                {when.target_list, when.command_type == PG_QUERY__CMD_TYPE__CMD_UPDATE ? when.n_target_list : 0});
        } else if (type == &pg_query__on_conflict_clause__descriptor) {
            const auto &conflict = as<PgQuery__OnConflictClause>(message);
            on_updated({conflict.target_list, conflict.n_target_list}, conflict.infer);
        } else if (type == &pg_query__common_table_expr__descriptor) {
            what_.queries.emplace_back(as<PgQuery__CommonTableExpr>(message).ctename);
        } else if (type == &pg_query__set_to_default__descriptor) {
            on_filled(updated_);
        } else if (type == &pg_query__copy_stmt__descriptor) {
            const auto &copy = as<PgQuery__CopyStmt>(message);
            on_written(copy.is_from != 0 ? copy.relation : nullptr, kInserts);
            on_filled(copy.relation);
        } else if (type == &pg_query__locking_clause__descriptor) {
            what_.effects |= kLocks;
        } else if (type == &pg_query__sqlvalue_function__descriptor) {
            const PgQuery__SQLValueFunctionOp op = as<PgQuery__SQLValueFunction>(message).op;
            what_.reads_catalog |= op == PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_CURRENT_SCHEMA;
            if (op <= PG_QUERY__SQLVALUE_FUNCTION_OP__SVFOP_LOCALTIMESTAMP_N) {
                what_.effects |= kNow;
            }
        } else if (type == &pg_query__case_expr__descriptor) {
            what_.computes = true; // CASE x WHEN y evaluates x = y
        } else if (type == &pg_query__sort_by__descriptor) {
            const auto &sort = as<PgQuery__SortBy>(message);
            on_operator(sort.use_op, sort.n_use_op);
        } else if (type == &pg_query__sub_link__descriptor) {
            const auto &link = as<PgQuery__SubLink>(message);
            on_operator(link.oper_name, link.n_oper_name);
        } else if (type == &pg_query__range_table_sample__descriptor) {
            const auto &sample = as<PgQuery__RangeTableSample>(message);
            const DottedName method = dotted_name(sample.method, sample.n_method);
            if (method.name != "bernoulli" && method.name != "system") {
                on_function(method);
            }
        } else if (type == &pg_query__a__indirection__descriptor) {
            const auto &indirection = as<PgQuery__AIndirection>(message);
            for (const PgQuery__Node *step : std::span(indirection.indirection, indirection.n_indirection)) {
                on_field(string_of(step));
            }
        }
    }

    // The grammar may be newer than the server. An older server reads these forms as a user's function or relation.
    void on_newer_syntax(const ProtobufCMessage &message) {
        if (const std::string_view name = name_as_call(message); !name.empty()) {
            what_.builtins.emplace_back(name);
        } else if (message.descriptor == &pg_query__range_function__descriptor) {
            const PgQuery__Node *call = as<PgQuery__RangeFunction>(message).functions[0]->list->items[0];
            if (is_kind(call, PG_QUERY__NODE__NODE_FUNC_CALL) &&
                call->func_call->funcformat == PG_QUERY__COERCION_FORM__COERCE_SQL_SYNTAX &&
                dotted_name(call->func_call->funcname, call->func_call->n_funcname).name == "system_user") {
                what_.relations.emplace_back("system_user");
            }
        }
    }

    // An UPDATE of pg_settings acts as SET or RESET, because of that view's rule.
    void on_update(const PgQuery__UpdateStmt &update) {
        updated_ = update.relation;
        on_updated({update.target_list, update.n_target_list});
        if (update.relation == nullptr || strcmp(update.relation->relname, "pg_settings") != 0) {
            return;
        }
        what_.effects |= kSetsSetting | kOpaque;
        for (const PgQuery__Node *target : std::span(update.target_list, update.n_target_list)) {
            if (target->node_case == PG_QUERY__NODE__NODE_RES_TARGET && is_null(target->res_target->val)) {
                what_.effects |= kResetsInside;
            }
        }
    }
    void on_updated(std::span<PgQuery__Node *const> targets, const PgQuery__InferClause *conflict = nullptr) {
        for (const PgQuery__Node *target : targets) {
            const uint32_t column = attribute_hash(text_of(target->res_target->name));
            what_.updated_columns.push_back(
                conflict != nullptr && sets_equal_value(*target->res_target, *conflict) ? ~column : column);
        }
    }
    static bool sets_equal_value(const PgQuery__ResTarget &target, const PgQuery__InferClause &conflict) {
        const std::string_view column = text_of(target.name);
        const auto is_column = [column](const PgQuery__Node *part) {
            return text_of(part->index_elem->name) == column;
        };
        return is_kind(target.val, PG_QUERY__NODE__NODE_COLUMN_REF) && target.val->column_ref->n_fields == 2 &&
               string_of(target.val->column_ref->fields[0]) == "excluded" &&
               string_of(target.val->column_ref->fields[1]) == column &&
               std::ranges::any_of(std::span(conflict.index_elems, conflict.n_index_elems), is_column);
    }
    // Whether the node is the key word NULL or DEFAULT.
    static bool is_null(const PgQuery__Node *node) {
        return node != nullptr && (node->node_case == PG_QUERY__NODE__NODE_SET_TO_DEFAULT ||
                                   (node->node_case == PG_QUERY__NODE__NODE_A_CONST && node->a_const->isnull));
    }
    // Handles any identifier, such as a schema, an object of DDL or a column. A temporary schema pins the session.
    void on_string(const PgQuery__String &string) {
        if (is_temp_schema(string.sval)) {
            what_.effects |= kPinTempObject;
        }
    }
    void on_column_ref(const PgQuery__ColumnRef &column) {
        if (column.n_fields >= 2) {
            on_attribute(string_of(column.fields[column.n_fields - 1]));
        }
    }
    void on_attribute(std::string_view name) {
        if (!name.empty()) {
            what_.attributes.push_back(attribute_hash(name));
        }
    }
    // If the value has no such field, (value).name calls name(value), whatever the value's type.
    void on_field(std::string_view name) {
        on_attribute(name);
        if (builtin_function_effects(name)) {
            on_function({.schema = {}, .name = name});
        } else if (!name.empty()) {
            what_.builtins.emplace_back(name);
        }
    }
    void on_call(const PgQuery__FuncCall &call) {
        const DottedName function = dotted_name(call.funcname, call.n_funcname);
        if (function.name == "set_config" && function.may_be_builtin()) {
            // set_config() with a NULL value resets the setting.
            what_.effects |= call.n_args == 3 && is_null(without_casts(call.args[1])) ? kResetsInside : kNoEffect;
            what_.effects |= kVolatile | (is_transaction_local(call) ? kSetsLocally : kSetsSetting);
            what_.builtins.emplace_back(function.name);
            return;
        }
        on_function(function);
    }
    static const PgQuery__Node *without_casts(const PgQuery__Node *node) {
        while (is_kind(node, PG_QUERY__NODE__NODE_TYPE_CAST)) {
            node = node->type_cast->arg;
        }
        return node;
    }
    // Whether the last argument is the key word TRUE. Such a setting is undone when the transaction ends.
    static bool is_transaction_local(const PgQuery__FuncCall &set_config) {
        if (set_config.n_args != 3) {
            return false;
        }
        const PgQuery__Node *last = set_config.args[2];
        return last->node_case == PG_QUERY__NODE__NODE_A_CONST &&
               last->a_const->val_case == PG_QUERY__A__CONST__VAL_BOOLVAL && last->a_const->boolval->boolval;
    }
    void on_function(const DottedName &function) {
        if (function.name.empty()) {
            return;
        }
        if (function.may_be_builtin()) {
            if (const auto effects = builtin_function_effects(function.name)) {
                what_.effects |= *effects;
                what_.uses_unnamed_tables |= builtin_runs_queries(function.name);
                what_.reads_catalog |= builtin_reads_catalog(function.name);
                if (function.name == "lo_get") { // a hint may send lo_get() to a standby, so note what it reads
                    what_.relations.emplace_back("pg_catalog.pg_largeobject");
                }
                if (function.schema.empty() || function.name == "pg_export_snapshot") { // for standby sessions
                    what_.builtins.emplace_back(function.name);
                }
                return;
            }
        }
        what_.functions.push_back(function.text());
    }
    void on_expression(const PgQuery__AExpr &expression) {
        what_.computes = true;
        switch (expression.kind) {
        case PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN:
        case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN:
        case PG_QUERY__A__EXPR__KIND__AEXPR_BETWEEN_SYM:
        case PG_QUERY__A__EXPR__KIND__AEXPR_NOT_BETWEEN_SYM: return; // the name is BETWEEN; it uses >= and <=
        default: on_operator(expression.name, expression.n_name);
        }
    }
    void on_operator(PgQuery__Node *const *parts, size_t count) {
        const DottedName op = dotted_name(parts, count);
        if (!op.name.empty() && !(op.may_be_builtin() && is_builtin_operator(op.name))) {
            what_.operators.push_back(op.text());
        }
    }
    void on_type(const PgQuery__TypeName &type) {
        what_.computes = true;
        const DottedName name = dotted_name(type.names, type.n_names);
        what_.reads_catalog |= builtin_reads_catalog(name.name);
        // Skip x.y%TYPE: it names a column, not a type, and occurs only in function declarations, which run nothing.
        if (name.name.empty() || type.pct_type || (name.may_be_builtin() && is_builtin_type(name.name))) {
            return;
        }
        what_.types.push_back(name.text());
    }
    void on_relation(const PgQuery__RangeVar &relation) {
        const DottedName name{relation.schemaname, relation.relname};
        if (is_temporary(relation)) {
            what_.effects |= kPinTempObject;
        }
        if (name.may_be_builtin()) {
            what_.effects |= builtin_relation_effects(name.name);
        }
        what_.relations.push_back(name.text());
    }
    void on_filled(const PgQuery__RangeVar *relation) {
        if (relation != nullptr) {
            what_.filled.push_back(relation_name(*relation));
        }
    }
    void on_written(const PgQuery__RangeVar *relation, unsigned kinds) {
        if (relation != nullptr) {
            what_.writes_relations = true;
            what_.write_kinds |= kinds;
            what_.written.push_back(relation_name(*relation));
        }
    }

    Classification &what_;
    const PgQuery__RangeVar *updated_ = nullptr; // the target of the last UPDATE that was visited
};

} // namespace

void collect_names(const ProtobufCMessage &tree, Classification &what) { Collector(what).visit(tree); }

std::string relation_name(const PgQuery__RangeVar &relation) {
    return DottedName{relation.schemaname, relation.relname}.text();
}

std::string relation_name(const PgQuery__List &parts) { return dotted_name(parts.items, parts.n_items).text(); }

bool is_temporary(const PgQuery__RangeVar &relation) {
    return is_temp_schema(relation.schemaname) || strcmp(relation.relpersistence, "t") == 0;
}

// -- What a utility statement changes.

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

bool has_alteration(const PgQuery__AlterTableStmt &stmt, PgQuery__AlterTableType type) {
    return std::ranges::any_of(std::span(stmt.cmds, stmt.n_cmds),
                               [type](const PgQuery__Node *node) { return node->alter_table_cmd->subtype == type; });
}

bool is_shared_object(PgQuery__ObjectType type) {
    return type == PG_QUERY__OBJECT_TYPE__OBJECT_ROLE || type == PG_QUERY__OBJECT_TYPE__OBJECT_DATABASE ||
           type == PG_QUERY__OBJECT_TYPE__OBJECT_TABLESPACE || type == PG_QUERY__OBJECT_TYPE__OBJECT_PARAMETER_ACL;
}

} // namespace

DdlScope ddl_scope_of(const PgQuery__Node &statement) {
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

void collect_changes(const PgQuery__Node &statement, bool is_ddl, Classification &what) {
    if (!collect_relations(statement, what) && is_ddl) {
        const DdlScope scope = ddl_scope_of(statement);
        what.ddl_scope = what.ddl_scope == DdlScope::none || what.ddl_scope == scope ? scope : DdlScope::both;
    }
    switch (statement.node_case) {
    case PG_QUERY__NODE__NODE_TRUNCATE_STMT:
        what.uses_unnamed_tables |= statement.truncate_stmt->behavior == PG_QUERY__DROP_BEHAVIOR__DROP_CASCADE;
        [[fallthrough]];
    case PG_QUERY__NODE__NODE_REFRESH_MAT_VIEW_STMT:
        std::ranges::move(names_in(statement).relations, std::back_inserter(what.written));
        what.write_kinds |= kWritesOtherwise;
        break;
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT:
        what.validates |=
            has_alteration(*statement.alter_table_stmt, PG_QUERY__ALTER_TABLE_TYPE__AT_ValidateConstraint);
        what.rechecks_rows |= what.validates || has_alteration(*statement.alter_table_stmt,
                                                               PG_QUERY__ALTER_TABLE_TYPE__AT_AlterColumnType);
#if PG_VERSION_NUM >= 170000
        what.rechecks_rows |= has_alteration(*statement.alter_table_stmt, PG_QUERY__ALTER_TABLE_TYPE__AT_SetExpression);
#endif
        break;
    case PG_QUERY__NODE__NODE_TRANSACTION_STMT:
        what.uses_unnamed_tables |=
            statement.transaction_stmt->kind == PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_COMMIT_PREPARED;
        break;
    default: break;
    }
}

namespace {

bool detaches_concurrently(const PgQuery__AlterTableStmt &stmt) {
    return std::ranges::any_of(std::span(stmt.cmds, stmt.n_cmds), [](const PgQuery__Node *node) {
        const PgQuery__Node *def = node->alter_table_cmd->def;
        return is_kind(def, PG_QUERY__NODE__NODE_PARTITION_CMD) && def->partition_cmd->concurrent != 0;
    });
}

bool alters_without_evaluating(const PgQuery__Node *node) {
    const PgQuery__AlterTableCmd &command = *node->alter_table_cmd;
    switch (command.subtype) {
    case PG_QUERY__ALTER_TABLE_TYPE__AT_ChangeOwner:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_ColumnDefault:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_AddIdentity:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_EnableRowSecurity:
    case PG_QUERY__ALTER_TABLE_TYPE__AT_ForceRowSecurity: return true;
    case PG_QUERY__ALTER_TABLE_TYPE__AT_AddConstraint: // validating a foreign key can run policies
#if PG_VERSION_NUM >= 180000
        if (command.def->constraint->without_overlaps != 0) {
            return false; // builds a GiST index, which may load an extension's library
        }
#endif
        return command.def->constraint->contype == PG_QUERY__CONSTR_TYPE__CONSTR_PRIMARY ||
               command.def->constraint->contype == PG_QUERY__CONSTR_TYPE__CONSTR_UNIQUE;
    default: return false;
    }
}

} // namespace

bool evaluates_nothing(const PgQuery__Node &node) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_GRANT_STMT:
    case PG_QUERY__NODE__NODE_ALTER_SEQ_STMT: return true;
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT:
        return std::ranges::all_of(std::span(node.alter_table_stmt->cmds, node.alter_table_stmt->n_cmds),
                                   alters_without_evaluating);
    case PG_QUERY__NODE__NODE_INDEX_STMT:
        // An extension's index method may load its library.
        return node.index_stmt->where_clause == nullptr && text_of(node.index_stmt->access_method) == "btree" &&
               std::ranges::all_of(std::span(node.index_stmt->index_params, node.index_stmt->n_index_params),
                                   [](const PgQuery__Node *part) { return part->index_elem->expr == nullptr; });
    default: return false;
    }
}

bool commits_inside(const PgQuery__Node &node) {
    switch (node.node_case) {
    case PG_QUERY__NODE__NODE_CALL_STMT:
    case PG_QUERY__NODE__NODE_DO_STMT:
    case PG_QUERY__NODE__NODE_VACUUM_STMT:
    case PG_QUERY__NODE__NODE_CLUSTER_STMT:
    case PG_QUERY__NODE__NODE_REINDEX_STMT:
    case PG_QUERY__NODE__NODE_ALTER_SYSTEM_STMT:
    case PG_QUERY__NODE__NODE_CREATEDB_STMT:
    case PG_QUERY__NODE__NODE_DROPDB_STMT:
    case PG_QUERY__NODE__NODE_ALTER_DATABASE_STMT:
    case PG_QUERY__NODE__NODE_CREATE_TABLE_SPACE_STMT:
    case PG_QUERY__NODE__NODE_DROP_TABLE_SPACE_STMT:
    case PG_QUERY__NODE__NODE_CREATE_SUBSCRIPTION_STMT:
    case PG_QUERY__NODE__NODE_ALTER_SUBSCRIPTION_STMT:
    case PG_QUERY__NODE__NODE_DROP_SUBSCRIPTION_STMT: return true;
    case PG_QUERY__NODE__NODE_TRANSACTION_STMT:
        return node.transaction_stmt->kind == PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_COMMIT_PREPARED ||
               node.transaction_stmt->kind == PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_ROLLBACK_PREPARED;
    case PG_QUERY__NODE__NODE_INDEX_STMT: return node.index_stmt->concurrent != 0;
    case PG_QUERY__NODE__NODE_DROP_STMT: return node.drop_stmt->concurrent != 0;
    case PG_QUERY__NODE__NODE_ALTER_TABLE_STMT: return detaches_concurrently(*node.alter_table_stmt);
    default: return false;
    }
}

} // namespace pgbalancer
