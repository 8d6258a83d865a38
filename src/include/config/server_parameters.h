// server_parameters.h: the parameter server_parameters, which holds the values of PostgreSQL's parameters that every
// server must have, and the rules for their names. Pure.
//
// The text is a JSON object, such as {"work_mem":"8MB","max_connections":null}. A null is a reset that has not reached
// every server yet.
#pragma once

#include "common/result.h"
#include "config/config.h"

#include <functional>
#include <map>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

using ServerValue = std::optional<std::string>;                           // nullopt is a reset
using ServerParameters = std::map<std::string, ServerValue, std::less<>>; // the names are in lower case

Result<ServerParameters> parse_server_parameters(std::string_view text);
std::string server_parameters_text(const ServerParameters &parameters);

// Returns the stored values, which loading the configuration has checked.
ServerParameters server_parameters(const Config &config);

// Returns why pgbalancer never makes this change on all servers, or an empty text. `name` is in lower case.
std::string why_not_settable(std::string_view name, const ServerValue &value);

// Returns true if the parameter names a program, a library or a file. Only an authenticated caller may change it.
bool is_guarded_server_parameter(std::string_view name);

// Returns true if the name suggests a secret, which no response shows.
bool is_secret_name(std::string_view name);

// The listing's remark for a name with a dot that PostgreSQL does not know.
inline constexpr std::string_view kValueNotChecked = "not checked, because no loaded library has this parameter";

} // namespace pgbalancer
