// What a client's settings are after its statements, what a server connection has then, and what the client hears.
#include "child/session/settings.h"

#include "common/words.h"

#include <string>
#include <string_view>
#include <utility>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

// "a=1 b=2", as settings (name → statement) and back.
ParameterSet::Entries settings(std::string_view text) {
    ParameterSet::Entries entries;
    while (!text.empty()) {
        const std::string_view name = take_until(text, '=');
        entries.push_back({std::string(name), setting_statement(name, take_until(text, ' '))});
    }
    return entries;
}

std::string shown(const ParameterSet &set) {
    std::string text;
    for (const auto &entry : set.entries()) {
        const bool is_reset = entry.value == reset_statement(entry.name);
        text +=
            (text.empty() ? "" : " ") + entry.name + "=" + (is_reset ? "" : setting_in_statement(entry.value).value);
    }
    return text;
}

// One statement, or what a probe has found.
struct Step {
    enum class Does { set, reset, found } does;
    std::string_view what;       // "a=1", a name or "all", and all that was found
    bool restores = false;       // the server connection was born with what the client has started with
    std::string_view asked = {}; // by the probe, besides the usual: one name
};
constexpr auto kSet = Step::Does::set;
constexpr auto kReset = Step::Does::reset;
constexpr auto kFound = Step::Does::found;

struct Case {
    const char *description;
    std::string_view at_start;
    std::vector<Step> steps;
    const char *now;
    const char *there; // on the server connection, after the last step
};

const Case kCases[] = {
    {"nothing was done", "a=1", {}, "a=1", "a=1"},
    {"SET", "a=1", {{kSet, "b=2"}}, "a=1 b=2", "a=1 b=2"},
    {"RESET gives the server's default there, and the client's own here",
     "a=1",
     {{kSet, "a=2"}, {kReset, "a"}},
     "a=1",
     ""},
    {"where the client's own is restored both are the same", "a=1", {{kSet, "a=2"}, {kReset, "a", true}}, "a=1", "a=1"},
    {"what the client has not started with goes", "a=1", {{kSet, "b=2"}, {kReset, "b"}}, "a=1", "a=1"},
    {"RESET ALL", "a=1", {{kSet, "b=2"}, {kReset, "all"}}, "a=1", ""},
    {"RESET ALL where it restores", "a=1", {{kSet, "b=2"}, {kReset, "all", true}}, "a=1", "a=1"},
    {"a custom setting remains, empty", "a=1", {{kSet, "x.y=2"}, {kReset, "x.y"}}, "a=1 x.y=", "a=1 x.y="},
    {"even after RESET ALL", "", {{kSet, "x.y=2"}, {kReset, "all"}}, "x.y=", "x.y="},
    {"a probe has found less than the client has started with",
     "a=1 b=1",
     {{kSet, "c=1"}, {kFound, "b=2"}},
     "a=1 b=2",
     "b=2"},
    {"there it has been restored", "a=1 b=1", {{kFound, "b=2", true}}, "a=1 b=2", "a=1 b=2"},
    {"a custom setting that was set before and is not found is empty",
     "",
     {{kSet, "x.y=2"}, {kFound, "b=2"}},
     "b=2 x.y=",
     "b=2 x.y="},
    {"one of the start was asked for and is not found: it is empty where it would have been restored",
     "x.y=1",
     {{kFound, "", true, "x.y"}},
     "x.y=",
     "x.y="},
    {"and to be set again elsewhere", "x.y=1", {{kFound, "", false, "x.y"}}, "x.y=1", "x.y="},
};

TEST(statements_change_settings) {
    int wrong = 0;
    for (const Case &c : kCases) {
        ParameterSetTable table;
        ClientSettings client(table.empty());
        client.start_with(table.intern(settings(c.at_start)));
        ParameterSetRef there = client.now();
        for (const Step &step : c.steps) {
            switch (step.does) {
            case kSet: {
                const ParameterSet::Entry entry = settings(step.what).front();
                client.set(entry.name, entry.value);
                there = client.now();
                break;
            }
            case kReset: there = client.reset(step.what, step.restores); break;
            case kFound: there = client.take_over(settings(step.what), {std::string(step.asked)}, step.restores); break;
            }
        }
        if (shown(*client.now()) != c.now || shown(*there) != c.there) {
            wrong++;
            print_message("%s: %s / %s\n", c.description, shown(*client.now()).c_str(), shown(*there).c_str());
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(what_was_reset_is_set_again) {
    ParameterSetTable table;
    ClientSettings client(table.empty());
    client.start_with(table.intern(settings("a=1 b=2")));
    const std::string one = client.to_restore({"b", "c"});
    const std::string all = client.to_restore({"c", "all"});
    const std::string none = client.to_restore({"c"});
    const std::string b = without_query(setting_statement("b", "2"));
    const std::string both = without_query(setting_statement("a", "1")) + ";\n" + b;
    assert_string_equal(one.c_str(), b.c_str());
    assert_string_equal(all.c_str(), both.c_str());
    assert_string_equal(none.c_str(), "");
}

// In PostgreSQL's order, and only what is news.
TEST(a_client_is_told_what_has_changed) {
    ParameterSetTable table;
    ClientSettings client(table.empty());
    client.note_reported(table.intern({{"TimeZone", "UTC"}, {"application_name", "a"}, {"client_encoding", "UTF8"}}));
    const std::string told = client.report_changes(
        table.intern({{"TimeZone", "Asia/Tokyo"}, {"application_name", "b"}, {"client_encoding", "UTF8"}}));
    const std::string again = client.report_changes(client.reported());
    const bool known = client.was_reported("TimeZone", "Asia/Tokyo") && !client.was_reported("TimeZone", "UTC");
    const std::string expected("S\0\0\0\x17"
                               "application_name\0b\0S\0\0\0\x18"
                               "TimeZone\0Asia/Tokyo\0",
                               49);
    assert_true(told == expected);
    assert_true(again.empty());
    assert_true(known);
}

TEST(texts_are_read_by_what_the_client_was_told) {
    ParameterSetTable table;
    ClientSettings client(table.empty());
    const LexRules at_first = client.lex_rules();
    const bool utf8 = client.uses_utf8();
    client.note_reported("client_encoding", "SJIS");
    client.note_reported("standard_conforming_strings", "off");
    const LexRules then = client.lex_rules();
    const bool still_utf8 = client.uses_utf8();
    assert_true(at_first == LexRules());
    assert_true(then == (LexRules{.standard_conforming_strings = false, .ascii_is_ascii = false}));
    assert_true(utf8);
    assert_false(still_utf8);
}

TEST(it_needs_to_be_born_with_something) {
    ParameterSetTable table;
    ClientSettings client(table.empty());
    const bool without = client.require_startup_settings() || client.requires_startup_settings();
    client.start_with(table.intern(settings("search_path=pg_temp,x timezone=UTC")));
    const bool first = client.require_startup_settings();
    const bool second = client.require_startup_settings();
    assert_false(without);
    assert_true(first);
    assert_false(second);
    assert_true(client.requires_startup_settings());
    assert_true(client.searches_temp_schema());
    assert_true(client.started_with("TimeZone"));
    assert_true(client.started_with_one_of({"a", "timezone"}));
    assert_true(client.started_with_one_of({"all"}));
    assert_false(client.started_with_one_of({"a"}));
    assert_false(client.has_custom());
}
