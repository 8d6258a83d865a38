// A transaction that no server has: the answer to each command, and the next state.
#include "child/session/deferred_transaction.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::literals;

using State = DeferredTransaction::State;
using Answer = DeferredTransaction::Answer;

struct Fixture {
    StatementCache cache{64};
    PreparedStatementTable table;
    PreparedStatementRef intern(std::string_view text) { return table.intern(text, "\0\0"sv, {}, cache); }

    DeferredTransaction in(State state, bool begin_known) {
        DeferredTransaction transaction;
        if (begin_known) {
            transaction.begin(intern("BEGIN"));
        }
        switch (state) {
        case State::none:
        case State::deferred: break;
        case State::failed: transaction.note_failure(); break;
        case State::failed_here: transaction.fail_here(); break;
        default: transaction.lose(state); break;
        }
        return transaction;
    }
};

struct Case {
    State before;
    bool begin_known;
    const char *command;
    Answer answer;
    State after;
};

const Case kCases[] = {
    {State::deferred, true, "COMMIT", Answer::committed, State::none},
    {State::deferred, true, "ROLLBACK", Answer::rolled_back, State::none},
    {State::deferred, true, "BEGIN", Answer::already_begun, State::deferred},
    {State::deferred, true, "BEGIN READ ONLY", Answer::none, State::deferred},
    {State::deferred, true, "BEGIN NOT DEFERRABLE", Answer::none, State::deferred},
    {State::deferred, true, "BEGIN ISOLATION LEVEL SERIALIZABLE", Answer::none, State::deferred},
    {State::deferred, true, "COMMIT AND CHAIN", Answer::none, State::deferred},
    {State::deferred, true, "ROLLBACK AND CHAIN", Answer::none, State::deferred},
    {State::deferred, true, "SAVEPOINT a", Answer::none, State::deferred},
    {State::deferred, true, "SELECT 1", Answer::none, State::deferred},
    {State::deferred, true, "COMMIT; SELECT 1", Answer::none, State::deferred},

    {State::failed, true, "COMMIT", Answer::rolled_back, State::none},
    {State::failed, true, "ROLLBACK", Answer::rolled_back, State::none},
    {State::failed, true, "COMMIT AND CHAIN", Answer::rolled_back, State::deferred},
    {State::failed, true, "BEGIN", Answer::none, State::failed},
    {State::failed, true, "SELECT 1", Answer::none, State::failed},
    {State::failed, true, "ROLLBACK; SELECT 1", Answer::none, State::failed},

    {State::failed_here, true, "COMMIT", Answer::rolled_back, State::none},
    {State::failed_here, true, "ROLLBACK AND CHAIN", Answer::rolled_back, State::deferred},
    {State::failed_here, true, "BEGIN", Answer::aborted, State::failed_here},
    {State::failed_here, true, "SELECT 1", Answer::aborted, State::failed_here},
    {State::failed_here, true, "SAVEPOINT a", Answer::aborted, State::failed_here},
    {State::failed_here, true, "ROLLBACK; SELECT 1", Answer::none, State::failed},
    {State::failed_here, false, "ROLLBACK", Answer::rolled_back, State::none},
    {State::failed_here, false, "ROLLBACK AND CHAIN", Answer::aborted, State::failed_here},
    {State::failed_here, false, "SAVEPOINT a", Answer::lost, State::failed_here},
    {State::failed_here, false, "SELECT 1", Answer::aborted, State::failed_here},

    {State::lost, false, "ROLLBACK", Answer::rolled_back, State::none},
    {State::lost, false, "COMMIT", Answer::lost, State::none},
    {State::lost, false, "COMMIT AND CHAIN", Answer::lost, State::failed_here},
    {State::lost, false, "ROLLBACK AND CHAIN", Answer::lost, State::failed_here},
    {State::lost, false, "INSERT INTO t VALUES (1)", Answer::lost, State::failed_here},
    {State::lost, false, "ROLLBACK; SELECT 1", Answer::none, State::failed},
    {State::lost, false, "COMMIT; SELECT 1", Answer::lost, State::failed_here},

    {State::lost_batch, false, "SELECT 1", Answer::lost, State::none},
    {State::lost_batch, false, "ROLLBACK", Answer::rolled_back, State::none},
    {State::uncertain_batch, false, "SELECT 1", Answer::uncertain, State::none},
    {State::uncertain_batch, false, "COMMIT", Answer::uncertain, State::none},
};

TEST(each_command_gets_its_answer_and_next_state) {
    Fixture f;
    for (const Case &c : kCases) {
        DeferredTransaction transaction = f.in(c.before, c.begin_known);
        const Answer answer = transaction.on_command(f.cache.classify(c.command, {})->what(), c.command);
        if (answer != c.answer || transaction.state() != c.after) {
            fail_msg("in state %d, %s: answer %d, state %d", static_cast<int>(c.before), c.command,
                     static_cast<int>(answer), static_cast<int>(transaction.state()));
        }
    }
}

TEST(other_statements_are_refused_after_a_failure) {
    const struct {
        State before;
        Loss why;
        State after;
        char status;
    } cases[] = {
        {State::failed, Loss::aborted, State::failed, 'E'},
        {State::failed_here, Loss::aborted, State::failed_here, 'E'},
        {State::lost, Loss::rolled_back, State::failed_here, 'E'},
        {State::lost_batch, Loss::rolled_back, State::none, 'I'},
        {State::uncertain_batch, Loss::unknown, State::none, 'I'},
    };
    Fixture f;
    bool right = true;
    for (const auto &c : cases) {
        DeferredTransaction transaction = f.in(c.before, c.before == State::failed);
        right = right && transaction.refuses();
        right = right && transaction.refuse() == c.why && transaction.state() == c.after;
        right = right && transaction.status() == c.status;
    }
    assert_true(right);
}

TEST(the_server_gets_the_clients_begin) {
    Fixture f;
    const PreparedStatementRef begin = f.intern("BEGIN READ ONLY");
    DeferredTransaction transaction;
    transaction.note_read(true); // before it began
    transaction.begin(begin);
    transaction.note_bound(true);
    assert_int_equal(transaction.status(), 'T');
    const DeferredTransaction::Opening first = transaction.open();
    assert_true(transaction.none() && !transaction.begun_with());
    transaction.begin(begin);
    transaction.note_bound(false);
    transaction.note_read(true);
    transaction.note_read(false);
    const DeferredTransaction::Opening second = transaction.open();
    assert_true(first.begin == begin && !first.queried && first.bound);
    assert_true(second.begin == begin && second.queried && !second.bound);
}
