// Files in the encodings and with the line ends that editors give them.
#include "common/text.h"

#include "unit/test.h"

using namespace pgbalancer;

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

TEST(blanks_of_windows_are_none_in_utf8) {
    const std::string text = with_plain_spaces("a\xa0\xc3\xa0 '\xa0'", '\'');
    assert_string_equal(text.c_str(), "a \xc3\xa0 '\xa0'");
}

TEST(outer_blanks_of_any_kind_go) {
    const std::string text(without_outer_blanks(" \xe2\x80\x8b\xc2\xa0 a\xc2\xa0"
                                                "b\xc3\xa0 \xc2\xa0\t\xef\xbb\xbf"));
    assert_string_equal(text.c_str(), "a\xc2\xa0"
                                      "b\xc3\xa0");
    assert_true(without_outer_blanks(" \xc2\xa0 ").empty());
}
