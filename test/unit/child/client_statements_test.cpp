// A client's names of statements: what each stands for while the server has not answered, and afterwards.
#include "child/state/prepared_statement.h"

#include <string>
#include <string_view>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

struct Fixture {
    StatementCache cache{64};
    PreparedStatementTable table;
    PreparedStatementRef intern(std::string_view text) {
        using namespace std::literals;
        return table.intern(text, "\0\0"sv, {}, cache);
    }
};

// "name=text", with "?" as long as that is undecided, "x" if it is closed, "m" if it is on the server under this name.
std::string shown(ClientStatements &statements) {
    std::string out;
    if (statements.unnamed().statement) {
        out += "=" + statements.unnamed().statement->text();
    }
    for (const NamedStatement &named : statements.named()) {
        out += (out.empty() ? "" : " ") + named.name + "=" + named.statement->text() +
               (named.undecided != 0 ? "?" : "") + (named.closed ? "x" : "") + (named.materialised ? "m" : "");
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

struct Case {
    const char *description;
    std::vector<Step> steps;
    const char *known;
    bool settled;
};

const Case kCases[] = {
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

TEST(names_stand_for_what_was_sent) {
    int wrong = 0;
    for (const Case &c : kCases) {
        Fixture f;
        ClientStatements client;
        NamedStatement copy;
        for (const Step &step : c.steps) {
            Note note;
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
            wrong++;
            print_message("%s: %s\n", c.description, shown(client).c_str());
        }
    }
    assert_int_equal(wrong, 0);
}

TEST(names_are_found_among_others) {
    Fixture f;
    ClientStatements client;
    const PreparedStatementRef one = f.intern("SELECT 1");
    const PreparedStatementRef two = f.intern("SELECT 2");
    const bool none_at_first = client.named().empty() && client.find("a") == nullptr;
    for (const char *name : {"m", "a", "z", "S_1", "S_10", "S_2", "b"}) {
        client.define({name, one});
    }
    NamedStatement redefinition("b", two);
    redefinition.shape = 9;
    redefinition.materialised = true;
    client.define(std::move(redefinition));
    const size_t count = client.named().size();
    bool all_found = true;
    for (const char *name : {"m", "a", "z", "S_1", "S_10", "S_2"}) {
        const NamedStatement *found = client.find_named(name);
        all_found = all_found && found != nullptr && found->name == name && found->statement == one;
    }
    const ClientStatement *b = client.find("b");
    const bool redefined =
        b != nullptr && b->statement == two && b->shape == 9 && b->version == two->version() && b->materialised;
    client.remove("S_1");
    client.remove("nobody");
    const bool removed = client.find("S_1") == nullptr && client.find("S_10") != nullptr && client.named().size() == 6;
    const bool no_name = client.find_named("") == nullptr && client.find("") == &client.unnamed();
    client.remove_named();
    assert_true(none_at_first);
    assert_int_equal(count, 7);
    assert_true(all_found);
    assert_true(redefined);
    assert_true(removed);
    assert_true(no_name);
    assert_true(client.named().empty());
}

// Unless it stands for another statement by now.
TEST(what_a_client_was_shown_is_kept) {
    Fixture f;
    ClientStatements client;
    client.define({"a", f.intern("1")});
    client.define({"", f.intern("2")});
    Note note;
    note.name = "a";
    note.statement = f.intern("1");
    client.described(note, 5);
    note.statement = f.intern("3");
    client.described(note, 6);
    const uint64_t of_a = client.find("a")->shape;
    client.described({.name = {}, .statement = f.intern("2"), .unnamed = true, .substitute = {}}, 7);
    const uint64_t of_unnamed = client.unnamed().shape;
    assert_int_equal(of_a, 5);
    assert_int_equal(of_unnamed, 7);
}
