#include "child/settings/settings.h"

#include "child/session/serving_worker.h"
#include "child/state/statement_text.h"
#include "common/network.h"
#include "common/text.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <cstring>
#include <strings.h>
#include <utility>

namespace pgbalancer {

namespace {

constexpr std::string_view kSetting = "application_name";
constexpr std::string_view kUnnamed = "app";
constexpr size_t kMaxShownBytes = 63; // NAMEDATALEN - 1

bool is_plain(char c) { return c >= ' ' && c <= '~'; }

// Returns the highest server version of all nodes, or 0 if no health check has logged in yet.
int server_version(const SharedState &shared) {
    int version = 0;
    for (int node = 0; node < shared.node_count(); node++) {
        NodeObservation seen;
        if (shared.read_observation(node, seen)) {
            version = std::max(version, seen.server_version);
        }
    }
    return version;
}

std::string in_ascii(std::string_view name, int version) {
    constexpr int kFirstWithEscapes = 160000;
    constexpr std::string_view kDigits = "0123456789abcdef";
    std::string out;
    for (const char c : name) {
        const auto byte = static_cast<unsigned char>(c);
        if (is_ascii(c)) {
            out += c;
        } else if (version < kFirstWithEscapes) {
            out += '?';
        } else {
            out += {'\\', 'x', kDigits[byte >> 4U], kDigits[byte & 0xfU]};
        }
    }
    return out;
}

// Takes over what a login trigger has done on the server connection.
[[gnu::cold]] void take_login_state(Session &session) {
    ServerConnection &server = *session.server();
    session.settings.follow_login_trigger(server.connection_settings().login_settings());
    if (server.inspection().login_left_state) {
        server.mark_stale();
        session.set_pins(session.pins() | (session.node_choice.is_read() ? kNotPinned : kPinnedByUnknown));
    }
}

// Whether the server connection has prepared statements of another client user. A view or a function could show their
// texts, so they are closed.
[[gnu::cold]] bool inherits_statements(Session &session) {
    ServerConnection &server = *session.server();
    const std::string_view user =
        session.login.client_user() ? std::string_view(*session.login.client_user()) : std::string_view();
    if (server.mapped_user() == user) {
        return false;
    }
    server.mapped_user() = user;
    return server.statements().size() > 0;
}

// A startup value of DateStyle can leave a part unchanged, as pgjdbc's "ISO" does. Returns the statement that first
// removes the server connection's previous value, or an empty string if none is needed.
std::string datestyle_reset(const Session &session) {
    constexpr std::string_view kName = "datestyle";
    ServerConnection &server = *session.server();
    const std::string *before = server.settings()->find(kName);
    const std::string *wanted = before != nullptr ? session.settings.now()->find(kName) : nullptr;
    if (wanted == nullptr || wanted == before || wanted != session.settings.at_start()->find(kName)) {
        return {}; // equal texts have one address
    }
    const std::string *value = server.reported()->find("DateStyle");
    if (session.phase() == Phase::ready && value != nullptr && session.settings.was_reported("DateStyle", *value)) {
        return {};
    }
    const ParameterSet::Entries &at_login = server.connection_settings().login_settings();
    const auto first = std::ranges::find(at_login, kName, &ParameterSet::Entry::name);
    return first != at_login.end() ? first->value : "RESET datestyle";
}

// Sends the session's settings without waiting for the answer. Returns false, and sends nothing, if the
// answer is needed first: a login reports the values, a read must leave a standby that refuses a setting, and some
// settings decide how the server reads the next text.
bool send_settings_ahead(Session &session) {
    ServerConnection &server = *session.server();
    const ParameterSet &from = *server.settings();
    if (session.phase() != Phase::ready || session.node_choice.is_chosen() ||
        session.pool()->refusals().is_no_database() || !datestyle_reset(session).empty() ||
        !settings_statements(from, *session.settings.now(), SettingsPart::reading).empty()) {
        return false;
    }
    std::vector<std::string> statements = settings_statements(from, *session.settings.now(), SettingsPart::others);
    std::ranges::transform(statements, statements.begin(), without_query);
    OwnRequest request{.placement = OwnRequest::Placement::condition};
    request.batch.reserve(statements.size());
    // Tenants with a schema each take turns on a connection, so their SET stays prepared. Other values may be many, or
    // secret.
    const std::string *path = session.settings.now()->find("search_path");
    for (const std::string &text : statements) {
        const bool is_kept = path != nullptr && text == *path && !text.starts_with("SELECT");
        request.batch.push_back(
            {.prepared = is_kept ? session.worker.own_statement(text) : PreparedStatementRef(), .text = text});
    }
    server.submit(std::move(request), [&server, before = server.settings()](OwnAnswer &answer) {
        if (answer.error && server.session() != nullptr) {
            server.set_settings(before);
            on_state_restored(*session_of(server), answer);
        }
    });
    server.set_settings(session.settings.now());
    // Send nothing after this batch yet: if a setting fails, the server skips messages only up to the first Sync.
    session.this_lease.barrier = session.this_lease.settings_ahead = true;
    return true;
}

// Whether the server converts or refuses the bytes of this name. Then a probe would miss the setting, or would fail for
// the sessions with another encoding.
bool is_foreign_name(const Session &session, std::string_view name) {
    if (std::ranges::all_of(name, is_ascii)) {
        return false;
    }
    const std::string *of_server = session.server()->reported()->find("server_encoding");
    const std::string_view of_client = session.settings.client_encoding();
    if (of_server == nullptr || (*of_server == "UTF8" && !is_utf8(name))) {
        return true;
    }
    return *of_server != of_client && *of_server != "SQL_ASCII" && of_client != "SQL_ASCII";
}

// Records the names of the custom settings in a statement, because a probe can read them only by name.
void note_custom_settings(Session &session, std::vector<std::string> names, const std::vector<SetConfigCall> &calls) {
    for (const SetConfigCall &call : calls) {
        if (call.name.empty()) {
            session.this_lease.traces.add(kPinSession);
        } else if (call.name.contains('.')) {
            names.push_back(call.name);
        }
    }
    for (std::string &name : names) {
        if (session.pins() != kNotPinned || session.server()->connection_settings().distrusts_settings()) {
            session.server()->note_custom_setting(name); // there may be no later probe to record this name
        }
        if (is_foreign_name(session, name) || !session.database().add_custom_setting(name)) {
            session.this_lease.traces.add(kPinSession);
        } else if (std::vector<std::string> &named = session.this_lease.make_pending().new_custom_names;
                   session.settings.now()->find(name) == nullptr && std::ranges::count(named, name) == 0) {
            named.push_back(std::move(name));
        }
    }
}

void note_named_settings(Session &session, const Classification &what, std::string_view text,
                         const std::vector<SetConfigCall> &calls) {
    NamedSettings &named = session.this_lease.make_pending().named;
    const std::string bare =
        what.kind == StatementKind::set && is_user_setting(what.name) ? without_comments(text) : "";
    const bool shows_value = !bare.empty() && is_simple_set(what, what.effects, bare, false);
    for (const SettingChange &change : what.setting_changes) {
        named.add(change, shows_value ? bare : "");
    }
    if (std::ranges::binary_search(what.builtins, "set_config")) {
        // A call may not be evaluated, and it resets the setting if its value is NULL.
        const auto is_plain_call = [&session](const SetConfigCall &call) {
            return is_user_setting(call.name) && (call.has_value || !session.settings.started_with(call.name));
        };
        if (calls.empty() || !std::ranges::all_of(calls, is_plain_call) ||
            (what.effects & (kResets | kResetsInside)) != 0) {
            named.add_unnamed();
        }
        for (const SetConfigCall &call : calls) {
            call.statement.empty() ? named.add_call(call.name) : named.add({call.name}, call.statement);
        }
    } else if (what.setting_changes.empty()) {
        named.add_unnamed();
    }
    if (session.this_lease.traces.failed()) { // the server skips the rest of this batch
        named.add_unnamed();
    }
    if (session.this_lease.traces.has_sent(kSentEnds)) { // this change may follow a rollback
        named.note_commit();
    }
}

// The settings that the server reports, and that follow a session even if its pool shares state.
bool is_followed_by_report(std::string_view name) {
    constexpr std::string_view kNames[] = {"application_name",
                                           "client_encoding",
                                           "datestyle",
                                           "default_transaction_read_only",
                                           "intervalstyle",
                                           "search_path",
                                           "standard_conforming_strings",
                                           "timezone"};
    return std::ranges::contains(kNames, name);
}

// Called before the client is told of a changed setting; see settle_reported_changes().
void note_reported_change(Session &session) {
    PendingWork &pending = session.this_lease.make_pending();
    if (!pending.reported_before) {
        pending.reported_before = session.settings.reported();
    }
    const StatementRef &last = session.last_statement();
    pending.may_hide_setting |= last && last->tables(current_facts(session)).read.unknown();
}

// Whether an ordinary user has taken the role of a superuser.
bool has_superuser_role(const ServerConnection &server) {
    const std::string *at_login = server.reported_at_login("is_superuser");
    const std::string *now = server.reported()->find("is_superuser");
    return at_login != nullptr && now != nullptr && *at_login == "off" && *now == "on";
}

// Whether changing this setting changes what the stored texts of the session's other settings mean.
bool recodes_settings(const Session &session, std::string_view name) {
    const auto is_ascii_entry = [](const auto &entry) { return std::ranges::all_of(entry.value, is_ascii); };
    return name == "client_encoding" && !std::ranges::all_of(session.settings.now()->entries(), is_ascii_entry);
}

// Records a SET or RESET. The session adopts the new value when the statement has succeeded.
void note_setting(Session &session, const Classification &what, uint32_t effects, std::string_view text) {
    std::unique_ptr<PendingSetting> &setting = session.this_lease.make_pending().setting;
    if (setting) {
        setting->alone = false;
    } else {
        const bool first = session.server()->quiet() && session.server()->transaction_status() == 'I' &&
                           session.this_lease.traces.effects() == effects;
        setting = std::make_unique<PendingSetting>();
        const std::string bare = first && !what.name.empty() ? without_comments(text) : std::string();
        setting->alone = first && is_simple_set(what, effects, bare, session.settings.has_role()) &&
                         !recodes_settings(session, what.name) &&
                         ((effects & kResets) == 0 || !session.server()->connection_settings().has_login_settings());
        if (setting->alone) {
            setting->name = what.name;
            setting->statement = (effects & kResets) == 0 ? bare : std::string();
        }
    }
    if ((effects & kResets) != 0) {
        for (std::string &name : settings_reset_in(what, text)) {
            if (name == "all") {
                session.options.reset_all(session);
            }
            setting->resets.push_back(std::move(name));
        }
    }
}

// Whether two ParameterSet::literal_settings() agree in the settings that decide how the server reads any text.
bool read_text_alike(std::string_view one, std::string_view other) {
    const bool has_same_encoding = take_until(one, '\0') == take_until(other, '\0');
    return has_same_encoding && take_until(one, '\0') == take_until(other, '\0');
}

} // namespace

// -- Replaying the settings on a server connection.

// Gives a newly leased server connection the session's settings.
void replay_settings(Session &session) {
    if (session.server()->inspection().login_probed) {
        take_login_state(session);
    }
    const bool deallocate = (session.login.client_user() != nullptr || !session.server()->mapped_user().empty()) &&
                            inherits_statements(session);
    if (deallocate || session.server()->settings() == session.settings.now() || !send_settings_ahead(session)) {
        apply_settings(session, deallocate);
    }
}

// A server process accepts any value for any custom setting, until it loads the library that defines the setting.
// PostgreSQL then drops an unknown, invalid or forbidden setting with a warning, and refuses to set or reset it. If
// `error` is such a refusal, the session loses the setting in the same way, and must try another connection. A login
// needs a new server process instead, which refuses the setting only if the library is preloaded.
bool drop_library_setting(Session &session, const Error &error, std::string_view report_body) {
    constexpr std::string_view kRefusals[] = {"22023", "42501", "42602", "55P02"};
    if (std::ranges::count(kRefusals, error.sqlstate) == 0) {
        return false;
    }
    const std::string message = lower_case(error.message);
    std::string refused; // perhaps a setting of the connection's previous session
    for (const ParameterSetRef &settings : {session.settings.now(), session.server()->settings()}) {
        for (const auto &entry : settings->entries()) {
            if (is_custom(entry) && entry.name.size() > refused.size() && message.contains(entry.name)) {
                refused = entry.name;
            }
        }
    }
    if (session.settings.now()->find(refused) != nullptr) {
        if (session.phase() == Phase::login) {
            return session.settings.require_startup_settings();
        }
        session.settings.drop(refused);
        std::string warning;
        append_error_as(warning, "WARNING", report_body);
        warning.front() = 'N';
        session.reply(warning);
    }
    return !refused.empty();
}

// Applies the session's settings to the server connection. The session waits for the answer, because its statements
// must not run with a wrong value if the server refuses a setting.
void apply_settings(Session &session, bool deallocate) {
    ServerConnection &server = *session.server();
    // A login may need a query just to get the server's current parameters. In session mode, the query also restarts
    // idle_session_timeout: the connection's time in the pool must not count against the client.
    const bool asks =
        session.phase() == Phase::login && (session.worker.pools().replacements().predates_config_reload(server) ||
                                            (session.pins() != kNotPinned && server.wants_input_copy()));
    if (server.settings() == session.settings.now() && !asks && !deallocate) {
        report_settings(session);
        return;
    }
    if (session.pool()->refusals().is_no_database()) {
        server.set_settings(session.settings.now());
        return;
    }
    // Encoding and quoting rules decide how the server reads the other settings, so they go first, in their own Query.
    const std::string reading = settings_difference(*server.settings(), *session.settings.now(), SettingsPart::reading);
    std::string sql = settings_difference(*server.settings(), *session.settings.now(), SettingsPart::others);
    if (const std::string reset = datestyle_reset(session); !reset.empty()) {
        sql.insert(0, reset + ";\n");
    }
    if (deallocate) {
        server.forget_statements();
        sql.insert(0, "DEALLOCATE ALL;\n"); // first, so that it takes effect even if a setting is refused
    }
    if (asks && sql.empty()) {
        sql = "SELECT";
    }
    if (sql.empty() && reading.empty()) {
        server.set_settings(session.settings.now());
        report_settings(session);
        return;
    }
    if (!sql.empty() && !reading.empty()) {
        server.submit({.sql = reading}, for_session(server, require_success));
    }
    run_own_query(session, {.sql = sql.empty() ? reading : sql, .purpose = Purpose::settings},
                  [](Session &same, OwnAnswer &answer) {
                      if (!answer.error) {
                          same.server()->set_settings(same.settings.now());
                      }
                      on_state_restored(same, answer);
                  });
}

// Whether a Parse now could give the statement's literals another meaning than the client's own Parse did. Call this
// before anything else is sent for the Parse, because an unanswered message makes the present settings uncertain.
bool Session::needs_former_settings(const PreparedStatement &statement) const {
    if (statement.literal_settings().empty() || statement.literal_settings() == literal_settings_of(*this)) {
        return false;
    }
    // No query can precede these statements: the transaction may have failed, or they must begin their own.
    const Classification &what = statement.statement()->what();
    const bool in_block =
        server_->transaction_status() != 'I' || this_lease.traces.has_sent(sent_kind(StatementKind::begin));
    if ((what.effects & kTransactionControl) != 0 || (what.commits_inside && !in_block)) {
        return false;
    }
    if (database().facts.loaded() && database().facts.snapshot().restricts_set_config) {
        return false;
    }
    // The query takes a snapshot, unlike SET or LOCK. So it precedes these only if their text would be misread.
    return is_analyzed(what) ||
           (!read_text_alike(statement.literal_settings(), settings.reported()->literal_settings()) &&
            std::ranges::any_of(statement.text(), [](char c) { return c == '\\' || !is_ascii(c); }));
}

// -- Following the client's changes.

// Records changes to the session's settings, and SQL commands that refer to prepared statements by name.
void note_session_state(Session &session, const Classification &what, uint32_t effects, std::string_view text,
                        std::string_view bound) {
    if ((effects & (kResets | kDeallocatesAll)) != 0) {
        session.this_lease.barrier = true;
    }
    if ((effects & kNamesPrepared) != 0) {
        prepare_by_client_names(session, what);
    }
    const bool sets = (effects & (kSetsSetting | kResets)) != 0;
    if (sets || may_set_indirectly(what.kind)) {
        // The literals of a bulk statement are data, whatever they say about settings.
        const bool is_data = what.kind == StatementKind::unknown && StreamedSettings().take(text, true).empty();
        const std::string_view code = is_data ? std::string_view() : text;
        const std::vector<SetConfigCall> calls = set_config_calls(code, bound);
        note_custom_settings(session, custom_settings_in(what, code), calls);
        note_named_settings(session, what, text, calls);
    } else if (PendingSetting *setting = session.this_lease.setting()) {
        setting->alone = false;
    }
    if (sets) {
        note_setting(session, what, effects, text);
    }
}

// Called for a query or CALL with an opaque function, which may run an argument as dynamic SQL.
void note_settings_in_arguments(Session &session, std::string_view text, std::string_view bound) {
    if (auto names = custom_settings_in_arguments(text, bound)) {
        note_custom_settings(session, std::move(*names), {});
    } else {
        session.this_lease.traces.add(kPinSession);
    }
}

bool settings_show_path(const Session &session) {
    const Lease &lease = session.this_lease;
    return !lease.statements.has_private_context() && !lease.traces.ever_had(kOpaque | kRunsCode) &&
           (session.pins() & ~kPinnedBySequence) == 0;
}

std::string_view literal_settings_of(const Session &session) {
    const Lease &lease = session.this_lease;
    const bool may_change = (lease.statements.has_private_context() || lease.traces.may(kOpaque)) &&
                            session.server() != nullptr && !session.server()->quiet();
    return may_change ? std::string_view() : session.settings.reported()->literal_settings();
}

SearchPath search_path_of(const Session &session) {
    const Pool &pool = *session.pool();
    if (!settings_show_path(session) || pool.unpinned() != kNotPinned ||
        session.transaction.local_settings() != nullptr ||
        (session.server() != nullptr && session.server()->may_have_old_defaults())) {
        return {};
    }
    const ParameterSet &settings = *session.settings.now();
    const bool knows_user = !pool.default_schemas().empty() && !session.settings.has_role();
    return {.schemas = settings.find("search_path") != nullptr ? settings.schemas() : pool.default_schemas(),
            .user = knows_user ? std::string_view(pool.user()) : std::string_view()};
}

// Whether recording these changes gives settings that any connection can get. A privileged setting may have needed
// another role than the one that the session has now. A reset may bring back a startup role, or remove a setting of
// the connection's login.
bool is_replayable(const Session &session, const NamedSettings::Changes &changes) {
    const ClientSettings &settings = session.settings;
    if (changes.sets.empty() && changes.resets.empty()) {
        return true;
    }
    const bool is_all_ascii = std::ranges::all_of(
        changes.statements, [](const auto &statement) { return std::ranges::all_of(statement.second, is_ascii); });
    const auto recodes = [&](const std::string &name) {
        return recodes_settings(session, name) || (!is_all_ascii && (name == "client_encoding" || name == "all"));
    };
    if (settings.at_start()->find("role") != nullptr || std::ranges::any_of(changes.sets, recodes) ||
        std::ranges::any_of(changes.resets, recodes) ||
        (changes.may_end_with_reset && settings.started_with_one_of(changes.sets)) ||
        (!changes.resets.empty() && session.server()->connection_settings().has_login_settings())) {
        return false;
    }
    const auto is_user_entry = [](const auto &entry) { return is_user_setting(entry.name); };
    const bool may_have_role = settings.has_role() || session.this_lease.traces.ever_had(kSetsRole) ||
                               std::ranges::contains(changes.sets, "role");
    return !may_have_role || changes.sets.empty() ||
           (std::ranges::all_of(changes.sets, is_user_setting) && !has_superuser_role(*session.server()) &&
            std::ranges::all_of(settings.now()->entries(), is_user_entry));
}

// Records a setting that the session has made on its server connection.
void adopt_setting(Session &session, std::string_view name, std::string_view statement) {
    ServerConnection &server = *session.server();
    const bool was_same = server.settings() == session.settings.now();
    if (name.contains('.') && !session.settings.has_role() && !session.this_lease.traces.ever_had(kSetsRole)) {
        session.pool()->note_accepted_setting(statement);
    }
    session.settings.set(name, statement);
    server.set_settings(was_same ? session.settings.now()
                                 : session.worker.parameters().with(*server.settings(), name, statement));
}

// Deals with each value that the server reports differently than before the transaction, whatever the analysis of the
// statements has said. The cause is a statement, code that pgbalancer cannot read, or a reload of the server's
// defaults. A probe can tell these apart. But none runs after a read on a standby, or in a pool that shares state.
void settle_reported_changes(Session &session, bool on_standby) {
    Lease &lease = session.this_lease;
    ServerConnection &server = *session.server();
    const ParameterSetRef told = lease.pending ? std::exchange(lease.pending->reported_before, {}) : ParameterSetRef();
    const bool may_be_hidden = lease.pending && std::exchange(lease.pending->may_hide_setting, false);
    const ParameterSetRef &before = told ? told : session.settings.reported(); // a reset holds the reports back
    if (before == server.reported()) {
        return;
    }
    const bool has_only_reports = on_standby || (told && session.pool()->shares_state() &&
                                                 session.pins() == kNotPinned && !lease.traces.may(kResets));
    for (const auto &entry : server.reported()->entries()) {
        const std::string *old = before->find(entry.name);
        const std::string name = old != nullptr && *old != entry.value ? lower_case(entry.name) : std::string();
        if (!is_followed_by_report(name)) {
            continue;
        }
        if (!has_only_reports) {
            lease.traces.add(lease.pending && lease.pending->named.covers(name) ? kNoEffect : kOpaque);
        } else if (lease.traces.may(kProbedEffects) || may_be_hidden || session.settings.now()->find(name) != nullptr) {
            adopt_setting(session, name, setting_statement(entry.name, entry.value));
        } else {
            server.reset_before_next_lease(); // the value is probably a new default, which survives that
        }
    }
}

// Takes the settings that the server reports from those reports. For a pool that shares state, and so does not probe.
void adopt_reported_settings(Session &session) {
    ServerConnection &server = *session.server();
    std::vector<std::string> defaults;
    for (const auto &entry : server.reported()->entries()) {
        std::string name = lower_case(entry.name);
        if (!is_followed_by_report(name)) {
            continue;
        }
        if (const std::string *first = server.reported_at_login(entry.name);
            first != nullptr && *first == entry.value) {
            defaults.push_back(std::move(name));
        } else {
            adopt_setting(session, name, setting_statement(entry.name, entry.value));
        }
    }
    (void)session.settings.reset(defaults, false);
    server.reset_before_next_lease(); // its other settings are not known
}

// Scans `text`, the next part of a large streamed Query, for custom settings. Most of such a Query is data that may
// look like anything, so no names are learned. A name that the probe does not ask for pins the session instead.
void note_settings_in_large(Session &session, std::string_view text, bool more) {
    const auto &asked = session.database().custom_settings;
    for (const std::string &name : session.this_lease.pending->large->take(text, !more)) {
        if (!std::ranges::contains(asked, name)) {
            session.this_lease.traces.add(kPinSession);
        }
    }
}

// Called at a ReadyForQuery that more pipelined requests follow.
void on_ready_in_pipeline(Session &session, char status) {
    if (status == 'I' && session.this_lease.pending) {
        session.this_lease.pending->named.note_commit();
    }
    PendingSetting *setting = session.this_lease.setting();
    if (setting != nullptr) {
        setting->alone = false; // a later statement may fail on its own, so the probe must read the value
    }
    if (setting == nullptr || setting->resets.empty()) {
        report_settings(session); // after a RESET, the report waits until the startup values are restored
    }
}

// Called at a ReadyForQuery inside a transaction block. After a RESET, that ReadyForQuery is held back.
void on_ready_in_block(Session &session, char status) {
    if (PendingSetting *setting = session.this_lease.setting(); setting != nullptr && status == 'E') {
        session.this_lease.pending->setting.reset(); // the transaction has failed, so the SET will be rolled back
    } else if (setting != nullptr && !setting->resets.empty()) {
        setting->alone = false;
        restore_startup(session, std::exchange(setting->resets, {}), status);
    }
    if (session.this_lease.own_query.held_ready() == 0) {
        report_settings(session); // otherwise the report follows when the startup values are restored
    }
}

// Called for a server's ParameterStatus. Returns true if the message is to be forwarded to the client.
bool note_parameter_status(Session &session, std::string_view name, std::string_view value) {
    Lease &lease = session.this_lease;
    if (session.phase() != Phase::ready) {
        return false; // ClientLogin::complete() reports all parameters
    }
    if (session.settings.was_reported(name, value)) {
        return false;
    }
    if (session.server()->expected().owes(Purpose::settings)) {
        return false; // report_settings() follows pgbalancer's own query, and reports the final values in order
    }
    if (const ExpectationQueue &owed = session.server()->expected();
        !owed.empty() && owed.front().purpose == Purpose::literals) {
        return false; // PostgreSQL 13 reports at once what lasts only for one Parse
    }
    if (lease.traces.may(kOpaque | kRunsCode)) {
        lease.statements.use_private_context(); // a function may have changed a setting that affects parsing
    }
    if (awaits_startup_values(session)) {
        return false; // the startup value is about to be restored; report_settings() reports the final value
    }
    if (lease.settings_ahead && lease.traces.may(kResets)) {
        return false; // the server omits the settings that were sent ahead, so report_settings() reports all in order
    }
    if (may_be_hidden_reset(session, name, value)) {
        lease.hidden_reset = true;
        return false; // report_settings() reports the final value here, too
    }
    note_reported_change(session);
    if (lease.pending->may_hide_setting) {
        lease.statements.use_private_context();
    }
    session.settings.note_reported(name, value);
    return true;
}

// Sends the client a ParameterStatus for each value that the server connection has and the client does not know yet.
void report_settings(Session &session) {
    if (session.phase() != Phase::ready || session.settings.reported() == session.server()->reported()) {
        return;
    }
    if (session.transaction.local_settings() != nullptr && !session.this_lease.reads_in_block) {
        return; // the local settings have not been repeated on this connection yet
    }
    if (session.this_lease.traces.sent() != 0) {
        note_reported_change(session); // the server does not report a change that undoes a setting which was sent ahead
    }
    const std::string out = session.settings.report_changes(session.server()->reported());
    if (!out.empty()) {
        session.reply(out);
    }
}

// -- application_name.

void clean_application_name(ParameterSet::Entries &settings, const SharedState &shared) {
    for (ParameterSet::Entry &entry : settings) {
        if (entry.name != kSetting || std::ranges::all_of(entry.value, is_ascii)) {
            continue;
        }
        const std::string name = setting_in_statement(entry.value).value;
        const int version = server_version(shared);
        const std::string clean = in_ascii(name, version);
        // Leave a long UTF-8 name to the server, which shortens the name before it replaces bytes.
        if (!is_utf8(name) || (version != 0 && (clean.size() <= kMaxShownBytes || clean.size() == name.size()))) {
            entry.value = setting_statement(kSetting, clean);
        }
    }
}

std::string name_with_host(std::string_view name, const PeerSocket &client) {
    const PeerAddress &address = client.address;
    const std::string host =
        " - " + (address.is_local_socket() ? address.text() : host_and_port(address.text(), client.port));
    std::string out(name.substr(0, kMaxShownBytes - host.size()));
    std::ranges::replace_if(out, [](char c) { return !is_plain(c); }, '?');
    return out + host;
}

void add_host(ParameterSet::Entries &settings, const PeerSocket &client) {
    std::string name(kUnnamed);
    for (const ParameterSet::Entry &entry : settings) {
        if (entry.name == kSetting) {
            name = setting_in_statement(entry.value).value; // the last one counts
        }
    }
    settings.push_back({std::string(kSetting), setting_statement(kSetting, name_with_host(name, client))});
}

ParameterSetRef without_application_name(const ParameterSetRef &settings) {
    return settings->table().with(*settings, kSetting, {});
}

ParameterSetRef with_name_of(const ParameterSetRef &reported, const ParameterSetRef &settings) {
    const std::string *statement = settings->find(kSetting);
    if (!reported || statement == nullptr) {
        return {};
    }
    const std::string name = setting_in_statement(*statement).value;
    const bool is_reported_unchanged = name.size() <= kMaxShownBytes && std::ranges::all_of(name, is_plain);
    return is_reported_unchanged ? reported->table().with(*reported, kSetting, name) : ParameterSetRef();
}

} // namespace pgbalancer
