// saved_numbers.h: what a server process would answer to currval() and lastval(), asked before it is made to forget.
//
// PostgreSQL has no way to give these numbers to another server process, nor to ask for them without an error where
// there are none, nor to tell from which sequences it has drawn. Pure; in a worker.
#pragma once

#include "sql/sequence_questions.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// The first two are one Query each that gives a row, then DISCARD SEQUENCES. It waits for no lock for long, and leaves
// an open transaction as it was.

// Searches the catalog for the sequences that may have been drawn from by way of `sources` (sequence_sources.h): by
// defaults, triggers, rules and the texts of functions; and whether those ask for numbers. Some milliseconds. Where
// those do not say it all, or there are none, it asks for each sequence there is; in an open transaction, for those
// that this has moved.
std::string search_numbers_query(std::string_view sources, bool in_transaction);
// Errors are caught one by one, so that neither the server's log fills with them nor a transaction fails.
std::string careful_numbers_query(const std::vector<uint32_t> &sequences);
// One statement to be prepared, at a fraction of the price. It fails if one of the sequences has not been drawn from.
// Not for an open transaction.
std::string sure_numbers_query(const std::vector<uint32_t> &sequences);

struct SavedNumbers {
    SequenceNumbers drawn;
    std::vector<uint32_t> sequences; // that were found or asked for
    bool complete = false;           // nothing speaks for others: no function computes what it does
    bool missing = false;            // a relation that was named does not exist
    Asked asked = Asked::nothing;    // by functions, views and defaults that were reached
};

// Behind each column of the row.
inline constexpr char kNextColumn = '\n';

std::optional<SavedNumbers> read_saved_numbers(std::string_view text);
// The answer to sure_numbers_query().
std::optional<SavedNumbers> read_sure_numbers(std::string_view text, const std::vector<uint32_t> &sequences);

} // namespace pgbalancer
