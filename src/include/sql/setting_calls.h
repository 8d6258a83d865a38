// setting_calls.h: which settings a statement's text sets, resets or shows. Names are in lower case. Pure.
//
// A Classification lacks this, because texts with different literals share it.
#pragma once

#include "sql/classification.h"

#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Names of custom settings (with a dot) that a statement's SET commands set, as far as its text says. pg_settings does
// not list them, so the probe must ask by name.
std::vector<std::string> custom_settings_in(const Classification &what, std::string_view text);
// Adds the custom setting of an argument that is a SET statement, as in SELECT run('SET app.tenant = 1').
void add_setting_in_argument(std::string_view value, std::vector<std::string> &names);
// Does the same for each literal of the text. Returns false if a long text has too many to examine.
[[nodiscard]] bool add_settings_in_literals(std::string_view text, std::vector<std::string> &names);

struct SettingCalls;
// Like setting_calls_in(), for a part of a long text. Reads only the surroundings of the commands and calls that begin
// in that part. If there are too many, it sets `keeps_state`.
void add_setting_calls(std::string_view text, size_t from, size_t until, SettingCalls &calls);

// Returns the settings that a text resets, in lower case and text order. "all" stands for RESET ALL, DISCARD ALL, or a
// name that is not shown.
//
// Finds RESET a, SET a TO DEFAULT and SET TIME ZONE DEFAULT wherever a statement may begin, also in a block, a function
// or a string (for EXECUTE). Also finds set_config('a', NULL, …) and UPDATE pg_settings SET setting = NULL. A false
// match costs little, so the text is scanned, not parsed. An ordinary UPDATE … SET a = DEFAULT does not match.
std::vector<std::string> settings_reset_in(const Classification &what, std::string_view text);

struct ConstantArgument {
    std::optional<std::string_view> literal; // the value of a literal without escapes
    size_t parameter = 0;                    // or N of $N; neither is set for any other expression
};
struct SetConfigArguments {
    ConstantArgument name;
    ConstantArgument value; // only how the argument begins; a literal with escapes counts as empty
    // If the call sets each pair of a JSON value locally: that value, [[name, value], …] or {name: value, …}.
    std::optional<ConstantArgument> pairs = {};
    bool is_whole_text = false; // the text is SELECT set_config(name, value, false)
};
// Reads the next call of set_config() from position `at`, and advances `at`.
std::optional<SetConfigArguments> next_set_config(std::string_view text, size_t &at);
// Removes the text up to the next current_setting(). Returns the setting's name, or "" if it is not a plain literal.
std::optional<std::string> take_shown_setting(std::string_view &text);

// The schemas in a value of search_path, and in a SET of it. The result is empty unless all names are plain.
std::vector<std::string> schemas_in_path(std::string_view value);
std::vector<std::string> schemas_in_set(std::string_view statement);

// Whether a SET of one setting can be replayed on any connection. It must not depend on the previous value (as
// DateStyle can) or on quoting rules. Only the value of a custom setting may depend on client_encoding.
bool is_replayable_set(const Classification &what, std::string_view text);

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

} // namespace pgbalancer
