// word_classifier.h: what a text reads and changes, found from its tokens without the grammar.
//
// For the bodies of functions and DO blocks, and for statements that the grammar cannot read. The result errs on the
// safe side: every identifier counts as a relation and a type, and every identifier before a parenthesis as a function.
// Names have no schema. Only the names and the members about changes are filled in, and `by_words` is set. Pure.
#pragma once

#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <string_view>

namespace pgbalancer {

// Classifies a text of statements that a client has sent.
[[nodiscard]] Classification classify_words(std::string_view sql, LexRules rules);
// Classifies the body of an SQL or PL/pgSQL function. Also sets `filled` and the body's own `effects`: kOpaque if it
// may leave state in the session, kPinSequence if it advances a sequence.
[[nodiscard]] Classification classify_body(std::string_view body);
// Classifies a DO statement. Any block that is not dollar-quoted PL/pgSQL counts as DDL with dynamic SQL.
[[nodiscard]] Classification classify_block(std::string_view statement);

} // namespace pgbalancer
