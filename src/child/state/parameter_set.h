// parameter_set.h: immutable, interned sets of (name, value). Equal sets are stored once.
//
// Sets have two uses. A session's *settings* map a name to the SQL statement that sets the value on a server
// connection. The settings *reported* by ParameterStatus map a name to a value. Thousands of sessions share a few
// sets, so a session keeps one pointer, and comparing two pointers shows whether a server connection has the session's
// settings. Single-threaded, per worker. A set must not outlive its table.
#pragma once

#include "common/state_archive.h"
#include "sql/classification.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <unordered_map>
#include <utility>
#include <vector>

namespace pgbalancer {

class ParameterSetTable;

// Returns an application_name without the client's address that application_name_add_host has appended.
std::string_view without_host(std::string_view name);

// The reported settings that decide what a literal means. The first two decide how the server reads any text.
inline constexpr std::string_view kLiteralSettings[] = {"client_encoding", "standard_conforming_strings", "DateStyle",
                                                        "IntervalStyle", "TimeZone"};

class ParameterSet {
  public:
    struct Entry {
        std::string name;
        std::string value;
    };
    using Entries = std::vector<Entry>;
    // An entry as stored. The table owns the strings and stores each once, because most sets differ in a value or two.
    struct SharedEntry {
        const std::string &name;
        const std::string &value;
    };

    // Sorted by name, names unique.
    const std::vector<SharedEntry> &entries() const { return entries_; }
    Entries copy() const;
    const std::string *find(std::string_view name) const;
    bool empty() const { return entries_.empty(); }
    // For a set of settings: those that affect how a statement's names and literals are parsed, joined into one string.
    // Sets that agree in these settings have the same string.
    const std::string &parse_context() const { return parse_context_; }
    // For a set of reported values: those of kLiteralSettings, each followed by a NUL. Empty if one is missing.
    const std::string &literal_settings() const { return literal_settings_; }
    // For a set of settings: its default_transaction_isolation, or `unspecified` if the set has none.
    TransactionIsolation default_isolation() const { return default_isolation_; }
    // For a set of settings: schemas_set_by() its search_path. Empty if the set has none.
    const std::vector<std::string> &schemas() const { return schemas_; }
    // For a set of reported values: a hash of its application_name without_host(), or 0 if the set has none.
    uint64_t application_key() const { return application_key_; }

    ParameterSetTable &table() const { return *table_; }

  private:
    friend class ParameterSetTable;
    friend class ParameterSetRef;
    std::vector<SharedEntry> entries_;
    std::string parse_context_;
    std::string literal_settings_;
    std::vector<std::string> schemas_;
    TransactionIsolation default_isolation_ = TransactionIsolation::unspecified;
    uint64_t hash_ = 0;
    uint64_t application_key_ = 0;
    ParameterSetTable *table_ = nullptr;
    uint32_t references_ = 0;
};

// A counted reference to a set. It is null if default-constructed, and never null if it comes from a table.
class ParameterSetRef {
  public:
    ParameterSetRef() = default;
    explicit ParameterSetRef(ParameterSet *set) : set_(set) { retain(); }
    ParameterSetRef(const ParameterSetRef &other) : set_(other.set_) { retain(); }
    ParameterSetRef(ParameterSetRef &&other) noexcept : set_(std::exchange(other.set_, nullptr)) {}
    ParameterSetRef &operator=(ParameterSetRef other) noexcept {
        std::swap(set_, other.set_);
        return *this;
    }
    ~ParameterSetRef() { release(); }

    const ParameterSet &operator*() const { return *set_; }
    const ParameterSet *operator->() const { return set_; }
    explicit operator bool() const { return set_ != nullptr; }
    bool operator==(const ParameterSetRef &other) const { return set_ == other.set_; }

  private:
    void retain() {
        if (set_ != nullptr) {
            set_->references_++;
        }
    }
    void release() {
        if (set_ != nullptr && --set_->references_ == 0) {
            forget();
        }
    }
    void forget();
    ParameterSet *set_ = nullptr;
};

class ParameterSetTable {
  public:
    ParameterSetTable() = default;
    ParameterSetTable(const ParameterSetTable &) = delete;
    ParameterSetTable &operator=(const ParameterSetTable &) = delete;
    ~ParameterSetTable();

    // Returns the shared set with these entries, sorted by name. If a name occurs twice, the last entry wins.
    ParameterSetRef intern(ParameterSet::Entries entries);
    ParameterSetRef empty() { return intern({}); }
    ParameterSetRef with(const ParameterSet &set, std::string_view name, std::string_view value);
    ParameterSetRef without(const ParameterSet &set, std::string_view name);
    size_t size() const { return sets_.size(); }

  private:
    friend class ParameterSetRef;
    void forget(ParameterSet *set);
    const std::string &keep(std::string &&text);
    void release(const std::string &text);

    std::unordered_multimap<uint64_t, ParameterSet *> sets_;
    std::unordered_map<std::string, uint32_t> texts_; // each string, and the number of entries that refer to it
};

// Writes or reads a set or its entries. `set` must not be null.
void carry_parameters(StateArchive &archive, StateArchive::Field number, ParameterSetRef &set);
void carry_parameters(StateArchive &archive, StateArchive::Field number, ParameterSet::Entries &entries);

// -- Settings as SQL.

// Returns the isolation level named in a value of default_transaction_isolation, or in a statement that sets it.
// Searches for "repeatable", then for "committed" without "serial". Any other text counts as serializable.
TransactionIsolation isolation_named(std::string_view text);

// The schemas in a statement that sets search_path. The result is empty unless all names are plain.
std::vector<std::string> schemas_set_by(std::string_view statement);

std::string quote_literal(std::string_view text);
// Quotes bytes of a startup packet with hex escapes, so that the server does not convert them from client_encoding.
std::string unconverted_literal(std::string_view bytes);
std::string quote_setting_name(std::string_view name);
// Whether the setting is part of ParameterSet::parse_context(). `name` must be in lower case.
bool affects_parsing(std::string_view name);
// Returns the statement that sets a parameter. `value` has the form that PostgreSQL prints, or accepts at startup.
std::string setting_statement(std::string_view name, std::string_view value);
// Like setting_statement(), but quotes the value with unconverted_literal().
std::string unconverted_setting_statement(std::string_view name, std::string_view value);
// The statement that gives a parameter its default. Unlike RESET, it creates a custom setting that does not exist.
std::string reset_statement(std::string_view name);
// Name and value in a statement that setting_statement() or unconverted_setting_statement() has made.
ParameterSet::Entry setting_in_statement(std::string_view statement);
// Converts a statement from setting_statement() into a SET, which takes no snapshot and needs no plan. Returns any
// other statement unchanged, and also one to which no SET is equivalent.
std::string without_query(std::string_view statement);
// Statements, joined by semicolons, that turn a server connection with the settings `from` into one with `to`.
// Empty if there is nothing to do. Sent as one Query, they are one implicit transaction. There are two parts,
// because client_encoding and standard_conforming_strings decide how the text of the others is read.
enum class SettingsPart : uint8_t { reading, others };
std::string settings_difference(const ParameterSet &from, const ParameterSet &to, SettingsPart part);
// Like settings_difference(), but returns the statements separately.
std::vector<std::string> settings_statements(const ParameterSet &from, const ParameterSet &to, SettingsPart part);

} // namespace pgbalancer
