// What is remembered of prepared statements while the server may still fail or skip the messages about them.
#include "child/state/prepared_statement.h"

#include <deque>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::literals;

struct Client {
    StatementCache cache{64};
    PreparedStatementTable table;
    UnnamedChanges changes;
    ClientStatement unnamed;
    Unnamed there; // on the server connection

    // "" ends the statement.
    void change(std::string_view text, uint32_t batch = 0) {
        changes.add(unnamed, there, batch);
        unnamed = {};
        there = {};
        if (!text.empty()) {
            unnamed = ClientStatement(table.intern(text, "\0\0"sv, {}, cache));
            there = {true, unnamed.statement, 1, 0};
        }
    }
    void take_back(size_t count, bool lost = false) { changes.take_back(count, {lost, lost}, unnamed, there); }
    std::string text() const { return unnamed.statement ? unnamed.statement->text() : std::string(); }
    bool both_same() const { return there.statement == unnamed.statement && there.exists == bool(unnamed.statement); }
};

TEST(what_was_skipped_is_taken_back) {
    struct Case {
        std::vector<std::string_view> sent;
        size_t confirmed;
        size_t taken_back;
        bool dropped;
        std::string_view left;      // with what is still under way
        std::string_view otherwise; // if that is skipped as well
    };
    const Case cases[] = {
        {{"1"}, 0, 1, false, "0", "0"},
        {{"1"}, 0, 1, true, "", ""},
        {{""}, 0, 1, false, "0", "0"},
        {{"1", "2"}, 0, 2, false, "0", "0"},
        {{"1", "2"}, 1, 1, false, "1", "1"},
        {{"1", "2"}, 1, 1, true, "", ""},
        {{"1", "2"}, 0, 1, false, "2", "0"},
        {{"1", "2"}, 0, 1, true, "2", ""},
        {{"1", ""}, 0, 1, false, "", "0"},
        {{"1", "2", "3", "4"}, 1, 2, false, "4", "1"},
        {{"1", "2", "3", "4"}, 4, 0, false, "4", "4"},
        {{"1", "2", "3", "4"}, 1, 0, false, "4", "1"},
    };
    for (const Case &c : cases) {
        Client client;
        client.change("0");
        client.changes.confirm();
        for (const std::string_view text : c.sent) {
            client.change(text);
        }
        for (size_t i = 0; i < c.confirmed; i++) {
            client.changes.confirm();
        }
        client.take_back(c.taken_back, c.dropped);
        const std::string left = client.text();
        const bool same = client.both_same();
        const size_t under_way = c.sent.size() - c.confirmed - c.taken_back;
        const bool empty = client.changes.empty();
        client.take_back(under_way);
        const std::string otherwise = client.text();
        assert_true(left == c.left);
        assert_int_equal(empty, under_way == 0);
        assert_true(otherwise == c.otherwise);
        assert_true(client.changes.empty());
        assert_true(same && client.both_same());
    }
}

TEST(one_side_may_lose_what_the_other_keeps) {
    struct Case {
        UnnamedChanges::Lost lost;
        std::string_view clients;
        bool servers;
    };
    const Case cases[] = {{{true, false}, "", true}, {{false, true}, "0", false}};
    for (const Case &c : cases) {
        Client client;
        client.change("0");
        client.changes.confirm();
        client.change("1");
        client.changes.take_back(1, c.lost, client.unnamed, client.there);
        const std::string left = client.text();
        assert_true(left == c.clients);
        assert_int_equal(client.there.exists, c.servers);
    }
}

TEST(a_statement_of_unknown_text_comes_back) {
    Client client;
    client.unnamed.materialised = true;
    client.change("1");
    const bool replaced = !client.unnamed.materialised;
    client.take_back(1);
    assert_true(replaced);
    assert_true(client.unnamed.materialised && !client.unnamed.statement);
}

TEST(only_an_earlier_batch_leaves_doubt) {
    Client client;
    const bool at_first = client.changes.in_doubt(1);
    client.change("1", 1);
    const bool in_its_batch = client.changes.in_doubt(1);
    const bool in_the_next = client.changes.in_doubt(2);
    client.change("2", 2);
    const bool changed_again = client.changes.in_doubt(2);
    client.take_back(1);
    const bool still = client.changes.in_doubt(2);
    const bool later = client.changes.in_doubt(3);
    client.changes.confirm();
    const bool answered = client.changes.in_doubt(3);
    assert_false(at_first);
    assert_false(in_its_batch);
    assert_true(in_the_next);
    assert_false(changed_again);
    assert_false(still);
    assert_true(later);
    assert_false(answered);
}

TEST(what_the_client_was_shown_comes_back_as_well) {
    Client client;
    client.change("1");
    client.change("2");
    client.changes.confirm();
    client.changes.set_shape(client.unnamed.statement, 22); // not what was described
    client.changes.set_shape(client.table.intern("1", "\0\0"sv, {}, client.cache), 11);
    client.take_back(1);
    assert_true(client.text() == "1");
    assert_int_equal(client.unnamed.shape, 11);
    assert_int_equal(client.there.shape, 11);
}

TEST(names_come_in_their_order) {
    BoundNames names;
    std::deque<std::string> model;
    uint32_t random = 7;
    size_t different = 0;
    size_t most = 0;
    for (int step = 0; step < 20000; step++) {
        random = random * 1664525 + 1013904223;
        const bool filling = (step / 1000) % 2 == 0;
        if (model.empty() || (random >> 20) % 16 < (filling ? 10 : 5)) {
            const std::string name((random >> 8) % 90, static_cast<char>('a' + step % 26));
            names.push(name);
            model.push_back(name);
        } else {
            names.pop();
            model.pop_front();
        }
        most = model.size() > most ? model.size() : most;
        different += model.empty() || names.front() == model.front() ? 0 : 1;
    }
    assert_int_equal(different, 0);
    assert_true(most > 200);
}
