// resets.cpp: making RESET restore the settings from the client's startup packet.
//
// A server connection logs in without settings, so RESET restores the server's default there. After a lone RESET, the
// session sets the client's startup value again before it passes on ReadyForQuery. Later statements in the same text,
// function or batch would still see the default. They need a connection whose startup packet had the session's
// settings, and from then on the session uses only such connections.
#include "child/server/statement_replay.h"
#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <fmt/core.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kAll = "all";

// How many bytes the session looks ahead to see whether a RESET is alone in its batch.
constexpr size_t kMaxLookAhead = 8192;

enum class BatchRest : uint8_t { its_own, others, unknown };

// Whether a statement resets one of the client's startup settings, as far as its text and the catalog show.
bool resets_startup(const Session &session, const CachedStatement &statement, std::string_view whole_text) {
    const Classification &what = statement.what();
    const std::string_view text = statement.readable(whole_text);
    const CatalogFacts &facts = session.database().facts;
    const bool unread = what.kind == StatementKind::do_block || what.kind == StatementKind::multiple ||
                        what.kind == StatementKind::unknown;
    if (((facts.effects_of(what) & kResetsInside) != 0 || statement.is_unread() ||
         (unread && facts.names_resetting_function(text))) &&
        session.settings.started_with_one_of(facts.reset_settings())) {
        return true;
    }
    return (what.effects & (kResets | kResetsInside)) != 0 &&
           session.settings.started_with_one_of(settings_reset_in(what, text));
}

// Checks whether a statement needs a connection opened with the session's startup settings. Call before leasing one.
ResetCheck check_reset(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text) {
    // Once a reset is sent, the server's reports are held back. Those for earlier requests must reach the client first.
    if ((effects & kResets) != 0 && session.this_lease.traces.may(kSetsSetting | kOpaque) &&
        session.server() != nullptr && session.server()->ends_by_itself() && !server_has_startup_settings(session)) {
        session.await(Wait::ready);
        return ResetCheck::wait;
    }
    if ((effects & kResetsInside) == 0 || session.settings.at_start()->empty() || session.pool()->shares_state() ||
        (session.server() != nullptr && server_has_startup_settings(session)) ||
        !resets_startup(session, *statement, text)) {
        return ResetCheck::ok;
    }
    require_startup_settings(session);
    if (session.server() == nullptr) {
        return ResetCheck::ok;
    }
    if (!session.server()->quiet() && session.server()->ends_by_itself()) {
        session.await(Wait::ready); // the lease may end with the running statement
        return ResetCheck::wait;
    }
    return session.server()->transaction_status() == 'E' ? ResetCheck::ok : ResetCheck::refuse;
}

// Finds out whether all messages from `pos` up to Sync belong to one statement.
BatchRest rest_of_batch(std::string_view data, size_t pos) {
    bool bound = false;
    for (;;) {
        if (pos > kMaxLookAhead) {
            return BatchRest::others;
        }
        if (data.size() < pos + kHeaderBytes) {
            return BatchRest::unknown;
        }
        const MessageHeader header = read_header(data.data() + pos);
        if (check_frontend_header(header) != FrontendCheck::ok || header.total() > kMaxLookAhead) {
            return BatchRest::others;
        }
        switch (header.type) {
        case 'S': return BatchRest::its_own;
        case 'B':
            if (bound) {
                return BatchRest::others;
            }
            bound = true;
            break;
        case 'D':
        case 'E':
        case 'C': break;
        default: return BatchRest::others; // includes Flush, after which the client may wait before it sends more
        }
        pos += header.total();
    }
}

} // namespace

const ParameterSetRef &Session::required_startup() const {
    return settings.requires_startup_settings() ? settings.at_start() : worker.no_settings();
}

void require_startup_settings(Session &session) {
    if (session.settings.require_startup_settings()) {
        session.pool()->mark_not_uniform();
    }
}

// Whether RESET restores the client's startup values, because the server connection was opened with them.
bool server_has_startup_settings(const Session &session) {
    return session.server()->startup_settings() == session.settings.at_start();
}

// Whether a statement may have reset settings to the server's defaults, which the client must not be told.
bool awaits_startup_values(const Session &session) {
    return session.this_lease.traces.may(kResets) && !server_has_startup_settings(session);
}

// Sets the client's startup values again for the settings in `names`, which the server has reset to its own defaults.
void restore_startup(Session &session, const std::vector<std::string> &names, char status) {
    if (server_has_startup_settings(session)) {
        return;
    }
    const std::string sql = session.settings.to_restore(names);
    if (sql.empty()) {
        return;
    }
    for (const auto &entry : session.settings.at_start()->entries()) {
        if (std::ranges::any_of(names, [&](const std::string &name) { return name == kAll || name == entry.name; })) {
            session.this_lease.make_pending().named.add({entry.name}, entry.value);
        }
    }
    session.this_lease.own_query.hold(status);
    run_own_query(session, {.sql = sql, .purpose = Purpose::settings}, on_state_restored);
}

// Whether a ParameterStatus suggests that a function has reset a startup setting: the value is the server's default
// again. This matters for a pinned session, whose settings are not probed.
bool may_be_hidden_reset(const Session &session, std::string_view name, std::string_view value) {
    if (session.pins() == kNotPinned || (session.pins() & kPinnedBySetting) != 0 ||
        server_has_startup_settings(session)) {
        return false; // under another role (kPinnedBySetting), some settings cannot be read or set
    }
    const std::string *own = session.server()->reported_at_login(name);
    if (own == nullptr || *own != value) {
        return false;
    }
    const PendingSetting *setting = session.this_lease.setting();
    const bool only_set = setting != nullptr && setting->alone && setting->resets.empty();
    return !only_set && session.settings.started_with(name);
}

// Refuses a Query whose reset the server connection would get wrong. Returns Step::next if the Query may run.
Step check_reset_in_query(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text) {
    const ResetCheck check = check_reset(session, statement, effects, text);
    if (check != ResetCheck::refuse) {
        return check == ResetCheck::wait ? Step::wait : Step::next;
    }
    if (awaits_answers(session)) {
        return Step::wait; // after an earlier error, the server must skip this Query; our Sync would end that
    }
    session.statements.remove({});
    refuse_reset(session);
    end_query_by_sync(session);
    return Step::done;
}

// check_reset() for the extended protocol, where only the rest of the batch shows whether a RESET is the last
// statement. `data` is the client's input, and the statement's Parse or Bind ends at offset `end`.
ResetCheck check_reset_in_batch(Session &session, const StatementRef &statement, uint32_t effects,
                                std::string_view text, std::string_view data, size_t end) {
    if ((effects & kResets) != 0 && !session.settings.at_start()->empty() &&
        !(session.server() != nullptr && server_has_startup_settings(session))) {
        switch (rest_of_batch(data, end)) {
        case BatchRest::unknown:
            if (!session.buffer.is_cut()) {
                return ResetCheck::wait;
            }
            [[fallthrough]];
        case BatchRest::others: effects |= kResetsInside; break;
        case BatchRest::its_own: break;
        }
    }
    return check_reset(session, statement, effects, text);
}

// Refuses a reset that this connection would get wrong. The server is made to fail, so that its transaction fails too.
void refuse_reset(Session &session) {
    if (session.pins() != kNotPinned) {
        force_error(
            *session.server(), "0A000", "cannot reset settings inside a statement while the session is pinned",
            fmt::format("The session is pinned ({}) to a server connection that was opened with other settings. "
                        "The reset would restore the wrong values.",
                        pin_reason_text(session.pins())),
            "Send RESET as a separate statement.");
        return;
    }
    force_error(
        *session.server(), "40001", "the transaction must be retried on another server connection",
        "The transaction resets settings, but its server connection was not opened with the session's startup "
        "settings.",
        "Retry the transaction. From now on, the session uses server connections that are opened with its settings.");
}

} // namespace pgbalancer
