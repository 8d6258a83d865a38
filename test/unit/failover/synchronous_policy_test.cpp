// The order of the steps of synchronous_mode, and which standbys may hold commits.
#include "failover/commit_holders.h"
#include "failover/synchronous_policy.h"

#include "unit/test.h"

using namespace pgbalancer;

namespace {

// A primary with the standbys "a" and "b", which loads a list at once. Its WAL senders do not.
struct Scene {
    SynchronousMode mode = SynchronousMode::on;
    SynchronousPolicy policy;
    SynchronousPromise stored{.is_managed = true};
    bool is_own = false;
    std::vector<StandbyFacts> standbys{{.node = 1, .id = NodeNumber{1}, .name = "a"},
                                       {.node = 2, .id = NodeNumber{2}, .name = "b"}};
    PrimarySample sample{.checkpointer_is_current = true,
                         .senders = {{.pid = 1, .name = "a", .streams = true, .flushed_lsn = 100},
                                     {.pid = 2, .name = "b", .streams = true, .flushed_lsn = 100}},
                         .flushed_lsn = 100};

    // Returns the steps that follow from some samples, which are 200 ms apart.
    std::string run(int samples = 5) {
        std::string steps;
        for (int i = 0; i < samples; i++) {
            sample.time_us += 200'000;
            const SynchronousStep step = policy.next({mode, 1, stored, is_own, standbys, sample});
            if (step.kind == SynchronousStep::record) {
                stored = step.promise;
                is_own = true;
                steps += stored.holders[1] ? "record a; " : stored.holders[2] ? "record b; " : "record none; ";
            } else if (step.kind == SynchronousStep::wake) {
                steps += step.node == 1 ? "wake a; " : "wake b; ";
            } else if (step.kind != SynchronousStep::wait) {
                sample.list = sample.in_files = step.promise.list.view();
                steps += step.kind == SynchronousStep::set ? "set " + sample.list + "; " : "reset; ";
            }
        }
        return steps;
    }
    void answer(uint64_t lsn) {
        standbys[0].own_lsn = lsn;
        standbys[0].asked_us = sample.time_us + 1;
    }
    void show_receiver(int pid, int named_pid) {
        standbys[0].receiver_pid = pid;
        standbys[0].named_receiver_pid = named_pid;
        answer(100);
    }
    void list_first() {
        (void)run();
        sample.senders[0].priority = 1;
    }
};

struct PolicyCase {
    const char *what;
    void (*change)(Scene &);
    const char *steps = "";
    int samples = 5;
};

void check(const PolicyCase &c, Scene &scene) {
    c.change(scene);
    if (const std::string steps = scene.run(c.samples); steps != c.steps) {
        fail_msg("%s: %s", c.what, steps.c_str());
    }
}

} // namespace

TEST(a_listed_standby_counts_only_with_the_whole_proof) {
    const PolicyCase cases[] = {
        {"all is proven", [](Scene &) {}, "record a; "},
        {"its sender has the old list", [](Scene &s) { s.sample.senders[0].priority = 0; }},
        {"another sender has an old list", [](Scene &s) { s.sample.senders[1].priority = 1; }},
        {"the checkpointer is busy", [](Scene &s) { s.sample.checkpointer_is_current = false; }},
        {"another keeper has a session", [](Scene &s) { s.sample.has_rivals = true; }},
        {"it lacks earlier commits", [](Scene &s) { s.sample.flushed_lsn++; }},
        {"the files cannot be read", [](Scene &s) { s.sample.obstacle = "error"; }},
        {"it has told the name of its receiver", [](Scene &s) { s.show_receiver(7, 7); }, "record a; "},
        {"it has told the name of a former receiver", [](Scene &s) { s.show_receiver(8, 7); }},
        {"it has told a name without a receiver", [](Scene &s) { s.show_receiver(8, 0); }},
        {"it has not shown its receiver since the sender began",
         [](Scene &s) { s.standbys[0].named_receiver_pid = 7; }},
    };
    for (const PolicyCase &c : cases) {
        Scene scene;
        scene.list_first();
        check(c, scene);
    }
}

TEST(the_record_gives_up_its_holders_before_the_list_changes) {
    constexpr const char *kToOther = "record none; set FIRST 1 (\"b\", managed_by_pgbalancer); ";
    const auto stall = [](Scene &s) { s.sample.senders[1].flushed_lsn = ++s.sample.flushed_lsn; };
    const auto disconnect = [](Scene &s) { s.sample.senders.clear(); };
    const PolicyCase cases[] = {
        {"nothing is written", [](Scene &) {}, "", 100},
        {"a short stall", stall},
        {"a long stall", stall, kToOther, 20},
        {"one answer without its sender", [](Scene &s) { s.sample.senders.erase(s.sample.senders.begin()); },
         "wake a; ", 1},
        {"a drain", [](Scene &s) { s.standbys[0].is_leaving = true; }, kToOther},
        {"nosync", [](Scene &s) { s.standbys[0].nosync = true; }, kToOther},
        {"nofailover", [](Scene &s) { s.standbys[0].nofailover = true; }, kToOther},
        {"delayed replay", [](Scene &s) { s.standbys[0].is_delayed = true; }, kToOther},
        {"a lower priority", [](Scene &s) { s.standbys[1].priority = 2; }, kToOther},
        {"a twin", [](Scene &s) { s.sample.senders.push_back({.pid = 3, .name = "A"}); },
         "record none; record none; set FIRST 1 (\"b\", managed_by_pgbalancer); "},
        {"the node has what its sender confirms", [](Scene &s) { s.answer(100); }},
        {"it has less", [](Scene &s) { s.answer(99); },
         "record none; record none; set FIRST 1 (\"b\", managed_by_pgbalancer); "},
        {"its receiver has changed, but the sender has not",
         [](Scene &s) {
             s.standbys[0].receiver_pid++;
             s.answer(100);
             (void)s.run(1);
             s.standbys[0].receiver_pid++;
             s.answer(100);
         },
         "record none; record none; set FIRST 1 (\"b\", managed_by_pgbalancer); "},
        {"the standbys may connect again", disconnect, "wake a; "},
        {"they do not", disconnect, "wake a; record none; set ; ", 20},
        {"strict",
         [](Scene &s) {
             s.mode = SynchronousMode::strict;
             s.sample.senders.clear();
         },
         "wake a; ", 20},
        {"a change by hand", [](Scene &s) { s.sample.in_files = ""; },
         "record none; set FIRST 1 (\"a\", managed_by_pgbalancer); record a; "},
        {"off", [](Scene &s) { s.mode = SynchronousMode::off; }, "record none; reset; record none; ", 3},
    };
    for (const PolicyCase &c : cases) {
        Scene scene;
        scene.list_first();
        (void)scene.run();
        check(c, scene);
    }
}

TEST(a_new_session_stores_the_record_again_before_it_sets_the_list) {
    Scene scene;
    (void)scene.run(1);
    check({"a new session",
           [](Scene &s) {
               s.policy = {};
               s.is_own = false;
           },
           "record none; set FIRST 1 (\"a\", managed_by_pgbalancer); "},
          scene);
}

TEST(the_promise_or_else_the_latest_finding_names_the_holders) {
    const RememberedStandbys saved{.nodes = 0b10, .num_sync = 1, .remembered = 2, .is_unknown = true, .judged = 3};
    SampledStandbys seen{.nodes = 0b100, .num_sync = 1, .sampled = 1};
    const auto are = [&](NodeSet nodes, bool is_unknown) {
        return decide_commit_holders({}, seen, saved) ==
               CommitHolders{.nodes = nodes, .num_sync = 1, .is_unknown = is_unknown};
    };
    assert_true(are(0b10, true));
    seen.could_connect[3] = 4;
    assert_true(are(0b1010, true));
    seen.sampled = 5;
    assert_true(are(0b100, false));
    seen.gap = 6;
    assert_true(are(0b100, true));
    assert_true(decide_commit_holders({.is_managed = true}, seen, saved) == CommitHolders{.needs_proof = true});
}
