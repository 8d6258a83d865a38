// classifier.h: computes a text's Classification. Pure: no catalog, no connection, no state. Usable in any process.
//
// The classifier parses the text's canonical form, so texts with the same fingerprint get the same Classification. A
// text gets kind `unknown` if it has doubtful tokens or syntax newer than PostgreSQL 15, or is too long or too deeply
// nested. Such a text counts as able to do anything that a probe could find. A parse costs 10 to 100 µs, or some
// milliseconds for the longest texts; statement_cache.h avoids that cost.
#pragma once

#include "sql/classification.h"
#include "sql/fingerprint.h"

#include <string_view>

namespace pgbalancer {

// The effects of a text of kind `unknown`.
constexpr uint32_t kUnknownEffects = kOpaque | kSetsSetting | kMayUnpin | kTransactionControl | kResetsInside;

[[nodiscard]] Classification classify_text(std::string_view sql, LexRules rules);

} // namespace pgbalancer
