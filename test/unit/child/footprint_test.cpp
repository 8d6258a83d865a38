// What is noted of statements while they run, and what of it a boundary leaves.
#include "child/session/lease.h"

#include <cstdio>

#include "unit/test.h"

using namespace pgbalancer;

using Kind = StatementKind;

TEST(a_tag_tells_what_a_text_did_not) {
    const struct {
        const char *tag;
        bool ddl;
    } cases[] = {
        {"SELECT 1", false}, {"INSERT 0 1", false},  {"UPDATE 1", false}, {"DELETE 1", false}, {"MERGE 1", false},
        {"COPY 1", false},   {"CREATE TABLE", true}, {"DO", true},        {"CALL", true},
    };
    bool right = true;
    for (const auto &c : cases) {
        Traces read;
        read.add(kSetsSetting);
        read.complete(c.tag);
        Traces unread;
        unread.note_unread(sent_kind(Kind::unknown));
        unread.complete(c.tag);
        if (read.may(kDdl) || unread.may(kDdl) != c.ddl) {
            printf("%s\n", c.tag);
            right = false;
        }
    }
    assert_true(right);
}

TEST(load_counts_when_it_is_done) {
    Traces failed;
    failed.add(kPinLoad);
    failed.note_error();
    const Traces::Passed without = failed.pass_boundary();
    Traces done;
    done.add(kPinLoad);
    done.complete("LOAD");
    const Traces::Passed with = done.pass_boundary();
    const Traces::Passed later = done.pass_boundary();
    assert_true(without.failed && !without.loaded);
    assert_true(with.loaded && !with.failed);
    assert_true(!later.loaded && later.effects == 0);
}

TEST(effects_become_traces) {
    Traces traces;
    traces.add(kPinTempObject);
    const bool before = traces.may(kPinTempObject) && traces.ever_had(kPinTempObject);
    const uint32_t passed = traces.pass_boundary().effects;
    assert_true(before);
    assert_int_equal(passed, kPinTempObject);
    assert_false(traces.may(kPinTempObject));
    assert_true(traces.ever_had(kPinTempObject));
    assert_int_equal(traces.earlier_effects(), kPinTempObject);
}

TEST(a_read_leaves_no_traces) {
    Traces traces;
    traces.add(kPinTempObject);
    traces.note_error();
    assert_int_equal(traces.forget_effects(), kPinTempObject);
    assert_false(traces.ever_had(kPinTempObject));
    assert_true(traces.failed());
}

TEST(a_bound_commit_counts_when_it_is_run) {
    const struct {
        const char *bound;
        const char *rebound; // to a query; null: not
        const char *executed;
        bool sent;
    } cases[] = {
        {"", nullptr, "", true}, {"a", nullptr, "a", true}, {"a", nullptr, "b", false},
        {"", "", "", false},     {"a", "b", "a", true},
    };
    bool right = true;
    for (const auto &c : cases) {
        Traces traces;
        traces.note_bound(c.bound, Kind::commit);
        if (c.rebound != nullptr) {
            traces.note_bound(c.rebound, Kind::read);
        }
        const bool early = traces.has_sent(sent_kind(Kind::commit));
        traces.note_executed(c.executed);
        right = right && !early && traces.has_sent(sent_kind(Kind::commit)) == c.sent;
    }
    assert_true(right);
}

TEST(what_a_catalog_not_read_yet_leaves_open) {
    Classification calls;
    calls.kind = Kind::read;
    calls.functions = {"f"};
    Traces unread;
    unread.note(calls, kOpaque, false);
    Traces read; // which says that it does nothing
    read.note(calls, kNoEffect, true);
    assert_true(unread.has_sent(kSentTraces) && unread.has_sent(kSentWrites));
    assert_false(read.has_sent(kSentTraces | kSentWrites));
}

TEST(what_is_sent_is_forgotten_with_its_transaction) {
    Traces traces;
    traces.follow(sent_kind(Kind::begin));
    traces.follow(sent_kind(Kind::write));
    traces.note_ready(false);
    const bool open = traces.has_sent(sent_kind(Kind::write));
    traces.follow(sent_kind(Kind::commit));
    traces.note_ready(true);
    assert_true(open);
    assert_int_equal(traces.sent(), 0);
}
