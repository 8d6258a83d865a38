// Prepared statements: which are equal, what a client and a server connection know of them, and how messages are
// undone.
#include "child/protocol/wire.h"
#include "child/state/prepared_statement.h"

#include <algorithm>
#include <deque>
#include <list>
#include <string>
#include <string_view>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::literals;

using Context = PreparedStatementTable::Context;

constexpr std::string_view kNoTypes = "\0\0"sv;

struct Fixture {
    StatementCache cache{64};
    PreparedStatementTable table;
    PreparedStatementRef intern(std::string_view text, std::string_view types = kNoTypes, Context context = {}) {
        return table.intern(text, types, context, cache);
    }
};

// -- PreparedStatementTable

TEST(equal_statements_are_interned_once) {
    Fixture f;
    const Context path{.settings = "s", .rules = {}, .catalog_generation = 0, .now_ms = 0};
    const PreparedStatementRef one = f.intern("SELECT $1");
    const PreparedStatementRef same = f.intern("SELECT $1");
    const PreparedStatementRef other_text = f.intern("SELECT  $1");
    const PreparedStatementRef other_types = f.intern("SELECT $1", "\0\1\0\0\0\x17"sv);
    const PreparedStatementRef other_path = f.intern("SELECT $1", kNoTypes, path);
    const std::string_view names[] = {one->server_name(), other_text->server_name(), other_types->server_name(),
                                      other_path->server_name()};
    size_t equal_names = 0;
    size_t foreign_names = 0;
    for (size_t i = 0; i < std::size(names); i++) {
        foreign_names += names[i].starts_with(kServerStatementPrefix) ? 0 : 1;
        for (size_t k = 0; k < i; k++) {
            equal_names += names[i] == names[k] ? 1 : 0;
        }
    }
    assert_true(one == same);
    assert_false(one == other_text);
    assert_false(one == other_types);
    assert_false(one == other_path);
    assert_int_equal(f.table.size(), 4);
    assert_int_equal(equal_names, 0);
    assert_int_equal(foreign_names, 0);
    assert_true(other_types->text() == "SELECT $1" && other_types->types() == "\0\1\0\0\0\x17"sv);
    assert_int_equal(one->statement()->what().kind, StatementKind::read);
}

TEST(a_version_ends_with_ddl_and_with_time) {
    struct Case {
        uint64_t generation;
        int64_t now_ms;
        uint32_t version;
    };
    const Case cases[] = {
        {1, 5000, 1}, {1, 5999, 1}, {1, 6000, 2}, {1, 6999, 2}, {2, 6999, 3},
        {2, 7000, 3}, {2, 7998, 3}, {2, 7999, 4}, {9, 7999, 5}, {9, 9999, 6},
    };
    Fixture f;
    for (const Case &c : cases) {
        const auto statement =
            f.intern("SELECT 1", kNoTypes,
                     {.settings = {}, .rules = {}, .catalog_generation = c.generation, .now_ms = c.now_ms});
        const uint32_t version = statement->version();
        assert_int_equal(version, c.version);
    }
}

TEST(recent_statements_are_kept_without_references) {
    Fixture f;
    const uint64_t id = f.intern("SELECT 0")->id();
    for (int i = 1; i <= 255; i++) {
        (void)f.intern("SELECT " + std::to_string(i));
    }
    assert_true(f.intern("SELECT 0")->id() == id);
    assert_int_equal(f.table.size(), 256);
    (void)f.intern("SELECT 256"); // takes the place of the oldest
    assert_int_equal(f.table.size(), 256);
    assert_true(f.intern("SELECT 0")->id() != id);
    PreparedStatementRef held = f.intern("SELECT held");
    const uint64_t held_id = held->id();
    for (int i = 1000; i < 2000; i++) {
        (void)f.intern("SELECT " + std::to_string(i));
    }
    assert_true(f.intern("SELECT held") == held && held->id() == held_id);
    assert_int_equal(f.table.size(), 257);
    held = {};
    assert_int_equal(f.table.size(), 256);
}

// -- ServerStatements

TEST(the_least_recently_used_statement_is_evicted) {
    Fixture f;
    ServerStatements there(3);
    const PreparedStatementRef a = f.intern("SELECT 'a'");
    const PreparedStatementRef b = f.intern("SELECT 'b'");
    const PreparedStatementRef c = f.intern("SELECT 'c'");
    const PreparedStatementRef d = f.intern("SELECT 'd'");
    there.add(a, 1);
    there.add(b, 1);
    assert_true(!there.evict().statement);
    there.add(c, 1);
    assert_true(there.touch(*a) != nullptr); // now b is the oldest
    assert_true(there.touch(*d) == nullptr);
    const auto first = there.evict();
    assert_true(!there.evict().statement);
    there.add(d, 1);
    there.add(a, 2); // anew: the newest, and not twice
    assert_int_equal(there.size(), 3);
    assert_int_equal(there.touch(*a)->version, 2);
    const auto second = there.evict();
    there.remove(*b); // not there
    there.remove(*d);
    assert_int_equal(there.size(), 1);
    there.clear();
    assert_true(there.size() == 0 && there.touch(*a) == nullptr && !there.evict().statement);
    assert_true(first.statement == b);
    assert_true(second.statement == c);
}

TEST(a_shape_belongs_to_one_preparation) {
    Fixture f;
    ServerStatements there(8);
    const PreparedStatementRef a = f.intern("SELECT 'a'");
    const PreparedStatementRef b = f.intern("SELECT 'b'");
    there.set_shape(*a, 5); // not there: nothing happens
    assert_true(there.touch(*a) == nullptr);
    there.add(a, 1);
    there.add(b, 1);
    assert_int_equal(there.touch(*a)->shape, 0);
    there.set_shape(*a, 5);
    assert_int_equal(there.touch(*a)->shape, 5);
    assert_int_equal(there.touch(*b)->shape, 0);
    there.add(a, 2);
    assert_int_equal(there.touch(*a)->shape, 0);
}

// Compares ServerStatements with a list, newest first.
TEST(the_order_of_use_is_kept) {
    Fixture f;
    constexpr size_t kLimit = 7;
    ServerStatements there(kLimit);
    std::vector<PreparedStatementRef> all;
    for (int i = 0; i < 12; i++) {
        all.push_back(f.intern("SELECT " + std::to_string(i)));
    }
    std::list<size_t> model;
    uint32_t random = 7;
    size_t different = 0;
    size_t evicted = 0;
    for (int step = 0; step < 20000; step++) {
        random = random * 1664525 + 1013904223;
        const size_t which = (random >> 8) % all.size();
        const bool known = std::find(model.begin(), model.end(), which) != model.end();
        switch (random >> 24 & 7) {
        case 0:
            there.remove(*all[which]);
            model.remove(which);
            break;
        case 1:
        case 2:
        case 3:
            if (!known) {
                const auto gone = there.evict();
                different += static_cast<bool>(gone.statement) == (model.size() >= kLimit) ? 0 : 1;
                if (gone.statement) {
                    different += gone.statement == all[model.back()] ? 0 : 1;
                    model.pop_back();
                    evicted++;
                }
            }
            there.add(all[which], 1);
            model.remove(which);
            model.push_front(which);
            break;
        default:
            different += (there.touch(*all[which]) != nullptr) == known ? 0 : 1;
            if (known) {
                model.remove(which);
                model.push_front(which);
            }
        }
        different += there.size() == model.size() ? 0 : 1;
    }
    assert_int_equal(different, 0);
    assert_true(evicted > 100);
}

// -- ShapeHash

struct Column {
    std::string_view name;
    uint32_t table;
    uint16_t attribute;
    uint32_t type;
    uint16_t size;
    uint32_t modifier;
    uint16_t format;
};

std::string columns(std::initializer_list<Column> list) {
    std::string message;
    MessageWriter w(message);
    w.begin('T').u16(static_cast<uint16_t>(list.size()));
    for (const Column &c : list) {
        w.string(c.name).u32(c.table).u16(c.attribute).u32(c.type).u16(c.size).u32(c.modifier).u16(c.format);
    }
    w.end();
    return message.substr(kHeaderBytes);
}

std::string parameters(std::initializer_list<uint32_t> types) {
    std::string message;
    MessageWriter w(message);
    w.begin('t').u16(static_cast<uint16_t>(types.size()));
    for (const uint32_t type : types) {
        w.u32(type);
    }
    w.end();
    return message.substr(kHeaderBytes);
}

uint64_t shape(const std::string &parameters, const std::string &columns) {
    ShapeHash hash;
    (void)hash.add_parameters(parameters);
    (void)hash.add_columns(columns);
    return hash.value();
}

TEST(a_shape_is_what_postgresql_compares) {
    const Column column{"a", 1, 2, 23, 4, UINT32_MAX, 0};
    const uint64_t base = shape(parameters({23}), columns({column}));
    struct Case {
        std::string parameters, columns;
        bool same;
    };
    const Case cases[] = {
        {parameters({23}), columns({column}), true},
        {parameters({23}), columns({{"a", 9, 2, 23, 4, UINT32_MAX, 0}}), true},
        {parameters({23}), columns({{"a", 1, 9, 23, 4, UINT32_MAX, 0}}), true},
        {parameters({23}), columns({{"a", 1, 2, 23, 9, UINT32_MAX, 0}}), true},
        {parameters({23}), columns({{"a", 1, 2, 23, 4, UINT32_MAX, 1}}), true},
        {parameters({23}), columns({{"b", 1, 2, 23, 4, UINT32_MAX, 0}}), false},
        {parameters({23}), columns({{"a", 1, 2, 20, 4, UINT32_MAX, 0}}), false},
        {parameters({23}), columns({{"a", 1, 2, 23, 4, 8, 0}}), false},
        {parameters({23}), columns({column, column}), false},
        {parameters({23}), columns({}), false},
        {parameters({20}), columns({column}), false},
        {parameters({23, 23}), columns({column}), false},
        {parameters({}), columns({column}), false},
    };
    for (const Case &c : cases) {
        const bool same = shape(c.parameters, c.columns) == base;
        assert_int_equal(same, c.same);
    }
    const uint64_t nothing = ShapeHash().value();
    assert_true(base != 0 && nothing != 0);
}

TEST(a_truncated_description_is_refused) {
    const std::string whole_columns = columns({{"a", 1, 2, 23, 4, 8, 0}, {"", 1, 2, 23, 4, 8, 0}});
    const std::string whole_parameters = parameters({23, 25});
    const auto taken = [](const std::string &bytes, bool (ShapeHash::*add)(std::string_view)) {
        const std::vector<char> exact(bytes.begin(), bytes.end()); // no readable bytes follow
        ShapeHash hash;
        return (hash.*add)({exact.data(), exact.size()});
    };
    size_t taken_short = 0;
    for (size_t size = 0; size < whole_columns.size(); size++) {
        taken_short += taken(whole_columns.substr(0, size), &ShapeHash::add_columns) ? 1 : 0;
    }
    for (size_t size = 0; size < whole_parameters.size(); size++) {
        taken_short += taken(whole_parameters.substr(0, size), &ShapeHash::add_parameters) ? 1 : 0;
    }
    const bool whole =
        taken(whole_columns, &ShapeHash::add_columns) && taken(whole_parameters, &ShapeHash::add_parameters);
    assert_false(taken("\xff\xff\0\0\0\1"s, &ShapeHash::add_parameters));
    assert_int_equal(taken_short, 0);
    assert_true(whole);
}

struct Client : Fixture {
    UnnamedChanges changes;
    ClientStatement unnamed;
    Unnamed there; // on the server connection

    // "" ends the statement.
    void change(std::string_view text, uint32_t batch = 0) {
        changes.add(unnamed, there, batch);
        unnamed = {};
        there = {};
        if (!text.empty()) {
            unnamed = ClientStatement(intern(text));
            there = {true, unnamed.statement, 1, 0};
        }
    }
    void take_back(size_t count, bool lost = false) { changes.take_back(count, {lost, lost}, unnamed, there); }
    std::string text() const { return unnamed.statement ? unnamed.statement->text() : std::string(); }
    bool both_same() const { return there.statement == unnamed.statement && there.exists == bool(unnamed.statement); }
};

TEST(skipped_changes_of_the_unnamed_statement_are_undone) {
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

TEST(client_and_server_lose_the_unnamed_statement_separately) {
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

TEST(a_statement_of_unknown_text_is_restored) {
    Client client;
    client.unnamed.has_client_name = true;
    client.change("1");
    assert_true(!client.unnamed.has_client_name);
    client.take_back(1);
    assert_true(client.unnamed.has_client_name && !client.unnamed.statement);
}

TEST(only_a_change_in_an_earlier_batch_is_in_doubt) {
    Client client;
    assert_false(client.changes.is_undecided_in(1));
    client.change("1", 1);
    assert_false(client.changes.is_undecided_in(1));
    assert_true(client.changes.is_undecided_in(2));
    client.change("2", 2);
    assert_false(client.changes.is_undecided_in(2));
    client.take_back(1);
    assert_false(client.changes.is_undecided_in(2));
    assert_true(client.changes.is_undecided_in(3));
    client.changes.confirm();
    assert_false(client.changes.is_undecided_in(3));
}

TEST(undo_restores_the_description) {
    Client client;
    client.change("1");
    client.change("2");
    client.changes.confirm();
    client.changes.set_shape(client.unnamed.statement, 22); // not what was described
    client.changes.set_shape(client.intern("1"), 11);
    client.take_back(1);
    assert_true(client.text() == "1");
    assert_int_equal(client.unnamed.shape, 11);
    assert_int_equal(client.there.shape, 11);
}

TEST(bound_names_keep_their_order) {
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

// "name=text", with "?" as long as that is undecided, "x" if it is closed, "m" if it is on the server under this name.
std::string shown(ClientStatements &statements) {
    std::string out;
    if (statements.unnamed().statement) {
        out += "=" + statements.unnamed().statement->text();
    }
    for (const NamedStatement &named : statements.named()) {
        out += (out.empty() ? "" : " ") + named.name + "=" + named.statement->text() +
               (named.undecided != 0 ? "?" : "") + (named.closed ? "x" : "") + (named.has_client_name ? "m" : "");
    }
    return out;
}

struct Step {
    enum class Does { parse, close, decided, failed, kept, copied, put_back } does;
    std::string_view name;
    std::string_view text = {};
    uint32_t note = 0;
    bool materialise = false; // failed: it was being prepared under the client's own name
};
using Does = Step::Does;

struct NameCase {
    const char *description;
    std::vector<Step> steps;
    const char *known;
    bool settled;
};

const NameCase kNameCases[] = {
    {"nothing", {}, "", true},
    {"a Parse counts at once", {{Does::parse, "a", "1", 7}}, "a=1?", false},
    {"and is answered", {{Does::parse, "a", "1", 7}, {Does::decided, "a", {}, 7}}, "a=1", true},
    {"the answer to an earlier one decides nothing",
     {{Does::parse, "a", "1", 7}, {Does::parse, "a", "2", 8}, {Does::decided, "a", {}, 7}},
     "a=2?",
     false},
    {"it fails, and others stay",
     {{Does::parse, "a", "1", 7}, {Does::parse, "b", "2"}, {Does::failed, "a"}},
     "b=2",
     true},
    {"one that was there has not been prepared under its own name",
     {{Does::parse, "a", "1"}, {Does::failed, "a", {}, 0, true}},
     "a=1",
     true},
    {"a Close counts when it is answered", {{Does::parse, "a", "1"}, {Does::close, "a", {}, 8}}, "a=1?x", false},
    {"then the name is free",
     {{Does::parse, "a", "1"}, {Does::close, "a", {}, 8}, {Does::decided, "a", {}, 8}},
     "",
     true},
    {"the server never came to it",
     {{Does::parse, "a", "1"}, {Does::close, "a", {}, 8}, {Does::kept, "a", "1"}},
     "a=1",
     true},
    {"the unnamed one has no name for SQL",
     {{Does::parse, "", "1"}, {Does::parse, "a", "2"}, {Does::decided, "", {}, 0}},
     "=1 a=2",
     true},
    {"a read that is run again finds what was there before it",
     {{Does::parse, "a", "1"}, {Does::copied, "a"}, {Does::close, "a", {}, 8}, {Does::put_back, "a"}},
     "a=1",
     true},
    {"or that nothing was there", {{Does::copied, "a"}, {Does::parse, "a", "1"}, {Does::put_back, "a"}}, "", true},
    {"the same for the unnamed one",
     {{Does::parse, "", "1"}, {Does::copied, ""}, {Does::parse, "", "2"}, {Does::put_back, ""}},
     "=1",
     true},
};

TEST(names_follow_parse_and_close) {
    for (const NameCase &c : kNameCases) {
        Fixture f;
        ClientStatements client;
        NamedStatement copy;
        for (const Step &step : c.steps) {
            ReplyNote note;
            note.name = step.name;
            note.materialise = step.materialise;
            switch (step.does) {
            case Does::parse: {
                NamedStatement named(step.name, f.intern(step.text));
                named.undecided = step.note;
                client.define(std::move(named));
                break;
            }
            case Does::close:
                client.find_named(step.name)->closed = true;
                client.find_named(step.name)->undecided = step.note;
                break;
            case Does::decided: client.decided(step.name, step.note); break;
            case Does::failed: client.failed(note); break;
            case Does::kept:
                note.statement = f.intern(step.text);
                client.kept(note);
                break;
            case Does::copied: copy = client.copy(step.name); break;
            case Does::put_back: client.put_back(std::move(copy)); break;
            }
        }
        if (shown(client) != c.known || client.settled() != c.settled) {
            fail_msg("%s: %s", c.description, shown(client).c_str());
        }
    }
}

TEST(names_are_found_among_others) {
    Fixture f;
    ClientStatements client;
    const PreparedStatementRef one = f.intern("SELECT 1");
    const PreparedStatementRef two = f.intern("SELECT 2");
    assert_true(client.named().empty() && client.find("a") == nullptr);
    for (const char *name : {"m", "a", "z", "S_1", "S_10", "S_2", "b"}) {
        client.define({name, one});
    }
    NamedStatement redefinition("b", two);
    redefinition.shape = 9;
    redefinition.has_client_name = true;
    client.define(std::move(redefinition));
    assert_int_equal(client.named().size(), 7);
    bool all_found = true;
    for (const char *name : {"m", "a", "z", "S_1", "S_10", "S_2"}) {
        const NamedStatement *found = client.find_named(name);
        all_found = all_found && found != nullptr && found->name == name && found->statement == one;
    }
    const ClientStatement *b = client.find("b");
    const bool redefined =
        b != nullptr && b->statement == two && b->shape == 9 && b->version == two->version() && b->has_client_name;
    client.remove("S_1");
    client.remove("nobody");
    assert_true(client.find("S_1") == nullptr && client.find("S_10") != nullptr && client.named().size() == 6);
    assert_true(client.find_named("") == nullptr && client.find("") == &client.unnamed());
    client.remove_named();
    assert_true(all_found);
    assert_true(redefined);
    assert_true(client.named().empty());
}

// The description is ignored if the name refers to another statement by now.
TEST(the_description_that_a_client_saw_is_kept) {
    Fixture f;
    ClientStatements client;
    client.define({"a", f.intern("1")});
    client.define({"", f.intern("2")});
    ReplyNote note;
    note.name = "a";
    note.statement = f.intern("1");
    client.described(note, 5);
    note.statement = f.intern("3");
    client.described(note, 6);
    assert_int_equal(client.find("a")->shape, 5);
    client.described({.name = {}, .statement = f.intern("2"), .unnamed = true, .substitute = {}}, 7);
    assert_int_equal(client.unnamed().shape, 7);
}

using Need = LeaseStatements::Need;

ClientStatement statement_in(Fixture &f, std::string_view settings = {}) {
    return ClientStatement(
        f.intern("SELECT 1", kNoTypes, {.settings = settings, .rules = {}, .catalog_generation = 0, .now_ms = 0}));
}

struct NeedCase {
    const char *description;
    uint32_t version; // that the client has parsed
    uint64_t shape;   // that it was shown; 0: none
    LeaseStatements::OnServer there;
    bool compared; // just now
    Need need;
};

const NeedCase kNeedCases[] = {
    {"it is not there", 1, 0, {}, false, Need::parse},
    {"not there, and the client knows what it returns", 1, 5, {}, false, Need::parse_and_compare},
    {"there as the client knows it", 1, 0, {true, 1, 7}, false, Need::nothing},
    {"there as a newer version", 1, 0, {true, 2, 0}, false, Need::nothing},
    {"the client has parsed it anew since", 2, 0, {true, 1, 7}, false, Need::parse},
    {"likewise, and was shown what it returns", 2, 5, {true, 1, 7}, false, Need::parse_and_compare},
    {"it was not described on this connection", 1, 5, {true, 1, 0}, false, Need::parse_and_compare},
    {"it returns the same", 1, 5, {true, 1, 5}, false, Need::nothing},
    {"it returned something else when it was parsed", 1, 5, {true, 1, 7}, false, Need::parse_and_compare},
    // Otherwise it would be parsed and compared without end.
    {"parsed for this use alone, and the same", 3, 5, {true, 0, 5}, true, Need::nothing},
    {"parsed for this use alone, and something else", 3, 5, {true, 0, 7}, true, Need::refusal},
    {"parsed for another use", 3, 5, {true, 0, 5}, false, Need::parse_and_compare},
};

TEST(a_statement_is_parsed_or_compared_before_use) {
    for (const NeedCase &c : kNeedCases) {
        Fixture f;
        LeaseStatements here;
        ClientStatement named = statement_in(f);
        named.version = c.version;
        named.shape = c.shape;
        if (c.compared) {
            here.note_compared(*named.statement);
        }
        const Need need = here.need_of(named, c.there);
        const Need next = here.need_of(named, {true, 0, named.shape});
        if (need != c.need || next == Need::nothing) { // a comparison serves once
            fail_msg("%s: %d, then %d", c.description, static_cast<int>(need), static_cast<int>(next));
        }
    }
}

TEST(a_private_parse_context_is_not_shared) {
    Fixture f;
    ParameterSetTable table;
    const ParameterSetRef settings = table.intern({{"search_path", "SET search_path TO a"}});
    LeaseStatements one;
    LeaseStatements other;
    ClientStatement before = statement_in(f, settings->parse_context());
    before.version = 4;
    assert_true(one.parse_context(*settings) == settings->parse_context() && one.version_of(before) == 4);
    one.use_private_context();
    other.use_private_context();
    const bool differ = one.parse_context(*settings) != settings->parse_context() &&
                        one.parse_context(*settings) != other.parse_context(*settings);
    ClientStatement since = statement_in(f, one.parse_context(*settings));
    since.version = 4;
    assert_int_equal(one.version_of(before), 0);
    assert_int_equal(one.version_of(since), 4);
    one.use_shared_context();
    assert_true(differ);
    assert_true(one.parse_context(*settings) == settings->parse_context());
}
