#include "child/schema_change/blocker_watch.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Without an answer for this long, the blockers count as unknown.
constexpr int64_t kLongestSilenceMs = 2000;

bool are_all_autovacuum(const std::vector<Blocker> &blockers) {
    return std::ranges::all_of(blockers, &Blocker::is_autovacuum);
}

} // namespace

void BlockerWatch::begin_attempt(const Attempt &attempt) {
    withdraw();
    found_ = {};
    asked_ms_ = 0;
    if (attempt.is_extra) { // the same blockers are awaited afterwards, so that their whole time counts
        has_outlasted_autovacuum_ = attempt.length > pools_.worker().config().schema_change_wait;
        return;
    }
    blind_attempts_ += knowledge_ == Knowledge::none ? 1 : 0;
    knowledge_ = Knowledge::due;
}

void BlockerWatch::ask_for_blockers(Pool &pool, uint32_t pid, std::chrono::milliseconds delay) {
    if (question_ == 0 && knowledge_ == Knowledge::due) {
        is_about_attempt_ = true;
        ask(pool, blockers_query(pid, delay));
    }
}

bool BlockerWatch::adopt_blockers(int64_t began_ms) {
    if (knowledge_ != Knowledge::due) {
        return false;
    }
    withdraw();
    awaited_ = std::exchange(found_, {});
    if (awaited_.blockers.empty()) {
        knowledge_ = Knowledge::none;
        return blind_attempts_ > 0 && !std::exchange(has_told_, true);
    }
    knowledge_ = Knowledge::known;
    blocked_since_ms_ = began_ms;
    // A foreign key locks two tables, each of which may have one long reader. More tables are usually partitions.
    are_successors_ = !relations_.insert(awaited_.relation).second || relations_.size() > 2;
    has_outlasted_autovacuum_ = false;
    has_told_ = true;
    return true;
}

void BlockerWatch::poll(Pool &pool, uint32_t pid) {
    if (knowledge_ != Knowledge::known) {
        return;
    }
    const int64_t now_ms = pools_.worker().now_ms();
    asked_ms_ = asked_ms_ != 0 ? asked_ms_ : now_ms;
    if (now_ms - asked_ms_ >= kLongestSilenceMs) {
        withdraw();
        knowledge_ = Knowledge::none;
    } else if (question_ == 0) {
        is_about_attempt_ = false;
        ask(pool, holders_query(awaited_.relation, pid));
    } else {
        pools_.lock_questions().find_connection(pool);
    }
}

void BlockerWatch::describe(WaitView &view) const {
    view.blockers = knowledge_ != Knowledge::known                                        ? Blockers::unknown
                    : awaited_.blockers.empty()                                           ? Blockers::gone
                    : are_all_autovacuum(awaited_.blockers) && !has_outlasted_autovacuum_ ? Blockers::only_autovacuum
                                                                                          : Blockers::present;
    view.blocked_for = std::chrono::milliseconds(pools_.worker().now_ms() - blocked_since_ms_);
    view.are_successors = are_successors_;
    view.blocks_others = blocks_others_;
    view.blind_attempts = blind_attempts_;
}

void BlockerWatch::ask(Pool &pool, std::string sql) {
    question_ = pools_.lock_questions().ask(pool, std::move(sql), [this](OwnAnswer &answer) {
        question_ = 0;
        if (answer.error) {
            return;
        }
        if (!is_about_attempt_) {
            asked_ms_ = 0;
            blocks_others_ = read_holders(answer.text(), awaited_.blockers);
        } else if (LockWait found = read_blockers(answer.text()); !found.blockers.empty()) {
            found_ = std::move(found);
        }
        on_answer_();
    });
}

void BlockerWatch::withdraw() {
    if (question_ != 0) {
        pools_.lock_questions().withdraw(std::exchange(question_, 0));
    }
}

} // namespace pgbalancer
