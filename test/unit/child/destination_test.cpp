// Where a Query or batch goes, and whether it may still go elsewhere, step by step.
#include "child/routing/destination.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

constexpr int kPrimary = 0;
constexpr int kStandby = 1;

std::string shown(const Destination &destination, size_t kept) {
    std::string text = "node " + std::to_string(destination.route().node);
    text += destination.is_chosen() ? " chosen" : "";
    text += destination.is_read() ? " read" : "";
    text += destination.is_under_way() ? " under way" : "";
    text += destination.is_refused() ? " refused" : "";
    text += destination.is_retried() ? " retried" : "";
    text += destination.left() > 0 ? " " + std::to_string(destination.left()) + " left" : "";
    text += kept > 0 ? " " + std::to_string(kept) + " kept" : "";
    return text;
}

struct Step {
    enum class Does { choose, reconsider, begin_read, handle, refuse, retry, end } does;
    size_t bytes = 0;
    int node = kPrimary;
    bool repeatable = false;
};
using Does = Step::Does;

struct Case {
    const char *description;
    std::vector<Step> steps;
    const char *then;
};

const Case kCases[] = {
    {"a write goes to the primary", {{Does::choose, 50}}, "node 0"},
    {"a read that goes there, too, is kept", {{Does::choose, 50, kPrimary, true}}, "node 0 50 kept"},
    {"unless it is large", {{Does::choose, 5000, kPrimary, true}}, "node 0"},
    {"a read for a standby", {{Does::choose, 50, kStandby, true}}, "node 1 chosen 50 left"},
    {"more of it has to be seen", {{Does::choose, 50, kStandby, true}, {Does::reconsider}}, "node 1"},
    {"the standby has a part of it",
     {{Does::choose, 50, kStandby, true}, {Does::begin_read}, {Does::handle, 30}},
     "node 1 read 20 left"},
    {"all of it",
     {{Does::choose, 50, kStandby, true}, {Does::begin_read}, {Does::handle, 30}, {Does::handle, 25}},
     "node 1 read under way"},
    {"and has answered",
     {{Does::choose, 50, kStandby, true}, {Does::begin_read}, {Does::handle, 50}, {Does::end}},
     "node 1"},
    {"it refuses: the primary's turn comes when the lease has ended",
     {{Does::choose, 50, kStandby, true}, {Does::begin_read}, {Does::handle, 50}, {Does::refuse}},
     "node 1 read under way refused"},
    {"then whatever comes next is for the primary, and is not kept again",
     {{Does::choose, 50, kStandby, true},
      {Does::begin_read},
      {Does::refuse},
      {Does::retry},
      {Does::reconsider},
      {Does::choose, 50, kPrimary, true}},
     "node 0 retried"},
    {"until that has ended",
     {{Does::choose, 50, kStandby, true}, {Does::retry}, {Does::end}, {Does::choose, 9, kStandby}},
     "node 1 chosen 9 left"},
};

TEST(a_read_may_go_elsewhere_until_it_is_answered) {
    int wrong = 0;
    for (const Case &c : kCases) {
        Destination destination;
        for (const Step &step : c.steps) {
            switch (step.does) {
            case Does::choose: destination.choose({.node = step.node}, kPrimary, step.bytes, step.repeatable); break;
            case Does::reconsider: destination.reconsider(); break;
            case Does::begin_read: destination.begin_read(); break;
            case Does::handle: destination.handled(step.bytes); break;
            case Does::refuse: destination.refuse(); break;
            case Does::retry: (void)destination.retry(); break;
            case Does::end: destination.end(); break;
            }
        }
        const std::string then = shown(destination, destination.take_kept());
        if (then != c.then) {
            wrong++;
            print_message("%s: %s\n", c.description, then.c_str());
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(what_was_not_handled_comes_again) {
    Destination destination;
    destination.choose({.node = kStandby}, kPrimary, 50, true);
    destination.begin_read();
    destination.handled(20);
    const uint32_t left = destination.retry();
    const uint32_t none = destination.retry();
    assert_int_equal(left, 30);
    assert_int_equal(none, 0);
}

TEST(each_is_counted_once) {
    Destination destination;
    const bool before = destination.note_sent();
    destination.go({.node = kPrimary});
    const bool sent = destination.was_sent();
    const bool first = destination.note_sent();
    const bool second = destination.note_sent();
    assert_false(before);
    assert_false(sent);
    assert_true(first);
    assert_false(second);
    assert_true(destination.was_sent());
}
