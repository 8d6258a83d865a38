// sequence_calls.h: replaces calls of currval() and lastval() in a text with known sequence values.
//
// PostgreSQL keeps these values in the server process that called nextval(). When a session no longer has that server
// connection, the values that were read there replace the calls. Pure; usable in any process.
#pragma once

#include "sql/fingerprint.h"

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

struct SequenceValue {
    uint32_t sequence; // the sequence's OID in pg_class
    int64_t value;     // currval()
};

struct SequenceValueSet {
    std::optional<int64_t> last; // lastval()
    std::vector<SequenceValue> current;

    bool empty() const { return !last && current.empty(); }
    // Merges in values that were obtained later than the present ones.
    void add(SequenceValueSet newer);
    // Forgets the values of these sequences and lastval(), because the sequences have been advanced again.
    void drop(const std::vector<uint32_t> &sequences);
};

enum class CallTime : uint8_t {
    at_once,
    later, // FETCH evaluates the call later in the transaction; sequence values obtained by then take precedence
};

// Returns the text with the calls replaced by known values. Each replacement has the same type and column name as the
// call. Returns "" if there is nothing to replace.
std::string with_sequence_values(std::string_view sql, LexRules rules, const SequenceValueSet &values,
                                 CallTime when = CallTime::at_once);

// Which of currval() and lastval() a text may call, judged by whether these names occur anywhere in it.
enum class SequenceReads : uint8_t {
    nothing,
    last, // only lastval()
    any,
};
SequenceReads sequence_reads_in(std::string_view text);

// Returns the sequences, without schema, that calls of nextval() and setval() in the text name with a literal.
// With `read`, returns those of currval() instead.
std::vector<std::string> sequences_named(std::string_view sql, LexRules rules, bool read = false);

} // namespace pgbalancer
