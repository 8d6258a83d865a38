// about_clients.h: statements that concern other clients, with what the Classification does not keep. Pure.
//
// Each function returns nothing if the text is something else, or more than that one statement.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

// SELECT pg_cancel_backend(pid) or SELECT pg_terminate_backend(pid), with a constant or with $1.
struct BackendSignal {
    bool terminates = false;
    std::optional<uint32_t> pid; // nothing: it is $1
    bool cast = false;           // the argument is cast to integer
    std::string column;          // the name of the result
};
std::optional<BackendSignal> read_backend_signal(std::string_view sql);

// A statement that PostgreSQL refuses while other sessions are connected to the database.
struct DatabaseCommand {
    enum class Does : uint8_t {
        drop,
        drop_by_force,
        rename,
        move, // SET TABLESPACE
        copy, // CREATE DATABASE, of which it is the template
    };
    Does does = Does::drop;
    std::string database;
};
std::optional<DatabaseCommand> read_database_command(std::string_view sql);

} // namespace pgbalancer
