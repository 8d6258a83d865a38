// replies.cpp: what a session does about its server's replies. statement.cpp handles ReadyForQuery.
#include "child/session/serving_worker.h"

namespace pgbalancer {

void Session::on_command_complete(std::string_view body) {
    if (this_lease.may_leave_state()) {
        on_command_tag(until_nul(body));
    }
}

void Session::on_command_tag(std::string_view tag) {
    if (this_lease.pending && tag == "ROLLBACK") {
        this_lease.pending->named.note_rollback();
    } else if (this_lease.pending && (tag == "COMMIT" || tag == "PREPARE TRANSACTION")) {
        this_lease.pending->named.note_commit();
    }
    if (tag == "PREPARE" && (unpinned() & kPinnedByUnknown) == 0) {
        statements.use_real_names();
    } else if (this_lease.statements.deallocating && tag == "DEALLOCATE") {
        statements.remove(*this_lease.statements.deallocating);
        this_lease.statements.deallocating.reset();
    }
    if (tag == "DROP DATABASE" && this_lease.pending && !this_lease.pending->dropped_by_force.empty()) {
        worker.terminate_clients(std::exchange(this_lease.pending->dropped_by_force, {}));
    }
    if (this_lease.traces.complete(tag)) {
        this_lease.changes.note_hidden_ddl(*this);
    }
    if (this_lease.changes.needs_two_phase_note(memory_of(*server_).changed_tables) &&
        (tag == "PREPARE TRANSACTION" || tag.ends_with(" PREPARED"))) {
        TableChanges::on_two_phase_tag(*this, tag);
    }
    if (this_lease.reads_in_block && tag == "COMMIT") {
        transaction = {};
    }
    if (tag == "COMMIT" && this_lease.changes.any()) { // a client may act before ReadyForQuery
        this_lease.changes.publish_ddl(*this);
    }
    if (tag == "DISCARD SEQUENCES" || tag == "DISCARD ALL") {
        sequences.on_discarded(*this);
    }
    if (this_lease.traces.may(kDeallocatesAll) && (tag == "DEALLOCATE ALL" || tag == "DISCARD ALL")) {
        server_->forget_statements();
        statements.remove_named();
    }
}

void Session::on_large_row() {
    end({"54000",
         "a row is larger than pgbalancer.max_row_size",
         {},
         "Select fewer or shorter columns, or raise pgbalancer.max_row_size."});
}

void Session::on_failure(const ServerReport &report, bool is_forced) {
    StatementMeter &meter = memory_of(*server_).meter;
    if (!report.fatal()) {
        meter.on_error(server_->expected(), is_forced);
    } else if (meter.has_statements()) {
        meter.on_abandoned(*this, report.sqlstate);
    }
    if (report.sqlstate.starts_with("40") && server_->read_guard() != nullptr) {
        note_recovery_conflict(*this, *server_->read_guard());
    }
}

std::string_view Session::on_error(const ServerReport &report, std::string_view shown_sqlstate) {
    memory_of(*server_).meter.on_error_shown(*this, report, shown_sqlstate);
    this_lease.traces.note_error();
    if (this_lease.pending) {
        this_lease.pending->dropped_by_force.clear();
        this_lease.pending->named.note_error(report.sqlstate);
    }
    worker.counters().count_error(report.sqlstate);
    // Any user can RAISE the code of a full disk, which must not change the health.
    const bool is_imitated = is_server_fault(report.sqlstate) && report.routine == "exec_stmt_raise";
    worker.shared()
        .pool_wait(pool_->row())
        .count_error(is_imitated ? "P0001" : std::string_view(report.sqlstate), server_->node());
    bump(worker.node_counters(server_->node()).errors);
    if (report.sqlstate == "26000" && report.message.contains(kServerStatementPrefix) &&
        !report.message.contains(kNoStatement)) {
        server_->mark_stale(); // pgbalancer's prepared statements were removed unnoticed
    }
    if (report.sqlstate == "25006") {
        worker.pools().on_read_only_error(*server_);
    }
    if (report.routine == "GetUserNameFromId") {
        // "invalid role OID": the role was dropped, and perhaps created again. Pooled connections have the old OID.
        worker.shared().renew(Renewal::role, SharedState::name_key(pool_->user()));
    }
    return sequences.on_error(*this, report);
}

bool Session::buffers_notifications() const {
    return shares_channels() || ((pins() & kPinnedByListen) != 0 && (pins() & ~kStateReasons) == 0 &&
                                 worker.config().share_listeners && !server()->expected().owes(Purpose::client));
}

// Clients recognize their own notifications by the process id that they got at login.
void Session::on_notification(std::optional<uint32_t> sender, std::string_view rest) {
    std::string out;
    MessageWriter(out).begin('A').u32(sender.value_or(registration.pid())).bytes(rest).end();
    if (this_lease.holds_notifications()) {
        std::string &held = this_lease.pending->held_notifications;
        held += out;
        if (held.size() <= worker.config().listener_buffer_size) {
            return;
        }
        out = std::exchange(held, {});
    }
    if (buffers_notifications() || worker.listeners().has_backlog(*this)) {
        worker.listeners().notify(*this, out);
    } else {
        reply(out);
    }
}

// Waiting for the server's ReadyForQuery would never end now.
void Session::on_server_needs_input() {
    if (end_wait(Wait::ready)) {
        this_lease.resume_after_ready = true;
    }
    if (server_->copying_in()) {
        resume(Wait::outcome); // a waiting Sync is dropped, even if an error follows in this read
    }
}

bool Session::may_send_sync() {
    if (buffer.forwards()) {
        buffer.postpone(ClientBuffer::AfterMessage::barrier_and_sync);
        return false;
    }
    return true;
}

void Session::on_replies_drained() {
    activity_ms_ = worker.now_ms(); // the client's idle time starts now
    if (buffer.is_waiting_for(Wait::queue) && server_ != nullptr && !server_->queue_full()) {
        resume(Wait::queue);
    }
    resume(Wait::outcome);
    if (std::exchange(this_lease.resume_after_ready, false) || buffer.ended()) {
        handle_input();
    }
}

} // namespace pgbalancer
