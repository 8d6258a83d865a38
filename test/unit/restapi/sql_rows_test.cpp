// Converting the rows of a statement to JSON, in steps of limited size.
#include "common/json.h"
#include "pgclient/connection.h"
#include "restapi/core/sql_rows.h"

#include <algorithm>
#include <numeric>
#include <optional>
#include <utility>

#include "unit/test.h"

using namespace pgbalancer;

constexpr Oid kInt4 = 23;
constexpr Oid kText = 25;
using Value = std::optional<std::string>;

// One row, as libpq hands it out.
LibpqResult row_of(const std::vector<std::pair<Oid, Value>> &values) {
    LibpqResult row(PQmakeEmptyPGresult(nullptr, PGRES_SINGLE_TUPLE));
    std::vector<PGresAttDesc> columns;
    for (const auto &[type, value] : values) {
        PGresAttDesc &column = columns.emplace_back();
        column.name = const_cast<char *>("a\"b");
        column.typid = type;
    }
    PQsetResultAttrs(row.get(), static_cast<int>(columns.size()), columns.data());
    for (size_t i = 0; i < values.size(); i++) {
        std::string text = values[i].second.value_or("");
        PQsetvalue(row.get(), 0, static_cast<int>(i), values[i].second ? text.data() : nullptr,
                   values[i].second ? static_cast<int>(text.size()) : -1);
    }
    return row;
}

TEST(text_is_written_in_steps_of_any_size) {
    const std::string_view cases[] = {
        "",
        "plain / text \x7f",
        "a\"b\\c\b\f\n\r\t\x01\x1f",
        {"a\0b", 3},
        "\xc3\xa4\xe2\x82\xac\xf0\x9f\x98\x80z",
        "\xc0\x80\xed\xa0\x80\xf4\x90\x80\x80z\xff\xe2\x82", // overlong, a surrogate, too large, cut off
    };
    for (const std::string_view text : cases) {
        const std::string expected = Json(text).dump();
        for (size_t most = 1; most <= text.size() + 1; most++) {
            std::string out = "\"";
            size_t longest = 0;
            for (size_t done = 0; done < text.size();) {
                const size_t before = out.size();
                done += append_json_text(out, text.substr(done), most);
                longest = std::max(longest, out.size() - before);
            }
            out += '"';
            assert_string_equal(out.c_str(), expected.c_str());
            assert_true(longest <= most + 5);
        }
    }
}

// However large a value is, no step writes more than there is room for, and no piece is larger than the others.
TEST(a_large_row_takes_many_turns) {
    std::string large;
    while (large.size() < 300000) {
        large += "\xe2\x82\xac \"x\"\n\x02";
    }
    const LibpqResult row = row_of({{kInt4, "7"}, {kText, large}, {kText, std::nullopt}, {kText, ""}, {kText, "end"}});
    const std::string one = "[7," + Json(large).dump() + R"(,null,"","end"])";
    const std::string expected =
        R"({"columns":["a\"b","a\"b","a\"b","a\"b","a\"b"],"rows":[)" + one + "," + one + R"(],"row_count":2)";
    for (const size_t most : {size_t{100}, size_t{4096}, 3 * SqlRows::kPieceBytes}) {
        SqlRows rows;
        size_t turns = 0;
        size_t most_written = 0;
        for (int i = 0; i < 2; i++) {
            for (bool whole = false; !whole; turns++) {
                const size_t before = rows.bytes();
                size_t budget = most;
                whole = rows.write(*row, budget);
                most_written = std::max(most_written, rows.bytes() - before);
            }
        }
        const size_t bytes = rows.bytes();
        const std::vector<std::string> pieces = rows.take_text();
        const size_t largest = std::ranges::max(pieces, {}, &std::string::size).size();
        assert_true(std::accumulate(pieces.begin(), pieces.end(), std::string()) == expected);
        assert_true(turns >= bytes / (most + 100) && most_written <= most + 100);
        assert_true(largest <= SqlRows::kPieceBytes + 100);
    }
}

// The budget that a row leaves over is available to the next row of the same turn.
TEST(small_rows_share_a_turn) {
    const LibpqResult row = row_of({{kText, std::string(1000, 'x')}});
    SqlRows rows;
    size_t budget = 10000;
    size_t written = 0;
    while (rows.write(*row, budget)) {
        written++;
    }
    assert_int_equal(written, 9);
    assert_int_equal(budget, 0);
    assert_int_equal(rows.count(), 10);
}
