// function_traits.h: what a user's function does by itself, judged from its declaration and its text. What it does
// through other objects is added by CatalogGraph. Pure.
#pragma once

#include "sql/classification.h"

#include <cstdint>
#include <string_view>

namespace pgbalancer {

// A function's properties, parsed from the space-separated words that the catalog query returns for it.
struct FunctionTraits {
    explicit FunctionTraits(std::string_view words);

    bool is_volatile = false; // a volatile function, or a procedure
    bool stable = false;
    bool compiled = false;  // in C, or internal
    bool sql = false;       // in SQL or PL/pgSQL
    bool system = false;    // belongs to information_schema
    bool keeping = false;   // keeps session state that no probe finds; see state_keeping_functions()
    bool support = false;   // takes the type internal, so only the server can call it
    bool attribute = false; // can be called as row.name
    std::string_view extension;

    // Whether the function's extension is known to leave no session state and to declare volatility correctly.
    bool has_known_extension() const;
};

struct FunctionVerdict {
    // Includes kReadsSequenceState if the text has currval or lastval, and kPinSequence if it may advance a sequence.
    uint32_t effects = kNoEffect;
    bool reads_unknown_tables = false;
    bool changes_unknown_tables = false;
    bool creates_objects = false; // its text has CREATE, ALTER or IMPORT for something that the catalog facts describe
    Classification body;          // see classify_body()
};
[[nodiscard]] FunctionVerdict judge_function(const FunctionTraits &traits, std::string_view name,
                                             std::string_view text);

} // namespace pgbalancer
