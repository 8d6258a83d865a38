// Which applications ask for the numbers drawn from sequences.
#include "child/state/sequences.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(who_has_asked_is_known) {
    ParameterSetTable table;
    SequenceReaders askers;
    assert_false(askers.any());
    for (int i = 0; i < 40; i++) {
        const ParameterSetRef startup = table.intern({{"application_name", std::to_string(i)}});
        assert_true(askers.all_read() == (i >= 32));
        assert_false(askers.has_asked(startup));
        askers.note_question(startup);
        assert_true(askers.has_asked(startup) || askers.all_read());
    }
}
