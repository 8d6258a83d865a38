#include "sql/setting_command.h"

#include "common/words.h"
#include "sql/parse_tree.h"

#include <span>

namespace pgbalancer {

namespace {

// A longer text is not parsed, and does not count as a command for pgbalancer.
constexpr size_t kLongestCommand = 4096;

std::string text_of(const char *text) { return text == nullptr ? std::string() : std::string(text); }

std::string text_of(const PgQuery__Node &argument) {
    if (argument.node_case != PG_QUERY__NODE__NODE_A_CONST) {
        return {};
    }
    const PgQuery__AConst &constant = *argument.a_const;
    switch (constant.val_case) {
    case PG_QUERY__A__CONST__VAL_SVAL: return text_of(constant.sval->sval);
    case PG_QUERY__A__CONST__VAL_IVAL: return std::to_string(constant.ival->ival);
    case PG_QUERY__A__CONST__VAL_FVAL: return text_of(constant.fval->fval);
    default: return {};
    }
}

SettingCommand command_of(const PgQuery__VariableSetStmt &stmt) {
    const bool sets = stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_VALUE;
    SettingCommand command{.does = sets ? SettingCommand::Does::set : SettingCommand::Does::reset,
                           .tag = stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET ? "RESET" : "SET",
                           .local = stmt.is_local != 0,
                           .name = lower_case(text_of(stmt.name)),
                           .value = {}};
    for (const PgQuery__Node *argument : std::span(stmt.args, stmt.n_args)) {
        command.value += (command.value.empty() ? "" : ", ") + text_of(*argument);
    }
    return command;
}

std::optional<SettingCommand> setting_command_in(const PgQuery__Node *node) {
    if (node->node_case == PG_QUERY__NODE__NODE_VARIABLE_SET_STMT) {
        return command_of(*node->variable_set_stmt);
    }
    if (node->node_case == PG_QUERY__NODE__NODE_VARIABLE_SHOW_STMT) {
        return SettingCommand{.name = lower_case(text_of(node->variable_show_stmt->name)), .value = {}};
    }
    return std::nullopt;
}

} // namespace

std::optional<SettingCommand> read_setting_command(std::string_view sql) {
    return sql.size() <= kLongestCommand ? read_only_statement(std::string(sql), setting_command_in) : std::nullopt;
}

} // namespace pgbalancer
