#include "main/requests/group_of_one.h"

#include "main/operations/hold_policy.h"

#include <utility>

namespace pgbalancer {

GroupOfOne::GroupOfOne(Parts parts) : parts_(std::move(parts)) {
    parts_.operation.join(*this);
    parts_.requests.join(*this);
    parts_.scheduler.join(*this);
}

void GroupOfOne::after_turn() {
    while (agree_on_operation()) {
        parts_.check_nodes();
    }
    agree_on_synchronous_promise();
    parts_.requests.on_settled();
}

uint64_t GroupOfOne::note_change() {
    parts_.state.save();
    return parts_.files.last_change();
}

Agreement::ChangeStatus GroupOfOne::status_of(uint64_t change) const {
    switch (parts_.files.progress_of(change)) {
    case StoredFiles::Progress::pending: return ChangeStatus::pending;
    case StoredFiles::Progress::failed: return ChangeStatus::not_stored;
    case StoredFiles::Progress::stored: break;
    }
    return parts_.shared.state_file_problem().empty() ? ChangeStatus::in_force : ChangeStatus::not_stored;
}

// An operation starts when it is on disk. Its hold ends when the new primary is, so no commit is acknowledged on a
// server that a restart would not know. Returns true if a proposal has been agreed.
bool GroupOfOne::agree_on_operation() {
    const AgreedOperation operation = parts_.operation.record();
    if (operation.published.id != proposed_.published.id || session_holds(operation) != session_holds(proposed_)) {
        proposed_ = operation;
        proposals_.push_back({.change = note_change(), .operation = operation});
    }
    if (proposals_.empty() || status_of(proposals_.front().change) == ChangeStatus::pending) {
        return false;
    }
    const Proposal agreed = proposals_.front();
    proposals_.pop_front();
    parts_.operation.on_agreed(agreed.operation);
    return true;
}

void GroupOfOne::agree_on_synchronous_promise() {
    // While the state file is unreadable, a change has no write that could be awaited.
    if (parts_.nodes.synchronous().promise() != proposed_promise_ && parts_.shared.state_file_problem().empty()) {
        proposed_promise_ = parts_.nodes.synchronous().promise();
        promise_change_ = note_change();
    }
    if (promise_change_ && status_of(*promise_change_) == ChangeStatus::in_force) {
        promise_change_.reset();
        parts_.nodes.synchronous().note_agreed(proposed_promise_);
    }
}

} // namespace pgbalancer
