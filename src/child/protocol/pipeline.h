// pipeline.h: bookkeeping for clients that send several messages without waiting: the replies that a server connection
// still owes, a look ahead at a batch, and the effect of a batch that was refused. Pure.
#pragma once

#include "child/protocol/wire.h"
#include "sql/classification.h"

#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// ---- The replies that a server connection still owes, in order ----

// One entry per message sent that will be answered, plus entries for replies that pgbalancer gives itself at that place
// in the order. After an error in the extended protocol the server skips everything up to the next Sync (manual:
// Extended Query, "the backend … reads and discards messages until a Sync is reached"), and so does the queue.
enum class Reply : uint8_t {
    query,              // Query: … ReadyForQuery
    function_call,      // FunctionCall: … ReadyForQuery
    sync,               // Sync: ReadyForQuery
    parse,              // ParseComplete
    bind,               // BindComplete
    describe_statement, // ParameterDescription, then RowDescription or NoData
    describe_portal,    // RowDescription or NoData
    execute,            // rows, then CommandComplete, EmptyQueryResponse or PortalSuspended
    close,              // CloseComplete
    close_locally,      // CloseComplete, given by pgbalancer
    copy_end,           // marks the position of CopyDone or CopyFail, which have no reply of their own
};
inline bool ends_with_ready(Reply reply) {
    return reply == Reply::query || reply == Reply::sync || reply == Reply::function_call;
}

// Why a message was sent. Only replies with the purpose `client` are forwarded to the client. The exception is an error
// inside the client's batch, such as that of a deferred BEGIN.
enum class Purpose : uint8_t {
    client,
    begin,          // the deferred BEGIN
    prepare,        // preparing a client's statement on first use
    compare,        // like `prepare`, and comparing the result type with the one the client knows
    literals,       // giving such a Parse the settings of the client's own Parse, and undoing that
    evict,          // closing a statement to make room
    rest_of_result, // fetching the rows beyond the client's row limit
    // -- For ServerConnection::submit(). A request needs its own value only if other code asks whether it is running.
    own,
    settings,        // applying the session's settings
    fail,            // starting a transaction and making it fail on purpose
    probe,           // looking for session state, or awaiting the catalog for that
    discard,         // DISCARD ALL after the session has ended
    server_id,       // asking which server a new connection has reached
    sequence_values, // reading or restoring what currval() and lastval() would answer
    server_check,    // server_check_query
};

inline bool is_submitted(Purpose purpose) { return purpose >= Purpose::own; }

struct Expectation {
    Reply reply;
    Purpose purpose;
    uint32_t note; // key of a Note on the connection, or 0 if there is none
};

// A queue in a ring buffer. It grows to the largest pipeline seen and never shrinks.
template <typename T> class Ring {
  public:
    bool empty() const { return count_ == 0; }
    size_t size() const { return count_; }
    T &front() { return ring_[head_]; }
    const T &front() const { return ring_[head_]; }
    const T &back() const { return at(count_ - 1); }
    const T &at(size_t i) const { return ring_[(head_ + i) & (capacity_ - 1)]; }
    T &at(size_t i) { return ring_[(head_ + i) & (capacity_ - 1)]; }
    void push(T e) {
        if (count_ == capacity_) {
            grow();
        }
        ring_[(head_ + count_) & (capacity_ - 1)] = std::move(e);
        count_++;
    }
    // Removes the first element without destroying it. The element stays in memory until its place is reused.
    void pop() {
        head_ = (head_ + 1) & (capacity_ - 1);
        count_--;
    }
    void push_front(T e) {
        if (count_ == capacity_) {
            grow();
        }
        head_ = (head_ - 1) & (capacity_ - 1);
        ring_[head_] = std::move(e);
        count_++;
    }
    // Removes entry i (rare).
    void erase(size_t i) {
        for (; i + 1 < count_; i++) {
            at(i) = std::move(at(i + 1));
        }
        count_--;
    }
    void clear() {
        head_ = 0;
        count_ = 0;
    }

  private:
    void grow() {
        const size_t larger = capacity_ == 0 ? 16 : capacity_ * 2;
        auto ring = std::make_unique<T[]>(larger);
        for (size_t i = 0; i < count_; i++) {
            ring[i] = std::move(at(i));
        }
        ring_ = std::move(ring);
        capacity_ = larger;
        head_ = 0;
    }
    std::unique_ptr<T[]> ring_;
    size_t capacity_ = 0; // a power of two, or 0
    size_t head_ = 0;
    size_t count_ = 0;
};

class ExpectationQueue : public Ring<Expectation> {
  public:
    bool owes(Purpose purpose) const {
        for (size_t i = 0; i < size(); i++) {
            if (at(i).purpose == purpose) {
                return true;
            }
        }
        return false;
    }
    bool owes_ready() const {
        for (size_t i = 0; i < size(); i++) {
            if (pgbalancer::ends_with_ready(at(i).reply)) {
                return true;
            }
        }
        return false;
    }
    // True if a ReadyForQuery is owed, and no later message can run a statement.
    bool has_only_complete_work() const {
        for (size_t i = size(); i-- > 0;) {
            const Reply reply = at(i).reply;
            if (reply != Reply::copy_end && reply != Reply::close && reply != Reply::close_locally) {
                return pgbalancer::ends_with_ready(reply);
            }
        }
        return false;
    }
    // True if the last reply ends with ReadyForQuery. The queue must not be empty.
    bool ends_with_ready() const {
        size_t last = size() - 1;
        while (last > 0 && at(last).reply == Reply::copy_end) {
            last--;
        }
        return pgbalancer::ends_with_ready(at(last).reply);
    }
};

// ---- Extended-protocol batches ----

// Looks ahead at the messages of a batch, before any of them is handled. It reads a view of the client's input that
// starts at a message boundary, and consumes nothing. A batch ends with Sync. At most kMaxBytes are examined, because a
// read that may be retried on the primary must be kept whole.
class BatchReader {
  public:
    static constexpr size_t kMaxBytes = 65536;

    enum class Step : uint8_t {
        message,    // type() and body() describe the next message
        incomplete, // the next message has not fully arrived
        invalid,    // the batch exceeds kMaxBytes, or the message is not valid from a client
    };

    explicit BatchReader(std::string_view data) : data_(data) {}

    Step next();
    char type() const { return type_; }
    std::string_view body() const { return body_; }
    // The number of bytes from the start of the batch to the end of the current message.
    size_t bytes() const { return pos_; }

  private:
    std::string_view data_;
    std::string_view body_;
    size_t pos_ = 0;
    char type_ = 0;
};

inline BatchReader::Step BatchReader::next() {
    const std::string_view rest = data_.substr(pos_);
    if (rest.size() < kHeaderBytes) {
        return pos_ + kHeaderBytes > kMaxBytes ? Step::invalid : Step::incomplete;
    }
    const MessageHeader header = read_header(rest.data());
    if (check_frontend_header(header) != FrontendCheck::ok || header.total() > kMaxBytes - pos_) {
        return Step::invalid;
    }
    if (rest.size() < header.total()) {
        return Step::incomplete;
    }
    type_ = header.type;
    body_ = rest.substr(kHeaderBytes, header.body());
    pos_ += header.total();
    return Step::message;
}

// Works out whether a batch that pgbalancer refused to send would have left a transaction open. If so, the client's
// later messages were meant for that transaction, so the session treats it as a failed transaction.
class RefusedBatch {
  public:
    enum class Effect : uint8_t { nothing, opens, ends };
    static Effect effect_of(const Classification &what) {
        return what.opens_transaction ? Effect::opens : what.ends_transaction ? Effect::ends : Effect::nothing;
    }

    void parse(std::string_view name, Effect what) { set(parsed_, name, what); }
    void bind(std::string_view portal, Effect what) { set(bound_, portal, what); }
    void execute(std::string_view portal) {
        if (const Effect *what = find(bound_, portal); what != nullptr && *what != Effect::nothing) {
            open_ = *what == Effect::opens;
        }
    }
    // Returns the effect recorded by parse(). Returns null if the statement is from an earlier batch, or if it is a
    // named statement that neither opens nor ends a transaction.
    const Effect *parsed(std::string_view name) const { return find(parsed_, name); }
    bool leaves_open() const { return open_; }

  private:
    using Named = std::vector<std::pair<std::string, Effect>>;

    // A linear search is enough, because a batch nearly always uses only one or two names.
    static const Effect *find(const Named &all, std::string_view name) {
        for (const auto &[known, what] : all) {
            if (known == name) {
                return &what;
            }
        }
        return nullptr;
    }
    static void set(Named &all, std::string_view name, Effect what) {
        for (auto &[known, before] : all) {
            if (known == name) {
                before = what;
                return;
            }
        }
        if (what != Effect::nothing || name.empty()) { // a new unnamed statement replaces the previous one
            all.emplace_back(name, what);
        }
    }

    Named parsed_;
    Named bound_;
    bool open_ = false;
};

} // namespace pgbalancer
