#include "child/state/virtual_transaction.h"

#include "child/state/setting_names.h"

namespace pgbalancer {

char VirtualTransaction::status() const {
    switch (state_) {
    case State::deferred:
    case State::lost: return 'T';
    case State::failed:
    case State::failed_here: return 'E';
    default: return 'I';
    }
}

void VirtualTransaction::begin(PreparedStatementRef with) {
    state_ = State::deferred;
    queried_ = false;
    begin_ = std::move(with);
}

VirtualTransaction::Answer VirtualTransaction::on_command(const Classification &what, std::string_view text) {
    if (what.kind == StatementKind::multiple && what.ends_transaction &&
        (state_ == State::failed_here || (state_ == State::lost && what.begins_with_rollback))) {
        state_ = State::failed; // let a server run this text; with ROLLBACK first, the loss need not be reported
    }
    const bool ends = what.kind == StatementKind::commit || what.kind == StatementKind::rollback;
    const bool chains = (what.effects & kChain) != 0;
    if (state_ >= State::lost) {
        if (what.kind == StatementKind::rollback && !chains) {
            state_ = State::none;
            return Answer::rolled_back;
        }
        const Answer why = state_ == State::doubtful_batch ? Answer::uncertain : Answer::lost;
        const bool over = lost_batch() || (ends && !chains);
        state_ = over ? State::none : State::failed_here;
        return why;
    }
    if (ends && !chains) {
        const bool commits = deferred() && what.kind == StatementKind::commit;
        state_ = State::none;
        begin_ = {};
        return commits ? Answer::committed : Answer::rolled_back;
    }
    if (ends && failed() && begin_) {
        state_ = State::deferred;
        queried_ = false;
        return Answer::rolled_back;
    }
    if (deferred()) {
        const bool plain = what.kind == StatementKind::begin && what.access == TransactionAccess::unspecified &&
                           what.isolation == TransactionIsolation::unspecified && keeps(text) && !has_options(text);
        return plain ? Answer::begun_before : Answer::none;
    }
    if (fails_on_server()) {
        return Answer::none;
    }
    // Savepoints were lost with the server. Report the loss again, so that the client retries the whole transaction.
    return !begin_ && what.kind == StatementKind::savepoint ? Answer::lost : Answer::aborted;
}

VirtualTransaction::Opening VirtualTransaction::open() {
    state_ = State::none;
    return {.begin = std::exchange(begin_, {}), .queried = queried_, .bound = bound_};
}

void VirtualTransaction::note_failure() {
    if (deferred()) {
        state_ = State::failed;
    } else if (state_ == State::lost) {
        state_ = State::failed_here;
    } else if (lost_batch()) {
        state_ = State::none;
    }
}

Loss VirtualTransaction::refuse() {
    if (failed()) {
        return Loss::aborted;
    }
    const Loss why = state_ == State::doubtful_batch ? Loss::unknown : Loss::rolled_back;
    note_failure();
    return why;
}

} // namespace pgbalancer
