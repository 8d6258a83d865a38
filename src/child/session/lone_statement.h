// lone_statement.h: one statement as a client has sent it: a Query, or the messages from its Parse or Bind to its
// Execute.
//
// Pure: views of the client's bytes. It is read before any of the messages is handled.
#pragma once

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>

namespace pgbalancer {

struct LoneStatement {
    enum class Read : uint8_t {
        whole,
        incomplete, // more must come first
        other,      // the messages are not those of one statement with at most one parameter and one column
    };
    // `data` begins with a Parse or a Bind; `text` and `types` are set.
    Read read_batch(std::string_view data);

    // The value of $1 as an integer. `cast`: the statement casts it, so that other types will do.
    std::optional<uint32_t> integer_parameter(bool cast) const;

    // What a server answers before it runs the statement. `column`: of type boolean; empty: there are no rows.
    void append_preamble(std::string &out, std::string_view column) const;
    // The rest, for one row with the value true.
    void append_true(std::string &out) const;

    std::string_view text;
    std::string_view types; // as in Parse
    bool is_query = true;

    // -- Of a batch.
    size_t bytes = 0;
    std::string messages; // their types; 'D' describes the statement, 'd' the portal
    std::string_view name;
    std::string_view portal;
    std::optional<std::string_view> parameter;
    bool binary_parameter = false;
    bool binary_result = false;
    uint32_t most_rows = 0;
};

} // namespace pgbalancer
