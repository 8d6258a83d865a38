#include "restapi/core/sql_rows.h"

#include "common/json.h"
#include "common/text.h"

#include <algorithm>
#include <cstdint>

namespace pgbalancer {

namespace {

// Type OIDs from pg_type.dat; they never change.
enum BuiltinType : Oid {
    kBool = 16,
    kInt8 = 20,
    kInt2 = 21,
    kInt4 = 23,
    kOid = 26,
    kFloat4 = 700,
    kFloat8 = 701,
    kNumeric = 1700,
};

bool is_digit(char c) { return c >= '0' && c <= '9'; }

bool is_exact_integer(std::string_view text) {
    constexpr int64_t kMax = int64_t{1} << 53;
    const auto value = parse_number<int64_t>(text);
    return value && *value >= -kMax && *value <= kMax;
}

// Whether the number keeps its digits when read as a double, which preserves 15 significant decimal digits.
bool is_exact_fraction(std::string_view text) {
    constexpr size_t kMaxBytes = 40;
    const size_t first = text.find_first_of("123456789");
    const auto digits = first == std::string_view::npos ? 0 : std::ranges::count_if(text.substr(first), is_digit);
    return digits <= 15 && text.size() <= kMaxBytes;
}

bool is_json_number(Oid type, std::string_view text) {
    if (text.empty() || !is_digit(text.back())) {
        return false; // NaN, Infinity
    }
    switch (type) {
    case kInt2:
    case kInt4:
    case kInt8:
    case kOid: return is_exact_integer(text);
    case kFloat4:
    case kFloat8: return true;
    case kNumeric: return !text.contains('.') ? is_exact_integer(text) : is_exact_fraction(text);
    default: return false;
    }
}

} // namespace

std::string &SqlRows::open_piece() {
    constexpr size_t kSlack = 128; // spare room for a number and brackets
    if (pieces_.empty() || pieces_.back().size() >= kPieceBytes) {
        full_bytes_ = bytes();
        pieces_.emplace_back().reserve(kPieceBytes + kSlack);
    }
    return pieces_.back();
}

bool SqlRows::write(const PGresult &result, size_t &budget) {
    const int columns = PQnfields(&result);
    if (pieces_.empty()) {
        Json names = Json::array();
        for (int i = 0; i < columns; i++) {
            names.add(PQfname(&result, i));
        }
        open_piece() = R"({"columns":)" + names.dump() + R"(,"rows":[)";
    }
    const size_t end = bytes() + budget;
    bool whole = true;
    while (whole && row_ < PQntuples(&result)) {
        if (column_ == 0 && !in_text_) {
            open_piece() += count_++ == 0 ? "[" : ",[";
        }
        while (column_ < columns && whole) {
            whole = write_value(result, end);
            column_ += whole ? 1 : 0;
        }
        if (whole) {
            open_piece() += ']';
            column_ = 0;
            row_++;
        }
    }
    row_ = whole ? 0 : row_;
    budget = end - std::min(end, bytes());
    return whole;
}

// Writes one value. Returns false if the budget ran out inside a string; the next call continues it.
bool SqlRows::write_value(const PGresult &result, size_t end) {
    const Oid type = PQftype(&result, column_);
    const std::string_view text(PQgetvalue(&result, row_, column_),
                                static_cast<size_t>(PQgetlength(&result, row_, column_)));
    if (in_text_) {
        return write_text(text, end);
    }
    std::string &out = open_piece();
    out += column_ == 0 ? "" : ",";
    if (PQgetisnull(&result, row_, column_) != 0) {
        out += "null";
    } else if (type == kBool) {
        out += text == "t" ? "true" : "false";
    } else if (is_json_number(type, text)) {
        out += text;
    } else {
        out += '"';
        in_text_ = true;
        return write_text(text, end);
    }
    return true;
}

bool SqlRows::write_text(std::string_view text, size_t end) {
    while (text_done_ < text.size()) {
        if (bytes() >= end) {
            return false;
        }
        std::string &out = open_piece();
        text_done_ += append_json_text(out, text.substr(text_done_), std::min(end - bytes(), kPieceBytes - out.size()));
    }
    open_piece() += '"';
    in_text_ = false;
    text_done_ = 0;
    return true;
}

std::vector<std::string> SqlRows::take_text() {
    open_piece() += R"(],"row_count":)" + std::to_string(count_);
    return std::move(pieces_);
}

} // namespace pgbalancer
