// Whose numbers of sequences a server connection knows: those of who drew there last, if he alone did.
#include "child/server/drawn_here.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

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
