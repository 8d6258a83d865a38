// statements_under_way.h: what is needed to undo messages about prepared statements, as long as the server may still
// fail or skip these messages.
//
// An expected reply (expectation.h) refers to a Note by number. Or it has the number kUnnamedNote or kBoundNote, and
// then an entry in UnnamedChanges or BoundNames. These two queues run parallel to the queue of expected replies.
#pragma once

#include "child/protocol/expectation.h"
#include "child/state/prepared_statement.h"

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

// Rarely needed details of an expected reply.
struct Note {
    std::string name;               // the client's statement name
    PreparedStatementRef statement; // the statement parsed, described or closed
    uint64_t shape = 0;
    uint32_t version = 0;
    bool unnamed = false;     // the statement is the unnamed one
    bool materialise = false; // the statement was being prepared under the client's own name
    std::string substitute;   // unless empty, the ErrorResponse that the client gets instead of the server's
};
// Used instead of a Note for frequent messages: the message has an entry in UnnamedChanges, or in BoundNames.
constexpr uint32_t kUnnamedNote = UINT32_MAX;
constexpr uint32_t kBoundNote = kUnnamedNote - 1;

// The unnamed statement of a client or of a server connection.
struct Unnamed {
    bool exists = false;
    PreparedStatementRef statement; // null if the statement's text is not known
    uint32_t version = 0;
    uint64_t shape = 0;
};

// The client's and the server's unnamed statement as they were before each unanswered Parse, Close or Query.
class UnnamedChanges {
  public:
    bool empty() const { return changes_.empty(); }
    // Whether the last change is unanswered and belongs to an earlier batch, so that the server may still skip it.
    bool in_doubt(uint32_t batch) const { return !changes_.empty() && changes_.back().batch != batch; }
    void add(const ClientStatement &clients, Unnamed servers, uint32_t batch) {
        changes_.push({{clients.statement || clients.materialised, clients.statement, clients.version, clients.shape},
                       std::move(servers),
                       batch});
    }
    // Drops the oldest change, which the server has carried out.
    void confirm() {
        changes_.front() = {};
        changes_.pop();
    }
    // take_back() undoes the oldest `count` changes, which failed or were skipped. The earlier state goes to the next
    // change, or else to `clients` and `servers`. Lost says which side has lost its statement all the same.
    struct Lost {
        bool clients;
        bool servers;
    };
    void take_back(size_t count, Lost lost, ClientStatement &clients, Unnamed &servers);
    // Records the description that the client has seen for `statement`. All earlier changes are already confirmed.
    void set_shape(const PreparedStatementRef &statement, uint64_t shape);

  private:
    struct Change {
        Unnamed clients;
        Unnamed servers;
        uint32_t batch = 0;
    };
    Ring<Change> changes_;
};

// A queue of the client's names for the statements that are being bound under pgbalancer's names.
class BoundNames {
  public:
    void push(std::string_view name) { names_.append(name).push_back('\0'); }
    std::string_view front() const { return names_.c_str() + first_; }
    void pop();

  private:
    static constexpr size_t kKeptBytes = 4096;
    std::string names_; // each name is followed by a NUL
    size_t first_ = 0;
};

} // namespace pgbalancer
