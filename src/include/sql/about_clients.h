// about_clients.h: reads the details that a Classification omits from statements that affect other clients. Pure.
//
// Each function returns nullopt unless the text is exactly one statement of its kind.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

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
    enum class Does : uint8_t {
        drop,
        drop_by_force,
        rename,
        move, // SET TABLESPACE
        copy, // CREATE DATABASE with `database` as the template
    };
    Does does = Does::drop;
    std::string database;
};
std::optional<DatabaseCommand> read_database_command(std::string_view sql);

} // namespace pgbalancer
