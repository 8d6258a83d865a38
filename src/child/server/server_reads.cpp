// server_reads.cpp: ServerConnection to a standby: replies to a read held back as long as it can still be run again on
// the primary (read_guard.h), and what a client is not told about where it was.
#include "child/base/worker_state.h"
#include "child/server/account.h"
#include "child/server/lender.h"
#include "child/server/lessee.h"
#include "child/server/server_connection.h"
#include "common/log.h"

namespace pgbalancer {

ReadGuard &ServerConnection::begin_read(std::string_view batch) {
    if (guard_ == nullptr) {
        guard_ = std::make_unique<ReadGuard>();
    }
    guard_->begin(batch);
    return *guard_;
}

// To the client, now or with what is held back. There is a session.
void ServerConnection::pass(char type, std::string_view message) {
    if (holding() && type != 'S') {
        if (guard_->hold(message)) {
            return;
        }
        release_held();
    }
    unanswered_ = false;
    worker_.to_clients().add(*lessee_, message);
}

void ServerConnection::release_held() {
    if (lessee_ != nullptr && !guard_->held().empty()) {
        worker_.to_clients().add_copy(*lessee_, guard_->held());
    }
    guard_->let_go();
}

// The standby's error is not passed on if the primary can do better. Otherwise what was held back goes before it.
// `ours`: pgbalancer's own words, which are about what this client knows.
bool ServerConnection::refuse_read(const ServerReport &report, bool ours) {
    if (!holding()) {
        return muted();
    }
    const Refusal refusal = report.fatal() ? Refusal::passing : refusal_of(report.sqlstate);
    if (refusal == Refusal::none) {
        release_held();
        return false;
    }
    log_at(LogLevel::debug, "node %d: retrying a read on the primary after this error: %.*s", node_number(),
           static_cast<int>(report.message.size()), report.message.data());
    guard_->refuse(ours ? Refusal::passing : refusal);
    return true;
}

// That a server connection leads to a standby is pgbalancer's affair: a client must not take it for its session's.
std::string_view ServerConnection::told_value(std::string_view name, std::string_view value) const {
    return name == "in_hot_standby" && node_ != lender_.primary() ? std::string_view("off") : value;
}

} // namespace pgbalancer
