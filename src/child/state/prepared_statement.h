// prepared_statement.h: protocol-level prepared statements that do not depend on one server connection.
//
// A client chooses its own statement names. On servers, the statements have names that pgbalancer chooses, and are
// prepared lazily on the connection that needs them. Sessions share statements that have the same text, parameter types
// and parsing settings, such as search_path (PostgreSQL resolves names when it parses). PreparedStatementTable (per
// worker) interns the statements. ClientStatements (per session) maps the client's names. ServerStatements (per server
// connection) lists what is prepared there, least recently used first. Single-threaded.
#pragma once

#include "sql/statement_cache.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

namespace pgbalancer {

class PreparedStatementTable;

class PreparedStatement {
  public:
    const std::string &text() const { return text_; }
    // The tail of the Parse message: count and object ids of the parameter types, as on the wire.
    const std::string &types() const { return types_; }
    // The Context::settings and Context::rules with which the statement was parsed.
    const std::string &settings() const { return settings_; }
    const LexRules &rules() const { return rules_; }
    const std::string &server_name() const { return server_name_; }
    const StatementRef &statement() const { return statement_; }
    uint64_t id() const { return id_; }
    // Increases when a client parses the statement again and the catalog may have changed since the last Parse. A
    // connection with an older version would answer according to the old catalog.
    uint32_t version() const { return version_; }

  private:
    friend class PreparedStatementTable;
    friend class PreparedStatementRef;
    std::string text_;
    std::string types_;
    std::string settings_;
    LexRules rules_;
    std::string server_name_;
    StatementRef statement_;
    uint64_t id_ = 0;
    uint64_t hash_ = 0;
    uint64_t catalog_generation_ = 0;
    int64_t versioned_ms_ = 0;
    PreparedStatementTable *table_ = nullptr;
    uint32_t references_ = 0;
    uint32_t version_ = 1;
};

class PreparedStatementRef {
  public:
    PreparedStatementRef() = default;
    explicit PreparedStatementRef(PreparedStatement *statement) : statement_(statement) { retain(); }
    PreparedStatementRef(const PreparedStatementRef &other) : statement_(other.statement_) { retain(); }
    PreparedStatementRef(PreparedStatementRef &&other) noexcept
        : statement_(std::exchange(other.statement_, nullptr)) {}
    PreparedStatementRef &operator=(PreparedStatementRef other) noexcept {
        std::swap(statement_, other.statement_);
        return *this;
    }
    ~PreparedStatementRef() { release(); }

    const PreparedStatement &operator*() const { return *statement_; }
    const PreparedStatement *operator->() const { return statement_; }
    explicit operator bool() const { return statement_ != nullptr; }
    bool operator==(const PreparedStatementRef &other) const { return statement_ == other.statement_; }

  private:
    friend class PreparedStatementTable;
    void retain() {
        if (statement_ != nullptr) {
            statement_->references_++;
        }
    }
    void release() {
        if (statement_ != nullptr && --statement_->references_ == 0) {
            forget();
        }
    }
    void forget();
    PreparedStatement *statement_ = nullptr;
};

class PreparedStatementTable {
  public:
    PreparedStatementTable() = default;
    PreparedStatementTable(const PreparedStatementTable &) = delete;
    PreparedStatementTable &operator=(const PreparedStatementTable &) = delete;
    ~PreparedStatementTable();

    // What a Parse depends on besides its text.
    struct Context {
        std::string_view settings; // the session's parsing settings (ParameterSet::meaning)
        LexRules rules;
        uint64_t catalog_generation; // grows with DDL seen by any worker
        int64_t now_ms;
        PreparedStatementRef likely{}; // compared first, because clients repeat statements; may be null
    };
    PreparedStatementRef intern(std::string_view text, std::string_view types, const Context &context,
                                StatementCache &cache);
    size_t size() const { return statements_.size(); }

  private:
    friend class PreparedStatementRef;
    static bool is_same(const PreparedStatement &known, std::string_view text, std::string_view types,
                        const Context &context);
    static void renew_version(PreparedStatement &statement, const Context &context);
    void forget(PreparedStatement *statement);
    // DDL that bypasses pgbalancer does not raise catalog_generation, so versions also increase after this time.
    static constexpr int64_t kVersionMs = 1000;
    static constexpr size_t kRecent = 256;

    std::unordered_multimap<uint64_t, PreparedStatement *> statements_;
    std::vector<PreparedStatementRef> recent_; // keeps unnamed statements alive between two uses
    size_t next_recent_ = 0;
    uint64_t last_id_ = 0;
};

// The prefix of pgbalancer's statement names. A client's own name with this prefix is never looked up on a server.
constexpr std::string_view kServerStatementPrefix = "_pgb_";
// A name under which no statement stays prepared. Binding it makes the server fail at the right place in the batch.
constexpr std::string_view kNoStatement = "_pgb_none";

// A client's reference to a prepared statement. Every session holds one for its unnamed statement.
struct ClientStatement {
    PreparedStatementRef statement;
    uint64_t shape = 0; // ShapeHash of the description that the client has seen; 0 if it has seen none
    uint32_t version = 0;
    bool materialised = false; // exists on the leased server connection under the client's own name

    ClientStatement() = default;
    // Refers to a statement that the client has just parsed.
    explicit ClientStatement(PreparedStatementRef parsed)
        : statement(std::move(parsed)), version(statement->version()) {}
};

struct NamedStatement : ClientStatement {
    std::string name;
    // A Close was sent. The statement is gone unless the server skips that Close.
    bool closed = false;
    // Until the Parse or Close is answered: the numbers of its Note and of its batch. A later batch that uses this name
    // depends on the answer.
    uint32_t undecided = 0;
    uint32_t batch = 0;

    NamedStatement() = default;
    NamedStatement(std::string_view its_name, ClientStatement its) : ClientStatement(std::move(its)), name(its_name) {}
    NamedStatement(std::string_view its_name, PreparedStatementRef parsed)
        : ClientStatement(std::move(parsed)), name(its_name) {}
};

class ServerStatements {
  public:
    explicit ServerStatements(size_t limit) : limit_(limit) {}
    ServerStatements(const ServerStatements &) = delete;
    ServerStatements &operator=(const ServerStatements &) = delete;

    struct Prepared {
        PreparedStatementRef statement;
        uint32_t version = 0;
        uint32_t undecided = 0; // until the Parse is answered: the number of its Note (`batch` is its batch)
        uint32_t batch = 0;
        uint64_t shape = 0; // ShapeHash if the statement was described on this connection, else 0
        // See reserve().
        uint64_t reserved_for = 0;
        uint32_t reserved_version = 0;

        uint32_t version_for(uint64_t meaning) const {
            return meaning != 0 && meaning == reserved_for ? reserved_version : version;
        }
    };
    // Returns the entry, valid until the next change, and marks it most recently used. Null if it is not prepared here.
    const Prepared *touch(const PreparedStatement &statement);
    void add(PreparedStatementRef statement, uint32_t version, uint32_t undecided = 0, uint32_t batch = 0);
    void decide(const PreparedStatement &statement, uint32_t note);
    void set_shape(const PreparedStatement &statement, uint64_t shape);
    // The statement is used with other settings than it was prepared with (StatementsHere::other_meaning()). The
    // server may parse it again at any use, which gives its literals another meaning. So from now on it has version 0
    // for all sessions with other settings, and they prepare it again.
    void reserve(const PreparedStatement &statement, uint64_t meaning);
    void remove(const PreparedStatement &statement);
    // Removes and returns the least recently used statement, to be closed before another is added. The result is empty
    // while there is room.
    Prepared evict();
    // Removes and returns any statement. The result is empty if none is left.
    Prepared take_any();
    void clear();
    size_t size() const { return nodes_.size(); }

  private:
    struct Node {
        Prepared prepared;
        Node *newer = nullptr;
        Node *older = nullptr;
    };
    void unlink(Node &node);
    void push_newest(Node &node);

    size_t limit_;
    std::unordered_map<uint64_t, Node> nodes_;
    Node *newest_ = nullptr;
    Node *oldest_ = nullptr;
};

// Hashes the parts of a ParameterDescription and a RowDescription that PostgreSQL compares before it reports "cached
// plan must not change result type": parameter types, and column names, types and modifiers. Add both message bodies in
// that order; add nothing for NoData. The value is never 0.
class ShapeHash {
  public:
    bool add_parameters(std::string_view body); // returns false if the message is malformed
    bool add_columns(std::string_view body);
    uint64_t value() const { return hash_ | 1; }

  private:
    void mix(uint64_t v);
    uint64_t hash_ = 0x9e3779b97f4a7c15;
};

} // namespace pgbalancer
