// result_rows.h: the rows of a result that pgbalancer makes itself, and their messages to the client. Pure.
#pragma once

#include "common/node_number.h"

#include <concepts>
#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// One column of a row, as text; nullopt stands for SQL NULL.
struct PoolerCell {
    // NOLINTBEGIN: implicit by design, so that a row is a plain list of values
    PoolerCell(std::nullopt_t) {}
    PoolerCell(const char *value) : text(value) {}
    PoolerCell(std::string_view value) : text(value) {}
    PoolerCell(std::string value) : text(std::move(value)) {}
    PoolerCell(std::integral auto number) : text(std::to_string(number)) {}
    PoolerCell(NodeNumber number) : text(to_text(number)) {}
    // NOLINTEND

    std::optional<std::string> text;
};
using PoolerRow = std::vector<PoolerCell>;
using PoolerRows = std::vector<PoolerRow>;

// Formats a wall-clock time in UTC, followed by `zone`. Returns an empty string for 0.
std::string time_text(int64_t us, std::string_view zone = "+00");

// The columns of a result.
class ResultColumns {
  public:
    // `list` has the names, separated by spaces. A name that ends in ":i" is an int4, in ":q" an int8, and in ":n" a
    // numeric, which must be a whole number that is not negative. All other columns have the type text.
    explicit ResultColumns(std::string_view list = {});

    bool empty() const { return columns_.empty(); }
    // Takes the result formats of a Bind message. Returns false if their number or one of the codes is invalid.
    [[nodiscard]] bool set_formats(std::span<const uint16_t> formats);
    void append_description(std::string &out) const; // RowDescription
    void append_row(std::string &out, const PoolerRow &row, std::string_view client_encoding) const;

  private:
    struct Column {
        std::string name;
        char type; // the letter after the colon, or 't'
        bool is_binary;
    };
    std::vector<Column> columns_;
};

} // namespace pgbalancer
