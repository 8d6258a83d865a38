// statement_text.h: judges a SET, set_config() or SHOW, given what src/sql reads from its text, the values of its
// Bind, and the session's settings. Pure.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/setting_calls.h"
#include "sql/statement_text.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

constexpr size_t kMaxCustomSettings = 200;

bool is_transaction_command(StatementKind kind);

// A call of set_config() in a statement's text.
struct SetConfigCall {
    std::string name; // in lower case; empty unless it is a plain literal or a parameter
    bool has_value;   // the value begins with a literal, or with a parameter that is not NULL
    // Sets the same value. Empty unless the text is just this call, for a custom setting, with a short, plain value.
    std::string statement = {};
};
// `bound` is the part of the statement's Bind after its two names, as far as it has arrived.
std::vector<SetConfigCall> set_config_calls(std::string_view text, std::string_view bound = {});
// Names of the custom settings in arguments that are a SET statement, as in SELECT run('SET app.tenant = 1').
// Returns nullopt if the text has too many such arguments to examine.
std::optional<std::vector<std::string>> custom_settings_in_arguments(std::string_view text, std::string_view bound);
// Whether the text calls set_config for a setting that is built in, or whose name is not a plain literal.
bool calls_set_config_for_others(std::string_view text);
// For a text that only sets locally: a key that is equal only if the settings that affect parsing get equal values.
// Returns nullopt if a name or such a value is not known.
std::optional<std::string> key_of_local_settings(std::string_view text, std::string_view bound);

// A SET or RESET in progress. The session applies it to its settings when it has succeeded.
struct PendingSetting {
    bool alone;                      // the statement is the whole Query, outside a transaction, so no probe is needed
    std::string name;                // the setting's name, if `alone`
    std::string statement;           // the whole text of the SET, if `alone`
    std::vector<std::string> resets; // the names of the settings that are reset; "all" for every setting
};

// Whether the text of a SET or RESET shows its whole effect on the session, so that no probe is needed. `has_role`
// means that the session has set a role, or started with one.
[[nodiscard]] bool is_simple_set(const Classification &what, uint32_t effects, std::string_view text, bool has_role);

// -- Whether all nodes give the same answer to a SHOW or current_setting().
//
// A setting is the same on all nodes if it depends only on the session, the catalog or the server's build. So is one
// that the session has set, because each server connection gets the session's settings. Every other setting comes from
// the node's own postgresql.conf, or describes the node.

// For a statement whose only node-specific part is that it shows settings. Returns false if a current_setting() in
// `text` has a name that is not a plain literal. `settings` is null if the session's settings are not known.
// With `any_custom`, all custom settings count as the same, as they do inside a function or a policy.
[[nodiscard]] bool shows_the_same_everywhere(const Classification &what, std::string_view text,
                                             const ParameterSet *settings, bool any_custom = false);

// Whether the statement is a SHOW that gives the same answer inside and outside a transaction block.
[[nodiscard]] bool shows_no_transaction_state(const Classification &what);

} // namespace pgbalancer
