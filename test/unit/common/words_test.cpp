// Texts made to fit, and what is shown of those that come from elsewhere.
#include "common/text.h"

#include "unit/test.h"

using namespace pgbalancer;

std::string visible_in(size_t room, std::string_view text) {
    std::string shown(room, '\0');
    shown.resize(copy_visible(text, shown));
    return shown;
}

TEST(text_commands_no_terminal) {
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
    };
    for (const auto &[text, shown] : cases) {
        assert_string_equal(visible(text).c_str(), shown);
    }
}

TEST(nothing_is_cut_in_two) {
    assert_string_equal(visible_in(5, "ab\x1b!").c_str(), "ab");
    assert_string_equal(visible_in(6, "ab\x1b!").c_str(), "ab\\x1b");
    assert_string_equal(visible_in(3, "abé").c_str(), "ab");
    assert_string_equal(visible_in(0, "abc").c_str(), "");
}

TEST(what_is_too_long_ends_between_words) {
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
