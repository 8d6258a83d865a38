#include "child/settings/local_settings.h"

#include "child/routing/routing_need.h"
#include "child/session/session.h"
#include "child/settings/leftover_settings.h"
#include "sql/statement_text.h"

#include <algorithm>

namespace pgbalancer {

// A custom setting keeps a connection from the sessions that lack it. So it is kept only if that may save a login.
bool LocalSettings::can_keep(const Session &session, CachedStatement &statement, std::string_view text) {
    const Classification &what = statement.what();
    if (what.kind != StatementKind::set) {
        return what.only_queries && what.kind != StatementKind::multiple && what.relations.empty() &&
               statement.effects(session.database().facts) == (kSetsSetting | kVolatile) &&
               !session.settings.has_role() && may_set_leftovers(session, 2);
    }
    const bool is_custom = what.name.contains('.');
    return is_repeatable_setting(what.name) && !session.pool()->shares_state() &&
           (!is_custom || (may_set_leftovers(session, 2) && session.pool()->has_leftover(what.name))) &&
           is_simple_set(what, what.effects, without_comments(text), session.settings.has_role());
}

bool LocalSettings::can_keep_call(const Session &session, std::string_view text, std::string_view values) {
    const std::vector<SetConfigCall> calls = set_config_calls(text, values);
    return calls.size() == 1 && !calls[0].statement.empty() && session.pool()->has_leftover(calls[0].name);
}

bool LocalSettings::has(Kind kind) const { return std::ranges::count(kept_, kind, &Statement::kind) != 0; }

bool LocalSettings::is_full() const {
    constexpr size_t kMaxStatements = 16;
    constexpr size_t kMaxBytes = 32768;
    size_t bytes = 0;
    for (const Statement &each : kept_) {
        bytes += each.messages.size();
    }
    return kept_.size() >= kMaxStatements || bytes >= kMaxBytes;
}

void LocalSettings::note_query(Session &session, const StatementRef &statement, std::string_view text) {
    constexpr std::string_view kNoTypes("\0\0", 2);
    constexpr std::string_view kNoValues("\0\0\0\0\0\0", 6);
    if (statement->what().kind != StatementKind::multiple) {
        note_bind(session, statement, text, kNoTypes, kNoValues);
        return;
    }
    for (const std::string_view part : split_statements(text, session.settings.lex_rules())) {
        if (const StatementRef single = classify_for(session, part); single->what().kind != StatementKind::empty) {
            note_bind(session, single, part, kNoTypes, kNoValues);
        }
    }
}

void LocalSettings::note_bind(Session &session, const StatementRef &statement, std::string_view text,
                              std::string_view types, std::string_view values) {
    const Classification &what = statement->what();
    Statement &sent = sent_.emplace_back();
    if (what.kind == StatementKind::savepoint) {
        sent.kind = what.savepoint_action == SavepointAction::define ? Kind::savepoint : Kind::savepoint_end;
    } else if (what.kind == StatementKind::set) {
        sent.kind = Kind::session_setting;
        sent.name = what.name;
        sent.text = without_comments(text);
    } else if ((what.effects & kSetsSetting) != 0 && can_keep_call(session, text, values)) {
        const SetConfigCall call = set_config_calls(text, values).front();
        sent.kind = Kind::session_setting;
        sent.name = call.name;
        sent.text = call.statement;
    } else if (what.only_sets_locally) {
        sent.kind = Kind::local_setting;
    } else {
        return;
    }
    if (sent.kind == Kind::session_setting && session.server() != nullptr) {
        session.server()->note_custom_setting(sent.name);
    }
    sent.statement = statement;
    MessageWriter messages(sent.messages);
    messages.begin('P').string("").string(text).bytes(types).end();
    messages.begin('B').string("").string("").bytes(values).end();
    messages.begin('E').string("").u32(0).end();
    if (session.this_lease.statements.has_private_context()) {
        changes_parsing_ = true;
        sent.parse_context = session.this_lease.statements.parse_context(*session.settings.now());
    }
}

void LocalSettings::end_read(Session &session, size_t completed) {
    for (size_t i = 0; i < std::min(completed, sent_.size()); i++) {
        if (sent_[i].kind == Kind::savepoint_end) {
            end_savepoint(std::move(sent_[i]));
        } else if (sent_[i].kind != Kind::other) {
            keep(session, std::move(sent_[i]));
        }
    }
    sent_.clear();
}

// django-tenants sends the same SET before every statement. Such a repetition changes nothing, and is not kept.
void LocalSettings::keep(Session &session, Statement next) {
    if (next.name.contains('.') && session.settings.now()->find(next.name) == nullptr) {
        session.settings.set(next.name, reset_statement(next.name)); // a custom setting exists even after a rollback
    }
    const auto last = std::find_if(kept_.rbegin(), kept_.rend(), [](const Statement &each) {
        return each.kind == Kind::local_setting || each.kind == Kind::session_setting;
    });
    if (next.kind != Kind::session_setting || last == kept_.rend() || last->text != next.text) {
        kept_.push_back(std::move(next));
    }
}

// Applies RELEASE or ROLLBACK TO. The command itself is kept only if a setting has changed since its savepoint.
void LocalSettings::end_savepoint(Statement command) {
    const Classification &what = command.statement->what();
    const bool releases = what.savepoint_action == SavepointAction::release;
    const auto named = std::find_if(kept_.rbegin(), kept_.rend(), [&what](const Statement &each) {
        return each.kind == Kind::savepoint && each.statement->what().name == what.name;
    });
    const auto ended = named.base() - (releases && named != kept_.rend() ? 1 : 0);
    if (std::all_of(ended, kept_.end(), [](const Statement &each) { return each.kind == Kind::savepoint; })) {
        kept_.erase(ended, kept_.end());
        return;
    }
    for (auto each = ended; each != kept_.end(); ++each) {
        each->kind = releases && each->kind != Kind::savepoint ? each->kind : Kind::other;
    }
    command.kind = Kind::other;
    kept_.push_back(std::move(command));
}

void LocalSettings::repeat(Session &session) {
    ServerConnection &server = *session.server();
    sent_.clear();
    if (session.settings.reported() != reported_before_) {
        session.this_lease.make_pending().reported_before = reported_before_; // a SET may make a local value last
    }
    for (const Statement &each : kept_) {
        if (each.kind == Kind::session_setting && !session.node_choice.is_read()) {
            const StatementRef setting = classify_for(session, each.text);
            note_effects(session, setting, setting->what().effects, each.text);
        }
        server.send_copy(each.messages);
        server.expect(Reply::parse, Purpose::begin);
        server.expect(Reply::bind, Purpose::begin);
        server.expect(Reply::execute, Purpose::begin);
    }
    apply_parse_context(session);
}

void LocalSettings::apply_parse_context(Session &session) const {
    if (!changes_parsing_ || session.this_lease.statements.has_private_context()) {
        return;
    }
    const auto last =
        std::find_if(kept_.rbegin(), kept_.rend(), [](const Statement &each) { return !each.parse_context.empty(); });
    if (last != kept_.rend()) {
        session.this_lease.statements.use_local_context(last->parse_context);
    } else {
        session.this_lease.statements.use_private_context();
    }
}

std::string LocalSettings::end(Session &session, bool commits) const {
    session.this_lease.statements.use_shared_context();
    if (!commits || !sets_for_session()) {
        return session.settings.report_changes(reported_before_);
    }
    for (const Statement &each : kept_) {
        if (each.kind == Kind::session_setting) {
            session.settings.set(each.name, each.text);
        }
    }
    return {};
}

void LocalSettings::carry(StateArchive &archive, Session &session) {
    carry_parameters(archive, 1, reported_before_);
    archive.list(2, kept_, [&](Statement &each) {
        using enum Kind;
        archive.choice(1, each.kind, {other, local_setting, session_setting, savepoint, savepoint_end});
        archive.field(2, each.name);
        archive.field(3, each.text);
        archive.field(4, each.messages);
        if (archive.is_restoring()) {
            FieldReader parse(each.messages);
            parse.bytes(kHeaderBytes + 1); // up to the end of the empty name
            each.statement = classify_for(session, parse.string());
        }
    });
    archive.field(3, changes_parsing_);
}

} // namespace pgbalancer
