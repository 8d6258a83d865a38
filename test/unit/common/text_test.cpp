// Shortening and escaping text, encodings, and the parsers of numbers, times and regular expressions.
#include "common/passwords.h"
#include "common/text.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

std::string visible_in(size_t room, std::string_view text) {
    std::string shown(room, '\0');
    shown.resize(copy_visible(text, shown));
    return shown;
}

TEST(control_characters_are_escaped) {
    const struct {
        std::string_view text;
        const char *shown;
    } cases[] = {
        {"plain text, 100 % of it", "plain text, 100 % of it"},
        {"a\nb\r\nc\td", "a b  c d"},
        {"\x1b[2J\x1b]0;pwn\a", "\\x1b[2J\\x1b]0;pwn\\x07"},
        {{"a\0b\x7f", 4}, "a\\x00b\\x7f"},
        {"Zoë, 名前, 🐘", "Zoë, 名前, 🐘"},
        {"\xc2\x9b"
         "2J",
         "\\xc2\\x9b"
         "2J"}, // CSI as one character
        {"\x9b"
         "2J",
         "\\x9b"
         "2J"},                     // and for a terminal of single bytes
        {"\xe5\x90", "\\xe5\\x90"}, // cut
        {"\xc0\x9b", "\\xc0\\x9b"},
        {"\xffx", "\\xffx"},
        {"\xe2\x80\xaex\xe2\x80\xac", "\\xe2\\x80\\xaex\\xe2\\x80\\xac"}, // right-to-left override, and its end
    };
    for (const auto &[text, shown] : cases) {
        assert_string_equal(visible(text).c_str(), shown);
    }
}

TEST(escaping_never_splits_a_character) {
    assert_string_equal(visible_in(5, "ab\x1b!").c_str(), "ab");
    assert_string_equal(visible_in(6, "ab\x1b!").c_str(), "ab\\x1b");
    assert_string_equal(visible_in(3, "abé").c_str(), "ab");
    assert_string_equal(visible_in(0, "abc").c_str(), "");
}

TEST(a_long_text_is_cut_between_words) {
    const std::string long_word(100, 'x');
    struct {
        std::string text;
        size_t most;
        std::string expected;
    } const cases[] = {
        {"to receive from the primary", 27, "to receive from the primary"},
        {"to receive from the primary", 26, "to receive from the..."},
        {"to receive from the primary", 22, "to receive from the..."},
        {"to receive from the primary", 21, "to receive from..."},
        {"a " + long_word, 60, "a " + std::string(55, 'x') + "..."},
        {"\xc3\xa4\xc3\xa4\xc3\xa4", 5, "\xc3\xa4..."},
        {"\xc3\xa4\xc3\xa4\xc3\xa4", 4, "..."}, // one byte of two
        {"\x80\x80\x80\x80\x80", 4, "..."},
        {"word", 2, "wo"},
        {"", 0, ""},
    };
    for (const auto &[text, most, expected] : cases) {
        const std::string got = shortened(text, most);
        assert_string_equal(got.c_str(), expected.c_str());
        assert_true(got.size() <= most);
    }
}

TEST(parts_are_taken_off_a_text) {
    std::string_view text = "a,,b";
    for (const char *part : {"a", "", "b", ""}) {
        const std::string got(take_until(text, ','));
        assert_string_equal(got.c_str(), part);
    }
    assert_true(text.empty());
}

std::string utf16(std::u16string_view text, bool big_endian) {
    std::string bytes;
    for (const char16_t unit : text) {
        const char high = static_cast<char>(unit >> 8), low = static_cast<char>(unit & 0xff);
        bytes += big_endian ? high : low;
        bytes += big_endian ? low : high;
    }
    return bytes;
}

TEST(files_become_utf8_with_newlines) {
    const std::u16string_view text = u"\ufeffuser = 'w\u00e4chter \u20ac \U0001f600'\n";
    const std::string expected = "user = 'w\xc3\xa4"
                                 "chter \xe2\x82\xac \xf0\x9f\x98\x80'\n";
    const std::pair<std::string, std::string> cases[] = {
        {utf16(text, false), expected},
        {utf16(text, true), expected},
        {utf16(u"port = 1\n", false), "port = 1\n"}, // no mark
        {utf16(u"port = 1\n", true), "port = 1\n"},
        {"a\rb", "a\nb\n"},
        {"a\r\nb", "(as it is)"},
        {"a\nb\r", "(as it is)"},
        {"", "(as it is)"},
        {std::string("a\0b", 3), "(as it is)"},
    };
    for (const auto &[bytes, wanted] : cases) {
        const auto made = as_utf8_lines(bytes);
        const std::string got = made ? std::string(made->view()) : "(as it is)";
        assert_string_equal(got.c_str(), wanted.c_str());
    }
}

TEST(spaces_in_quotes_stay) {
    const std::string text = with_plain_spaces("a\xc2\xa0= 'b\xc2\xa0\\'\xc2\xa0' \xe2\x80\x8b", '\'');
    assert_string_equal(text.c_str(), "a = 'b\xc2\xa0\\'\xc2\xa0'  ");
}

TEST(a_windows_blank_byte_inside_utf8_is_kept) {
    const std::string text = with_plain_spaces("a\xa0\xc3\xa0 '\xa0'", '\'');
    assert_string_equal(text.c_str(), "a \xc3\xa0 '\xa0'");
}

TEST(outer_blanks_are_removed) {
    const std::string text(without_outer_blanks(" \xe2\x80\x8b\xc2\xa0 a\xc2\xa0"
                                                "b\xc3\xa0 \xc2\xa0\t\xef\xbb\xbf"));
    assert_string_equal(text.c_str(), "a\xc2\xa0"
                                      "b\xc3\xa0");
    assert_true(without_outer_blanks(" \xc2\xa0 ").empty());
}

TEST(only_whole_texts_are_numbers) {
    assert_true(parse_number<int>("-12") == -12);
    assert_true(parse_number<uint32_t>("0000000A", 16) == 10U);
    assert_true(parse_number<double>("0.5") == 0.5);
    assert_true(parse_number<uint16_t>("65535") == uint16_t{65535});
    for (const char *text : {"", " 1", "1 ", "+1", "1.5", "0x1", "one", "-1", "65536"}) {
        if (parse_number<uint16_t>(text)) {
            fail_msg("\"%s\"", text);
        }
    }
    assert_int_equal(number_or_zero<int>(""), 0);
    assert_int_equal(number_or_zero<int>("7"), 7);
}

TEST(times_are_read) {
    constexpr const char *kTime = "2026-12-24T02:00:00Z";
    for (const char *text : {kTime, "2026-12-24T03:00:00+01:00", "2026-12-24 03:00:00+0100", "2026-12-24T03:00+01",
                             "2026-12-23T21:30-04:30", "2026-12-24T02:00:00.999999Z", "2026-12-24T02:00:00.0+00:00",
                             "2026-12-24T02:00:00 UTC", "2026-12-24 02:00 gmt", "2026-12-24 03:00:00 +01:00",
                             "20261224T020000Z", "20261224T0300+0100", "20261224 020000.5UTC"}) {
        const auto time = parse_timestamp(text);
        if (!time || *time != 1798077600000000 || utc_time(*time) != kTime) {
            fail_msg("%s", text);
        }
    }
}

TEST(times_are_written) {
    struct {
        int64_t wall_us;
        unsigned digits;
        const char *text;
    } const cases[] = {
        {1798077600000000, 0, "2026-12-24T02:00:00Z"},
        {1798077600012999, 0, "2026-12-24T02:00:00Z"},
        {1798077600012999, 3, "2026-12-24T02:00:00.012Z"},
        {1798077600012999, 6, "2026-12-24T02:00:00.012999Z"},
        {-1, 6, "1969-12-31T23:59:59.999999Z"},
    };
    for (const auto &[wall_us, digits, text] : cases) {
        const std::string got = utc_time(wall_us, digits);
        assert_string_equal(got.c_str(), text);
    }
}

TEST(a_parsed_time_is_never_zero) {
    const auto epoch = parse_timestamp("1970-01-01T00:00:00Z");
    const auto before = parse_timestamp("1969-12-31T23:59:59Z");
    const auto last = parse_timestamp("9999-12-31T23:59:59Z");
    assert_true(epoch && *epoch == 1);
    assert_true(before && *before == -1000000);
    assert_true(last && *last == 253402300799000000);
}

TEST(invalid_times_are_refused) {
    using enum TimestampError;
    struct {
        const char *text;
        TimestampError fault;
    } const cases[] = {
        {"2026-12-24T03:00:00", no_zone},
        {"2026-12-24T03:00", no_zone},
        {"2026-12-24T03:00:00.5", no_zone},
        {"", unreadable},
        {"tomorrow", unreadable},
        {"2026-12-24", unreadable},
        {"2026-02-30T03:00Z", unreadable},
        {"2026-13-01T03:00Z", unreadable},
        {"2026-12-24T25:00Z", unreadable},
        {"20261224T030000", no_zone},
        {"20261224T0300", no_zone},
        {"20261324T030000Z", unreadable},
        {"20261224T03000Z", unreadable},
        {"20261224030000Z", unreadable},
        {"2026-12-24T03:00:00  Z", unreadable},
        {"2026-12-24T03:00:00 ", unreadable},
        {"2026-12-24T03:00:00 CET", unreadable},
        {"2026-12-24T03:00:00+1", unreadable},
        {"2026-12-24T03:00:00Zz", unreadable},
        {" 2026-12-24T03:00Z", unreadable},
        {"2026-12-24T3:00Z", unreadable},
        {"1798077600", unreadable},
        {"2026-12-24T03:00:00.Z", unreadable},
        {"2026-12-24T03:00:00+01:0", unreadable},
    };
    for (const auto &[text, fault] : cases) {
        const auto time = parse_timestamp(text);
        if (time || time.error() != fault) {
            fail_msg("\"%s\"", text);
        }
    }
}

TEST(patterns_match_whole_texts) {
    struct Case {
        const char *expression;
        std::string_view text;
        bool with_case;
        bool without_case;
    };
    const Case cases[] = {
        {"abc", "abc", true, true},     {"abc", "ABC", false, true},    {"abc", "abcd", false, false},
        {"abc", "xabc", false, false},  {"a|b", "b", true, true},       {"a|b", "ab", false, false},
        {"^a.*z$", "a\nz", true, true}, {"get_.*", "get_", true, true}, {"s\\.f", "sxf", false, false},
        {"s\\.f", "s.f", true, true},   {"f{1,2}", "ff", true, true},   {"", "", true, true},
        {"", "x", false, false},        {"a(b)?", "a", true, true},     {"caf\xc3\xa9", "caf\xc3\xa9", true, true},
        {"x", {"xyz", 1}, true, true}, // no zero byte behind it
    };
    for (const Case &c : cases) {
        const auto matters = Pattern::compile(c.expression, Pattern::Case::matters);
        const auto ignored = Pattern::compile(c.expression, Pattern::Case::ignored);
        const bool found = matters && matters->matches(c.text);
        const bool found_without_case = ignored && ignored->matches(c.text);
        if (found != c.with_case || found_without_case != c.without_case) {
            fail_msg("%s and \"%s\"", c.expression, std::string(c.text).c_str());
        }
    }
}

TEST(invalid_expressions_are_refused) {
    for (const char *expression : {"(a", "a)b(", "[a", "a\\", "*{", "a{2,1}"}) {
        const auto pattern = Pattern::compile(expression, Pattern::Case::matters);
        const bool refused = !pattern && !pattern.error().message.empty();
        if (!refused) {
            fail_msg("%s is accepted", expression);
        }
    }
}
