// lone_statement.h: one statement as a client sent it: a Query, or the messages from Parse or Bind up to Execute.
//
// Pure. The fields are views of the client's bytes, read before the session handles any of the messages.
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
        incomplete, // more bytes must arrive first
        other,      // the messages are not those of one statement with at most one parameter and one column
    };
    // Reads the statement's messages. `data` must begin with a Parse or Bind; the caller sets `text` and `types` first.
    Read read_batch(std::string_view data);

    // Returns $1 as an integer, if it is one. `cast` says that the statement casts $1, so its type need not be int4.
    std::optional<uint32_t> integer_parameter(bool cast) const;

    // Appends the replies that a server sends before it runs the statement. `column` names the boolean result column;
    // it is empty if the statement returns no rows.
    void append_preamble(std::string &out, std::string_view column) const;
    // Appends the remaining replies, for a result of one row with the value true.
    void append_true(std::string &out) const;

    std::string_view text;
    std::string_view types; // parameter types, encoded as in Parse
    bool is_query = true;

    // -- Only for the extended protocol.
    size_t bytes = 0;
    std::string messages; // the message types in order; 'D' is Describe of the statement, 'd' of the portal
    std::string_view name;
    std::string_view portal;
    std::optional<std::string_view> parameter;
    bool binary_parameter = false;
    bool binary_result = false;
    uint32_t most_rows = 0;
};

} // namespace pgbalancer
