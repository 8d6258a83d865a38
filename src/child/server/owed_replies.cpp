#include "child/server/owed_replies.h"

#include "child/server/statement_replay.h"
namespace pgbalancer {

namespace {

// Returns the new ReportedEnd after a statement with this command tag (empty if it has none). The tag ROLLBACK may also
// mean a rollback to a savepoint; only the statement's text or ReadyForQuery shows the difference.
OwedReplies::ReportedEnd reported_end_after(std::string_view tag, OwedReplies::ReportedEnd before) {
    using ReportedEnd = OwedReplies::ReportedEnd;
    if (tag.starts_with("COMMIT") || tag.starts_with("ROLLBACK") || tag.starts_with("PREPARE TRANSACTION")) {
        return ReportedEnd::last;
    }
    if (tag.starts_with("BEGIN") || tag.starts_with("START TRANSACTION")) {
        return ReportedEnd::no;
    }
    return before == ReportedEnd::last ? ReportedEnd::before : before;
}

} // namespace

// -- Called when messages are sent.

uint32_t OwedReplies::add_note(ReplyNote note) {
    if (++last_note_ == kBoundNote) {
        last_note_ = 1;
    }
    notes_[last_note_] = std::move(note);
    return last_note_;
}

void OwedReplies::copy_in_ended() {
    // The server ignores Sync up to the end of the COPY. Mark that position, in case CopyInResponse is still to come.
    // The running COPY of a Query gets no mark, because the Query's next COPY would take the mark for its own end.
    const bool has_begun = std::exchange(copying_in_, false);
    if (!expected_.empty() && !(has_begun && expected_.front().reply == Reply::query)) {
        expected_.push({Reply::copy_end, Purpose::client, 0});
    }
}

// -- Called when replies arrive.

void OwedReplies::confirm(uint32_t note, ClientStatements *client) {
    if (note == kUnnamedNote) {
        unnamed_changes_.confirm();
        return;
    }
    if (note == kBoundNote) {
        bound_.pop();
        return;
    }
    const auto at = notes_.find(note);
    if (at == notes_.end()) {
        return;
    }
    if (client != nullptr && !at->second.name.empty()) {
        client->decided(at->second.name, note);
    }
    if (at->second.statement) {
        statements_.decide(*at->second.statement, note);
    }
    notes_.erase(at);
}

OwedReplies::Violation OwedReplies::describe(char type, std::string_view body, ClientStatements *client) {
    if (expected_.empty()) {
        return "description received while no request was pending";
    }
    const Expectation described = expected_.front();
    if (described.reply == Reply::describe_portal && type != 't') {
        expected_.pop();
        return nullptr;
    }
    if (described.reply == Reply::query && type == 'T') {
        return nullptr; // RowDescription of a simple Query's result
    }
    if (described.reply != Reply::describe_statement) {
        return "description out of order";
    }
    if (type == 't') {
        described_types_ = body;
        return shape_.emplace().add_parameters(body) ? nullptr : "malformed ParameterDescription";
    }
    if (!shape_ || (type == 'T' && !shape_->add_columns(body))) {
        return "malformed description";
    }
    expected_.pop();
    note_shape(described, shape_->value(), client);
    shape_.reset();
    return nullptr;
}

void OwedReplies::note_shape(const Expectation &described, uint64_t shape, ClientStatements *client) {
    const auto at = notes_.find(described.note);
    if (at == notes_.end() || client == nullptr) {
        return;
    }
    const ReplyNote note = std::move(at->second);
    notes_.erase(at);
    shape = depends_on_catalog(*note.statement) ? shape : 0; // the columns of FETCH are those of its current cursor
    if (!note.unnamed) {
        statements_.set_shape(*note.statement, shape);
    } else if (unnamed_.statement == note.statement) {
        unnamed_.shape = shape;
    }
    if (described.purpose == Purpose::compare) {
        return; // the client keeps the description that it received earlier
    }
    note.statement.note_types(shape, described_types_);
    if (note.unnamed) {
        unnamed_changes_.set_shape(note.statement, shape);
    }
    client->described(note, shape);
}

OwedReplies::Violation OwedReplies::end_statement(std::string_view tag) {
    if (next_purpose() == Purpose::client) {
        rolled_back_ = rolled_back_ || tag.starts_with("ROLLBACK");
        reported_end_ = reported_end_after(tag, reported_end_);
    }
    if (!expected_.empty() && expected_.front().reply == Reply::execute) {
        expected_.pop();
        return nullptr;
    }
    if (expected_.empty() || expected_.front().reply != Reply::query) {
        return "command completion received while no statement was pending";
    }
    completed_++;
    return nullptr;
}

OwedReplies::Violation OwedReplies::end_batch(std::string_view body, ClientStatements *client) {
    const char status = body.size() == 1 ? body[0] : '\0';
    if (status != 'I' && status != 'T' && status != 'E') {
        return "malformed ReadyForQuery";
    }
    if (expected_.empty() || !ends_with_ready(expected_.front().reply)) {
        return "ReadyForQuery out of order";
    }
    confirm_first(client);
    while (!expected_.empty() && expected_.front().reply == Reply::copy_end) {
        expected_.pop();
    }
    transaction_status_ = status;
    copying_in_ = false;
    reported_end_ = ReportedEnd::no;
    completed_ = 0;
    return nullptr;
}

size_t OwedReplies::take_local(ClientStatements *client) {
    size_t closed = 0;
    while (local_due()) {
        closed += expected_.front().reply == Reply::close_locally ? 1 : 0;
        confirm_first(client);
    }
    return closed;
}

bool OwedReplies::begin_copy_in() {
    // The server ignores Sync until the COPY has ended, so remove the Syncs that were sent before that end.
    size_t end = 0;
    while (end < expected_.size() && expected_.at(end).reply != Reply::copy_end) {
        end++;
    }
    copying_in_ = end == expected_.size();
    if (!copying_in_ && expected_.front().reply == Reply::query) {
        expected_.erase(end); // see copy_in_ended()
    }
    for (size_t i = end; i-- > 1;) {
        if (expected_.at(i).reply == Reply::sync) {
            has_unowed_sync_ = true;
            expected_.erase(i);
        }
    }
    return copying_in_;
}

bool OwedReplies::take_rolled_back() {
    const bool was = rolled_back_ && transaction_status_ == 'I';
    rolled_back_ = rolled_back_ && transaction_status_ == 'E';
    return was;
}

// -- Called when the server reports an error.

Expectation OwedReplies::fail_first() {
    const Expectation failed = expected_.front();
    rolled_back_ = rolled_back_ || failed.purpose == Purpose::client;
    copying_in_ = false;
    shape_.reset();
    return failed;
}

const std::string *OwedReplies::substitute_error() const {
    const auto note = notes_.find(expected_.front().note);
    return note == notes_.end() || note->second.substitute.empty() ? nullptr : &note->second.substitute;
}

std::string_view OwedReplies::failed_name() const {
    if (expected_.front().note == kBoundNote) {
        return bound_.front();
    }
    const auto note = notes_.find(expected_.front().note);
    return note == notes_.end() ? std::string_view() : note->second.name;
}

bool OwedReplies::skip_to_sync(ClientStatements *client) {
    bool only_ours = expected_.front().purpose != Purpose::client;
    size_t skipped = 0;
    bool needs_sync = false;
    for (; skipped < expected_.size() && expected_.at(skipped).reply != Reply::sync; skipped++) {
        Expectation &e = expected_.at(skipped);
        if (only_ours && e.purpose == Purpose::client && ends_with_ready(e.reply)) {
            // The server skipped the client's Query together with pgbalancer's failed BEGIN or Parse, and waits for a
            // Sync. pgbalancer sends that Sync, and its ReadyForQuery answers the Query.
            e.reply = Reply::sync;
            needs_sync = true;
            break;
        }
        only_ours = only_ours && e.purpose != Purpose::client;
    }
    undo_first(skipped, needs_sync, client);
    for (size_t i = 0; i < skipped; i++) {
        expected_.pop();
    }
    skipping_ = expected_.empty();
    return needs_sync;
}

// Undoes what the first `count` items assumed, in reverse order. The first item has failed, and the server skipped
// the others. `query_too` means that the client's Query after them was skipped too, which the client will not learn.
void OwedReplies::undo_first(size_t count, bool query_too, ClientStatements *client) {
    size_t changes = 0;
    for (size_t i = count; i-- > 0;) {
        const Expectation &e = expected_.at(i);
        if (e.note == kUnnamedNote) {
            changes++;
        } else if (e.note == kBoundNote) {
            bound_.pop();
        } else {
            undo(e, client);
        }
    }
    if (query_too && expected_.at(count).note == kUnnamedNote) {
        expected_.at(count).note = 0;
        changes++;
    }
    if (changes == 0) {
        return;
    }
    // A failing Parse still drops the server's unnamed statement. If pgbalancer sent that Parse, the client keeps its
    // own unnamed statement.
    const bool dropped = expected_.front().note == kUnnamedNote;
    const bool by_client = expected_.front().purpose == Purpose::client;
    ClientStatement unused;
    unnamed_changes_.take_back(changes, {.clients = query_too || (dropped && by_client), .servers = dropped},
                               client != nullptr ? client->unnamed() : unused, unnamed_);
}

// Undoes what was assumed for one message that failed or was skipped.
void OwedReplies::undo(const Expectation &skipped, ClientStatements *client) {
    const auto at = notes_.find(skipped.note);
    if (at == notes_.end()) {
        return;
    }
    const ReplyNote note = std::move(at->second);
    notes_.erase(at);
    switch (skipped.reply) {
    case Reply::parse:
        if (note.statement && !note.materialise) {
            statements_.remove(*note.statement);
        }
        if (client != nullptr && !note.name.empty()) {
            client->failed(note);
        }
        break;
    case Reply::close_locally:
        if (client != nullptr) {
            client->kept(note);
        }
        break;
    case Reply::close:
        if (skipped.purpose == Purpose::evict && note.statement) {
            statements_.add(note.statement, note.version);
        }
        break;
    default: break;
    }
}

void OwedReplies::undo_all(ClientStatements *client) {
    if (client != nullptr) {
        undo_first(expected_.size(), false, client);
    }
    notes_.clear();
}

void OwedReplies::reset_lease_state() {
    rolled_back_ = false;
    if (!notes_.empty()) {
        notes_.clear(); // a note can be large, and the next lease creates its own
    }
}

} // namespace pgbalancer
