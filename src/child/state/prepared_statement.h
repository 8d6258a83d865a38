// prepared_statement.h: protocol-level prepared statements that do not depend on one server connection.
//
// A client chooses its own statement names. On servers, the statements have names that pgbalancer chooses, and are
// prepared lazily on the connection that needs them. Sessions share statements that have the same text, parameter types
// and parsing settings, such as search_path (PostgreSQL resolves names when it parses). PreparedStatementTable (per
// worker) interns the statements. ClientStatements (per session) maps the client's names. ServerStatements (per server
// connection) lists what is prepared there, least recently used first. Single-threaded.
#pragma once

#include "child/protocol/pipeline.h"
#include "child/state/parameter_set.h"
#include "common/state_archive.h"
#include "sql/statement_cache.h"

#include <array>
#include <cstddef>
#include <cstdint>
#include <memory>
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
    // The text for analysis (CachedStatement::readable()). It must not be sent.
    std::string_view readable_text() const { return statement_->readable(text_); }
    // The tail of the Parse message: count and object ids of the parameter types, as on the wire.
    const std::string &types() const { return types_; }
    // Like types(), with the types that a server inferred when it described the statement with this ShapeHash.
    const std::string &types_for(uint64_t shape) const;
    // The Context::settings and Context::rules with which the statement was parsed.
    const std::string &settings() const { return settings_; }
    const LexRules &rules() const { return rules_; }
    // The Context::literal_settings. Empty if they were not known, or if the text does not depend on them.
    const std::string &literal_settings() const { return literal_settings_; }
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
    std::vector<std::pair<uint64_t, std::string>> inferred_types_; // by shape, oldest first
    std::string settings_;
    std::string literal_settings_;
    bool has_literals_ = false;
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

    // Records the body of the ParameterDescription that belongs to this shape; see PreparedStatement::types_for().
    void note_types(uint64_t shape, std::string_view types) const;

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
        std::string_view settings; // the session's parsing settings (ParameterSet::parse_context)
        LexRules rules;
        uint64_t catalog_generation; // grows with DDL seen by any worker
        int64_t now_ms;
        std::string_view literal_settings{};      // ParameterSet::literal_settings(); empty if they are not known
        PreparedStatementRef likely{};            // compared first, because clients repeat statements; may be null
        const StatementRef *classified = nullptr; // the text's classification, if it is known
        std::string *copy = nullptr;              // if not empty, a copy of the text that intern() may take
    };
    PreparedStatementRef intern(std::string_view text, std::string_view types, const Context &context,
                                StatementCache &cache);
    // Returns the statement that differs from `other` only in its parameter types.
    PreparedStatementRef with_types(const PreparedStatement &other, std::string_view types, StatementCache &cache);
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
    uint64_t shape = 0; // ShapeHash of the statement when the client prepared it; 0 if it was not described yet
    uint32_t version = 0;
    // Until the first use, if `shape` comes from another session's Parse: ddl_mark() at the client's Parse. Else 0.
    uint16_t borrowed_at = 0;
    bool has_client_name = false; // exists on the leased server connection under the client's own name

    ClientStatement() = default;
    // Refers to a statement that the client has just parsed.
    explicit ClientStatement(PreparedStatementRef parsed)
        : statement(std::move(parsed)), version(statement->version()) {}

    // The types to prepare the statement with again. PostgreSQL keeps those of the first Parse, even after DDL.
    const std::string &types() const { return statement->types_for(shape); }
};

struct NamedStatement : ClientStatement {
    std::string name;
    // A Close was sent. The statement is gone unless the server skips that Close.
    bool closed = false;
    // Until the Parse or Close is answered: the numbers of its ReplyNote and of its batch. A later batch that uses this
    // name depends on the answer.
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
        uint32_t undecided = 0; // until the Parse is answered: the number of its ReplyNote (`batch` is its batch)
        uint32_t batch = 0;
        uint64_t shape = 0;    // ShapeHash if the statement was described on this connection, else 0
        int64_t parsed_us = 0; // the Parse was not before this time; 0 if it has declared the types of an earlier one
        // See reserve().
        uint64_t reserved_for = 0;
        uint32_t reserved_version = 0;

        uint32_t version_for(uint64_t parse_context) const {
            return parse_context != 0 && parse_context == reserved_for ? reserved_version : version;
        }
    };
    // Returns the entry, valid until the next change, and marks it most recently used. Null if it is not prepared here.
    const Prepared *touch(const PreparedStatement &statement);
    void add(PreparedStatementRef statement, uint32_t version, uint32_t undecided = 0, uint32_t batch = 0);
    void decide(const PreparedStatement &statement, uint32_t note);
    void set_shape(const PreparedStatement &statement, uint64_t shape);
    // The statement is used with other settings than it was prepared with (LeaseStatements::other_parse_context()). The
    // server may parse it again at any use, which gives its literals another meaning. So from now on it has version 0
    // for all sessions with other settings, and they prepare it again.
    void reserve(const PreparedStatement &statement, uint64_t parse_context);
    void remove(const PreparedStatement &statement);
    // Removes and returns the least recently used statement, to be closed before another is added. The result is empty
    // while there is room.
    Prepared evict();
    // Removes and returns any statement. The result is empty if none is left.
    Prepared take_any();
    void clear();
    size_t size() const { return nodes_.size(); }
    bool has_room() const { return nodes_.size() < limit_; }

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
// that order; add nothing for NoData. The value is never 0. Sessions keep it in an upgrade, so it must not change.
class ShapeHash {
  public:
    bool add_parameters(std::string_view body); // returns false if the message is malformed
    bool add_columns(std::string_view body);
    uint64_t value() const { return hash_ | 1; }

  private:
    void mix(uint64_t v);
    uint64_t hash_ = 0x9e3779b97f4a7c15;
};

// -- Undoing messages about prepared statements needs the following data, as long as the server may still
// fail or skip these messages.
//
// An expected reply (Expectation) refers to a ReplyNote by number. Or it has the number kUnnamedNote or kBoundNote, and
// then an entry in UnnamedChanges or BoundNames. These two queues run parallel to the queue of expected replies.

// Rarely needed details of an expected reply.
struct ReplyNote {
    std::string name;               // the client's statement name
    PreparedStatementRef statement; // the statement parsed, described or closed
    uint64_t shape = 0;
    uint32_t version = 0;
    bool unnamed = false;     // the statement is the unnamed one
    bool materialise = false; // the statement was being prepared under the client's own name
    std::string substitute;   // unless empty, the ErrorResponse that the client gets instead of the server's
};
// Used instead of a ReplyNote for frequent messages: the message has an entry in UnnamedChanges, or in BoundNames.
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
    bool is_undecided_in(uint32_t batch) const { return !changes_.empty() && changes_.back().batch != batch; }
    void add(const ClientStatement &clients, Unnamed servers, uint32_t batch) {
        changes_.push(
            {{clients.statement || clients.has_client_name, clients.statement, clients.version, clients.shape},
             std::move(servers),
             batch});
    }
    // Drops the oldest change, which the server has carried out.
    void confirm() {
        changes_.front() = {};
        changes_.pop();
    }
    // take_back() undoes the oldest `count` changes, which failed or were skipped. The earlier state goes to the next
    // change, or else to `clients` and `servers`. `lost` says which side still loses its statement.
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

// One client's prepared statements under the client's own names, which servers normally never see.
//
// A Parse or Close takes effect here when it is sent, and is undone if the server fails or skips it. Until the reply,
// the name is *undecided*, and a later batch that uses the name must wait. Many more messages change the unnamed
// statement, so the server connection keeps its earlier states (UnnamedChanges).
class ClientStatements {
  public:
    // Returns null if the client has no statement of this name. An empty name gives the unnamed statement's entry,
    // which always exists but may be empty. The pointer is valid until the next change.
    ClientStatement *find(std::string_view name) { return name.empty() ? &unnamed_ : find_named(name); }
    // Like find(), but never returns the unnamed statement, to which SQL commands cannot refer.
    NamedStatement *find_named(std::string_view name);
    ClientStatement &unnamed() { return unnamed_; }
    std::vector<NamedStatement> &named() { return named_; } // sorted
    const std::vector<NamedStatement> &named() const { return named_; }
    // The last Parse that was seen while a batch was scanned ahead. It is compared first when that Parse is handled.
    PreparedStatementRef &last_scanned() { return last_scanned_; }

    void define(NamedStatement statement);
    void remove(std::string_view name);
    void remove_named() { named_ = {}; }
    // Copies the entry of this name for put_back(). An empty or closed entry means the client has no such statement.
    NamedStatement copy(std::string_view name);
    void put_back(NamedStatement &&before);

    // Whether statements are prepared under the client's own names, because SQL commands (EXECUTE) may refer to them.
    bool real_names() const { return real_names_; }
    void use_real_names() { real_names_ = true; }
    // Called when the session leaves the connection that has its statements under their own names.
    void use_shared_names() {
        real_names_ = false;
        for (NamedStatement &named : named_) {
            named.has_client_name = false;
        }
    }

    // Whether every Parse and Close has been answered, and every statement can be prepared on another connection.
    bool settled() const;
    bool can_move() const { return !real_names_ && named_.size() <= kMaxMoved && settled(); }
    // `context` gives the time and the catalog's generation; each statement brings the rest.
    void carry(StateArchive &archive, PreparedStatementTable &table, PreparedStatementTable::Context context,
               StatementCache &cache);

    // -- Recording the server's replies.
    void decided(std::string_view name, uint32_t note); // the Parse or Close was answered
    void failed(const ReplyNote &parse);                // undoes a Parse that failed or was skipped
    void kept(const ReplyNote &close);                  // undoes a Close that was skipped
    void described(const ReplyNote &note, uint64_t shape);

  private:
    static constexpr size_t kMaxMoved = 1000; // each attempt to move a session examines all its statements

    std::vector<NamedStatement> named_;
    ClientStatement unnamed_; // if `has_client_name` is set, the text is not known because it was too large to keep
    PreparedStatementRef last_scanned_;
    bool real_names_ = false;
};

// How a client's prepared statements relate to its leased server connection: what a text means
// there, and what must be sent before a statement can be used. Discarded when the lease ends.
class LeaseStatements {
  public:
    // Returns the key under which texts are parsed now: the session's private key, or else
    // ParameterSet::parse_context().
    const std::string &parse_context(const ParameterSet &settings) const {
        return private_context_ ? *private_context_ : settings.parse_context();
    }
    // Takes a new private key, because the session has set or defined something that other sessions do not see.
    void use_private_context();
    // Takes a key that sessions with the same settings also get; see key_of_local_settings().
    void use_local_context(std::string key) { private_context_ = std::make_unique<std::string>(std::move(key)); }
    bool has_private_context() const { return private_context_ != nullptr; }
    void use_shared_context() { private_context_.reset(); }
    void carry(StateArchive &archive);
    // Returns the version to record when the statement is parsed here now. If it gets a private meaning that it was not
    // defined with, the version is 0, so that it is used only once.
    uint32_t version_of(const ClientStatement &known) const;

    // Identifies the meaning that texts have now, if the statement was prepared with another one; otherwise 0. Also 0
    // for a statement that no other session can share.
    uint64_t other_parse_context(const PreparedStatement &statement, const ParameterSet &settings) const {
        const std::string &now = parse_context(settings);
        return now == statement.settings() || statement.settings().starts_with(kPrivateMark)
                   ? 0
                   : std::hash<std::string>()(now) | 1;
    }

    // What the session must do before a Bind or Describe of a statement.
    enum class Need : uint8_t {
        nothing,
        parse,
        parse_and_compare, // also check that the description here equals the one that the client relies on
        refusal,           // the statement was just parsed and its description differs, so the client gets an error
    };
    struct OnServer {
        bool exists = false; // the statement is prepared on this connection
        uint32_t version = 0;
        uint64_t shape = 0; // ShapeHash if the statement was described on this connection, else 0
    };
    Need need_of(const ClientStatement &known, OnServer there);
    // Notes that the statement waits for its comparison. The next need_of() then accepts any version of it.
    void note_compared(const PreparedStatement &statement) { compared_ = &statement; }

    // The statement name in the DEALLOCATE in progress, or null if there is none.
    std::unique_ptr<std::string> deallocating;
    bool begin_portal = false; // the unnamed portal may still be that of a BEGIN which the client sent as a Query

  private:
    static constexpr char kPrivateMark = '\0'; // begins a private key; no setting's name begins with a NUL

    // The parse context, while it differs from that of the session's settings. A random one keeps this lease's
    // statements from being shared.
    std::unique_ptr<std::string> private_context_;
    const PreparedStatement *compared_ = nullptr;
};

// The statements that earlier Parse messages of a batch define, collected while the batch is scanned.
//
// The names point into the batch, which is scanned before any of its messages is handled (BatchReader).
class ParsedAhead {
  public:
    // Adds or replaces a statement. Returns false if there is no room for another name.
    bool define(std::string_view name, PreparedStatementRef statement) {
        for (size_t i = 0; i < count_; i++) {
            if (names_[i] == name) {
                statements_[i] = std::move(statement);
                return true;
            }
        }
        if (count_ == names_.size()) {
            return false;
        }
        names_[count_] = name;
        statements_[count_++] = std::move(statement);
        return true;
    }
    const PreparedStatementRef *find(std::string_view name) const {
        for (size_t i = 0; i < count_; i++) {
            if (names_[i] == name) {
                return &statements_[i];
            }
        }
        return nullptr;
    }
    const PreparedStatementRef *last() const { return count_ == 0 ? nullptr : &statements_[count_ - 1]; }

  private:
    std::array<std::string_view, 4> names_;
    std::array<PreparedStatementRef, 4> statements_;
    size_t count_ = 0;
};

} // namespace pgbalancer
