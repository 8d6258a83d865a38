// What commands make of the agreed state.
#include "watchdog/agreed_state.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

// Applies them in order, from index 1; the last answer.
bool apply_all(AgreedState &state, const std::vector<std::string> &commands) {
    bool done = false;
    uint64_t index = 0;
    for (const std::string &command : commands) {
        done = state.apply(++index, command);
    }
    return done;
}

TEST(commands_make_the_state) {
    struct Case {
        std::vector<std::string> commands;
        bool last;
        std::string text;
    };
    const std::string one = R"({"set":{"a":1}})";
    const std::string only_one = R"({"revision":1,"values":{"a":{"revision":1,"value":1}},"events":[]})";
    const std::string nothing = R"({"revision":0,"values":{},"events":[]})";
    const std::vector<Case> cases = {
        {{}, false, nothing},
        {{one}, true, only_one},
        // Objects are written in one way, whoever wrote them.
        {{R"({"set": {"b": {"z": [1, null], "a": "x\"y"}, "a\n": true}})"},
         true,
         R"({"revision":1,"values":{"a\n":{"revision":1,"value":true},"b":{"revision":1,"value":{"a":"x\"y","z":[1,null]}}},"events":[]})"},
        {{one, R"({"set":{"a":null}})"}, true, R"({"revision":2,"values":{},"events":[]})"},
        {{one, R"({"set":{"b":null}})"}, true, only_one},
        {{one, one}, true, R"({"revision":2,"values":{"a":{"revision":2,"value":1}},"events":[]})"},
        {{R"({"events":["x",{"y":1}]})"},
         true,
         R"({"revision":1,"values":{},"events":[{"revision":1,"value":"x"},{"revision":1,"value":{"y":1}}]})"},
        // Compare and set: all of it or nothing
        {{one, R"({"expect":{"a":1},"set":{"a":2}})"},
         true,
         R"({"revision":2,"values":{"a":{"revision":2,"value":2}},"events":[]})"},
        {{one, R"({"expect":{"a":1,"b":0},"set":{"a":null}})"}, true, R"({"revision":2,"values":{},"events":[]})"},
        {{one, R"({"expect":{"a":2},"set":{"a":2},"events":[1]})"}, false, only_one},
        {{one, R"({"expect":{"a":0},"set":{"a":2}})"}, false, only_one},
        {{one, R"({"expect":{"a":1,"b":1},"set":{"a":2}})"}, false, only_one},
        {{one, R"({"expect":{"a":-1},"set":{"a":2}})"}, false, only_one},
        // A value that went and came back is another one.
        {{one, R"({"set":{"a":null}})", one, R"({"expect":{"a":1},"set":{"a":2}})"},
         false,
         R"({"revision":3,"values":{"a":{"revision":3,"value":1}},"events":[]})"},
        // Of a newer version
        {{R"({"set":{"a":1},"colour":"blue"})"}, true, only_one},
        {{one, R"({"colour":"blue"})"}, true, only_one},
        // No commands
        {{one, ""}, false, only_one},
        {{one, R"({"set":{"a":2})"}, false, only_one},
        {{one, R"({"set":{"a":2}} x)"}, false, only_one},
        {{one, R"([{"set":{"a":2}}])"}, false, only_one},
        {{one, R"({"set":[2]})"}, false, only_one},
        {{one, R"({"set":{"a":2},"events":{}})"}, false, only_one},
        {{one, R"({"set":{"a":2},"expect":[]})"}, false, only_one},
        {{one, R"({"set":{"a":2},"expect":{"a":"1"}})"}, false, only_one},
        {{one, R"({"set":{"a":2},"expect":{"a":null}})"}, false, only_one},
        {{one, "{\"set\":{\"a\":\"\xff\"}}"}, false, only_one},
        {{one, std::string(R"({"set":{"a":2}})") + '\0'}, false, only_one},
    };
    for (const Case &expected : cases) {
        AgreedState state;
        const bool last = apply_all(state, expected.commands);
        const std::string text = state.text();
        if (text != expected.text || last != expected.last) {
            print_error("%s\n%s: %d\n", expected.commands.empty() ? "" : expected.commands.back().c_str(), text.c_str(),
                        last);
        }
        assert_string_equal(text.c_str(), expected.text.c_str());
        assert_int_equal(last, expected.last);
    }
}

// Who reads the commands again, or knows the numbers between them as something else, has the same state.
TEST(the_same_commands_give_the_same_state) {
    AgreedState first;
    AgreedState second;
    size_t applied = 0;
    for (uint64_t index = 1; index <= 2000; index += 1 + index % 3) {
        const std::string name(1, static_cast<char>('a' + index % 7));
        const auto value = first.values().find(name);
        const uint64_t revision = value == first.values().end() ? 0 : value->second.revision;
        const std::string command = R"({"expect":{")" + name + R"(":)" + std::to_string(revision + (index % 5 == 0)) +
                                    R"(},"set":{")" + name + R"(":)" + (index % 11 == 0 ? "null" : "0.1") +
                                    R"(},"events":[)" + std::to_string(index) + "]}";
        const bool done = first.apply(index, command);
        applied += done;
        if (second.apply(index, command) != done) {
            fail();
        }
    }
    const std::string one = first.text();
    const std::string other = second.text();
    assert_string_equal(one.c_str(), other.c_str());
    assert_true(applied > 700);
}

TEST(the_latest_events_are_kept) {
    AgreedState state;
    std::string many = R"({"events":[0)";
    for (size_t number = 1; number < AgreedState::kMostEvents + 3; number++) {
        many += "," + std::to_string(number);
    }
    state.apply(1, many + "]}");
    state.apply(2, R"({"events":["last"]})");
    const std::string text = state.text();
    size_t count = 0;
    for (size_t at = text.find(R"("value":)"); at != std::string::npos; at = text.find(R"("value":)", at + 1)) {
        count++;
    }
    const bool begins_right = text.find(R"("events":[{"revision":1,"value":4})") != std::string::npos;
    const bool ends_right = text.ends_with(R"({"revision":2,"value":"last"}]})");
    assert_int_equal(count, AgreedState::kMostEvents);
    assert_true(begins_right);
    assert_true(ends_right);
}
