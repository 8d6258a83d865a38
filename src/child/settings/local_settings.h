// local_settings.h: the statements that have changed settings in a deferred transaction, such as SET LOCAL ROLE, and
// the savepoints that can undo these changes.
//
// Such a statement runs on a standby like a read, so its client gets a server's answer. It is then repeated before each
// later read, in a transaction block that ends after that read: by a rollback, or by the client's COMMIT if the read's
// Query or batch has that. It is repeated once more if the transaction opens on the primary.
// A SET without LOCAL becomes a setting of the session when the transaction commits.
#pragma once

#include "child/state/parameter_set.h"
#include "sql/statement_cache.h"

#include <cstddef>
#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

class Session;

class LocalSettings {
  public:
    // `reported` are the parameters that the client has been told so far.
    explicit LocalSettings(ParameterSetRef reported) : reported_before_(std::move(reported)) {}

    // Whether the statement is a SET without LOCAL, or a set_config(…, false), that can be kept here. A call must also
    // pass can_keep_call(), when its values are known.
    static bool can_keep(const Session &session, CachedStatement &statement, std::string_view text);
    static bool can_keep_call(const Session &session, std::string_view text, std::string_view values);

    bool empty() const { return kept_.empty(); }
    // Whether a further statement must open the transaction on the primary, because repeating all would cost too much.
    bool is_full() const;
    bool has_savepoint() const { return has(Kind::savepoint); }
    bool sets_for_session() const { return has(Kind::session_setting); }
    // Whether end() can commit. If a local value may hide a session's new value, only a server can report the latter.
    bool can_commit() const { return !sets_for_session() || !has(Kind::local_setting); }

    template <class Visit> void for_each_kept(Visit visit) const {
        for (const Statement &kept : kept_) {
            visit(kept.statement);
        }
    }

    // Call one of these for each statement of a read, after note_effects(). `types` and `values` are the ends of the
    // statement's Parse and Bind.
    void note_query(Session &session, const StatementRef &statement, std::string_view text);
    void note_bind(Session &session, const StatementRef &statement, std::string_view text, std::string_view types,
                   std::string_view values);
    // Keeps the settings among the first `completed` statements of the read.
    void end_read(Session &session, size_t completed);
    // Keeps a SET that the worker has answered itself.
    void keep_unsent(Session &session, const StatementRef &statement, std::string_view text) {
        sent_.clear();
        note_query(session, statement, text);
        end_read(session, 1);
    }

    // Sends the kept statements to the session's server connection, after its BEGIN.
    void repeat(Session &session);
    // Gives the session the parse context of the kept statements, if a setting such as search_path has changed.
    void apply_parse_context(Session &session) const;
    // Ends a transaction that has not opened on the primary. Returns the ParameterStatus messages for that.
    std::string end(Session &session, bool commits) const;

    void carry(StateArchive &archive, Session &session); // only while no read runs

  private:
    // `other` is a read in `sent_`. In `kept_`, it is a statement that has been undone or released, or that did so.
    enum class Kind : uint8_t { other, local_setting, session_setting, savepoint, savepoint_end };
    struct Statement {
        Kind kind = Kind::other;
        StatementRef statement;
        // Only of a session's setting: its name, and a statement without parameters that sets it.
        std::string name;
        std::string text;
        std::string messages;      // Parse, Bind and Execute
        std::string parse_context; // after the statement; empty if it is the session's, or after an upgrade
    };
    bool has(Kind kind) const;
    void keep(Session &session, Statement next);
    void end_savepoint(Statement command);

    ParameterSetRef reported_before_;
    std::vector<Statement> kept_;
    std::vector<Statement> sent_; // each statement of the running read
    bool changes_parsing_ = false;
};

} // namespace pgbalancer
