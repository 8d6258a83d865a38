// local_settings.cpp: recognizes the statements that only change settings for their transaction.
#include "sql/statement/parse_tree.h"

#include "common/text.h"

#include <algorithm>
#include <span>

namespace pgbalancer {

namespace {

// A cast to another type may depend on the time, or run a user's function.
bool is_plain_type(const PgQuery__TypeName &type) {
    constexpr std::string_view kTypes[] = {"text", "varchar", "name", "uuid", "int4", "int8", "json", "jsonb", "bool"};
    return std::ranges::contains(kTypes, string_of(type.names[type.n_names - 1]));
}

bool is_constant_argument(const PgQuery__Node *node) {
    while (is_kind(node, PG_QUERY__NODE__NODE_TYPE_CAST) && is_plain_type(*node->type_cast->type_name)) {
        node = node->type_cast->arg;
    }
    return is_kind(node, PG_QUERY__NODE__NODE_A_CONST) || is_kind(node, PG_QUERY__NODE__NODE_PARAM_REF);
}

// Also accepts a column, and column ->> constant. They are constant if the FROM clause is.
bool is_repeatable_argument(const PgQuery__Node *node) {
    if (is_kind(node, PG_QUERY__NODE__NODE_A_EXPR) && string_of(node->a_expr->name[0]) == "->>") {
        return is_kind(node->a_expr->lexpr, PG_QUERY__NODE__NODE_COLUMN_REF) &&
               is_constant_argument(node->a_expr->rexpr);
    }
    return is_kind(node, PG_QUERY__NODE__NODE_COLUMN_REF) || is_constant_argument(node);
}

// Returns the name of the function if the node is a call with repeatable arguments.
std::string_view repeatable_call(const PgQuery__Node *node) {
    if (!is_kind(node, PG_QUERY__NODE__NODE_FUNC_CALL)) {
        return {};
    }
    const PgQuery__FuncCall &call = *node->func_call;
    return std::ranges::all_of(std::span(call.args, call.n_args), is_repeatable_argument)
               ? string_of(call.funcname[call.n_funcname - 1])
               : "";
}

bool is_constant_set_config(const PgQuery__Node *target) {
    return repeatable_call(target->res_target->val) == "set_config";
}

// Whether an item of FROM lists the parts of a constant JSON value.
bool is_constant_json(const PgQuery__Node *from) {
    constexpr std::string_view kListing[] = {"json_array_elements", "jsonb_array_elements", "json_each_text",
                                             "jsonb_each_text"};
    return is_kind(from, PG_QUERY__NODE__NODE_RANGE_FUNCTION) && from->range_function->n_functions == 1 &&
           std::ranges::count(kListing, repeatable_call(from->range_function->functions[0]->list->items[0])) != 0;
}

bool is_list_of_set_config(const PgQuery__SelectStmt &select) {
    return select.n_target_list > 0 &&
           (select.n_from_clause == 0 || (select.n_from_clause == 1 && is_constant_json(select.from_clause[0]))) &&
           select.where_clause == nullptr && select.having_clause == nullptr && select.limit_count == nullptr &&
           select.limit_offset == nullptr && select.with_clause == nullptr && select.n_sort_clause == 0 &&
           select.n_group_clause == 0 && select.n_distinct_clause == 0 &&
           std::ranges::all_of(std::span(select.target_list, select.n_target_list), is_constant_set_config);
}

} // namespace

bool only_sets_locally(const PgQuery__Node &statement, Classification &what) {
    if ((what.effects & ~(kSetsLocally | kVolatile)) != 0 || !what.functions.empty() || !what.types.empty()) {
        return false;
    }
    if (statement.node_case == PG_QUERY__NODE__NODE_SELECT_STMT) {
        return is_list_of_set_config(*statement.select_stmt);
    }
    if (statement.node_case != PG_QUERY__NODE__NODE_VARIABLE_SET_STMT) {
        return false;
    }
    const PgQuery__VariableSetStmt &set = *statement.variable_set_stmt;
    if (set.kind != PG_QUERY__VARIABLE_SET_KIND__VAR_SET_MULTI) {
        what.local_settings.push_back(lower_case(text_of(set.name)));
        return set.is_local != 0 && set.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_VALUE;
    }
    // Any further option is DEFERRABLE, a snapshot, or an option that a later one overrides.
    const size_t harmless = static_cast<size_t>(what.access == TransactionAccess::read_only) +
                            static_cast<size_t>(what.isolation == TransactionIsolation::read_committed);
    return text_of(set.name) == "TRANSACTION" && set.n_args == harmless &&
           what.access != TransactionAccess::read_write && what.isolation <= TransactionIsolation::read_committed &&
           option_named({set.args, set.n_args}, "transaction_deferrable") == nullptr;
}

} // namespace pgbalancer
