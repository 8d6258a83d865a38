// When a pool repeats a query that its server has refused.
#include "child/pool/refusals.h"

#include "unit/test.h"

using namespace pgbalancer;

// Refuses the query as soon as it is allowed again, and returns the pause that follows.
int64_t refuse_again(Refusals &refusals, Refusable query) {
    const int64_t now_ms = refusals.next_ms();
    refusals.tick(now_ms);
    refusals.note_refusal(query, "42501", now_ms);
    return refusals.next_ms() - now_ms;
}

TEST(only_lasting_errors_are_refusals) {
    for (const char *lasting : {"42501", "42P01", "0A000", "08P01"}) {
        Refusals refusals;
        refusals.note_refusal(Refusable::catalog, lasting, 0);
        assert_true(is_refusal(lasting));
        assert_int_equal(refusals.is_no_database(), lasting == std::string_view("08P01"));
    }
    for (const char *passing : {"", "08006", "40001", "53200", "57014"}) {
        assert_false(is_refusal(passing));
    }
}

TEST(the_pause_doubles_up_to_ten_minutes_and_begins_anew_after_an_answer) {
    for (const Refusable query : {Refusable::digest, Refusable::catalog, Refusable::probe}) {
        Refusals refusals;
        for (const int seconds : {1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600}) {
            assert_int_equal(refuse_again(refusals, query), seconds * 1000);
        }
        refusals.tick(refusals.next_ms());
        assert_int_equal(refusals.any(), query != Refusable::probe); // a refused probe lapses
        assert_true(refusals.note_answer(query));
        assert_int_equal(refuse_again(refusals, query), 1000);
    }
}

TEST(refusals_during_a_pause_share_it_and_end_with_the_last_answer) {
    Refusals refusals;
    refusals.note_refusal(Refusable::digest, "42501", 5000);
    refusals.note_refusal(Refusable::catalog, "42501", 5999);
    assert_true(!refusals.allow_query(5999) && refusals.allow_query(6000));
    assert_true(!refusals.note_answer(Refusable::digest) && refusals.any());
    assert_true(refusals.note_answer(Refusable::catalog) && !refusals.any());
}

TEST(a_failure_only_delays_the_next_query) {
    Refusals refusals;
    refusals.note_failure(5000);
    assert_true(!refusals.any() && !refusals.allow_query(5999) && refusals.allow_query(6000));
}
