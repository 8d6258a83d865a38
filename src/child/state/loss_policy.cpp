#include "child/state/loss_policy.h"

namespace pgbalancer {

namespace {

// Effects that leave session state even if the transaction is rolled back.
constexpr uint32_t kOutlivesRollback = kPinAdvisoryLock | kPinPrepare | kPinLoad;

constexpr uint32_t kMayWrite =
    kOpaque | kRunsCode | kVolatile | kPinSequence | kSerialInsert | kDdl | kAltersDefaults | kPinSetting | kPinSession;

constexpr SentKinds kWritesNothing =
    sent_kind(StatementKind::empty) | sent_kind(StatementKind::read) | sent_kind(StatementKind::begin) |
    sent_kind(StatementKind::commit) | sent_kind(StatementKind::rollback) | sent_kind(StatementKind::savepoint) |
    sent_kind(StatementKind::set) | sent_kind(StatementKind::set_local) | sent_kind(StatementKind::reset) |
    sent_kind(StatementKind::show) | sent_kind(StatementKind::discard) | sent_kind(StatementKind::prepare) |
    sent_kind(StatementKind::deallocate) | sent_kind(StatementKind::declare_cursor) |
    sent_kind(StatementKind::fetch_or_close) | sent_kind(StatementKind::listen) | sent_kind(StatementKind::unlisten) |
    sent_kind(StatementKind::lock);

constexpr SentKinds kCommits = kSentEnds & ~sent_kind(StatementKind::rollback);

constexpr SentKinds kAboutTransactions = kSentTraces | kSentHiddenEnd | kSentSeveral | kSentCommitsInside | kSentWrites;

bool writes(SentKinds sent) { return (sent & ~(kWritesNothing | kAboutTransactions)) != 0; }

bool has(SentKinds sent, StatementKind kind) { return (sent & sent_kind(kind)) != 0; }

// Whether the client cannot know if its transaction has ended. Such a client must not be told that it has, because its
// next statement may be meant for that transaction.
bool leaves_in_doubt(const LossView &view) {
    if (!view.owed) {
        return false;
    }
    const bool hidden_end = (view.sent & kSentHiddenEnd) != 0;
    const bool commits_and_goes_on = has(view.sent, StatementKind::commit) && (view.effects & kChain) != 0;
    return (hidden_end && (view.in_block || has(view.sent, StatementKind::unknown))) || commits_and_goes_on;
}

} // namespace

SentKinds sent_kind(const Classification &what) {
    if (what.only_queries) {
        return sent_kind(StatementKind::read);
    }
    SentKinds kinds = sent_kind(what.kind);
    if (what.kind == StatementKind::unknown || (what.kind == StatementKind::multiple && what.ends_transaction)) {
        kinds |= kSentHiddenEnd;
    }
    return kinds | (what.opens_transaction ? sent_kind(StatementKind::begin) : 0) |
           (what.commits_inside ? kSentCommitsInside : 0);
}

SentKinds followed_by(SentKinds sent, uint32_t effects, SentKinds next) {
    const bool wrote = may_have_written(sent, effects);
    const bool several =
        (sent & kSentEnds) != 0 || (has(next, StatementKind::begin) && !has(sent, StatementKind::begin) && wrote);
    return sent | next | (several ? kSentSeveral : 0);
}

bool may_have_written(SentKinds sent, uint32_t effects) { return writes(sent) || (effects & kMayWrite) != 0; }

bool may_commit(SentKinds sent) { return (sent & kCommits) != 0; }

bool will_be_committed(SentKinds sent, bool in_block, bool complete) {
    const bool wrote = writes(sent) || (sent & kSentWrites) != 0;
    return complete && wrote && (!in_block || may_commit(sent));
}

Loss decide_loss(const LossView &view) {
    if (view.pinned || view.several || leaves_in_doubt(view) || (view.effects & kPinSession) != 0 ||
        (view.probing && (view.sent & kSentTraces) != 0) ||
        (view.in_block && (view.effects & kOutlivesRollback) != 0)) {
        return Loss::session;
    }
    const bool commits_inside = !view.in_block && (view.sent & kSentCommitsInside) != 0;
    if (!view.owed) {
        const bool noticed = view.in_block || (view.sent & ~(kSentTraces | kSentWrites)) != 0;
        return commits_inside ? Loss::unknown : noticed ? Loss::rolled_back : Loss::unnoticed;
    }
    const bool wrote = may_have_written(view.sent, view.effects);
    const bool commits = may_commit(view.sent);
    if (view.single && view.in_block && (view.effects & kChain) == 0 &&
        (has(view.sent, StatementKind::rollback) ||
         (has(view.sent, StatementKind::commit) && (view.failed || !wrote)))) {
        return Loss::finished;
    }
    if (view.in_block && view.failed) {
        return Loss::aborted;
    }
    const bool may_be_done = view.in_block ? commits && wrote : commits || (wrote && !view.copying);
    const bool undone = view.farewell != Farewell::none && !view.completed;
    if (commits_inside || (may_be_done && !undone)) {
        return Loss::unknown;
    }
    return view.farewell == Farewell::alone ? Loss::terminated : Loss::rolled_back;
}

} // namespace pgbalancer
