// Routing: the table in test/support/routing.tsv, shares by weight, what sessions remember, retries and redirect lists.
#include "child/routing/router.h"
#include "child/routing/routing_need.h"
#include "sql/catalog_facts.h"
#include "unit/routing_table.h"

#include <array>
#include <cstdio>
#include <set>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;

constexpr int kRolls = 64;

std::string describe(const std::set<std::pair<int, RouteReason>> &routes) {
    std::string text;
    for (const auto &[node, reason] : routes) {
        text += " " + std::to_string(node) + " (" + std::string(route_reason_text(reason)) + ")";
    }
    return text;
}

// The nodes that a row's word permits; each must be met.
std::set<int> nodes_meant(const RoutingRow &row, const Topology &nodes) {
    if (row.node == "primary") {
        return {0};
    }
    if (row.node == "none") {
        return {-1};
    }
    if (row.node != "standby" && row.node != "any") {
        return {atoi(row.node.c_str())};
    }
    std::set<int> meant;
    for (int i = 0; i < nodes.size(); i++) {
        if (nodes[i].standby || (row.node == "any" && i == nodes.primary())) {
            meant.insert(i);
        }
    }
    return meant;
}

bool as_expected(const RoutingRow &row, const std::set<std::pair<int, RouteReason>> &routes, const Topology &nodes) {
    std::set<int> met;
    for (const auto &[node, reason] : routes) {
        met.insert(node);
        if (row.reason != "any" && route_reason_text(reason) != row.reason) {
            return false;
        }
    }
    const std::set<int> meant = nodes_meant(row, nodes);
    // A standby may be excluded by its weight: then the row names the other one, except with "any".
    return row.node == "any" ? met.size() > 1 : met == meant;
}

TEST(statements_are_routed_as_the_table_says) {
    CatalogFacts known(1);
    load_facts(known);
    const CatalogFacts unknown(2);
    StatementCache cache(4096);
    const RoutingTable table = routing_table();
    int wrong = 0;
    uint32_t number = 0;
    for (const RoutingRow &row : table.rows) {
        const RowSession session = session_of(table, row);
        const RowConfiguration how = configuration_of(row, session.nodes_changed);
        if (!session.understood || !how.config) {
            printf("routing.tsv:%d: not understood\n", row.line);
            wrong++;
            continue;
        }
        const RoutingRules rules(*how.config, ++number);
        const LocalScope scope =
            session.route.announced == DeferredKind::no_transaction ? LocalScope::none : LocalScope::deferred;
        RoutingNeed need;
        for (const std::string &statement : row.statements) {
            need.merge(rules.need_of(*cache.classify(statement, {}), how.facts_known ? known : unknown, statement,
                                     session.settings ? &*session.settings : nullptr, scope));
        }
        need.several |= row.statements.size() > 1;
        const int64_t others_mark_us = rules.balancing().global ? session.others_mark_us : 0;
        std::set<std::pair<int, RouteReason>> routes;
        RouteRandom rng(number);
        for (int i = 0; i < kRolls; i++) {
            const Route route =
                decide_route(need, session.route, how.nodes, rules.balancing(), others_mark_us, rng.next());
            routes.emplace(route.node, route.reason);
        }
        if (!as_expected(row, routes, how.nodes)) {
            printf("routing.tsv:%d: %s [%s, %s]\n  expected %s (%s), found%s\n", row.line, row.statements[0].c_str(),
                   row.session.c_str(), row.configuration.c_str(), row.node.c_str(), row.reason.c_str(),
                   describe(routes).c_str());
            wrong++;
        }
    }
    assert_true(table.rows.size() >= 400);
    assert_int_equal(wrong, 0);
}

// Of `choices` reads by a session that keeps no choice, the nodes' shares in per mille.
std::array<int, 3> shares(const Topology &nodes, LoadBalancing how, RouteSession session) {
    constexpr int kChoices = 100'000;
    std::array<int, 3> counts{};
    RouteRandom rng(1);
    for (int i = 0; i < kChoices; i++) {
        counts[static_cast<size_t>(decide_route({}, session, nodes, how, 0, rng.next()).node)]++;
    }
    for (int &count : counts) {
        count = (count + kChoices / 2000) / (kChoices / 1000);
    }
    return counts;
}

Topology three_nodes(double a, double b, double c) {
    return Topology::of({{.id = NodeNumber{0}, .up = true, .weight = a},
                         {.id = NodeNumber{1}, .up = true, .standby = true, .weight = b, .fresh_until_us = 10},
                         {.id = NodeNumber{2}, .up = true, .standby = true, .weight = c, .fresh_until_us = 10}},
                        0, true);
}

TEST(reads_are_shared_by_weight) {
    struct Case {
        Topology nodes;
        RedirectTarget redirect;
        std::array<int, 3> expected;
    };
    using Kind = RedirectTarget::Kind;
    const Case cases[] = {
        {three_nodes(0, 1, 3), {}, {0, 250, 750}},
        {three_nodes(1, 1, 1), {}, {333, 333, 333}},
        {three_nodes(2, 0, 6), {}, {250, 0, 750}},
        {three_nodes(0.5, 0.25, 0.25), {}, {500, 250, 250}},
        {three_nodes(1, 1, 3), {.kind = Kind::primary, .ratio = 0.2F}, {200, 200, 600}},
        {three_nodes(1, 1, 3), {.kind = Kind::standby, .ratio = 0.6F}, {400, 150, 450}},
        {three_nodes(1, 1, 3), {.kind = Kind::node, .node_id = ShortNodeNumber{2}, .ratio = 0.5F}, {250, 250, 500}},
        {three_nodes(0, 1, 0), {.kind = Kind::node, .node_id = ShortNodeNumber{1}, .ratio = 0.5F}, {0, 1000, 0}},
        {three_nodes(0, 0, 3), {.kind = Kind::node, .node_id = ShortNodeNumber{1}, .ratio = 0.25F}, {0, 250, 750}},
    };
    for (const bool per_statement : {true, false}) {
        for (const Case &c : cases) {
            RouteSession session;
            session.redirect = c.redirect;
            const std::array<int, 3> found = shares(c.nodes, {.per_statement = per_statement}, session);
            for (size_t i = 0; i < found.size(); i++) {
                assert_in_range(found[i] + 10, c.expected[i], c.expected[i] + 20);
            }
        }
    }
}

// With session-level balancing the first choice holds. A stale standby is replaced only while it is stale.
TEST(a_session_keeps_its_node) {
    Topology nodes = three_nodes(0, 1, 1);
    const LoadBalancing how{.by_table = false};
    RouteSession session;
    RouteRandom rng(3);
    const Route first = decide_route({}, session, nodes, how, 0, rng.next());
    note_route(session, first, nodes);
    const int other = 3 - first.node;
    bool stayed = true;
    for (int i = 0; i < 100; i++) {
        const Route route = decide_route({}, session, nodes, how, 0, rng.next());
        note_route(session, route, nodes);
        note_transaction_end(session, how);
        stayed = stayed && route.node == first.node;
    }
    // Only the other one shows what the session has written.
    std::vector<RoutingNode> changed = {nodes[0], nodes[1], nodes[2]};
    changed[static_cast<size_t>(other)].fresh_until_us = 1000;
    nodes = Topology::of(changed, 0, true);
    note_write(session, 500, false);
    const Route away = decide_route({}, session, nodes, how, 0, rng.next());
    note_route(session, away, nodes);
    const int64_t seen_us = session.seen_us;
    changed[static_cast<size_t>(first.node)].fresh_until_us = 999;
    nodes = Topology::of(changed, 0, true);
    const Route not_back = decide_route({}, session, nodes, how, 0, rng.next());
    note_route(session, not_back, nodes);
    changed[static_cast<size_t>(first.node)].fresh_until_us = 1000;
    nodes = Topology::of(changed, 0, true);
    const Route back = decide_route({}, session, nodes, how, 0, rng.next());
    assert_true(stayed);
    assert_int_equal(away.node, other);
    assert_int_equal(seen_us, 1000);
    assert_int_equal(not_back.node, other); // behind what the session has read
    assert_int_equal(back.node, first.node);
}

// A session moves to another standby only if that was fresh after the last read, or after the last change.
TEST(a_session_does_not_read_backwards) {
    const LoadBalancing how{.per_statement = true};
    const Topology nodes = three_nodes(0, 1, 1); // both fresh until the same time
    const int64_t fresh_us = nodes[2].fresh_until_us;
    const auto others = [&](int64_t read_us, int64_t changed_us, bool fresh = true) {
        RouteSession session;
        session.read_from = 1;
        session.read_us = read_us;
        session.changed_us = changed_us;
        LoadBalancing rules = how;
        rules.fresh = fresh;
        RouteRandom rng(7);
        int count = 0;
        for (int i = 0; i < 100; i++) {
            count += decide_route({}, session, nodes, rules, 0, rng.next()).node == 2 ? 1 : 0;
        }
        return count;
    };
    const int64_t unknown = RouteSession().changed_us;
    assert_int_equal(others(fresh_us, unknown), 0);
    assert_int_equal(others(fresh_us + 1000, fresh_us), 0);
    assert_in_range(others(fresh_us - 1, unknown), 25, 75);
    assert_in_range(others(fresh_us + 1000, fresh_us - 1), 25, 75);
    assert_in_range(others(fresh_us + 1000, unknown, false), 25, 75);
}

// The next connection to the same node may reach another standby, so the rule for another node applies.
TEST(a_session_does_not_read_backwards_behind_one_address) {
    RoutingNode standby{.id = NodeNumber{1}, .up = true, .standby = true, .weight = 1, .fresh_until_us = 10};
    const auto next_node = [&standby](int64_t read_us) {
        RouteSession session;
        session.read_from = 1;
        session.read_server = 71;
        session.read_us = read_us;
        return decide_route({}, session, Topology::of({{.id = NodeNumber{0}, .up = true}, standby}, 0, true), {}, 0, 0)
            .node;
    };
    standby.servers.add(71);
    const int of_one = next_node(20);
    standby.servers.add(72);
    assert_int_equal(of_one, 1);
    assert_int_equal(next_node(20), 0);
    assert_int_equal(next_node(9), 1);
    standby.servers = {};
    standby.servers.add(72); // the standby of the last read is gone
    assert_int_equal(next_node(20), 0);
}

// A ticket, from pgbalancer.ticket or from a hint, excludes every standby that has not replayed it.
TEST(a_ticket_requires_a_wal_position) {
    std::vector<RoutingNode> all = {
        {.id = NodeNumber{0}, .up = true, .weight = 1},
        {.id = NodeNumber{1}, .up = true, .standby = true, .weight = 1, .fresh_until_us = 10},
        {.id = NodeNumber{2}, .up = true, .standby = true, .weight = 1, .fresh_until_us = 10}};
    all[1].visible_lsn = 100;
    all[2].visible_lsn = 200;
    const Topology nodes = Topology::of(all, 0, true);
    const LoadBalancing off{.per_statement = true, .fresh = false};
    const auto met = [&](uint64_t of_session, uint64_t of_hint, RoutingHint hint = RoutingHint::none) {
        RouteSession session;
        session.visible_lsn = of_session;
        const RoutingNeed need{.hint = hint, .hint_node = ShortNodeNumber{1}, .visible_lsn = of_hint};
        std::set<std::pair<int, RouteReason>> routes;
        RouteRandom rng(9);
        for (int i = 0; i < kRolls; i++) {
            const Route route = decide_route(need, session, nodes, off, 0, rng.next());
            routes.emplace(route.node, route.reason);
        }
        return describe(routes);
    };
    const std::string both = " 0 (balanced) 1 (balanced) 2 (balanced)";
    const std::string second = " 0 (balanced) 2 (balanced)";
    const std::string none = " 0 (balanced) 0 (ticket)";
    assert_string_equal(met(0, 0).c_str(), both.c_str());
    assert_string_equal(met(100, 0).c_str(), both.c_str());
    assert_string_equal(met(101, 0).c_str(), second.c_str());
    assert_string_equal(met(100, 101).c_str(), second.c_str());
    assert_string_equal(met(200, 0).c_str(), second.c_str());
    assert_string_equal(met(201, 0).c_str(), none.c_str());
    assert_string_equal(met(0, UINT64_MAX).c_str(), none.c_str());
    assert_string_equal(met(101, 0, RoutingHint::standby).c_str(), " 2 (hint)");
    assert_string_equal(met(201, 0, RoutingHint::standby).c_str(), " 0 (ticket)");
    assert_string_equal(met(100, 0, RoutingHint::node).c_str(), " 1 (hint)");
    assert_string_equal(met(101, 0, RoutingHint::node).c_str(), " 0 (ticket)");
}

TEST(a_choice_is_made_again_when_nodes_change) {
    RouteSession session;
    const LoadBalancing how;
    const Topology before = three_nodes(0, 1, 0);
    note_route(session, decide_route({}, session, before, how, 0, 0), before);
    const Topology after =
        Topology::of({{.id = NodeNumber{0}, .up = true},
                      {.id = NodeNumber{1}, .up = true, .standby = true, .weight = 0, .fresh_until_us = 20},
                      {.id = NodeNumber{2}, .up = true, .standby = true, .weight = 1, .fresh_until_us = 20}},
                     0, true, 2);
    const int first = session.chosen;
    const Route second = decide_route({}, session, after, how, 0, 0);
    assert_int_equal(first, 1);
    assert_int_equal(second.node, 2);
}

// statement_level_load_balance: one node for a transaction's reads, another choice for the next.
TEST(a_transaction_keeps_its_node) {
    const Topology nodes = three_nodes(1, 1, 1);
    const LoadBalancing how{.per_statement = true};
    RouteSession session;
    RouteRandom rng(5);
    std::set<int> firsts;
    bool stayed = true;
    for (int transaction = 0; transaction < 50; transaction++) {
        session.announced = DeferredKind::plain;
        const Route first = decide_route({}, session, nodes, how, 0, rng.next());
        note_route(session, first, nodes);
        for (int i = 0; i < 10; i++) {
            const Route next = decide_route({}, session, nodes, how, 0, rng.next());
            note_route(session, next, nodes);
            stayed = stayed && next.node == first.node;
        }
        firsts.insert(first.node);
        session.announced = DeferredKind::no_transaction;
        note_transaction_end(session, how);
    }
    assert_true(stayed);
    assert_int_equal(firsts.size(), 3);
}

// The default rules, with the catalog facts of the routing table.
struct Rules {
    CatalogFacts facts{1};
    StatementCache cache{4096};
    const RoutingRules rules{Config{}, 1};

    Rules() { load_facts(facts); }
    RoutingNeed need_of(std::string_view sql) { return rules.need_of(*cache.classify(sql, {}), facts, sql, nullptr); }
};

constexpr std::string_view kCall = "SELECT looks_up(1)";

TEST(a_refused_statement_goes_to_the_primary_until_the_catalog_is_read_again) {
    Rules r;
    assert_true(r.need_of(kCall).standby);
    r.rules.mark_primary_only(*r.cache.classify(kCall, {}), r.facts);
    const RoutingNeed refused = r.need_of(kCall);
    assert_true(!refused.standby && !refused.hintable && refused.changes);
    assert_true(refused.why == RouteReason::refused);
    load_facts(r.facts);
    assert_true(r.need_of(kCall).standby);
}

// A statement caches its need, but only for the rules that computed it.
TEST(rules_do_not_take_over_each_others_needs) {
    Rules r;
    Config listing;
    listing.write_function_list = {"looks_up"};
    assert_true(r.need_of(kCall).standby);
    assert_false(RoutingRules(listing, 2).need_of(*r.cache.classify(kCall, {}), r.facts, kCall, nullptr).standby);
    assert_true(r.need_of(kCall).standby);
}

// Statements that change only the session's own state do not advance its mark.
TEST(statements_not_proven_to_be_reads_count_as_writes) {
    Rules r;
    const auto expect = [&r](bool changes, std::initializer_list<const char *> statements) {
        for (const char *sql : statements) {
            if (r.need_of(sql).changes != changes) {
                fail_msg("%s", sql);
            }
        }
    };
    expect(false,
           {"SELECT * FROM t", "SELECT pg_backend_pid()", "SELECT now()", "SHOW work_mem", "EXPLAIN DELETE FROM t",
            "COPY t TO STDOUT", "BEGIN", "COMMIT", "SAVEPOINT a", "SET work_mem = '1MB'", "LISTEN a", "LOCK t",
            "DECLARE c CURSOR FOR SELECT * FROM t", "FETCH c", ""});
    expect(true, {"DECLARE c CURSOR FOR SELECT writes(1)", "INSERT INTO t VALUES (1)", "SELECT writes(1)",
                  "SELECT random()", "SELECT nextval('numbers')", "SELECT * FROM t FOR UPDATE",
                  "SELECT * FROM calling_view", "CREATE TABLE a (b int)", "CALL proceeds()", "DO 'BEGIN END'",
                  "EXECUTE p", "PREPARE TRANSACTION 'a'", "COMMIT PREPARED 'a'", "SELECT 1; DELETE FROM t",
                  "EXPLAIN ANALYZE DELETE FROM t", "COPY t FROM STDIN", "no SQL"});
}

TEST(a_cached_need_equals_the_computed_one) {
    Rules r;
    for (const RoutingRow &row : routing_table().rows) {
        for (const std::string &text : row.statements) {
            const RoutingNeed computed = r.need_of(text);
            assert_true(r.need_of(text) == computed);
        }
    }
}

// -- The node of one request, step by step.

constexpr int kPrimary = 0;
constexpr int kStandby = 1;

std::string shown(const NodeChoice &node_choice, size_t kept) {
    std::string text = "node " + std::to_string(node_choice.route().node);
    text += node_choice.is_chosen() ? " chosen" : "";
    text += node_choice.is_read() ? " read" : "";
    text += node_choice.is_fully_sent() ? " under way" : "";
    text += node_choice.is_refused() ? " refused" : "";
    text += node_choice.is_retried() ? " retried" : "";
    text += node_choice.left() > 0 ? " " + std::to_string(node_choice.left()) + " left" : "";
    text += kept > 0 ? " " + std::to_string(kept) + " kept" : "";
    return text;
}

TEST(a_read_may_go_elsewhere_until_it_is_answered) {
    NodeChoice choice;
    const auto state = [&choice] { return shown(choice, choice.take_retry_bytes()); };
    const auto start = [&choice](int node, size_t bytes, bool repeatable) {
        choice = {};
        choice.choose({.node = node}, kPrimary, bytes, repeatable);
    };
    start(kPrimary, 50, false); // a write
    assert_string_equal(state().c_str(), "node 0");
    start(kPrimary, 50, true); // a read on the primary is kept for a retry, unless it is large
    assert_string_equal(state().c_str(), "node 0 50 kept");
    start(kPrimary, 5000, true);
    assert_string_equal(state().c_str(), "node 0");

    start(kStandby, 50, true);
    assert_string_equal(state().c_str(), "node 1 chosen 50 left");
    choice.reconsider();
    assert_string_equal(state().c_str(), "node 1");

    start(kStandby, 50, true); // the standby gets the read in two parts, and answers
    choice.begin_read();
    choice.handled(30);
    assert_string_equal(state().c_str(), "node 1 read 20 left");
    choice.handled(25);
    assert_string_equal(state().c_str(), "node 1 read under way");
    choice.end();
    assert_string_equal(state().c_str(), "node 1");

    start(kStandby, 50, true); // the standby refuses; the retry on the primary is not kept again
    choice.begin_read();
    choice.handled(50);
    choice.refuse();
    assert_string_equal(state().c_str(), "node 1 read under way refused");
    (void)choice.retry();
    choice.reconsider();
    choice.choose({.node = kPrimary}, kPrimary, 50, true);
    assert_string_equal(state().c_str(), "node 0 retried");
    choice.end();
    choice.choose({.node = kStandby}, kPrimary, 9, false);
    assert_string_equal(state().c_str(), "node 1 chosen 9 left");
}

TEST(a_retry_returns_the_unhandled_bytes_once) {
    NodeChoice node_choice;
    node_choice.choose({.node = kStandby}, kPrimary, 50, true);
    node_choice.begin_read();
    node_choice.handled(20);
    assert_int_equal(node_choice.retry(), 30);
    assert_int_equal(node_choice.retry(), 0);
}

TEST(a_request_is_counted_as_sent_once) {
    NodeChoice node_choice;
    assert_false(node_choice.note_sent());
    node_choice.set_route({.node = kPrimary});
    assert_false(node_choice.was_sent());
    assert_true(node_choice.note_sent());
    assert_false(node_choice.note_sent());
    assert_true(node_choice.was_sent());
}

// -- Redirect preference lists.

using EntryKind = RedirectEntry::Kind;
using Kind = RedirectTarget::Kind;

std::string describe(const RedirectTarget &target) {
    switch (target.kind) {
    case Kind::none: return "none";
    case Kind::primary: return "primary";
    case Kind::standby: return "standby";
    case Kind::node: return to_text(widened(target.node_id));
    }
    return {};
}

TEST(the_application_beats_the_database_beats_the_user) {
    Config config;
    config.user_redirect_preference_list = {{.pattern = "u.*", .kind = EntryKind::node, .node_id = ShortNodeNumber{1}},
                                            {.pattern = "u2", .kind = EntryKind::node, .node_id = ShortNodeNumber{2}}};
    config.database_redirect_preference_list = {{.pattern = "d", .kind = EntryKind::standby, .ratio = 0.25}};
    config.app_name_redirect_preference_list = {
        {.pattern = "psql", .kind = EntryKind::primary},
        {.pattern = "", .kind = EntryKind::node, .node_id = ShortNodeNumber{9}}};
    const RedirectPreferences preferences(config);
    struct Case {
        const char *user;
        const char *database;
        const char *app_name;
        const char *expected;
    };
    const Case cases[] = {
        {"x", "x", "x", "none"},       {"u", "x", "x", "1"},          {"u2", "x", "x", "1"}, // the first that matches
        {"xu", "x", "x", "none"},      {"u", "d", "x", "standby"},    {"u", "dd", "x", "1"},
        {"u", "d", "psql", "primary"}, {"u", "d", "PSQL", "standby"}, {"x", "x", "psqlx", "none"},
        {"u", "d", "", "9"},
    };
    for (const Case &c : cases) {
        assert_string_equal(describe(preferences.target_for(c.user, c.database, c.app_name)).c_str(), c.expected);
    }
    assert_true(preferences.target_for("x", "d", "x").ratio == 0.25F);
    assert_string_equal(describe(RedirectPreferences(Config{}).target_for("u", "d", "")).c_str(), "none");
}
