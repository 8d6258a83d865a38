// fields.h: formats responses as tables for people, or as tab-separated lines for programs. Pure.
//
// Each command declares the Fields that it shows. For programs, a row is its values separated by tabs, without a
// heading, and a record has a line "name<TAB>value" for each field. Values are printed as received (see value_text.h);
// a tab in a value is written \t. The order of fields is stable: new fields are added only at the end.
#pragma once

#include "bctl/failure.h"
#include "bctl/value_text.h"
#include "common/json.h"

#include <span>
#include <string>

namespace pgbalancer::bctl {

struct Field {
    const char *title; // the heading shown to people
    const char *path;  // path in the JSON object; also the name shown to programs
    Kind kind = Kind::text;
};

struct Look {
    Reader reader = Reader::person;
    bool colour = false;
};

// `rows` must be an array of objects. Fails with not_understood if a value's type does not match its field.
Attempt<std::string> rows_text(const Json &rows, std::span<const Field> fields, Look look);
// Formats one row without a heading, for rows that arrive one at a time.
Attempt<std::string> line_text(const Json &row, std::span<const Field> fields, Look look);
Attempt<std::string> record_text(const Json &record, std::span<const Field> fields, Look look);

} // namespace pgbalancer::bctl
