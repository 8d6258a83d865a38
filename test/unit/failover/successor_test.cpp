// Which standby is promoted, and why none is.
#include "failover/successor.h"

#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

constexpr uint64_t kMegabyte = 1 << 20;
constexpr uint64_t kEnd = 1000 * kMegabyte; // of what the lost primary, node 0, had written

// A standby that has received up to there and has so much left to replay.
NodeFacts standby(int node, uint64_t received, uint64_t left = 0, double weight = 1) {
    return {.node = node,
            .id = NodeNumber{node},
            .name = "node " + std::to_string(node),
            .weight = weight,
            .answered = true,
            .reported = {.in_recovery = true,
                         .may_promote = true,
                         .timeline = 1,
                         .system_identifier = 7,
                         .received_lsn = received,
                         .replayed_lsn = received - left}};
}

template <class Change> NodeFacts but(NodeFacts facts, Change change) {
    change(facts);
    return facts;
}
NodeFacts on_timeline(NodeFacts facts, uint32_t timeline) {
    return but(std::move(facts), [=](NodeFacts &f) { f.reported.timeline = timeline; });
}
NodeFacts synchronous(NodeFacts facts) {
    return but(std::move(facts), [](NodeFacts &f) { f.synchronous = true; });
}
NodeFacts silent(NodeFacts facts) {
    return but(std::move(facts), [](NodeFacts &f) {
        f.answered = false;
        f.query_error = "no answer in time";
    });
}
NodeFacts quarantined(NodeFacts facts) {
    return but(std::move(facts), [](NodeFacts &f) { f.status = NodeStatus::quarantined; });
}
NodeFacts half_replayed(NodeFacts facts) {
    return but(std::move(facts), [](NodeFacts &f) { f.reported.may_have_more = true; });
}

struct SuccessionCase {
    const char *what;
    std::vector<NodeFacts> nodes;
    SuccessionRules rules;
    int successor;
    const char *text; // the obstacle, or why it is the one, has this in it
};

constexpr SuccessionRules kPlain{.old_primary = 0,
                                 .accepted = {.system_identifier = 7, .timeline = 1, .lsn = kEnd, .record_lsn = kEnd},
                                 .require_lag_below = 0};

template <class Change> SuccessionRules with(Change change) {
    SuccessionRules rules = kPlain;
    change(rules);
    return rules;
}

void check_successions(const std::vector<SuccessionCase> &cases) {
    for (const SuccessionCase &c : cases) {
        const Succession result = decide_succession(c.nodes, c.rules);
        const std::string text = result.successor < 0 ? result.obstacle : result.find(result.successor)->reason;
        const bool explained = std::ranges::none_of(result.nodes, [](const Assessment &a) { return a.reason.empty(); });
        if (result.successor != c.successor || !text.contains(c.text) || !explained) {
            fail_msg("%s: %d, \"%s\"%s", c.what, result.successor, text.c_str(),
                     explained ? "" : ", and nothing is said of some");
        }
    }
}

TEST(the_best_standby_is_chosen) {
    check_successions({
        {"nobody", {}, kPlain, -1, "no standby can be promoted"},
        {"the only one", {standby(1, kEnd)}, kPlain, 1, "the only standby"},
        {"who has received most", {standby(1, kEnd - 1, 0, 9), standby(2, kEnd)}, kPlain, 2, "received the most"},
        {"the timeline of an unfinished promotion first",
         {standby(1, kEnd), on_timeline(standby(2, 9), 2)},
         with([](SuccessionRules &r) { r.accepted.promotion.node = NodeNumber{3}; }),
         2,
         "received the most"},
        {"by weight where several have",
         {standby(1, kEnd), standby(2, kEnd, 0, 3), standby(3, kEnd, 0, 2)},
         kPlain,
         2,
         "weight"},
        {"a standby with the logical slots, before weight",
         {but(standby(1, kEnd, 0, 3), [](NodeFacts &f) { f.lacks_slots = true; }), standby(2, kEnd)},
         kPlain,
         2,
         "has the logical replication slots"},
        {"where clients could write, before weight",
         {but(standby(1, kEnd, 0, 3), [](NodeFacts &f) { f.no_writes = "commits would wait"; }), standby(2, kEnd)},
         kPlain,
         2,
         "would accept writes"},
        {"but not before what was received",
         {but(standby(1, kEnd), [](NodeFacts &f) { f.no_writes = "commits would wait"; }), standby(2, kEnd - 1)},
         kPlain,
         1,
         "received the most"},
        {"the primary was the synchronous standby, and no standby has taken that place",
         {synchronous(standby(0, 0)), standby(1, kEnd)},
         with([](SuccessionRules &r) { r.num_sync = 1; }),
         -1,
         "may lack commits that were confirmed"},
        {"a condition bars it",
         {but(standby(1, kEnd), [](NodeFacts &f) { f.obstacle = "it would shut down"; })},
         kPlain,
         -1,
         "it would shut down"},
        {"then the first", {standby(1, kEnd), standby(2, kEnd)}, kPlain, 1, "first"},
        {"a delayed one has received the same",
         {standby(1, kEnd, 337 * kMegabyte, 9), standby(2, kEnd)},
         kPlain,
         2,
         "less WAL left to replay"},
        {"a delayed one has received more",
         {standby(1, kEnd, 337 * kMegabyte), standby(2, kEnd - 1)},
         kPlain,
         1,
         "most"},
        {"what is replayed in a moment is no match for weight",
         {standby(1, kEnd), standby(2, kEnd, 10 * kMegabyte, 2)},
         kPlain,
         2,
         "weight"},
        {"but counts between equals", {standby(1, kEnd, 2 * kMegabyte), standby(2, kEnd)}, kPlain, 2, "replay"},
        {"unless it is next to nothing", {standby(1, kEnd, 9000), standby(2, kEnd)}, kPlain, 1, "first"},
        {"one that has not replayed all of its files may take long",
         {half_replayed(standby(1, kEnd)), standby(2, kEnd)},
         kPlain,
         2,
         "less WAL left to replay"},
        {"an unknown history is not good", {on_timeline(standby(1, 0), 0)}, kPlain, -1, "not known to be on"},
        {"who keeps up will have the same when it matters",
         {but(standby(1, kEnd - 100, 0, 2), [](NodeFacts &f) { f.caught_up = true; }),
          but(standby(2, kEnd), [](NodeFacts &f) { f.caught_up = true; })},
         kPlain,
         1,
         "weight"},
        {"in a switchover everybody gets everything",
         {but(standby(1, kEnd - 100, 0, 2), [](NodeFacts &f) { f.reported.receives = true; }),
          but(standby(2, kEnd), [](NodeFacts &f) { f.reported.receives = true; })},
         with([](SuccessionRules &r) { r.is_switchover = true; }),
         1,
         "weight"},
    });
}

TEST(unfit_standbys_are_rejected) {
    const auto forbidden = [](NodeFacts &f) { f.allowed = false; };
    const auto tagged = [](NodeFacts &f) { f.nofailover = true; };
    const auto powerless = [](NodeFacts &f) { f.reported.may_promote = false; };
    const auto named = [](SuccessionRules &r) { r.wanted = 2; };
    const auto forced = [](SuccessionRules &r) { r.wanted = 2, r.force = true; };
    check_successions({
        {"not one that may not", {but(standby(1, kEnd), forbidden), standby(2, 100)}, kPlain, 2, "only standby"},
        {"nobody may",
         {but(standby(1, kEnd), forbidden)},
         kPlain,
         -1,
         "node 1: the node's flag is DISALLOW_TO_FAILOVER"},
        {"unless an operator names it",
         {standby(1, kEnd), but(standby(2, 9), forbidden)},
         with(named),
         2,
         "only standby"},
        {"not one with the tag", {but(standby(1, kEnd), tagged), standby(2, 9)}, kPlain, 2, "only standby"},
        {"not even named",
         {standby(1, kEnd), but(standby(2, 9), tagged)},
         with(named),
         -1,
         "node 2: the node has the tag"},
        {"but forced", {standby(1, kEnd), but(standby(2, 9), tagged)}, with(forced), 2, "only standby"},
        {"nor is it found by force alone",
         {but(standby(1, kEnd), tagged), standby(2, 9)},
         with([](SuccessionRules &r) { r.force = true; }),
         2,
         "only standby"},
        {"nobody answers", {silent(standby(1, kEnd))}, kPlain, -1, "node 1: no answer in time"},
        {"it is lost as well",
         {but(standby(1, kEnd), [](NodeFacts &f) { f.status = NodeStatus::down; })},
         kPlain,
         -1,
         "node 1: the node is down"},
        {"no right to promote", {but(standby(1, kEnd), powerless)}, kPlain, -1, "permission denied"},
        {"which a command does without",
         {but(standby(1, kEnd), powerless)},
         with([](SuccessionRules &r) { r.by_command = true; }),
         1,
         "only standby"},
        {"one was promoted already",
         {standby(1, kEnd), but(standby(2, 9), [](NodeFacts &f) { f.reported.in_recovery = false; })},
         with([](SuccessionRules &r) { r.accepted.promotion.node = NodeNumber{2}; }),
         2,
         "has already been promoted"},
        {"one was promoted by hand since its last check",
         {standby(1, kEnd), but(standby(2, 9), [](NodeFacts &f) { f.reported.in_recovery = false; })},
         kPlain,
         -1,
         "node 2 was promoted outside pgbalancer"},
        {"a quarantined one has all but the last moment",
         {quarantined(standby(1, kEnd - 8192))},
         kPlain,
         1,
         "only standby"},
        {"it was cut off for longer",
         {quarantined(standby(1, kEnd - 8193))},
         kPlain,
         -1,
         "the standby lacks 8193 bytes of the primary's WAL"},
        {"which an operator accepts", {standby(1, kEnd), quarantined(standby(2, 9))}, with(forced), 2, "only standby"},
        {"it is another cluster's",
         {but(quarantined(standby(1, kEnd)), [](NodeFacts &f) { f.reported.system_identifier = 8; })},
         kPlain,
         -1,
         "another cluster"},
        {"its history has ended",
         {quarantined(standby(1, kEnd))},
         with([](SuccessionRules &r) { r.accepted.timeline = 2; }),
         -1,
         "timeline 2"},
    });
}

NodeFacts forked_at(NodeFacts facts, uint64_t lsn) {
    facts.forks = {.timeline = 2, .list = {Fork{1, lsn}}};
    return on_timeline(std::move(facts), 2);
}

TEST(a_newer_timeline_wins_only_if_it_has_everything) {
    const NodeFacts first = standby(1, kEnd);
    check_successions({
        {"it began at the end", {first, forked_at(standby(2, kEnd + 9), kEnd)}, kPlain, 2, "received the most"},
        {"it began before the end", {first, forked_at(standby(2, kEnd + 9), kEnd - 1)}, kPlain, 1, "only standby"},
        {"its beginning is not known", {first, on_timeline(standby(2, kEnd + 9), 2)}, kPlain, 1, "only standby"},
        {"another standby shows that the primary got further",
         {standby(1, kEnd + 1), forked_at(standby(2, kEnd + 9), kEnd)},
         kPlain,
         1,
         "only standby"},
    });
}

TEST(a_standby_that_was_down_while_the_primary_wrote_needs_a_request) {
    const auto away = [](NodeFacts facts) { return but(std::move(facts), [](NodeFacts &f) { f.missed_wal = true; }); };
    check_successions({
        {"it lacks WAL", {away(standby(1, kEnd - 1))}, kPlain, -1, "lacks 1 bytes of its WAL; to accept their loss"},
        {"it lacks only the start of a record",
         {away(standby(1, kEnd - 32))},
         with([](SuccessionRules &r) { r.accepted.record_lsn = kEnd - 32; }),
         1,
         "only standby"},
        {"the primary wrote nothing", {away(standby(1, kEnd))}, kPlain, 1, "only standby"},
        {"it is asked for", {away(standby(1, 9))}, with([](SuccessionRules &r) { r.wanted = 1; }), 1, "only standby"},
        {"another is as good", {away(standby(1, 9, 0, 5)), standby(2, 9)}, kPlain, 2, "has stayed up"},
        {"another is worse", {away(standby(1, 9)), standby(2, 8)}, kPlain, -1, "was down while the primary wrote"},
    });
}

TEST(a_succession_names_the_loss) {
    const std::vector nodes{standby(1, kEnd - 100)};
    const std::string known = decide_succession(nodes, kPlain).loss;
    const std::string unknown = decide_succession(nodes, with([](SuccessionRules &r) { r.accepted.lsn = 0; })).loss;
    const std::vector complete{standby(1, kEnd)};
    const std::string none = decide_succession(complete, kPlain).loss;
    assert_true(none.starts_with("nothing is lost up to") && none.ends_with("later commits may be missing"));
    assert_true(known.starts_with("100 bytes of WAL are lost"));
    assert_true(unknown.ends_with("not known"));
}

TEST(a_failover_must_not_lose_acknowledged_commits) {
    const auto limited = [](uint64_t bytes) { return with([=](SuccessionRules &r) { r.require_lag_below = bytes; }); };
    const auto acknowledged_by = [](uint32_t number) { return with([=](SuccessionRules &r) { r.num_sync = number; }); };
    const NodeFacts lost_primary = but(silent(standby(0, 0)), [](NodeFacts &f) { f.status = NodeStatus::down; });
    check_successions({
        {"it lacks as much as it may", {standby(1, kEnd - 100)}, limited(100), 1, "only standby"},
        {"it lacks more", {standby(1, kEnd - 101)}, limited(100), -1, "lacks 101 bytes"},
        {"nothing is known of the primary",
         {standby(1, 100)},
         with([](SuccessionRules &r) { r.accepted.lsn = 0, r.require_lag_below = 1; }),
         1,
         "only standby"},
        {"another has an acknowledged commit, and may not be promoted",
         {standby(1, kEnd - 1), synchronous(but(standby(2, kEnd), [](NodeFacts &f) { f.allowed = false; }))},
         acknowledged_by(1),
         -1,
         "node 1 may lack commits that were confirmed only by node 2;"},
        {"nor does a tag make it one that can be left out",
         {standby(1, kEnd - 1),
          synchronous(but(standby(2, kEnd), [](NodeFacts &f) { f.nosync = f.nofailover = true; }))},
         acknowledged_by(1),
         -1,
         "node 1 may lack commits that were confirmed only by node 2;"},
        {"another was recovered, and has confirmed a commit while it still counts as diverged",
         {synchronous(standby(1, kEnd)),
          synchronous(but(standby(2, kEnd + 1), [](NodeFacts &f) { f.diverged = true; }))},
         acknowledged_by(1),
         -1,
         "confirmed only by node 2"},
        {"another was set back",
         {synchronous(standby(1, kEnd - 1)), synchronous(but(standby(2, 9), [](NodeFacts &f) { f.former_lsn = 10; }))},
         acknowledged_by(1),
         -1,
         "confirmed only by node 2 before it was set back"},
        {"another was set back while the primary ran",
         {synchronous(standby(1, kEnd - 1)),
          synchronous(but(standby(2, 9), [](NodeFacts &f) { f.former_lsn = 10, f.missed_wal = true; }))},
         acknowledged_by(1),
         1,
         "received the most"},
        {"it was set back itself",
         {synchronous(but(standby(1, 9), [](NodeFacts &f) { f.former_lsn = 10; }))},
         acknowledged_by(1),
         -1,
         "confirmed only by node 1 before it was set back"},
        {"another has not answered",
         {synchronous(standby(1, kEnd)), synchronous(silent(standby(2, 0)))},
         acknowledged_by(1),
         -1,
         "bctl nodes promote 1 --force (node 2: no answer in time)"},
        {"a commit waits for two, and only one may have more",
         {synchronous(standby(1, kEnd)), synchronous(silent(standby(2, 0)))},
         acknowledged_by(2),
         1,
         "only standby"},
        {"these two may be it",
         {synchronous(standby(1, kEnd)), synchronous(silent(standby(2, 0))), synchronous(silent(standby(3, 0)))},
         acknowledged_by(2),
         -1,
         "node 2, node 3"},
        {"the lost one was promoted a moment ago, and has what only it had received",
         {synchronous(lost_primary), standby(1, kEnd)},
         acknowledged_by(1),
         -1,
         "confirmed only by node 0;"},
        {"a delayed one has received more, but nothing that was acknowledged",
         {standby(1, kEnd, 337 * kMegabyte), synchronous(standby(2, kEnd - 100))},
         acknowledged_by(1),
         2,
         "most"},
        {"which is no merit of one that is not to be synchronous",
         {standby(1, kEnd, 337 * kMegabyte),
          synchronous(but(standby(2, kEnd - 100), [](NodeFacts &f) { f.nosync = true; }))},
         acknowledged_by(1),
         1,
         "most"},
        {"it has, perhaps",
         {synchronous(standby(1, kEnd, 337 * kMegabyte)), synchronous(standby(2, kEnd - 100))},
         acknowledged_by(1),
         1,
         "most"},
        {"it is nearly done, and the other could not follow",
         {standby(1, kEnd, 3 * kMegabyte), synchronous(standby(2, kEnd - 100))},
         acknowledged_by(1),
         1,
         "most"},
        {"the other lacks more than it may",
         {standby(1, kEnd, 337 * kMegabyte), synchronous(standby(2, kEnd - 100))},
         with([](SuccessionRules &r) { r.num_sync = 1, r.require_lag_below = 50; }),
         1,
         "most"},
        {"nobody can tell who has what was acknowledged",
         {standby(1, kEnd, 337 * kMegabyte), synchronous(standby(2, kEnd - 100))},
         with([](SuccessionRules &r) { r.num_sync = 1, r.doubt = SynchronousWarning::unknown_standbys; }),
         1,
         "most"},
    });
}

TEST(every_standby_counts_as_synchronous_while_the_synchronous_ones_are_not_known) {
    const auto unknown = [](std::vector<NodeFacts> nodes) {
        std::ranges::for_each(nodes, [](NodeFacts &f) { f.maybe_synchronous = true; });
        return nodes;
    };
    const auto down = [](int node) {
        return but(silent(standby(node, 0)), [](NodeFacts &f) { f.status = NodeStatus::down; });
    };
    const NodeFacts first = standby(1, kEnd - 100);
    const NodeFacts second = standby(2, kEnd);
    const SuccessionRules never_seen = with([](SuccessionRules &r) { r.old_primary = -1; });
    check_successions({
        {"all standbys answer", unknown({down(0), first, second}), kPlain, 2, "received the most"},
        {"the only standby answers", unknown({down(0), first}), kPlain, 1, "only standby"},
        {"one is down", unknown({down(0), first, down(2)}), kPlain, -1,
         "not known, so node 1 may lack commits that were confirmed only by node 2;"},
        {"one is down, and an earlier num_sync would allow it", unknown({down(0), first, down(2)}),
         with([](SuccessionRules &r) { r.num_sync = 2; }), -1, "only by node 2;"},
        {"one is down, and the operator accepts the loss", unknown({down(0), first, down(2)}),
         with([](SuccessionRules &r) { r.wanted = 1, r.force = true; }), 1, "only standby"},
        {"one that may not be promoted has more",
         unknown({down(0), first, but(second, [](NodeFacts &f) { f.nofailover = true; })}), kPlain, -1,
         "only by node 2;"},
        {"a long replay is no reason to take one with less WAL",
         unknown({down(0), first, standby(2, kEnd, 337 * kMegabyte)}), with([](SuccessionRules &r) { r.num_sync = 2; }),
         2, "received the most"},
        {"a removed node does not count",
         unknown({down(0), first, but(down(2), [](NodeFacts &f) { f.status = NodeStatus::removed; })}), kPlain, 1,
         "only standby"},
        {"a server of another cluster does not count",
         unknown({down(0), first, but(quarantined(second), [](NodeFacts &f) { f.reported.system_identifier = 8; })}),
         kPlain, 1, "only standby"},
        {"no primary was ever seen, and one node is down", unknown({down(0), first, second}), never_seen, 2,
         "received the most"},
        {"no primary was ever seen, and two nodes are down", unknown({down(0), first, down(2)}), never_seen, -1,
         "only by node 0, node 2;"},
    });
}

// A standby that answers must follow the new primary, even if it was considered lost.
TEST(every_answering_standby_is_noted) {
    const auto down = [](NodeFacts &f) { f.status = NodeStatus::down; };
    const auto foreign = [](NodeFacts &f) { f.reported.system_identifier = 8; };
    const Succession result =
        decide_succession(std::vector{standby(1, kEnd), but(standby(2, kEnd), down), silent(standby(3, kEnd)),
                                      but(quarantined(standby(4, kEnd)), foreign),
                                      but(standby(5, kEnd), [](NodeFacts &f) { f.reported.in_recovery = false; })},
                          kPlain);
    std::vector<int> there;
    for (const Assessment &node : result.nodes) {
        if (node.answers_as_standby) {
            there.push_back(node.node);
        }
    }
    assert_true(there == std::vector({1, 2}));
}

// The supervisor judges a request before any standby has been queried.
TEST(a_request_for_a_quarantined_standby_needs_force) {
    const NodeFacts node{.node = 1, .status = NodeStatus::quarantined, .role = NodeRole::standby};
    assert_true(why_not_promotable(node, {.wanted = 1}) == "the node is quarantined");
    assert_true(why_not_promotable(node, {.wanted = 1, .force = true}).empty());
    assert_true(why_not_promotable(node, {.is_switchover = true, .wanted = 1, .force = true}) ==
                "the node is quarantined");
}

TEST(a_standby_does_not_win_with_wal_from_a_restored_primary) {
    std::vector<NodeFacts> nodes{{.node = 0, .status = NodeStatus::quarantined, .role = NodeRole::primary},
                                 standby(1, kEnd),
                                 standby(2, kEnd + 100)};
    assert_int_equal(decide_succession(nodes, kPlain).successor, 2);
    nodes[2].reported.receives = true;
    assert_true(decide_succession(nodes, kPlain).obstacle.ends_with("bctl nodes promote 1 --force"));
    nodes[0].status = NodeStatus::down;
    assert_int_equal(decide_succession(nodes, kPlain).successor, 2);
}

TEST(with_synchronous_mode_a_successor_needs_the_wal_of_a_holder) {
    SuccessionRules rules = kPlain;
    rules.needs_proof = true;
    const auto successor = [&](NodeFacts first) {
        return decide_succession(std::vector{std::move(first), standby(2, kEnd - 100)}, rules).successor;
    };
    assert_int_equal(successor(standby(1, kEnd)), -1);
    rules.num_sync = 1;
    assert_int_equal(successor(synchronous(standby(1, kEnd - 50))), 1);
    assert_int_equal(successor(synchronous(standby(1, kEnd - 200))), 2);
    assert_int_equal(successor(silent(synchronous(standby(1, kEnd - 200)))), -1);
    assert_int_equal(successor(but(silent(synchronous(standby(1, kEnd))), [](NodeFacts &f) { f.diverged = true; })),
                     -1);
    rules.require_lag_below = 1;
    assert_int_equal(successor(synchronous(standby(1, kEnd - 50))), -1);
}
