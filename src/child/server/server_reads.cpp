// server_reads.cpp: a ServerConnection to a standby. Holds back the replies to a read while it can still be retried on
// the primary (read_guard.h), and hides from the client that the server is a standby.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"
#include "common/log.h"

namespace pgbalancer {

ReadGuard &ServerConnection::begin_read(std::string_view batch) {
    if (guard_ == nullptr) {
        guard_ = std::make_unique<ReadGuard>();
    }
    guard_->begin(batch);
    return *guard_;
}

// Forwards a message to the client, or adds it to the replies that are held back. Requires a session.
void ServerConnection::pass(char type, std::string_view message) {
    if (holding() && type != 'S') {
        if (guard_->hold(message)) {
            return;
        }
        release_held();
    }
    unanswered_ = false;
    worker_.to_clients().add(*session_, message);
}

void ServerConnection::release_held() {
    if (session_ != nullptr && !guard_->held().empty()) {
        worker_.to_clients().add_copy(*session_, guard_->held());
    }
    guard_->let_go();
}

// Returns true if the standby's error is withheld, because the read will be retried on the primary. Otherwise releases
// the held replies ahead of the error. `ours` means that pgbalancer raised the error, which concerns only this client.
bool ServerConnection::refuse_read(const ServerReport &report, bool ours) {
    if (!holding()) {
        return muted();
    }
    const Refusal refusal = report.fatal() ? Refusal::passing : refusal_of(report.sqlstate);
    if (refusal == Refusal::none) {
        release_held();
        return false;
    }
    log_at(LogLevel::debug, "node {}: retrying a read on the primary after this error: {}", node_number(),
           report.message);
    guard_->refuse(ours ? Refusal::passing : refusal);
    return true;
}

// Returns the parameter value to show to clients. A standby's in_hot_standby is shown as off, because it describes only
// the server connection and not the session.
std::string_view ServerConnection::told_value(std::string_view name, std::string_view value) const {
    return name == "in_hot_standby" && node_ != pools_.primary() ? std::string_view("off") : value;
}

} // namespace pgbalancer
