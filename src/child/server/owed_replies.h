// owed_replies.h: the replies that a server still owes on one connection, and the state that they will change.
//
// A change to the client's or the server's prepared statements is assumed when its message is sent. The change is
// confirmed by the reply, or undone if the server fails or skips the message. The transaction status is the one that
// the server reported last. Base class of ServerConnection, which sends and receives the messages. Pure: no I/O.
#pragma once

#include "child/protocol/pipeline.h"
#include "child/state/prepared_statement.h"

#include <cstddef>
#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>

namespace pgbalancer {

class OwedReplies {
  public:
    OwedReplies(const OwedReplies &) = delete;
    OwedReplies &operator=(const OwedReplies &) = delete;

    // -- Called when messages are sent.
    void expect(Reply reply, Purpose purpose = Purpose::client, uint32_t note = 0) {
        expected_.push({reply, purpose, note});
        open_batch_ = !ends_with_ready(reply);
        if (!open_batch_ || ((reply == Reply::bind || reply == Reply::execute) && purpose != Purpose::literals)) {
            has_portal_ = open_batch_;
        }
        asked_to_flush_ = false;
        batch_ += open_batch_ ? 0 : 1;
    }
    // Queues a reply that pgbalancer itself gives, at this position among the server's replies.
    void expect_locally(Reply reply, uint32_t note) { expected_.push({reply, Purpose::client, note}); }
    void copy_in_ended();
    void note_flush() { asked_to_flush_ = true; }
    void stop_skipping() { skipping_ = false; }
    // The number of the batch that the next message belongs to.
    uint32_t batch() const { return batch_; }
    uint32_t add_note(ReplyNote note);
    // Records the client's statement name for a Bind. Returns the note to pass to expect() for that Bind.
    uint32_t add_bound(std::string_view name) {
        bound_.push(name);
        return kBoundNote;
    }

    // -- Pending replies.
    const ExpectationQueue &expected() const { return expected_; }
    bool queue_full() const { return expected_.size() >= kMaxExpected; }
    // True if no reply is pending and no batch is waiting for its Sync.
    bool quiet() const { return expected_.empty() && !skipping_ && !open_batch_; }
    // True if extended-protocol messages were sent since the last Sync.
    bool open_batch() const { return open_batch_; }
    // True if a Bind or an Execute is among these messages.
    bool has_portal() const { return has_portal_; }
    // True if Flush was sent after the last message that expects a reply.
    bool asked_to_flush() const { return asked_to_flush_; }
    // True if replies are pending and will end with ReadyForQuery without more input from the client.
    bool ends_by_itself() const { return !copying_in_ && !expected_.empty() && expected_.ends_with_ready(); }
    // True while the server ignores all messages up to the next Sync.
    bool skipping() const { return skipping_; }
    // True while the server accepts CopyData.
    bool copying_in() const { return copying_in_; }

    // -- What the server has reported.
    char transaction_status() const { return transaction_status_; } // as of the last ReadyForQuery
    // Whether a command tag since the last ReadyForQuery told the client that a transaction has ended or was rolled
    // back to a savepoint. `last` means that it was the latest tag, and `before` that other statements followed.
    // A later BEGIN or START TRANSACTION sets it back to `no`.
    enum class ReportedEnd : uint8_t { no, last, before };
    ReportedEnd reported_end() const { return reported_end_; }
    // The number of statements of the current Query that have completed.
    uint32_t completed() const { return completed_; }

    // -- The server's prepared statements, as they will be once all sent messages have run.
    ServerStatements &statements() { return statements_; }
    void forget_statements() { statements_.clear(); }
    // The server's unnamed statement, which may belong to another session.
    const Unnamed &unnamed() const { return unnamed_; }
    // True if an earlier batch changes the unnamed statement and has not been answered yet.
    bool unnamed_undecided() const { return unnamed_changes_.is_undecided_in(batch_); }
    // Sets the unnamed statement without a way to undo it. Only for messages that the server cannot skip.
    void set_unnamed(Unnamed now) { unnamed_ = std::move(now); }
    // Records that the next message changes the unnamed statement, and returns the note to pass to expect() for it.
    // `before` is the client's unnamed statement up to that message.
    uint32_t change_unnamed(const ClientStatement &before, Unnamed now) {
        unnamed_changes_.add(before, std::exchange(unnamed_, std::move(now)), batch_);
        return kUnnamedNote;
    }
    // True if neither the client nor the server has an unnamed statement, however the pending messages end.
    bool surely_no_unnamed(const ClientStatement &clients) const {
        return !clients.statement && !clients.has_client_name && !unnamed_.exists && unnamed_changes_.empty();
    }

  protected:
    explicit OwedReplies(size_t max_statements) : statements_(max_statements) {}
    ~OwedReplies() = default;

    // -- Called when replies arrive. `client` points to the leasing session's statements; null if there is no session.

    // Returns the purpose of the next reply, or Purpose::client if no reply is pending.
    Purpose next_purpose() const { return expected_.empty() ? Purpose::client : expected_.front().purpose; }

    // Describes a protocol violation. Null means that the reply was expected and has been recorded.
    using Violation = const char *;
    // Handles ParseComplete, BindComplete and CloseComplete.
    [[nodiscard]] Violation complete(Reply reply, ClientStatements *client) {
        if (expected_.empty() || expected_.front().reply != reply) {
            return "reply out of order";
        }
        confirm_first(client);
        return nullptr;
    }
    // Handles ParameterDescription, RowDescription and NoData.
    [[nodiscard]] Violation describe(char type, std::string_view body, ClientStatements *client);
    // Handles CommandComplete, and EmptyQueryResponse and PortalSuspended, for which `tag` is empty.
    [[nodiscard]] Violation end_statement(std::string_view tag);
    // Handles ReadyForQuery.
    [[nodiscard]] Violation end_batch(std::string_view body, ClientStatements *client);

    // True if the next pending reply is one that pgbalancer gives itself.
    bool local_due() const { return !expected_.empty() && is_local(expected_.front().reply); }
    // Removes pgbalancer's own replies from the front of the queue. Returns how many CloseComplete messages to send.
    size_t take_local(ClientStatements *client);
    // Handles CopyInResponse. Returns false if the client has already sent all of the COPY data.
    bool begin_copy_in();
    // Whether begin_copy_in() has removed a Sync. The server still answers it if the COPY fails before reading it.
    bool has_unowed_sync() const { return has_unowed_sync_; }
    // Returns true if the client's batch that has just ended finished a transaction with a rollback.
    bool take_rolled_back();

    // Handles ErrorResponse: returns the first queue item, which has failed. The queue must not be empty.
    Expectation fail_first();
    // Returns the whole ErrorResponse that replaces the server's error for the failed item, or null if there is none.
    const std::string *substitute_error() const;
    // Returns the client's name for the statement of the failed item, or an empty string.
    std::string_view failed_name() const;
    // After an extended-protocol error, drops the items that the server skips up to the next Sync. Returns true if
    // pgbalancer must send that Sync itself.
    bool skip_to_sync(ClientStatements *client);

    // Undoes the assumptions of all pending items, because their replies will never arrive.
    void undo_all(ClientStatements *client);
    void forget_owed() { expected_.clear(); }
    // Clears the state of the finished lease, so that it does not affect the next session.
    void reset_lease_state();

  private:
    static constexpr size_t kMaxExpected = 4096;

    static bool is_local(Reply reply) { return reply == Reply::close_locally || reply == Reply::copy_end; }
    // Removes the first item, which got its expected reply, and confirms what it assumed.
    void confirm_first(ClientStatements *client) {
        const uint32_t note = expected_.front().note;
        expected_.pop();
        if (note != 0) {
            confirm(note, client);
        }
    }
    void confirm(uint32_t note, ClientStatements *client);
    void note_shape(const Expectation &described, uint64_t shape, ClientStatements *client);
    void undo_first(size_t count, bool query_too, ClientStatements *client);
    void undo(const Expectation &skipped, ClientStatements *client);

    ExpectationQueue expected_;
    std::unordered_map<uint32_t, ReplyNote> notes_;
    ServerStatements statements_;
    Unnamed unnamed_;
    UnnamedChanges unnamed_changes_;
    BoundNames bound_;
    std::optional<ShapeHash> shape_; // set from ParameterDescription until RowDescription or NoData
    std::string described_types_;    // the body of that ParameterDescription
    uint32_t last_note_ = 0;
    uint32_t batch_ = 0;
    uint32_t completed_ = 0;
    char transaction_status_ = 'I';
    ReportedEnd reported_end_ = ReportedEnd::no;
    bool asked_to_flush_ = false;
    bool open_batch_ = false;
    bool has_portal_ = false;
    bool skipping_ = false;
    bool copying_in_ = false;
    bool has_unowed_sync_ = false;
    bool rolled_back_ = false; // the client's transaction has failed, or the client has sent ROLLBACK
};

} // namespace pgbalancer
