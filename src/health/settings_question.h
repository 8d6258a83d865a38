// settings_question.h: the query for the server settings that change the result of a read, and the parser of its
// result. These settings come from each server's own files, so they are not replicated.
#pragma once

#include <functional>
#include <libpq-fe.h>
#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

struct ServerSettings {
    // Values by setting name. A setting is missing if the server lacks it, or the querying role or database overrides
    // it.
    std::map<std::string, std::string, std::less<>> values;
    // Settings that the querying role or database overrides. Clients may still get their unknown value from the files.
    std::vector<std::string> hidden;
    std::string refusal; // the server's error; empty if it has answered

    bool operator==(const ServerSettings &) const = default;
};

// By default any role may run this query. The connection must not set any of these settings, not even search_path.
extern const char *const kSettingsQuestion;

// Parses the result. If the result is an error, its text is returned in `refusal`.
ServerSettings read_settings_answer(const PGresult &answer);

} // namespace pgbalancer
