// setting_names.h: small readings of SQL text beside the classifier: which transaction command, which custom settings.
// Pure.
#pragma once

#include "sql/classification.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

constexpr size_t kMaxCustomSettings = 200;

bool is_transaction_command(StatementKind kind);

// Cheap and cautious, for every statement is asked: false means that the text is surely no BEGIN or START TRANSACTION,
// none that begins with SH, or no DEALLOCATE.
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
// Of a text classified as `begin`: whether its tag is START TRANSACTION, and whether it has any option (such as NOT
// DEFERRABLE, which the Classification does not show).
bool starts_transaction(std::string_view text);
bool has_options(std::string_view text);

// Names of custom settings (with a dot) that a statement sets, as far as its text says: `SET app.user = …` and
// set_config('app.user', …). pg_settings does not list them, so the probe must ask by name.
std::vector<std::string> custom_settings_in(const Classification &what, std::string_view text);
// The same for the function bodies in a DDL statement.
std::vector<std::string> custom_settings_in_ddl(std::string_view text);
// Whether a DDL statement may create or replace a function or a trigger. It may say true for others.
bool may_define_function(std::string_view text);
// The same as custom_settings_in() for a long text that is not parsed and comes in parts: of what begins before `end`.
// From SET or set_config to the end of the name there are at most kLongestSet bytes. An empty name: one that the text
// does not show.
inline constexpr size_t kLongestSet = 256;
std::vector<std::string> custom_settings_before(size_t end, std::string_view text);
// A SET of one setting whose text can be sent again whenever and on whichever connection: it does not build on the
// former value (DateStyle) and reads the same under any encoding and quoting rules.
bool means_the_same_anywhere(const Classification &what, std::string_view text);
// A SET with a space in place of each comment. Applications name their caller or user there, in any characters. What
// follows a dollar sign is left as it is.
std::string without_comments(std::string_view text);
// A call of set_config for another setting than one that the text shows to be custom.
bool calls_set_config_for_others(std::string_view text);
// A call of set_config whose setting the text does not name.
bool sets_unknown_custom_setting(std::string_view text);

} // namespace pgbalancer
