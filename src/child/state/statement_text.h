// statement_text.h: small scans of SQL text that complement the classifier. They recognize transaction commands, find
// the names of custom settings, and judge a SET or SHOW. Pure.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/classification.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

constexpr size_t kMaxCustomSettings = 200;

bool is_transaction_command(StatementKind kind);

// The may_be_*() checks run for every statement, so they are cheap, and may be true for other statements. False means
// that the text does not begin with the command: BEGIN or START TRANSACTION, DEALLOCATE, or SHOW.
// may_be_deallocate() and may_be_show() also return false if a comment precedes the command.
inline std::string_view from_first_letter(std::string_view text) {
    while (!text.empty() && static_cast<unsigned char>(text[0]) <= ' ') {
        text.remove_prefix(1);
    }
    return text;
}
inline bool may_be_begin(std::string_view text) {
    text = from_first_letter(text);
    const char first = text.empty() ? '\0' : static_cast<char>(text[0] | 0x20);
    return first == 'b' || first == '-' || first == '/' || first == ';' ||
           (first == 's' && text.size() > 1 && (text[1] | 0x20) == 't');
}
inline bool may_be_deallocate(std::string_view text) {
    text = from_first_letter(text);
    return text.size() > 3 && (text[0] | 0x20) == 'd' && (text[1] | 0x20) == 'e' && (text[2] | 0x20) == 'a';
}
inline bool may_be_show(std::string_view text) {
    text = from_first_letter(text);
    return text.size() > 1 && (text[0] | 0x20) == 's' && (text[1] | 0x20) == 'h';
}
inline bool may_be_setting_command(std::string_view text) { // SET, SHOW, RESET
    text = from_first_letter(text);
    const char first = text.size() > 2 ? static_cast<char>(text[0] | 0x20) : '\0';
    return first == '/' || first == '-' || (first == 's' && (text[2] | 0x20) != 'l') || first == 'r';
}
// For a text classified as `begin`: whether its command tag is START TRANSACTION, and whether it has any option (such
// as NOT DEFERRABLE, which the Classification does not show).
bool starts_transaction(std::string_view text);
bool has_options(std::string_view text);

// A call of set_config() in a statement's text.
struct SetConfigCall {
    std::string name; // in lower case; empty unless it is a plain literal or a parameter
    bool has_value;   // the value begins with a literal, or with a parameter that is not NULL
    // Sets the same value. Empty unless the text is just this call, for a custom setting, with a short, plain value.
    std::string statement = {};
};
// `bound` is the part of the statement's Bind after its two names, as far as it has arrived.
std::vector<SetConfigCall> set_config_calls(std::string_view text, std::string_view bound = {});
// Names of custom settings (with a dot) that a statement's SET commands set, as far as its text says. pg_settings does
// not list them, so the probe must ask by name.
std::vector<std::string> custom_settings_in(const Classification &what, std::string_view text);
// Names of the custom settings in arguments that are a SET statement, as in SELECT run('SET app.tenant = 1').
std::vector<std::string> custom_settings_in_arguments(std::string_view text, std::string_view bound);
// Whether a DDL statement may create or replace a function or a trigger. May also return true for other statements.
bool may_define_function(std::string_view text);

// Finds the custom settings that a Query sets, while its text streams by.
class StreamedSettings {
  public:
    // Takes the next part of the text. An empty name in the result stands for a setting that the text does not name.
    std::vector<std::string> take(std::string_view part, bool is_last);

  private:
    // Literals are skipped while the text is certainly one query or write, and nothing in it can hide a quote.
    enum class Place : uint8_t { start, statement, literal, name, anywhere };
    void follow(std::string_view rest);

    std::string unread_;
    Place place_ = Place::start;
    char last_ = ' ';
};

// Whether a SET of one setting can be replayed at any time on any connection. It must not depend on the previous value
// (as DateStyle can), and must read the same under all encodings and quoting rules.
bool is_replayable_set(const Classification &what, std::string_view text);
// Returns a SET with each comment replaced by a space, because applications put arbitrary characters in comments, such
// as a user's name. Text after a dollar sign is left unchanged.
std::string without_comments(std::string_view text);
// Whether the text calls set_config for a setting that is built in, or whose name is not a plain literal.
bool calls_set_config_for_others(std::string_view text);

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
