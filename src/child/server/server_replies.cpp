// server_replies.cpp: how a ServerConnection handles the server's replies. A message is either streamed to the client
// unchanged, or buffered whole and parsed. Replies to pgbalancer's own messages are not forwarded.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/connection_log.h"
#include "child/server/server_connection.h"
#include "common/log.h"
#include "common/text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Size limit for messages that must be parsed whole. PostgreSQL's largest is a RowDescription of 1600 columns.
constexpr size_t kMaxWholeBytes = 1 << 20;
constexpr size_t kMaxErrorHead = 65536;
constexpr size_t kMaxKnownWarningBytes = 2048; // the warnings that pgbalancer looks for are shorter in every language
constexpr uint32_t kMaxMessageLength = 0x40000000;

constexpr char kSync[] = {'S', 0, 0, 0, 4};

// True for messages that pgbalancer need not parse, unless they answer one of its own queries.
bool is_payload(char type) {
    switch (type) {
    case 'd': // CopyData
    case 'D': // DataRow
    case 'V': // FunctionCallResponse
    case 'N': // NoticeResponse
        return true;
    default: return false;
    }
}

// True for NoticeResponse, which can arrive while no request is pending.
bool is_notice(char type) { return type == 'N'; }

// CommandComplete, EmptyQueryResponse, PortalSuspended.
bool ends_statement(char type) { return type == 'C' || type == 'I' || type == 's'; }

} // namespace

// -- Splitting the input into messages.

size_t ServerConnection::process(std::string_view data) {
    size_t pos = 0;
    if (state_ == State::authenticating) {
        pos = process_login(data);
        if (state_ == State::closed || state_ == State::authenticating) {
            return pos;
        }
    }
    if (pass_through_ && pos < data.size()) {
        if (session_ == nullptr) {
            return pos;
        }
        worker_.to_clients().add(*session_, data.substr(pos));
        worker_.to_clients().flush();
        return data.size();
    }
    while (pos < data.size()) {
        const size_t taken = rest_bytes_ > 0 ? stream_rest(data.substr(pos)) : take_message(data.substr(pos));
        if (state_ == State::closed) {
            return pos;
        }
        if (taken == 0) {
            break; // wait for more of the message
        }
        pos += taken;
    }
    if (local_due() && rest_bytes_ == 0) { // no further message of the server may follow
        settle_local_replies();
    }
    worker_.to_clients().flush();
    if (session_ != nullptr) {
        session_->on_replies_drained();
    }
    return pos;
}

// Handles the message at the start of `data`. Returns the bytes consumed, or 0 if more input is needed.
size_t ServerConnection::take_message(std::string_view data) {
    if (data.size() < kHeaderBytes) {
        return 0;
    }
    const MessageHeader header = read_header(data.data());
    if (header.length < 4 || header.length > kMaxMessageLength) {
        protocol_violation("invalid message length");
        return 0;
    }
    const bool whole = data.size() >= header.total();
    if (ahead_ != 0 && header.total() <= kMaxWholeBytes) [[unlikely]] {
        if (!whole || take_reply_ahead(header.type, data.substr(kHeaderBytes, header.body()))) {
            return whole ? header.total() : 0;
        }
    }
    if (local_due()) {
        settle_local_replies();
    }
    if (holding() && guard_->holds_rows()) [[unlikely]] {
        if (const std::optional<size_t> taken = hold_limited_result(header, data)) {
            return *taken;
        }
    }
    const bool ours = next_purpose() != Purpose::client;
    if (!ours && holding()) {
        if (!may_be_held(header.type) || header.total() > ReadGuard::kMaxHeldBytes) {
            release_held();
        } else if (header.type == 'N') { // hold the notice together with the other replies
            if (whole) {
                pass(header.type, data.substr(0, header.total()));
            }
            return whole ? header.total() : 0;
        }
    }
    if (header.type == 'N' && !ours) {
        if (!whole && header.total() <= kMaxKnownWarningBytes && !expected().empty()) {
            return 0;
        }
        if (whole && takes_warning(data.substr(kHeaderBytes, header.body()))) {
            return header.total();
        }
        if (holder != nullptr && holder->holds(header.total())) {
            return whole && holder->hold(data.substr(0, header.total())) ? header.total() : 0;
        }
    }
    // A message that began before the lease is not forwarded, even if it ends during the lease.
    const bool for_client = session_ != nullptr && !ours && !muted();
    if (header.length >= static_cast<uint32_t>(worker_.config().max_packet_size) && for_client) [[unlikely]] {
        std::string why;
        append_error(why, "FATAL", "54000", "a message from the server is larger than max_packet_size");
        close(why);
        return 0;
    }
    if (is_payload(header.type) && !(ours && header.type == 'D' && is_submitted(next_purpose()))) {
        return stream_message(header, data, for_client);
    }
    if (header.type == 'E' && header.total() > kMaxErrorHead) {
        // An error can quote text of any length. Parse only its start, which has the needed fields; stream the rest.
        if (data.size() < kMaxErrorHead) {
            return 0;
        }
        forward_rest_ = on_error(data.substr(kHeaderBytes, kMaxErrorHead - kHeaderBytes), for_client);
        rest_bytes_ = header.total();
        return stream_rest(data);
    }
    if (!whole) {
        if (header.total() > kMaxWholeBytes) {
            protocol_violation("message too long");
        }
        return 0;
    }
    if (doubt_.cause != CommitDoubt::Cause::none && for_client) [[unlikely]] {
        if (withholds_commit(header.type, data.substr(kHeaderBytes, header.body()))) {
            return 0;
        }
    }
    take_whole(header.type, data.substr(0, header.total()), for_client);
    return header.total();
}

size_t ServerConnection::stream_message(MessageHeader header, std::string_view data, bool for_client) {
    if (expected().empty() && !is_notice(header.type)) {
        protocol_violation("data received while no request was pending");
        return 0;
    }
    if (for_client && header.type == 'D' && header.length > session_->max_row_bytes) {
        forward_rest_ = false;
        session_->on_large_row();
        return 0;
    }
    unanswered_ = unanswered_ && (!for_client || is_notice(header.type));
    forward_rest_ = for_client;
    rest_bytes_ = header.total();
    return stream_rest(data);
}

size_t ServerConnection::stream_rest(std::string_view data) {
    const size_t n = std::min<uint64_t>(rest_bytes_, data.size());
    if (forward_rest_ && session_ != nullptr) {
        worker_.to_clients().add(*session_, data.substr(0, n));
    }
    rest_bytes_ -= n;
    return n;
}

void ServerConnection::take_whole(char type, std::string_view message, bool for_client) {
    if (on_message(type, message.substr(kHeaderBytes), for_client) && session_ != nullptr) {
        pass(type, message);
    }
    if (guard_ != nullptr && guard_->active() && for_client && ends_statement(type)) {
        guard_->complete();
    }
    if (type == 'Z' && session_ != nullptr) {
        session_->after_ready();
    }
}

// Returns true if the notice is for pgbalancer, and not for the client.
bool ServerConnection::takes_warning(std::string_view body) {
    const ServerReport report = read_report(body);
    if (report.routine == "SyncRepWaitForLSN" && report.sqlstate == "01000" && node_ != kPlainNode) {
        doubt_commits(CommitDoubt::Cause::warning);
        return true;
    }
    return is_exit_warning(report);
}

// Returns true if the message reports a commit that the standbys may lack. The connection may then be closed. Outside a
// block only ReadyForQuery is sure to follow the commit, and the loss of the server before it counts as unknown too.
bool ServerConnection::withholds_commit(char type, std::string_view body) {
    if (type == 'C' || type == 'E') {
        doubt_.has_failed = type == 'E' || body.starts_with("ROLLBACK");
    }
    const bool reports_commit = type == 'C' ? body.starts_with("COMMIT") || body.starts_with("PREPARE TRANSACTION")
                                            : type == 'Z' && body == "I" && !doubt_.has_failed;
    const CommitWaits::Verdict verdict =
        reports_commit ? pools_.commit_waits().judge(*this, doubt_) : CommitWaits::Verdict::forward;
    if (verdict == CommitWaits::Verdict::unknown_outcome) {
        log_at(LogLevel::warning, "{}: no standby is known to have a commit of server process {}, which was canceled",
               server_name(), server_pid_);
        give_up();
    } else if (verdict == CommitWaits::Verdict::withhold) {
        wait_for(blocked() ? EV_WRITE : short{0});
    } else if (type == 'Z') {
        doubt_.has_failed = false;
        doubt_.cause = expected().size() == 1 ? CommitDoubt::Cause::none : doubt_.cause;
    }
    return verdict != CommitWaits::Verdict::forward;
}

// True for the warning that each server process sends before it exits after a crash or an immediate shutdown, but only
// if the session survives. That warning is not forwarded, because the client's own connection stays open.
// Also tells the health process of the crash, because a quick recovery can fall between two health checks.
bool ServerConnection::is_exit_warning(const ServerReport &report) const {
    const bool has_crashed = report.routine == "quickdie"; // a user can RAISE the SQLSTATE, but not from this routine
    if (has_crashed) {
        worker_.shared().waits().crashed_node = node();
        worker_.shared().waits().crashed_ms = worker_.now_ms();
    }
    return (has_crashed || report.sqlstate == "57P02") && session_ != nullptr && session_->outlives_server();
}

// -- Handlers of whole messages. Each returns true if the message is to be forwarded.

bool ServerConnection::on_message(char type, std::string_view body, bool for_client) {
    switch (type) {
    case 'Z': return on_ready(body);
    case 'E': return on_error(body, for_client);
    case 'S': return on_parameter_status(body);
    case 'A': pass_notification(body, for_client); return false;
    case '1': return accept(complete(Reply::parse, clients())) && for_client;
    case '2':
        if (for_client) {
            session_->on_bound();
        }
        return accept(complete(Reply::bind, clients())) && for_client;
    case '3': return accept(complete(Reply::close, clients())) && for_client;
    case 'D': own_queries_.add_row(body); return false;
    case 't':
    case 'T':
    case 'n': return on_description(type, body) && for_client;
    case 'C':
        if (session_ != nullptr && next_purpose() == Purpose::client) {
            session_->on_command_complete(body);
        }
        return accept(end_statement(body)) && for_client;
    case 's': // PortalSuspended
        if (session_ != nullptr && next_purpose() == Purpose::client) {
            session_->on_portal_suspended();
        }
        [[fallthrough]];
    case 'I': // EmptyQueryResponse
        return accept(end_statement({})) && for_client;
    case 'G':
        if (is_submitted(next_purpose())) {
            protocol_violation("COPY FROM STDIN in one of pgbalancer's own queries");
            return false;
        }
        if (begin_copy_in() && session_ != nullptr) {
            session_->on_server_needs_input();
        }
        if (has_unowed_sync()) {
            mark_stale("a Sync during COPY may still be answered");
        }
        return for_client;
    case 'H':
    case 'c': return for_client;
    default: protocol_violation("unexpected message type"); return false;
    }
}

bool ServerConnection::accept(Violation violation) {
    if (violation != nullptr) {
        protocol_violation(violation);
    }
    return violation == nullptr;
}

ClientStatements *ServerConnection::clients() const {
    return session_ != nullptr ? &session_->client_statements : nullptr;
}

bool ServerConnection::on_description(char type, std::string_view body) {
    const bool compared = next_purpose() == Purpose::compare && type != 't';
    if (!accept(describe(type, body, clients()))) {
        return false;
    }
    if (compared && session_ != nullptr) {
        session_->resume_after_query();
    }
    return true;
}

bool ServerConnection::on_parameter_status(std::string_view body) {
    FieldReader fields(body);
    const std::string_view name = fields.string();
    const std::string_view value = fields.string();
    if (!fields.ok()) {
        protocol_violation("malformed ParameterStatus");
        return false;
    }
    const std::string_view visible_value = client_visible_value(name, value);
    settings_.report(worker_.parameters().with(*reported(), name, visible_value));
    // A listener that moves may be idle, and pgjdbc then accepts no ParameterStatus. report_settings() sends it later.
    return session_ != nullptr && listening_ == Listening::no && visible_value == value &&
           session_->on_parameter_status(name, value);
}

// A listening session also gets notifications that arrive during the answer to one of pgbalancer's own queries.
void ServerConnection::pass_notification(std::string_view body, bool for_client) {
    FieldReader fields(body);
    const uint32_t sender = fields.u32();
    if (!fields.ok()) {
        protocol_violation("malformed NotificationResponse");
        return;
    }
    if (listening_ != Listening::no) {
        pools_.borrowers().on_notification(*this, sender, fields.rest());
    } else if (for_client || (session_ != nullptr && session_->logged_in() && !muted())) {
        session_->on_notification(sender != server_pid_ ? std::optional(sender) : std::nullopt, fields.rest());
    }
}

bool ServerConnection::on_ready(std::string_view body) {
    const Expectation ended = expected().empty() ? Expectation() : expected().front();
    if (!accept(end_batch(body, clients()))) {
        return false;
    }
    if (ended.purpose != Purpose::client) {
        rest_timer_.pending() || ahead_ != 0 ? protocol_violation("ReadyForQuery out of order") : own_queries_.end();
        return false;
    }
    count_batch();
    const bool was_rolled_back = take_rolled_back() && !muted(); // a read that is retried counts on the other node
    if (was_rolled_back) {
        bump(worker_.counters().rollbacks);
    }
    return session_ != nullptr && session_->on_batch_end(ended.reply, was_rolled_back);
}

// Updates the metrics when a client's batch has ended. The next batch may already have been sent.
void ServerConnection::count_batch() {
    PoolCountersShm &counters = pool_.counters();
    bump(counters.queries);
    waited_until_ms_ = cancel_again_ms_ = 0;
    if (batch_began_ms_ != 0) {
        const int64_t now = worker_.turn_ms();
        worker_.node_counters(node_).durations.add(static_cast<uint64_t>(now - batch_began_ms_));
        metrics_.executed.add(static_cast<uint64_t>(now - batch_began_ms_));
        if (now != batch_began_ms_) {
            bump(counters.query_ms, static_cast<uint64_t>(now - batch_began_ms_));
        }
        const int64_t began_ms = block_began_ms_ != 0 ? block_began_ms_ : batch_began_ms_;
        block_began_ms_ = transaction_status() != 'I' ? began_ms : 0;
        if (block_began_ms_ == 0 && now != began_ms) {
            bump(counters.transaction_ms, static_cast<uint64_t>(now - began_ms));
        }
        batch_began_ms_ = expected().empty() ? 0 : now;
    }
}

// -- Errors.

bool ServerConnection::on_error(std::string_view body, bool for_client) {
    const ServerReport report = read_report(body);
    if (report.fatal()) {
        return on_fatal_error(report, body);
    }
    if (expected().empty()) {
        log_at(LogLevel::warning, "{}: server process {} sent an error while no request was pending: {}", server_name(),
               server_pid_, report.message);
        return for_client;
    }
    const Expectation failed = fail_first();
    if (is_submitted(failed.purpose)) {
        note_own_error(report, body);
        if (!ends_with_ready(failed.reply)) {
            (void)skip_to_sync(clients()); // submit() has already sent a Sync
        }
        return false;
    }
    if (session_ != nullptr) {
        session_->on_failure(report, substitute_error() != nullptr);
    }
    return ends_with_ready(failed.reply) ? on_query_failed(report, body) && for_client : on_batch_failed(report, body);
}

// Handles a FATAL or PANIC error, which is the server process's last message.
bool ServerConnection::on_fatal_error(const ServerReport &report, std::string_view body) {
    if (report.severity == "PANIC") {
        RecentError panic{.sqlstate = {}, .node = static_cast<int16_t>(node_)};
        panic.sqlstate.set(report.sqlstate);
        worker_.shared().waits().panic = panic;
        worker_.shared().waits().panic_ms = worker_.now_ms();
    }
    timed_out_ = report.sqlstate == "57P05";
    if (timed_out_) {
        pool_.note_idle_timeout();
    }
    // A terminated idle connection suggests that all sessions of the database were terminated. DROP DATABASE then does
    // not wait for idle clients.
    if (report.sqlstate == "57P01" && session_ == nullptr && !has_owner()) {
        worker_.shared().note_termination(pool_.target().qualified(pool_.database()));
    }
    if (session_ == nullptr) {
        own_queries_.note_error(report, body);
        log_closing(*this, report.message);
        close(); // close now, before a session leases the connection
        return false;
    }
    // The timeout hit while the connection was idle in the pool, so neither the session nor the node is at fault.
    if (timed_out_ && (session_->outlives_server() || !session_->logged_in())) {
        termination_ = Termination::with_server_shutdown; // marks unanswered work as not committed
        lose();
        return false;
    }
    session_->on_failure(report, false);
    NodeCountersShm &counters = worker_.node_counters(node_);
    bump(report.severity == "PANIC" ? counters.panics : counters.fatals);
    // An error after the commit record, as Citus raises in a crash, is followed by this PANIC. If the session went on,
    // the client would take that error for a rollback.
    const bool has_committed = report.routine == "RecordTransactionAbort";
    const bool outlived = report.is_server_going_down() && session_->outlives_server() && !has_committed;
    if (outlived) {
        log_at(LogLevel::info, "{}: server process {} is exiting: {}", server_name(), server_pid_, report.message);
    }
    if (outlived && report.sqlstate == "57P01") {
        termination_ = Termination::with_server_shutdown; // unless the shutdown check finds the server running
        fatal_error_ = body;
        return false;
    }
    const bool refused = refuse_read(report);
    if (refused || !outlived) { // otherwise the session handles the end as a lost connection
        end_ = End::fatal_reported;
    }
    if (refused || outlived) {
        return false;
    }
    worker_.counters().count_error(report.sqlstate);
    return true;
}

// Handles an error in a Query, FunctionCall or Sync. ReadyForQuery follows, and the server skips nothing.
bool ServerConnection::on_query_failed(const ServerReport &report, std::string_view body) {
    return !refuse_read(report) && session_ != nullptr &&
           !send_with_hint(session_->on_error(report, report.sqlstate), body);
}

// Handles an error in the extended protocol. The server skips the following messages up to Sync.
bool ServerConnection::on_batch_failed(const ServerReport &report, std::string_view body) {
    for (size_t i = 0; i < expected().size() && expected().at(i).reply != Reply::sync; i++) {
        if (is_submitted(expected().at(i).purpose)) {
            give_up(); // the server skips that request too, so it could not end otherwise
            return false;
        }
    }
    const bool forward_unchanged = report_batch_error(report, body);
    // A session that waits for a comparison of result types has sent nothing after it, so that entry is the last.
    const bool comparing = expected().back().purpose == Purpose::compare;
    if (skip_to_sync(clients()) && (session_ == nullptr || session_->may_send_sync())) {
        send_sync();
    }
    if (skipping() && session_ != nullptr) {
        session_->on_server_needs_input();
    }
    if (comparing && session_ != nullptr) {
        session_->resume_after_query();
    }
    return forward_unchanged;
}

// Reports a batch's error to the client, even if pgbalancer sent the failed message (BEGIN, a lazy Parse). Returns true
// if the caller must forward the server's error unchanged.
bool ServerConnection::report_batch_error(const ServerReport &report, std::string_view body) {
    const std::string *instead = substitute_error();
    const ServerReport shown =
        instead == nullptr ? report : read_report(std::string_view(*instead).substr(kHeaderBytes));
    if (refuse_read(shown, instead != nullptr) || session_ == nullptr) {
        return false;
    }
    if (instead != nullptr) {
        worker_.to_clients().add_copy(*session_, *instead);
    }
    const std::string_view hint = session_->on_error(report, shown.sqlstate);
    return instead == nullptr && !send_with_client_name(body) && !send_with_hint(hint, body);
}

// Sends the error with the session's hint added, and returns true if it did. Such hints explain errors that a direct
// connection would not get.
bool ServerConnection::send_with_hint(std::string_view hint, std::string_view body) {
    if (hint.empty() || !body.ends_with('\0')) {
        return false;
    }
    body.remove_suffix(1);
    std::string hinted;
    MessageWriter(hinted).begin('E').bytes(body).u8('H').string(hint).u8(0).end();
    worker_.to_clients().add_copy(*session_, hinted);
    return true;
}

// If the error contains pgbalancer's name of a statement, sends it with the client's name instead and returns true.
bool ServerConnection::send_with_client_name(std::string_view body) {
    const size_t at = body.find(kServerStatementPrefix);
    if (at == std::string_view::npos || body.size() + kHeaderBytes >= kMaxErrorHead) {
        return false;
    }
    const size_t end = body.find_first_not_of("0123456789abcdef", at + kServerStatementPrefix.size());
    const std::string_view name = failed_name();
    if (name.empty() || end == std::string_view::npos) {
        return false;
    }
    std::string renamed;
    MessageWriter(renamed).begin('E').bytes(body.substr(0, at)).bytes(name).bytes(body.substr(end)).end();
    worker_.to_clients().add_copy(*session_, renamed);
    return true;
}

// -- Replies that pgbalancer gives itself.

void ServerConnection::settle_local_replies() {
    for (size_t closed = take_local(clients()); closed > 0 && session_ != nullptr; closed--) {
        pass('3', {kCloseComplete, sizeof kCloseComplete});
    }
}

void ServerConnection::deliver_local_replies() {
    settle_local_replies();
    worker_.to_clients().flush();
}

void ServerConnection::send_sync() { send_copy({kSync, sizeof kSync}); }

void ServerConnection::send_flush() { send_copy({kFlush, sizeof kFlush}); }

// -- Reads on a standby. The replies are held back while the read can still be retried on the primary (ReadGuard),
// and the client does not learn that the server is a standby.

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
    if (holder != nullptr && type != 'S' && holder->hold(message)) [[unlikely]] {
        return;
    }
    worker_.to_clients().add(*session_, message);
}

// Holds back a part of a result that has a row limit. Returns like take_message(), or nullopt for the usual handling.
std::optional<size_t> ServerConnection::hold_limited_result(MessageHeader header, std::string_view data) {
    if (session_ == nullptr || (next_purpose() != Purpose::client && !guard_->is_beyond_limit())) {
        return {};
    }
    const size_t largest =
        header.type == 'D' ? std::min<size_t>(kMaxWholeBytes, session_->max_row_bytes) : ReadGuard::kMaxHeldBytes;
    if (header.total() > largest || header.length >= static_cast<uint32_t>(worker_.config().max_packet_size)) {
        guard_->refuse(Refusal::row_limit);
        return {};
    }
    const bool ends = header.type == 's' || (header.type == 'C' && guard_->is_beyond_limit());
    if (!ends && !is_payload(header.type)) {
        return {};
    }
    if (data.size() < header.total() || (ends && !accept(end_statement({})))) {
        return 0;
    }
    guard_->hold_limited(data.substr(0, header.total()));
    if (header.type == 'C' && holding()) {
        release_held();
        guard_->complete();
    }
    return header.total();
}

void ServerConnection::release_held() {
    if (session_ != nullptr && !guard_->held().empty()) {
        worker_.to_clients().add_copy(*session_, guard_->held());
    }
    guard_->release();
}

// Returns true if the standby's error is withheld, because the read will be retried on the primary. Otherwise releases
// the held replies ahead of the error. `ours` means that pgbalancer raised the error, which concerns only this client.
bool ServerConnection::refuse_read(const ServerReport &report, bool ours) {
    if (holder != nullptr) {
        return holder->withholds(report); // a schema change is repeated after its attempt has timed out
    }
    if (!holding()) {
        return muted();
    }
    // The client may never ask for the row that has failed beyond its limit.
    const Refusal refusal = report.fatal()              ? Refusal::temporary
                            : guard_->is_beyond_limit() ? Refusal::row_limit
                                                        : refusal_of(report.sqlstate, report.routine);
    // A client that has set lock_timeout must not wait for a primary to return. The primary's own error would recur.
    if (refusal == Refusal::none || (report.sqlstate == "55P03" && !worker_.topology().has_primary()) ||
        (refusal != Refusal::row_limit && !report.fatal() && pools_.is_on_primary(*this))) {
        release_held();
        return false;
    }
    // The error's message may quote a value, so it stays out of the log.
    log_at(LogLevel::debug, "{}: retrying a read on the primary after error {}", server_name(), report.sqlstate);
    // "cached plan must not change result type" has 0A000 too, but concerns only this client's statement.
    guard_->refuse(ours || report.routine == "RevalidateCachedQuery" ? Refusal::temporary : refusal);
    return true;
}

// Returns the parameter value to show to clients. A standby's in_hot_standby is shown as off, because it describes only
// the server connection and not the session. A standby session, and any in a standby cluster, gets the true value.
std::string_view ServerConnection::client_visible_value(std::string_view name, std::string_view value) const {
    const bool is_hidden = name == "in_hot_standby" && !pools_.is_on_primary(*this) && pool_.routes_reads() &&
                           !worker_.topology().has_standby_leader();
    return is_hidden ? std::string_view("off") : value;
}

} // namespace pgbalancer
