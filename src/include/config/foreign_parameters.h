// foreign_parameters.h: parameters of pgpool-II and PostgreSQL that pgbalancer names differently or lacks.
// Some of these names also exist here, with another meaning. A name that is only in parameter_table.cpp means the same
// in those programs. `check` takes its messages from this table, and `pgbalancer import` its conversions. Constant
// data.
#pragma once

#include <cstdint>
#include <optional>
#include <span>
#include <string_view>

namespace pgbalancer {

enum class ForeignProgram : uint8_t { pgpool, pgbouncer, postgresql };

// What happens to a foreign setting on import.
enum class ImportAction : uint8_t {
    translated, // pgbalancer has it with another name, form or meaning
    obsolete,   // pgbalancer does not need it
    missing,    // pgbalancer lacks the feature
    refused,    // unsupported, and security or data depends on it
};

struct ForeignParameter {
    // The name without a trailing number. A name that ends in '*' matches all names with that prefix.
    std::string_view name;
    ForeignProgram program;
    ImportAction action;
    std::string_view local_name; // pgbalancer's name for it; empty if no parameter takes the same values
    std::string_view reason;     // an explanation, printed after the name and a colon
    std::optional<std::string_view> harmless = {}; // a value with which ignoring the setting loses nothing
};

std::span<const ForeignParameter> foreign_parameters();

// Finds a parameter by name, in any case, with or without its number; optionally of one program. Null if not found.
const ForeignParameter *find_foreign_parameter(std::string_view name, std::optional<ForeignProgram> program = {});

std::string_view name_of(ForeignProgram program);

// Whether the text has the sections or includes of a pgbouncer.ini.
bool is_pgbouncer_text(std::string_view text);

} // namespace pgbalancer
