// settings_question.h: the statement that asks a server for the settings that change the answer of a read, and what the
// server answers. These settings come from each server's own files, so they are not replicated.
#pragma once

#include <functional>
#include <libpq-fe.h>
#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

struct ServerSettings {
    // By name. A setting that the server lacks, or that the asking role or database overrides, is missing.
    std::map<std::string, std::string, std::less<>> values;
    // The missing settings that clients may still get from the server's files.
    std::vector<std::string> hidden;
    std::string refusal; // the server's error; empty if it has answered

    bool operator==(const ServerSettings &) const = default;
};

// Any role may ask, by default. The connection must not set any of these settings, not even search_path.
extern const char *const kSettingsQuestion;

// `answer` may be an error.
ServerSettings read_settings_answer(const PGresult &answer);

} // namespace pgbalancer
