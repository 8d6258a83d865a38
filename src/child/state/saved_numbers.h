// saved_numbers.h: queries that save a server process's currval() and lastval() values before they are discarded.
//
// PostgreSQL cannot pass these values to another server process, raises an error for a value that does not exist, and
// does not list the sequences that a process has used. Pure; runs in a worker.
#pragma once

#include "sql/sequence_questions.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The first two functions each return one Query that yields one row and then runs DISCARD SEQUENCES. The Query waits
// only briefly for locks, and leaves an open transaction as it was.

// Searches the catalog for the sequences that `sources` (sequence_sources.h) may have used through defaults, triggers,
// rules and function texts, and finds out whether these call currval() or lastval(). Takes a few milliseconds. If the
// search is incomplete or `sources` is empty, the query tries every sequence (up to 1000). In an open transaction, this
// fallback tries only the sequences that the transaction has locked.
std::string search_numbers_query(std::string_view sources, bool in_transaction);
// Reads the values of `sequences`. Catches each error, so that errors neither fill the log nor abort a transaction.
std::string careful_numbers_query(const std::vector<uint32_t> &sequences);
// Returns a much cheaper statement, to be prepared. It fails if the process has no value for one of the sequences, so
// it must not run in an open transaction.
std::string sure_numbers_query(const std::vector<uint32_t> &sequences);

struct SavedNumbers {
    SequenceNumbers drawn;
    std::vector<uint32_t> sequences; // the sequences that were found or asked for
    bool complete = false;           // there are no other sequences: no function uses dynamic SQL or computed names
    bool missing = false;            // a relation that was named does not exist
    Asked asked = Asked::nothing;    // what the functions, views and defaults that were found ask for
};

// The character that follows each column of the result row.
inline constexpr char kNextColumn = '\n';

std::optional<SavedNumbers> read_saved_numbers(std::string_view text);
// Parses the answer to sure_numbers_query().
std::optional<SavedNumbers> read_sure_numbers(std::string_view text, const std::vector<uint32_t> &sequences);

} // namespace pgbalancer
