// parsed_commands.h: parses the commands that pgbalancer answers or acts on, for the values that a Classification
// omits: SET, RESET and SHOW, resets of a session, signals to backends, and commands on whole databases. Pure.
//
// A read function with an optional result returns nullopt unless the text is exactly one statement of its kind.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// The major version of PostgreSQL whose grammar the parser has.
int grammar_version();

struct SettingCommand {
    enum class Action : uint8_t { set, reset, show };
    Action action = Action::show;
    std::string_view tag = "SHOW"; // the command tag of the reply
    bool local = false;
    std::string name;  // in lower case
    std::string value; // as PostgreSQL would store it
};

// Returns nullopt unless the text is exactly one SET, RESET or SHOW statement.
std::optional<SettingCommand> read_setting_command(std::string_view sql);

// Returns the ticket in the text's hint (Classification::hint_ticket): pgbalancer.ticket for this text only.
std::string_view hinted_ticket(std::string_view sql);

// Whether pgbalancer, not a server, handles this setting or SHOW item. `name` must be in lower case.
inline bool is_pooler_item(std::string_view name) { return name.starts_with("pgbalancer.") || name == "pool_ticket"; }

// PostgreSQL 19's WAIT FOR LSN 'lsn' [WITH (option [value], ...)]. The values are not checked.
struct WaitCommand {
    std::string lsn;
    std::vector<std::pair<std::string, std::optional<std::string>>> options;
};
std::optional<WaitCommand> read_wait_command(std::string_view sql);
// Returns the text after the words WAIT FOR LSN, or nullopt if it does not begin with them.
std::optional<std::string_view> wait_arguments(std::string_view sql);

// A statement with which an application's pool resets a session before its next use.
enum class ResetCommand : uint8_t {
    discard_all,
    discard_sequences,
    discard_temp,
    reset_all,
    set_default_authorization,
    reset_authorization,
    deallocate_all,
    close_all,
    unlisten_all,
    unlock_all, // SELECT pg_advisory_unlock_all()
};
// Returns a command for each statement of the text. The result is empty if the text has any other statement.
std::vector<ResetCommand> read_reset_commands(std::string_view sql);

// SELECT pg_cancel_backend(pid) or SELECT pg_terminate_backend(pid), with a constant or with $1.
struct BackendSignal {
    bool terminates = false;
    std::optional<uint32_t> pid; // nullopt if the argument is $1
    bool cast = false;           // the argument is cast to integer
    std::string column;          // the name of the result column
};
std::optional<BackendSignal> read_backend_signal(std::string_view sql);

// A statement that PostgreSQL refuses while other sessions are connected to the database.
struct DatabaseCommand {
    enum class Action : uint8_t {
        drop,
        drop_by_force,
        rename,
        move, // SET TABLESPACE
        copy, // CREATE DATABASE with `database` as the template
    };
    Action action = Action::drop;
    std::string database;
};
std::optional<DatabaseCommand> read_database_command(std::string_view sql);

// Returns the identifier in the text's last PREPARE TRANSACTION, COMMIT PREPARED or ROLLBACK PREPARED.
std::optional<std::string> read_transaction_identifier(std::string_view sql);

} // namespace pgbalancer
