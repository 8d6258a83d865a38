// output.h: formats responses as tables for people, or as tab-separated lines for programs. Pure.
//
// Each command declares the Fields that it shows. For programs, a row is its values separated by tabs, without a
// heading, and a record has a line "name<TAB>value" for each field. Values are printed as received;
// a tab in a value is written \t. The order of fields is stable: new fields are added only at the end.
#pragma once

#include "bctl/command_line.h"
#include "common/json.h"
#include "common/text_table.h"

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <vector>

namespace pgbalancer::bctl {

enum class Kind : uint8_t {
    text,
    state, // a status word, coloured on a terminal to show good or bad
    number,
    bytes,
    seconds,
    milliseconds,
    percent,
    yes_no,
    any,   // any type: a string is printed as it is, everything else as JSON
    lines, // like `any`, but a record for people has a line for each element of an array
};

// The audience of the output. People get units ("16 kB"); programs get the value as received (16384).
enum class Audience : uint8_t { person, program };

// Returns "-" for an absent, null or empty value, and nullopt if the value's type does not match `kind`.
std::optional<std::string> value_text(const Json &value, Kind kind, Audience audience);

struct Field {
    const char *title; // the heading shown to people
    const char *path;  // path in the JSON object; also the name shown to programs
    Kind kind = Kind::text;
};

struct OutputStyle {
    Audience audience = Audience::person;
    bool colour = false;
    size_t width = kAnyWidth; // of the terminal
};

// `rows` must be an array of objects. Fails with not_understood if a value's type does not match its field.
CommandResult<std::string> rows_text(const Json &rows, std::span<const Field> fields, OutputStyle style);
// Like rows_text(), but returns the text of each row apart. For people, the heading comes first.
CommandResult<std::vector<std::string>> row_texts(const Json &rows, std::span<const Field> fields, OutputStyle style);
// Formats one row without a heading, for rows that arrive one at a time.
CommandResult<std::string> line_text(const Json &row, std::span<const Field> fields, OutputStyle style);
CommandResult<std::string> record_text(const Json &record, std::span<const Field> fields, OutputStyle style);

} // namespace pgbalancer::bctl
