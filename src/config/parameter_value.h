// parameter_value.h: shows, compares and copies the value of one parameter, by its type in the table.
//
// For a numbered parameter, the Part holds the node or peer. Pure: no file is touched.
#pragma once

#include "config/parameter.h"

#include <string>

namespace pgbalancer {

enum class Secrets : uint8_t {
    masked,         // passwords, keys and commands are masked
    commands_plain, // only passwords and keys are masked
    plain,
};
// The value as assign_parameter() reads it. A masked secret that is set is "********".
std::string parameter_text(const Parameter &parameter, const ConstPart &part, Secrets secrets);

bool parameter_equal(const Parameter &parameter, const ConstPart &a, const ConstPart &b);
void copy_parameter(const Parameter &parameter, const ConstPart &from, const Part &to);

bool is_secret(const Parameter &parameter);
// Whether the value is written in quotes in a configuration file.
bool is_quoted(const Parameter &parameter);
// Returns true if backslashes in the quoted value are literal, as for regular expressions.
bool keeps_backslashes(const Parameter &parameter);
// For the manual: "integer", "duration in seconds"; and the permitted values: "1 .. 65535", "on, off", or empty.
std::string type_text(const Parameter &parameter);
std::string range_text(const Parameter &parameter);

} // namespace pgbalancer
