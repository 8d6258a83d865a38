// Durations, lists and edit distances as text.
#include "common/spelling.h"
#include "config/config.h"
#include "config/parameters.h"
#include "config/value_text.h"

#include "unit/test.h"

using namespace pgbalancer;

constexpr int64_t kRefused = -1'000'000'000;

int64_t parsed(std::string_view text, DurationUnit unit = DurationUnit::seconds) {
    const auto duration = parse_duration(text, unit);
    return duration ? duration->count() : kRefused;
}

TEST(durations_are_read) {
    const std::pair<const char *, int64_t> cases[] = {
        {"0", 0},          {"10", 10'000},
        {"10s", 10'000},   {"10 s", 10'000},
        {"250ms", 250},    {"3min", 180'000},
        {"2h", 7'200'000}, {"1d", 86'400'000},
        {"1.5s", 1500},    {"0.5", 500},
        {"-1", -1000},     {"0.2ms", 0},
        {"0.0006s", 1},    {"36500d", 3'153'600'000'000},
    };
    for (const auto &[input, expected] : cases) {
        assert_int_equal(parsed(input), expected);
    }
    for (const char *text : {"", "s", "abc", "10 sec", "10S", "10m", "10us", "1e3", "0x10", "10 s s", "nan", "inf",
                             "40000d", "+1", "1,5s", "99999999999999999999999999"}) {
        assert_int_equal(parsed(text), kRefused);
    }
    const int64_t bare = parsed("10", DurationUnit::milliseconds),
                  with_unit = parsed("10s", DurationUnit::milliseconds);
    assert_int_equal(bare, 10);
    assert_int_equal(with_unit, 10'000);
}

// Values get JSON's types. A value stays a string if its typed form would be printed differently.
TEST(tags_have_types) {
    const auto tags =
        NodeTags::parse("a, b=false, c=7, d=-0.5, e=15.10, f=007, g=1e5, h=inf, i=12345678901234567890, j=");
    assert_true(static_cast<bool>(tags));
    std::string types;
    for (const NodeTag &tag : tags->list()) {
        types += tag.name + "bns"[tag.value.index()] + " ";
    }
    assert_string_equal(types.c_str(), "ab bb cn dn es fs gs hs is js ");
    assert_true(std::get<double>(tags->list()[3].value) == -0.5);
    assert_false(tags->nofailover() || tags->noloadbalance() || tags->nosync());
    assert_false(NodeTags::parse("nosync=false")->nosync());
    assert_true(NodeTags::parse("nosync")->nosync() && NodeTags::parse("x=1, nofailover=true")->nofailover());
}

TEST(durations_are_written_in_their_largest_unit_and_come_back) {
    const std::pair<int64_t, const char *> cases[] = {
        {0, "0"},        {1, "1ms"},       {200, "200ms"},    {1500, "1500ms"},   {2000, "2s"},
        {90'000, "90s"}, {60'000, "1min"}, {3'600'000, "1h"}, {86'400'000, "1d"}, {90'000'000, "25h"}};
    for (const auto &[input, expected] : cases) {
        const std::string text = duration_text(std::chrono::milliseconds(input));
        const int64_t back = parsed(text);
        assert_string_equal(text.c_str(), expected);
        assert_int_equal(back, input);
    }
}

// "a|b" for a and b, "refused" if it is no list.
std::string items(std::string_view text) {
    const auto list = parse_list(text);
    std::string joined;
    for (size_t i = 0; list && i < list->size(); i++) {
        joined += (i == 0 ? "" : "|") + (*list)[i];
    }
    return list ? joined : "refused";
}

TEST(lists_are_read) {
    const std::pair<const char *, const char *> cases[] = {
        {"", ""},
        {"  ", ""},
        {"a", "a"},
        {"a,b", "a|b"},
        {" a , b c ", "a|b c"},
        {"\"a,b\", c", "a,b|c"},
        {"\"a\"\"b\"", "a\"b"},
        {"\" a \"", " a "},
        {"\"\"", ""},
        {"::1, *", "::1|*"},
    };
    for (const auto &[input, expected] : cases) {
        assert_string_equal(items(input).c_str(), expected);
    }
    for (const char *text : {"a,", ",a", "a,,b", "\"a", "a\"", "\"", "\"\"\"", "\"a\"b", "\"a\"b\"", "a\"b\""}) {
        assert_string_equal(items(text).c_str(), "refused");
    }
}

TEST(lists_come_back) {
    const std::vector<std::string> awkward = {"a", "", " ", "a,b", "a\"b", "\"", "::1", "'"};
    const auto back = parse_list(list_text(awkward));
    assert_true(back && *back == awkward);
    assert_string_equal(list_text({"::1", "x"}).c_str(), "::1, x");
}

TEST(named_words_are_read_and_come_back) {
    const auto pairs = parse_named_words(" shop : session,\"a,\"\"b\":x, with:colon:y ");
    const NamedWords expected = {{"shop", "session"}, {"a,\"b", "x"}, {"with:colon", "y"}};
    const bool same = pairs && *pairs == expected;
    const bool back = parse_named_words(named_words_text(expected)) == expected;
    const bool empty = parse_named_words("") == NamedWords{};
    assert_true(same);
    assert_true(back);
    assert_true(empty);
    for (const char *wrong : {"shop", "shop:", ":session", "a:b,", ",", "\"a:b", "a:\"b\"", "\"a\"x:b"}) {
        assert_true(!parse_named_words(wrong));
    }
}

TEST(edit_distances_count_typing_errors) {
    struct Case {
        const char *a;
        const char *b;
        size_t distance;
    };
    const Case cases[] = {{"", "", 0},         {"", "abc", 3},      {"abc", "", 3},      {"port", "port", 0},
                          {"port", "PORT", 0}, {"prot", "port", 1}, {"pot", "port", 1},  {"ports", "port", 1},
                          {"part", "port", 1}, {"ca", "abc", 3},    {"abcd", "badc", 2}, {"kitten", "sitting", 3}};
    for (const Case &c : cases) {
        const size_t there = edit_distance(c.a, c.b), back = edit_distance(c.b, c.a);
        assert_int_equal(there, c.distance);
        assert_int_equal(back, c.distance);
    }
}
