// When a schema change tries again and for how long, and how the servers' answers are read.
#include "child/session/schema_change_policy.h"

#include "child/session/schema_change_queries.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

struct AttemptCase {
    const char *what;
    WaitView view; // without the first four members
    std::optional<Attempt> next;
};

TEST(the_next_attempt_begins_when_the_blockers_have_left_and_grows_if_the_table_is_never_free) {
    using enum Blockers;
    const AttemptCase cases[] = {
        {"the blockers are there", {.pause = 4999ms, .blockers = present}, {}},
        {"they have left", {.blockers = gone, .blocked_for = 1h}, Attempt{300ms}},
        {"successors have left", {.blockers = gone, .blocked_for = 6s, .are_successors = true}, Attempt{6100ms}},
        {"an attempt never shrinks", {.blockers = gone, .blocked_for = 1ms, .are_successors = true}, Attempt{300ms}},
        {"a long pause", {.pause = 5s, .blockers = present}, Attempt{100ms, true}},
        {"autovacuum", {.blockers = only_autovacuum}, Attempt{1100ms, true}},
        {"a possible deadlock", {.blockers = present, .blocks_others = true}, Attempt{}},
        {"a trigger has waited", {.timed_out_in_code = true, .blockers = present}, Attempt{}},
        {"long work was lost", {.overrun = 5301ms, .blockers = present}, Attempt{}},
        {"short work was lost", {.overrun = 5300ms, .blockers = present}, {}},
        {"the first blockers, with a time limit", {.time_limit = 4s, .elapsed = 3s, .blockers = present}, {}},
        {"successors, early", {.time_limit = 4s, .elapsed = 999ms, .blockers = present, .are_successors = true}, {}},
        {"successors, late", {.time_limit = 4s, .elapsed = 1s, .blockers = present, .are_successors = true}, Attempt{}},
        {"unknown blockers, late", {.time_limit = 4s, .elapsed = 1s}, Attempt{}},
        {"unknown blockers, at once", {.pause = 99ms}, {}},
        {"unknown blockers, for the first time", {.pause = 100ms}, Attempt{300ms}},
        {"unknown blockers again, too early", {.pause = 1499ms, .blind_attempts = 1}, {}},
        {"unknown blockers again", {.pause = 1500ms, .blind_attempts = 1}, Attempt{600ms}},
    };
    for (AttemptCase c : cases) {
        c.view.first_length = 100ms;
        c.view.length = 300ms;
        c.view.deadlock_timeout = 1s;
        c.view.extra_after = 5s;
        const std::optional<Attempt> next = decide_next_attempt(c.view);
        if (next != c.next) {
            fail_msg("%s: %ld ms", c.what, next ? static_cast<long>(next->length.count()) : -1L);
        }
    }
}

TEST(the_sessions_timeouts_are_read_in_every_unit) {
    const auto plain = read_conditions("0\n90min\n1500ms\nnotice\n");
    const auto other = read_conditions("2s\n1d\n3h\nwarning\nevent trigger\nstatement_timeout\n");
    assert_true(plain && plain->lock_timeout == 0s && plain->statement_timeout == 90min &&
                plain->deadlock_timeout == 1500ms && plain->wants_notices && !plain->has_event_trigger &&
                !plain->has_set_statement_timeout);
    assert_true(other && other->lock_timeout == 2s && other->statement_timeout == 24h &&
                other->deadlock_timeout == 3h && !other->wants_notices && other->has_event_trigger &&
                other->has_set_statement_timeout && !other->has_set_lock_timeout);
    for (const char *wrong : {"", "0\n0\n", "0\n5 years\n1s\nnotice\n", "-1\n0\n1s\nnotice\n"}) {
        assert_false(read_conditions(wrong).has_value());
    }
}
