#include "sql/parsed_commands.h"

#include "common/text.h"
#include "sql/outline.h"
#include "sql/statement/parse_tree.h"
#include "sql/statement_text.h"
#include "sql/text/token_reader.h"

#include <span>

namespace pgbalancer {

namespace {

std::string constant_text(const PgQuery__Node &argument) {
    if (argument.node_case != PG_QUERY__NODE__NODE_A_CONST) {
        return {};
    }
    const PgQuery__AConst &constant = *argument.a_const;
    switch (constant.val_case) {
    case PG_QUERY__A__CONST__VAL_SVAL: return std::string(text_of(constant.sval->sval));
    case PG_QUERY__A__CONST__VAL_IVAL: return std::to_string(constant.ival->ival);
    case PG_QUERY__A__CONST__VAL_FVAL: return std::string(text_of(constant.fval->fval));
    default: return {};
    }
}

SettingCommand command_of(const PgQuery__VariableSetStmt &stmt) {
    const bool sets = stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_SET_VALUE;
    SettingCommand command{.action = sets ? SettingCommand::Action::set : SettingCommand::Action::reset,
                           .tag = stmt.kind == PG_QUERY__VARIABLE_SET_KIND__VAR_RESET ? "RESET" : "SET",
                           .local = stmt.is_local != 0,
                           .name = lower_case(text_of(stmt.name)),
                           .value = {}};
    for (const PgQuery__Node *argument : std::span(stmt.args, stmt.n_args)) {
        command.value += (command.value.empty() ? "" : ", ") + constant_text(*argument);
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

// Returns the name without its schema, or "" if the schema is not pg_catalog.
std::string_view builtin_name(std::span<PgQuery__Node *const> parts) {
    const bool builtin = parts.size() == 1 || (parts.size() == 2 && string_of(parts[0]) == "pg_catalog");
    return builtin ? string_of(parts.back()) : std::string_view();
}

// Returns the column of a SELECT that has one column and no other clause; otherwise null.
const PgQuery__ResTarget *only_column(const PgQuery__Node *node) {
    if (!is_kind(node, PG_QUERY__NODE__NODE_SELECT_STMT)) {
        return nullptr;
    }
    const PgQuery__SelectStmt &stmt = *node->select_stmt;
    const bool bare = stmt.n_from_clause == 0 && stmt.n_group_clause == 0 && stmt.n_sort_clause == 0 &&
                      stmt.n_distinct_clause == 0 && stmt.n_window_clause == 0 && stmt.n_locking_clause == 0 &&
                      stmt.into_clause == nullptr && stmt.where_clause == nullptr && stmt.having_clause == nullptr &&
                      stmt.limit_count == nullptr && stmt.limit_offset == nullptr && stmt.with_clause == nullptr;
    return bare && stmt.n_target_list == 1 && is_kind(stmt.target_list[0], PG_QUERY__NODE__NODE_RES_TARGET)
               ? stmt.target_list[0]->res_target
               : nullptr;
}

// Returns the value of a non-negative integer constant, which may be quoted; otherwise nullopt.
std::optional<uint32_t> number_of(const PgQuery__Node *node) {
    if (!is_kind(node, PG_QUERY__NODE__NODE_A_CONST)) {
        return std::nullopt;
    }
    const PgQuery__AConst &constant = *node->a_const;
    if (constant.val_case == PG_QUERY__A__CONST__VAL_IVAL && constant.ival->ival >= 0) {
        return static_cast<uint32_t>(constant.ival->ival);
    }
    return constant.val_case == PG_QUERY__A__CONST__VAL_SVAL ? parse_number<uint32_t>(constant.sval->sval)
                                                             : std::nullopt;
}

bool read_pid(const PgQuery__Node *argument, BackendSignal &signal) {
    while (is_kind(argument, PG_QUERY__NODE__NODE_TYPE_CAST)) {
        const PgQuery__TypeName &type = *argument->type_cast->type_name;
        if (builtin_name({type.names, type.n_names}) != "int4" || type.n_array_bounds != 0) {
            return false;
        }
        signal.cast = true;
        argument = argument->type_cast->arg;
    }
    signal.pid = number_of(argument);
    return signal.pid || (is_kind(argument, PG_QUERY__NODE__NODE_PARAM_REF) && argument->param_ref->number == 1);
}

std::optional<BackendSignal> backend_signal_in(const PgQuery__Node *node) {
    const PgQuery__ResTarget *column = only_column(node);
    if (column == nullptr || !is_kind(column->val, PG_QUERY__NODE__NODE_FUNC_CALL)) {
        return std::nullopt;
    }
    const PgQuery__FuncCall &call = *column->val->func_call;
    const std::string_view function = builtin_name({call.funcname, call.n_funcname});
    BackendSignal signal;
    signal.terminates = function == "pg_terminate_backend";
    signal.column = std::string_view(column->name).empty() ? function : column->name;
    const bool with_timeout = signal.terminates && call.n_args == 2 && number_of(call.args[1]);
    const bool plain = call.over == nullptr && call.agg_filter == nullptr && call.n_agg_order == 0 &&
                       call.agg_distinct == 0 && (call.n_args == 1 || with_timeout);
    if ((!signal.terminates && function != "pg_cancel_backend") || !plain || !read_pid(call.args[0], signal)) {
        return std::nullopt;
    }
    return signal;
}

std::optional<DatabaseCommand> database_command_in(const PgQuery__Node *node) {
    using Action = DatabaseCommand::Action;
    if (is_kind(node, PG_QUERY__NODE__NODE_DROPDB_STMT)) {
        const PgQuery__DropdbStmt &stmt = *node->dropdb_stmt;
        const bool force = option_named({stmt.options, stmt.n_options}, "force") != nullptr;
        return DatabaseCommand{force ? Action::drop_by_force : Action::drop, stmt.dbname};
    }
    if (is_kind(node, PG_QUERY__NODE__NODE_RENAME_STMT) &&
        node->rename_stmt->rename_type == PG_QUERY__OBJECT_TYPE__OBJECT_DATABASE) {
        return DatabaseCommand{Action::rename, node->rename_stmt->subname};
    }
    if (is_kind(node, PG_QUERY__NODE__NODE_ALTER_DATABASE_STMT)) {
        const PgQuery__AlterDatabaseStmt &stmt = *node->alter_database_stmt;
        if (option_named({stmt.options, stmt.n_options}, "tablespace") != nullptr) {
            return DatabaseCommand{Action::move, stmt.dbname};
        }
    }
    if (is_kind(node, PG_QUERY__NODE__NODE_CREATEDB_STMT)) {
        return DatabaseCommand{Action::copy, std::string(template_of(*node->createdb_stmt))};
    }
    return std::nullopt;
}

std::optional<WaitCommand> wait_command_in(const PgQuery__Node *node) {
    if (!is_kind(node, PG_QUERY__NODE__NODE_COPY_STMT) || node->copy_stmt->is_program != 0 ||
        node->copy_stmt->where_clause != nullptr) {
        return std::nullopt;
    }
    WaitCommand command{.lsn = node->copy_stmt->filename, .options = {}};
    for (const PgQuery__Node *option : std::span(node->copy_stmt->options, node->copy_stmt->n_options)) {
        const PgQuery__Node *value = option->def_elem->arg;
        std::optional<std::string> text;
        if (is_kind(value, PG_QUERY__NODE__NODE_STRING)) {
            text = value->string->sval;
        } else if (is_kind(value, PG_QUERY__NODE__NODE_INTEGER)) {
            text = std::to_string(value->integer->ival);
        } else if (is_kind(value, PG_QUERY__NODE__NODE_FLOAT)) {
            text = value->float_->fval;
        } else if (value != nullptr) {
            return std::nullopt;
        }
        command.options.emplace_back(option->def_elem->defname, std::move(text));
    }
    return command;
}

// Returns the result of `reader` if the text is exactly one statement.
template <class Command>
std::optional<Command> read_single_statement(std::string_view sql,
                                             std::optional<Command> (*reader)(const PgQuery__Node *)) {
    // A longer text is not parsed and counts as none of these commands. The limit also bounds the depth of the tree.
    constexpr size_t kLongestText = 4096;
    std::optional<Command> command;
    if (sql.size() <= kLongestText) {
        read_parse_tree(std::string(sql), [&](ParsedStatements statements) {
            if (statements.size() == 1 && statements[0]->stmt != nullptr) {
                command = reader(statements[0]->stmt);
            }
        });
    }
    return command;
}

std::optional<ResetCommand> take_reset_command(TokenReader &tokens) {
    using enum ResetCommand;
    if (tokens.take("discard")) {
        return tokens.take("all")                                ? std::optional(discard_all)
               : tokens.take("sequences")                        ? std::optional(discard_sequences)
               : tokens.take("temp") || tokens.take("temporary") ? std::optional(discard_temp)
                                                                 : std::nullopt;
    }
    if (tokens.take("select")) {
        (void)tokens.take("pg_catalog", ".");
        return tokens.take("pg_advisory_unlock_all", "(", ")") ? std::optional(unlock_all) : std::nullopt;
    }
    return tokens.take("reset", "all")                                 ? std::optional(reset_all)
           : tokens.take("close", "all")                               ? std::optional(close_all)
           : tokens.take("unlisten", "*")                              ? std::optional(unlisten_all)
           : tokens.take("deallocate", "all")                          ? std::optional(deallocate_all)
           : tokens.take("set", "session", "authorization", "default") ? std::optional(set_default_authorization)
           : tokens.take("reset", "session", "authorization")          ? std::optional(reset_authorization)
                                                                       : std::nullopt;
}

} // namespace

std::vector<ResetCommand> read_reset_commands(std::string_view sql) {
    std::vector<ResetCommand> commands;
    if (sql.size() > kLongestRead) {
        return commands;
    }
    for (TokenReader tokens(sql); !tokens.skip_space().empty();) {
        if (tokens.take(";")) {
            continue;
        }
        const std::optional<ResetCommand> command = take_reset_command(tokens);
        if (!command || !(tokens.skip_space().empty() || tokens.take(";"))) {
            return {};
        }
        commands.push_back(*command);
    }
    return commands;
}

std::optional<SettingCommand> read_setting_command(std::string_view sql) {
    return read_single_statement(sql, setting_command_in);
}

std::optional<std::string_view> wait_arguments(std::string_view sql) {
    return take_words(sql, "wait for lsn") && all_tokens(sql) ? std::optional(sql) : std::nullopt;
}

// The parser's grammar lacks the command. But COPY takes a string and options in the same form.
std::optional<WaitCommand> read_wait_command(std::string_view sql) {
    const auto arguments = wait_arguments(sql);
    return arguments ? read_single_statement("COPY t FROM " + std::string(*arguments), wait_command_in) : std::nullopt;
}

std::optional<BackendSignal> read_backend_signal(std::string_view sql) {
    return read_single_statement(sql, backend_signal_in);
}

std::optional<DatabaseCommand> read_database_command(std::string_view sql) {
    return read_single_statement(sql, database_command_in);
}

std::optional<std::string> read_transaction_identifier(std::string_view sql) {
    std::optional<std::string> identifier;
    read_parse_tree(std::string(sql), [&identifier](ParsedStatements statements) {
        for (const PgQuery__RawStmt *raw : statements) {
            if (is_kind(raw->stmt, PG_QUERY__NODE__NODE_TRANSACTION_STMT) &&
                raw->stmt->transaction_stmt->kind >= PG_QUERY__TRANSACTION_STMT_KIND__TRANS_STMT_PREPARE) {
                identifier = text_of(raw->stmt->transaction_stmt->gid);
            }
        }
    });
    return identifier;
}

std::string_view hinted_ticket(std::string_view sql) { return routing_hint(sql).ticket; }

} // namespace pgbalancer
