// When a worker reads a database's catalog and checks its functions, and what follows from the answer.
#include "child/state/database.h"

#include "unit/test.h"

using namespace pgbalancer;

int64_t next_after(int64_t took_ms, int rows) {
    CatalogVersionShm version{};
    Database database(1, "db", version);
    database.asked_ms = 1000;
    database.retry_ms = 1500;
    database.facts.begin();
    for (int row = 0; row < rows; row++) {
        database.facts.add_row({});
    }
    database.finish_facts(1000 + took_ms);
    return database.retry_ms;
}

TEST(a_slow_catalog_query_is_not_repeated_soon) {
    assert_int_equal(next_after(10, 0), 1500);
    assert_int_equal(next_after(1000, 50000), 11000);
    assert_int_equal(next_after(1000, 0), 1500); // a small catalog was slow only because the server was busy
}

using Asks = FunctionCheckQuery::Asks;

constexpr int kPrimary = 0;
constexpr int kStandby = 1;
constexpr int64_t kStart = 1000;
constexpr int64_t kDue = kStart + FunctionWatch::kIntervalMs;

FunctionWatch::Change answer(FunctionWatch &watch, int node, const FunctionCheckQuery &question, const char *digest) {
    FunctionCheckResult found;
    found.digest = digest;
    return watch.take_answer(node, node == kPrimary, question, std::move(found));
}

Asks before_lease(FunctionWatch &watch, int64_t now_ms) {
    return watch.check_before_lease(kPrimary, true, now_ms, 0).asks;
}

FunctionWatch checked_once() {
    FunctionWatch watch;
    answer(watch, kPrimary, watch.check_before_lease(kPrimary, true, kStart, 0), "one");
    return watch;
}

TEST(every_connection_asks_until_the_first_answer) {
    FunctionWatch watch;
    assert_true(before_lease(watch, kStart) == Asks::details);
    assert_true(before_lease(watch, kStart) == Asks::details);
    assert_true(watch.check_before_lease(kStandby, false, kStart, 0).asks == Asks::digest);
}

TEST(one_connection_asks_when_it_is_due_and_all_when_it_is_overdue) {
    FunctionWatch watch = checked_once();
    assert_true(before_lease(watch, kDue - 1) == Asks::nothing);
    assert_true(before_lease(watch, kDue) == Asks::digest);
    assert_true(before_lease(watch, kDue) == Asks::nothing);
    assert_true(watch.check_with_probe(kPrimary, kDue, 0).asks == Asks::nothing);
    const int64_t overdue = kStart + FunctionWatch::kOverdueMs;
    assert_true(before_lease(watch, overdue) == Asks::digest);
    assert_true(before_lease(watch, overdue) == Asks::digest);
    assert_true(watch.check_with_probe(kPrimary, overdue, 0).asks == Asks::digest);
}

TEST(ddl_has_details_read_at_once_and_connections_closed_at_the_regular_check) {
    FunctionWatch watch = checked_once();
    assert_false(answer(watch, kPrimary, watch.check_with_probe(kPrimary, kStart + 1, 1), "two").any);
    const FunctionCheckQuery details = watch.check_with_probe(kPrimary, kStart + 2, 1);
    assert_true(details.asks == Asks::details);
    assert_false(answer(watch, kPrimary, details, "two").any);
    assert_true(watch.check_with_probe(kPrimary, kStart + 3, 1).asks == Asks::nothing);
    const auto change = answer(watch, kPrimary, watch.check_before_lease(kPrimary, true, kDue, 1), "two");
    assert_true(change.any);
    assert_false(change.bypassed);
}

TEST(only_another_workers_ddl_is_checked_before_a_lease) {
    FunctionWatch watch = checked_once();
    watch.note_own_ddl(1);
    assert_true(watch.check_after_ddl(kPrimary, kStart, 1).asks == Asks::nothing);
    watch.note_own_ddl(3);
    assert_true(watch.check_after_ddl(kPrimary, kStart, 3).asks == Asks::digest);
}

TEST(a_change_without_ddl_has_bypassed_pgbalancer) {
    FunctionWatch watch = checked_once();
    const auto change = answer(watch, kPrimary, watch.check_before_lease(kPrimary, true, kDue, 0), "two");
    assert_true(change.any && change.bypassed);
    assert_int_equal(change.after_ms, kStart);
    assert_true(before_lease(watch, kDue) == Asks::details);
}

TEST(an_old_answer_or_a_standbys_does_not_replace_the_details) {
    FunctionWatch watch;
    const FunctionCheckQuery first = watch.check_before_lease(kPrimary, true, kStart, 0);
    answer(watch, kPrimary, watch.check_before_lease(kPrimary, true, kStart, 0), "new");
    assert_false(answer(watch, kPrimary, first, "old").any);
    assert_false(answer(watch, kStandby, watch.check_before_lease(kStandby, false, kStart, 0), "old").any);
    assert_true(watch.details().digest == "new");
    assert_true(before_lease(watch, kStart) == Asks::nothing);
}

TEST(a_refused_check_holds_up_no_lease_but_probes_ask_again) {
    FunctionWatch watch;
    watch.take_failure(kPrimary, watch.check_before_lease(kPrimary, true, kStart, 0));
    assert_true(before_lease(watch, kStart) == Asks::nothing);
    assert_true(watch.check_with_probe(kPrimary, kStart, 0).asks == Asks::details);
    assert_true(before_lease(watch, kDue) == Asks::details);
}

TEST(a_trigger_runs_only_when_its_table_is_written) {
    CodeNames code;
    code.add("put", false);
    code.add("visits", true);
    const auto runs = [&code](std::string_view name, bool written) {
        CodeNames used;
        used.add(name, written);
        return code.is_run_by(used);
    };
    assert_true(runs("public.Put", false));
    assert_true(runs("visits", true));
    assert_false(runs("visits", false));
    assert_false(runs("other", true));
}
