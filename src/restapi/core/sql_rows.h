// sql_rows.h: converts a statement's rows to the text of a JSON array of arrays, a little at a time as they arrive.
//
// The text is kept in pieces, because growing one large string would copy it.
#pragma once

#include <cstddef>
#include <libpq-fe.h>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class SqlRows {
  public:
    static constexpr size_t kPieceBytes = 32768;

    // Writes the rows of a result; the first call also writes the column names. `budget` is the allowed output in
    // bytes, and is lowered by the bytes written; a row of small values may exceed it. Returns false if the budget ran
    // out; call again with the same result. Numbers and booleans are written as such, and everything else as strings.
    // Numbers that a JSON reader could not hold exactly also become strings: beyond 2^53, more than 15 digits, NaN.
    [[nodiscard]] bool write(const PGresult &result, size_t &budget);

    size_t count() const { return count_; }
    size_t bytes() const { return full_bytes_ + (pieces_.empty() ? 0 : pieces_.back().size()); }
    // Returns {"columns": […], "rows": […], "row_count": …}, without the closing brace.
    std::vector<std::string> take_text();

  private:
    std::string &open_piece();
    bool write_value(const PGresult &result, size_t end);
    bool write_text(std::string_view text, size_t end);

    std::vector<std::string> pieces_;
    size_t full_bytes_ = 0; // total size of all pieces but the last
    size_t count_ = 0;      // rows started so far
    // The position in the result that is being written.
    int row_ = 0;
    int column_ = 0;
    bool in_text_ = false;
    size_t text_done_ = 0;
};

} // namespace pgbalancer
