// ddl_change.h: which objects a DDL statement changes, read from its text.
//
// The session that runs DDL tells the other sessions of these names. Only statements that can reach one of them lose
// their catalog facts (catalog_facts.h). Pure. Reading a change costs a parse of the whole text.
#pragma once

#include "sql/classification.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct DdlChange {
    enum class Reach : uint8_t {
        nothing,    // only temporary objects change
        named,      // only the objects that are named below change
        any_table,  // any read may get another answer, but no statement runs new code or uses other tables
        any_object, // anything may be redefined
    };
    Reach reach = Reach::nothing;

    // Names of relations, functions and types. A name without a schema stands for that name in every schema.
    std::vector<std::string> touched;          // changed or dropped, but their facts still cover what they can do
    std::vector<std::string> redefined;        // new, or able to do more than before
    std::vector<std::string> writes_redefined; // relations that do more when written: new tables, a new trigger
    std::vector<std::string> dropped_tables;   // also in `touched`

    // What the new definitions may run and write, in the form of classify_body(): a name may be no object.
    Classification code;
    bool renames_schema = false; // so a qualified name may lead to any other code
    bool hides_code = false;     // defines code that its text does not show: an extension, a function in C

    std::vector<std::string> functions;    // functions that the text defines, named as in Classification
    bool has_temporary_function = false;   // one of them is temporary
    bool keeps_temporary_function = false; // and the text does not drop it again
    bool code_has_ddl = false;             // a function's body has DDL
};

// Two names that no object can have. Their marks say that any DDL has run, and that some table's partitions have
// changed.
inline constexpr std::string_view kAnyObject = "\x01object";
inline constexpr std::string_view kAnyRelation = "\x01relation"; // redefined by DDL that may make or rename one
inline constexpr std::string_view kAnyPartition = "\x01partition";

// `what` is the Classification of `text`, with the effect kDdl.
[[nodiscard]] DdlChange read_ddl_change(const Classification &what, std::string_view text);

// These two judge dynamic SQL by all words of a text, including those in literals (function_traits.cpp).
// Whether the text has CREATE, ALTER or IMPORT for something that the catalog facts describe.
bool creates_objects(std::string_view text);
// Whether the text creates, alters, drops, grants or revokes a role.
bool changes_roles(std::string_view text);

} // namespace pgbalancer
