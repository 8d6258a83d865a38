// Whom a server connection can serve, by what is set there.
#include "child/server/connection_state.h"
#include "child/state/database.h"

#include <initializer_list>
#include <string>
#include <string_view>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

struct Client {
    ParameterSetRef birth;
    ParameterSetRef at_start;
    ParameterSetRef now;
    bool no_temp_schema = false;
    bool suits(const Established &there) const {
        return there.fits({.birth = birth, .at_start = at_start, .now = now, .no_temp_schema = no_temp_schema});
    }
};

TEST(custom_settings_are_for_those_who_have_them) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    const ParameterSetRef custom = table.intern({{"app.user", "SET app.user = 'a'"}});
    Established there(none);
    assert_true((Client{none, none, none}.suits(there)));
    assert_false(there.set(table.intern({{"datestyle", "SET datestyle = 'ISO'"}})));
    assert_true((Client{none, none, none}.suits(there)));
    assert_true(there.set(custom));
    assert_false(there.set(custom)); // nothing new
    assert_false((Client{none, none, none}.suits(there)));
    assert_true((Client{none, none, custom}.suits(there)));
    (void)there.set(none);
    assert_false((Client{none, none, none}.suits(there))); // still visible, as an empty string
}

TEST(one_born_with_settings_is_for_those_who_started_with_them) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    const ParameterSetRef mine = table.intern({{"work_mem", "SET work_mem = '8MB'"}});
    const ParameterSetRef others = table.intern({{"work_mem", "SET work_mem = '9MB'"}});
    Established there(none);
    there.be_born_with(mine);
    assert_false((Client{none, none, none}.suits(there)));
    assert_false((Client{none, others, others}.suits(there)));
    assert_true((Client{none, mine, mine}.suits(there)));
    assert_true((Client{mine, mine, mine}.suits(there)));
    Established neutral(none);
    assert_true((Client{none, mine, mine}.suits(neutral)));
    assert_false((Client{mine, mine, mine}.suits(neutral))); // it needs one on which RESET restores
}

TEST(the_temporary_schema_is_made_once) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    Established there(none);
    assert_true((Client{none, none, none, true}.suits(there)));
    there.note_temp_schema();
    assert_false((Client{none, none, none, true}.suits(there)));
    assert_true((Client{none, none, none, false}.suits(there)));
}

TEST(digests_belong_to_sets_of_settings) {
    ParameterSetTable table;
    const ParameterSetRef none = table.empty();
    Established there(none);
    assert_null(there.digest());
    there.note_digest("first");
    (void)there.set(table.intern({{"a", "SET a = 1"}}));
    assert_null(there.digest());
    there.note_digest("second");
    (void)there.set(none);
    assert_string_equal(there.digest()->c_str(), "first");
    for (int i = 0; i < 8; i++) { // no more than these are remembered
        (void)there.set(table.intern({{"a", std::to_string(i)}}));
        there.note_digest("another");
    }
    (void)there.set(none);
    assert_null(there.digest());
}

// PART
// Whose numbers of sequences a server connection knows: those of who drew there last, if he alone did.

constexpr SequenceUser kAnn{.identity = 11, .index = 1, .draws = 1};
constexpr SequenceUser kBob{.identity = 12, .index = 2, .draws = 1};
constexpr SequenceUser kAnnElsewhere{.identity = 11, .index = 1, .draws = 2}; // has drawn on another connection since

TEST(numbers_are_for_who_drew_them) {
    enum class Does { ann, bob, ann_again, forget, disown };
    struct Case {
        std::vector<Does> done;
        bool any;
        uint64_t owner;
        bool ann_knows_all; // of one who has drawn nothing elsewhere since
    };
    const Case cases[] = {
        {{}, false, 0, false},
        {{Does::ann}, true, 11, true},
        {{Does::ann, Does::ann}, true, 11, true},
        {{Does::ann, Does::ann_again}, true, 11, false},
        {{Does::bob}, true, 12, false},
        {{Does::bob, Does::ann}, true, 0, false},
        {{Does::bob, Does::ann, Does::ann}, true, 0, false},
        {{Does::bob, Does::forget, Does::ann}, true, 11, true},
        {{Does::ann, Does::forget}, false, 0, false},
        {{Does::ann, Does::disown}, true, 0, false},
        {{Does::ann, Does::disown, Does::ann}, true, 0, false},
    };
    for (const Case &c : cases) {
        DrawnHere drawn;
        for (const Does does : c.done) {
            switch (does) {
            case Does::ann: drawn.note_draw(kAnn); break;
            case Does::ann_again: drawn.note_draw(kAnnElsewhere); break;
            case Does::bob: drawn.note_draw(kBob); break;
            case Does::forget: drawn.forget(); break;
            case Does::disown: drawn.disown(); break;
            }
        }
        assert_int_equal(drawn.any(), c.any);
        assert_int_equal(drawn.owner(), c.owner);
        assert_int_equal(drawn.are_last_of(kAnn), c.ann_knows_all);
    }
}

TEST(what_it_was_told_is_known_until_it_forgets) {
    DrawnHere drawn;
    assert_true(drawn.has_restored(Asked::nothing) && !drawn.has_restored(Asked::last));
    drawn.note_restored(kAnn, Asked::last, true);
    assert_true(drawn.are_last_of(kAnn) && drawn.has_restored(Asked::last) && !drawn.has_restored(Asked::any));
    assert_false(drawn.knows_all());
    drawn.note_restored(kAnn, Asked::any, false);
    assert_true(drawn.has_restored(Asked::any) && !drawn.knows_all());
    drawn.note_restored(kAnn, Asked::any, true);
    drawn.note_draw(kAnn);
    assert_true(drawn.knows_all());
    for (const auto &loses : {+[](DrawnHere &d) { d.forget(); }, +[](DrawnHere &d) { d.disown(); },
                              +[](DrawnHere &d) { d.note_draw(kBob); }}) {
        DrawnHere other;
        other.note_restored(kAnn, Asked::any, true);
        loses(other);
        assert_false(other.knows_all() || other.has_restored(Asked::last));
    }
    drawn.note_attempt(kAnn);
    assert_true(drawn.take_attempt(kAnn));
    assert_false(drawn.take_attempt(kAnn));
    drawn.note_attempt(kAnn);
    assert_false(drawn.take_attempt(kBob));
}

TEST(a_writer_matters_to_others) {
    DrawnHere drawn;
    const bool at_first = drawn.written_by_another(kAnn.identity);
    drawn.note_writer(kAnn.identity);
    assert_false(at_first);
    assert_false(drawn.written_by_another(kAnn.identity));
    assert_true(drawn.written_by_another(kBob.identity));
}

// PART
// What pgbalancer reads out of answers to its own questions.

// Body of a DataRow.
std::string row(std::initializer_list<std::string_view> values) {
    std::string message;
    MessageWriter w(message);
    w.begin('D').u16(static_cast<uint16_t>(values.size()));
    for (const std::string_view value : values) {
        w.u32(static_cast<uint32_t>(value.size())).bytes(value);
    }
    w.end();
    return message.substr(kHeaderBytes);
}

TEST(columns_are_kept_apart) {
    CatalogVersionShm version{};
    Database known(1, "db", version);
    OwnAnswer answer;
    answer.begin(Purpose::numbers);
    answer.add_row(Purpose::numbers, row({"16384", "7"}), known);
    answer.add_row(Purpose::numbers, row({"16390"}), known);
    assert_false(answer.take_failed());
    assert_string_equal(answer.take_value().c_str(), "16384\n7\n16390\n");
    assert_true(answer.take_value().empty());
}

TEST(facts_belong_to_the_database) {
    CatalogVersionShm version{};
    Database known(1, "db", version);
    OwnAnswer answer;
    answer.begin(Purpose::facts);
    known.facts.begin();
    answer.add_row(Purpose::facts, row({"function", "f1", "sql", "public", "harmless", ""}), known);
    known.facts.finish();
    assert_true(known.facts.knows_function("harmless"));
    assert_false(answer.take_failed());
    answer.add_row(Purpose::facts, row({"function", "cut short"}).substr(0, 20), known);
    assert_true(answer.take_failed());
}

TEST(an_error_is_told_once) {
    OwnAnswer answer;
    answer.begin(Purpose::settings);
    std::string message;
    append_error(message, "ERROR", "22023", "invalid value");
    const std::string_view body = std::string_view(message).substr(kHeaderBytes);
    answer.note_error(read_report(body), body);
    assert_true(answer.take_failed());
    assert_string_equal(answer.error().sqlstate.c_str(), "22023");
    assert_true(answer.take_report() == body);
    assert_false(answer.take_failed());
}

TEST(the_next_question_starts_anew) {
    CatalogVersionShm version{};
    Database known(1, "db", version);
    OwnAnswer answer;
    answer.begin(Purpose::probe);
    answer.add_row(Purpose::probe, "nonsense", known);
    answer.begin(Purpose::probe);
    assert_false(answer.take_failed());
}
