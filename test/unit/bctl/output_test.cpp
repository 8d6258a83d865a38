// How bctl formats responses as tables and lines, whatever they contain.
#include "bctl/output.h"
#include "common/text_table.h"

#include <cstring>

#include "unit/test.h"

using namespace pgbalancer::bctl;

constexpr Field kFields[] = {
    {"ID", "id", Kind::number}, {"HOST", "host"}, {"STATUS", "status", Kind::state}, {"LAG", "lag.bytes", Kind::bytes}};

constexpr char kRows[] = R"([
    {"id": 0, "host": "db1.example.com", "status": "up", "lag": {"bytes": 2048}},
    {"id": 10, "host": "db2", "status": "down", "lag": null}])";

// Formats the JSON with rows_text() or record_text().
std::string text_of(decltype(rows_text) format, const char *json, OutputStyle style) {
    const auto text = format(*pgbalancer::Json::parse(json), std::span(kFields), style);
    return text ? *text : "failed: " + text.error().message;
}

TEST(people_get_columns_and_programs_get_values) {
    const std::string person = text_of(rows_text, kRows, {Audience::person});
    const std::string program = text_of(rows_text, kRows, {Audience::program});
    assert_string_equal(person.c_str(), "ID  HOST             STATUS     LAG\n"
                                        " 0  db1.example.com  up      2.0 kB\n"
                                        "10  db2              down         -\n");
    assert_string_equal(program.c_str(), "0\tdb1.example.com\tup\t2048\n10\tdb2\tdown\t-\n");
}

TEST(a_record_is_a_line_for_each_field) {
    constexpr char json[] = R"({"id": 1, "host": "db1", "status": "up"})";
    const std::string person = text_of(record_text, json, {Audience::person});
    const std::string program = text_of(record_text, json, {Audience::program});
    assert_string_equal(person.c_str(), "ID      1\nHOST    db1\nSTATUS  up\nLAG     -\n");
    assert_string_equal(program.c_str(), "id\t1\nhost\tdb1\nstatus\tup\nlag.bytes\t-\n");
}

TEST(a_column_without_room_stands_below_its_row) {
    const std::string text = text_of(rows_text, kRows, {.audience = Audience::person, .width = 27});
    assert_string_equal(text.c_str(), "ID  HOST             STATUS\n"
                                      " 0  db1.example.com  up\n"
                                      "    LAG: 2.0 kB\n"
                                      "10  db2              down\n");
}

TEST(lines_are_folded_at_blanks_and_never_inside_a_character) {
    const struct {
        const char *text;
        const char *expected;
    } cases[] = {
        {"one  two\n\nthree\n", "one  two\n\nthree\n"},
        {"one two  three", "one two\n  three"},
        {"  abcdefghijklmno", "  abcdef\n  ghijkl\n  mno"},
        {"\u00e4\u00e4\u00e4\u00e4\u00e4\u00e4\u00e4\u00e4\u00f6",
         "\u00e4\u00e4\u00e4\u00e4\u00e4\u00e4\u00e4\u00e4\n  \u00f6"},
        {"is \x1b[31mdown\x1b[0m now", "is \x1b[31mdown\x1b[0m\n  now"},
    };
    for (const auto &c : cases) {
        if (const std::string text = pgbalancer::folded(c.text, 8, 2); text != c.expected) {
            fail_msg("%s: %s", c.text, text.c_str());
        }
    }
}

TEST(colour_does_not_move_columns) {
    const std::string text = text_of(rows_text, kRows, {.audience = Audience::person, .colour = true});
    assert_non_null(strstr(text.c_str(), " 0  db1.example.com  \x1b[32mup\x1b[0m      2.0 kB\n"));
    assert_non_null(strstr(text.c_str(), "10  db2              \x1b[31mdown\x1b[0m         -\n"));
}

TEST(wrong_types_are_not_understood) {
    for (const char *json : {R"({"id": 1})", R"([1])", R"([{"id": "1"}])", R"([{"id": [1]}])", R"([{"host": 1}])",
                             R"([{"status": {}}])", R"([{"lag": {"bytes": true}}])", R"([[]])"}) {
        const std::string text = text_of(rows_text, json, {});
        if (!text.starts_with("failed: unexpected response from the REST API")) {
            fail_msg("%s: %s", json, text.c_str());
        }
    }
}

TEST(nothing_reaches_the_terminal_as_a_command) {
    const struct {
        std::string_view text;
        const char *expected;
    } cases[] = {
        {"db1", "db1"},
        {"\x1b[2J\x07", "\\x1b[2J\\x07"},
        {"a\tb\nc\\d", "a\\tb\\nc\\\\d"},
        {"caf\xc3\xa9 \xe2\x82\xac \xf0\x9f\x98\x80", "caf\xc3\xa9 \xe2\x82\xac \xf0\x9f\x98\x80"},
        {"\xc2\x9bJ", "\\xc2\\x9bJ"},                                       // CSI as one character
        {"\xe2\x80\xaexyz", "\\xe2\\x80\\xaexyz"},                          // from here on right to left
        {"\xc0\xaf \xff \xed\xa0\x80", "\\xc0\\xaf \\xff \\xed\\xa0\\x80"}, // not UTF-8
        {"\xe2\x82", "\\xe2\\x82"},
        {std::string_view("\0", 1), "\\x00"},
    };
    for (const auto &[text, expected] : cases) {
        const std::string got = pgbalancer::terminal_safe(text);
        if (got != expected) {
            fail_msg("%s, not %s", got.c_str(), expected);
        }
    }
}

TEST(values_have_units_only_for_people) {
    const struct {
        const char *json;
        Kind kind;
        const char *person, *program;
    } cases[] = {
        {"[0]", Kind::bytes, "0 B", "0"},
        {"[1023]", Kind::bytes, "1023 B", "1023"},
        {"[16384]", Kind::bytes, "16 kB", "16384"},
        {"[5368709120]", Kind::bytes, "5.0 GB", "5368709120"},
        {"[0.25]", Kind::seconds, "0.2 s", "0.25"},
        {"[59]", Kind::seconds, "59 s", "59"},
        {"[3600]", Kind::seconds, "1 h", "3600"},
        {"[273600]", Kind::seconds, "3 d 4 h", "273600"},
        {"[-5]", Kind::seconds, "-5 s", "-5"},
        {"[1e300]", Kind::seconds, nullptr, "1e+300"},
        {"[0.824]", Kind::milliseconds, "0.82 ms", "0.824"},
        {"[35.16]", Kind::percent, "35.2 %", "35.16"},
        {"[9223372036854775807]", Kind::number, "9223372036854775807", "9223372036854775807"},
        {"[true]", Kind::yes_no, "yes", "true"},
        {"[{\"a\": 1}]", Kind::any, "{\"a\": 1}", "{\"a\": 1}"},
        {"[\"text\"]", Kind::any, "text", "text"},
    };
    for (const auto &[json, kind, person, program] : cases) {
        const auto document = pgbalancer::Json::parse(json);
        const auto for_person = value_text(document->element(0), kind, Audience::person);
        const auto for_program = value_text(document->element(0), kind, Audience::program);
        if ((person != nullptr && for_person != person) || for_program != program) {
            fail_msg("%s: %s, %s", json, for_person->c_str(), for_program->c_str());
        }
    }
}
