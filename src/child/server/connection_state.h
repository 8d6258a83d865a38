// connection_state.h: the parts of a ServerConnection that need no socket. They record what the server process holds
// (settings, sequence values), and keep a copy of the client's input. Single-threaded, no I/O.
#pragma once

#include "child/protocol/pipeline.h"
#include "child/protocol/wire.h"
#include "child/server/borrower.h"
#include "child/state/parameter_set.h"
#include "child/state/probe.h"
#include "child/state/sequences.h"
#include "common/result.h"
#include "sql/sequence_calls.h"

#include <algorithm>
#include <cstddef>
#include <cstdint>
#include <memory>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// ConnectionSettings holds the settings of one server connection, and decides which sessions it can serve.
//
// A custom setting (a name with a dot) stays visible as an empty string once it was set on a connection. A session that
// has not set it must not see it (../settings/leftover_settings.h). A connection that logged in with startup settings
// serves only sessions with the same startup settings, and a session that needs such a connection gets no other. A
// server process creates its temporary schema once, and PostgreSQL treats the creating transaction as having used
// temporary objects. So a session with pg_temp in its search_path gets a process without a temporary schema.
// A process that has used a temporary table cannot change temp_buffers any more.
class ConnectionSettings {
  public:
    explicit ConnectionSettings(const ParameterSetRef &none) : now_(none), startup_settings_(none) {}

    const ParameterSetRef &now() const { return now_; }
    // The settings in the connection's own startup packet, which RESET restores. Empty for a general connection.
    const ParameterSetRef &startup_settings() const { return startup_settings_; }
    void set_startup_settings(const ParameterSetRef &startup) { startup_settings_ = startup; }
    // Both functions return true if they record a new setting that makes this connection differ from others.
    bool set(ParameterSetRef settings);
    bool note_custom(const std::string &name);
    const std::vector<std::string> &custom() const { return custom_; } // the names that were ever set
    void note_temp_schema() { has_temp_schema_ = true; }
    bool has_temp_schema() const { return has_temp_schema_; }
    // Whether the connection fits every session that requires no startup settings.
    bool is_general() const { return !has_temp_schema_ && custom_.empty() && startup_settings_->empty(); }
    void discard_all() {
        now_ = startup_settings_;
        trusted_settings_ = SIZE_MAX;
    }

    // -- Settings made by a login trigger (PostgreSQL 17). Every session starts with these values, so now() omits them.
    // If a session changes or resets such a setting, it becomes one of the session's own settings, and the connection
    // then fits only sessions that have it too.
    void note_login_settings(ParameterSet::Entries found) { login_settings_ = std::move(found); }
    const ParameterSet::Entries &login_settings() const { return login_settings_; }
    bool has_login_settings() const { return !login_settings_.empty(); }

    // Called when a function was changed without pgbalancer seeing it, and an earlier session may have called it here.
    // Only the first `count` of the database's custom settings were probed then, so later ones may be that session's.
    void distrust_settings_after(size_t count) { trusted_settings_ = std::min(trusted_settings_, count); }
    bool distrusts_settings() const { return trusted_settings_ != SIZE_MAX; }

    // Returns the session's own settings, given the settings that a probe has found. `asked` lists the database's
    // custom settings.
    ParameterSet::Entries settings_of_session(ParameterSet::Entries found, const ParameterSet &at_start,
                                              const std::vector<std::string> &asked) const;

    struct Needs {
        const ParameterSetRef &startup; // required startup settings of the connection; empty if there is no requirement
        const ParameterSetRef &at_start; // the client's startup settings
        const ParameterSetRef &now;
        bool no_temp_schema;               // the connection must not have a temporary schema yet
        bool accepts_empty_custom = false; // another session's custom setting may stay visible as an empty string
        std::span<const std::string> harmless_leftovers = {}; // the same, for these settings only
    };
    bool fits(const Needs &needs) const;

    // The server's ParameterStatus values: the current ones, and those at login.
    const ParameterSetRef &reported() const { return reported_; }
    const ParameterSetRef &reported_first() const { return reported_first_; }
    void log_in(const ParameterSetRef &reported) { reported_ = reported_first_ = reported; }
    void report(ParameterSetRef reported) { reported_ = std::move(reported); }

    // Returns the digest of the server's settings from the last full probe with the current now(), or null if there is
    // none. If the server returns the same digest again, no setting has changed.
    const std::string *digest() const;
    void note_digest(std::string digest);

    void carry(StateArchive &archive); // reading needs log_in() first

  private:
    static constexpr size_t kMaxDigests = 8;

    ParameterSetRef now_;
    ParameterSetRef startup_settings_;
    ParameterSetRef reported_;
    ParameterSetRef reported_first_;
    std::vector<std::string> custom_;
    std::vector<std::pair<ParameterSetRef, std::string>> digests_; // oldest first
    ParameterSet::Entries login_settings_;
    size_t trusted_settings_ = SIZE_MAX;
    bool has_temp_schema_ = false;
};

// SequenceState records which session owns the sequence values of a server connection.
//
// currval() and lastval() return the values last drawn on their connection, whichever session asks. So the session that
// drew them is recorded as the owner. If several sessions drew values, none may see the others' values.
class SequenceState {
  public:
    void note_sequence_use(const SequenceUser &by) {
        if (owner_ != by.identity) {
            forget_restored();
        }
        // Values left by another session may remain, so the connection then has no single owner.
        owner_ = owner_ == 0 || owner_ == by.identity ? by.identity : kSeveral;
        index_ = by.index;
        draws_ = by.draws;
    }
    // Records that the connection no longer holds sequence values.
    void forget() {
        owner_ = 0;
        forget_restored();
    }
    // Records that the connection holds sequence values that no session may see.
    void disown() {
        owner_ = kSeveral;
        forget_restored();
    }

    bool any() const { return owner_ != 0; }
    // Returns the owner's identity, or 0 if there is no owner or there are several.
    uint64_t owner() const { return owner_ == kSeveral ? 0 : owner_; }
    uint32_t owner_index() const { return index_; }
    // Returns true if the session owns the values here and has drawn none on another connection since.
    bool holds_latest_of(const SequenceUser &session) const {
        return owner_ == session.identity && draws_ == session.draws;
    }

    // Records that the values which the owner drew elsewhere were restored here, as far as the calls in `asked` need.
    void note_restored(const SequenceUser &by, SequenceReads asked, bool all) {
        note_sequence_use(by);
        restored_ = asked;
        has_all_values_ = all && asked == SequenceReads::any;
    }
    void forget_restored() {
        restored_ = SequenceReads::nothing;
        has_all_values_ = false;
    }
    bool has_restored(SequenceReads asked) const { return restored_ >= asked; }
    // True if the server itself can answer every currval() and lastval() call of the owner.
    bool has_all_values() const { return has_all_values_; }
    // Records whether the temporary sequence used to restore values exists and would survive a rollback.
    void note_temporary(bool stays) { has_temporary_ = stays; }
    bool has_temporary() const { return has_temporary_; }
    // Records an incomplete restore. One statement runs without the missing values, and the next statement retries.
    void note_attempt(const SequenceUser &by) { attempted_for_ = by.identity; }
    bool take_attempt(const SequenceUser &by) { return std::exchange(attempted_for_, 0) == by.identity; }

    // Records the session that last changed rows here; 0 clears the record. A table that was created elsewhere may use
    // a sequence that the cached catalog facts do not list yet.
    void note_writer(uint64_t identity) { writer_ = identity; }
    bool written_by_another(uint64_t identity) const { return writer_ != 0 && writer_ != identity; }

    // Records which server process has answered. Returns true if another one answered before.
    bool note_process(int64_t process) {
        const int64_t before = std::exchange(process_, process);
        return before != 0 && before != process;
    }

    // Only `session` goes along with the connection. Values of any other session lose their owner.
    void carry(StateArchive &archive, const SequenceUser &session);

  private:
    static constexpr uint64_t kSeveral = UINT64_MAX;

    uint64_t owner_ = 0;
    uint32_t index_ = 0;
    uint32_t draws_ = 0;
    SequenceReads restored_ = SequenceReads::nothing;
    bool has_all_values_ = false;
    bool has_temporary_ = false;
    uint64_t attempted_for_ = 0;
    uint64_t writer_ = 0;
    int64_t process_ = 0;
};

// A copy of what a client has sent since its lease began, kept until the server answers.
//
// With idle_session_timeout, PostgreSQL may end a pooled connection while a statement is on its way there. It checks
// the timeout before it acts on a message, so nothing has run, and the session handles the same bytes again on another
// connection. The same holds after a refused setting that was sent ahead. Copying costs time, so it is done only in
// these cases: the connection has been idle for a while, settings are sent ahead, or a transaction begins that a
// failover could interrupt (../session/server_loss.h). The next lease reuses the memory.
class InputCopy {
  public:
    // Called when a lease begins, to say whether its input should be copied.
    void want(bool wanted) { state_ = wanted ? State::wanted : State::off; }
    bool is_wanted() const { return state_ == State::wanted; }
    bool is_on() const { return state_ == State::on; }
    void give_up() { state_ = State::off; }

    // Starts copying. `first` points to the lease's first message, inside the bytes that the next add() receives.
    void begin(const char *first) {
        state_ = State::on;
        first_ = first;
        bytes_.clear();
    }
    // Appends client bytes that the session has handled. Gives up copying beyond kMaxBytes.
    void add(std::string_view handled) {
        if (const char *first = std::exchange(first_, nullptr)) {
            handled.remove_prefix(static_cast<size_t>(first - handled.data()));
        }
        if (bytes_.size() + handled.size() > kMaxBytes) {
            give_up();
        } else {
            bytes_.append(handled);
        }
    }

    const std::string &bytes() const { return bytes_; }

  private:
    enum class State : uint8_t { off, wanted, on };
    static constexpr size_t kMaxBytes = 65536;

    State state_ = State::off;
    const char *first_ = nullptr;
    std::string bytes_;
};

} // namespace pgbalancer
