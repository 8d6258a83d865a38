// own_query.cpp: the queries that pgbalancer itself runs on a leased server connection, above all the probe
// (../state/probe.h). The client's next message, and often its ReadyForQuery, wait for the answer.
#include "child/session/serving_worker.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int kFirstVersionWithSettingGrants = 15;

void on_probed(Session &session, OwnAnswer &answer);

// Returns the custom settings that the session may have made and emptied again without a probe in between, as while it
// was pinned. They go on existing. A function's setting is taken for the session's own, unless it is a known leftover.
std::vector<std::string> maybe_emptied_settings(Session &session) {
    std::vector<std::string> names;
    const Traces &traces = session.this_lease.traces;
    if (session.this_lease.own_query.settings() != ProbedSettings::all || !traces.ever_had(kSetsSetting | kResets)) {
        return names;
    }
    const bool may_be_hidden = traces.ever_had(kOpaque) && traces.ever_had(kResets);
    const auto may_be_own = [&](const std::string &name) {
        return session.settings.now()->find(name) == nullptr &&
               (std::ranges::count(session.this_lease.make_pending().new_custom_names, name) != 0 ||
                (may_be_hidden && std::ranges::count(session.server()->connection_settings().custom(), name) == 0));
    };
    std::ranges::copy_if(session.database().custom_settings, std::back_inserter(names), may_be_own);
    return names;
}

void send_probe(Session &session) {
    ServerConnection &server = *session.server();
    const ProbeRequest question{.custom_settings = session.database().custom_settings,
                                .role = session.settings.chose_role(),
                                .timeout = session.this_lease.own_query.timeout(),
                                .settings = session.this_lease.own_query.settings(),
                                .watched = session.pool()->watched_settings(),
                                .parts = &session.this_lease.make_pending().probe_parts,
                                .has_setting_grants = server.major_version() >= kFirstVersionWithSettingGrants,
                                .has_temp_schema = server.connection_settings().has_temp_schema(),
                                .maybe_emptied = maybe_emptied_settings(session)};
    const std::string sql = probe_query(question);
    if (question.is_one_statement() && !session.pool()->is_behind_pooler()) {
        run_own_query(session, {.batch = {{session.worker.own_statement(sql)}}, .purpose = Purpose::probe}, on_probed);
    } else {
        run_own_query(session, {.sql = sql, .purpose = Purpose::probe}, on_probed);
    }
}

// Goes on with the login, or with the ReadyForQuery and the input that were held back.
void end_own_queries(Session &session) {
    session.end_wait(Wait::own_query);
    if (session.phase() == Phase::login) {
        session.login.complete(session);
        session.worker.to_clients().flush();
        session.handle_input();
        return;
    }
    report_settings(session);
    release_ready(session);
    deliver_cancel(session);
}

// Clears the record of code run since the last probe. Returns a pin if that code leaves state which no probe finds.
uint16_t pins_for_code(Session &session) {
    PendingWork &pending = *session.this_lease.pending;
    pending.needs_snapshot = false;
    pending.awaited_us.reset();
    pending.code_statements = {};
    const uint32_t effects = std::exchange(pending.opaque_names, {}).effects(session.database().facts);
    return (effects & kPinSession) != 0 ? kPinnedByUnknown : kNotPinned;
}

// Without the catalog, no probe finds all that a function may have left. A pin for each write would stop the pool, so
// the triggers of a table are trusted.
void do_without_snapshot(Session &session) {
    const PendingWork &pending = *session.this_lease.pending;
    if (pending.needs_snapshot || pending.opaque_names.has_code() || !session.pool()->refusals().any()) {
        session.set_pins(session.pins() | kPinnedByUnknown);
    }
    (void)pins_for_code(session);
}

// Whether the pool's user may lack the right to replay a setting that the probe has found. Such a setting is not
// recorded, so it lasts only while the session is pinned. A refused replay would disconnect the client.
bool needs_other_role(const Session &session, const ProbeResult &found, const std::string &name) {
    if (!std::ranges::contains(found.privileged, name) || session.settings.now()->find(name) != nullptr) {
        return false;
    }
    const std::string *is_superuser = session.server()->reported_at_login("is_superuser");
    return is_superuser == nullptr || *is_superuser != "on";
}

// Adopts the settings from a probe that has read all of them.
void take_probed_settings(Session &session, ProbeResult &found) {
    ServerConnection &server = *session.server();
    for (const ParameterSet::Entry &entry : found.settings) {
        // A library's setting is a custom setting on the connections that have not loaded the library.
        if (entry.name.contains('.')) {
            session.database().add_settings_of_functions({entry.name});
        }
    }
    const std::vector<std::string> &asked = session.database().custom_settings;
    ParameterSet::Entries own = server.connection_settings().settings_of_session(std::move(found.settings),
                                                                                 *session.settings.at_start(), asked);
    const auto is_left_out = [&](const auto &entry) { return needs_other_role(session, found, entry.name); };
    const bool has_all = std::erase_if(own, is_left_out) == 0;
    server.set_settings(session.settings.take_over(std::move(own), asked, server_has_startup_settings(session)));
    if (has_all && !found.digest.empty()) { // otherwise the digest would hide that setting from later probes
        server.note_digest(std::move(found.digest));
    }
    if (!found.watched.empty() && (found.reasons & kPinnedBySetting) == 0) { // another role may see fewer settings
        session.pool()->watched_settings() = std::move(found.watched);
    }
}

void apply_probe(Session &session, ProbeResult &found) {
    ServerConnection &server = *session.server();
    Lease &lease = session.this_lease;
    if (found.temp_schema && !server.connection_settings().has_temp_schema()) {
        server.note_temp_schema();
        send_probe(session);
        return;
    }
    if (lease.own_query.settings() == ProbedSettings::digest) {
        const std::string *before = server.digest();
        if (before == nullptr || *before != found.digest) {
            begin_probe(session, ProbedSettings::all);
            return;
        }
    }
    if ((session.unpinned() & kPinnedByAdvisoryLock) != 0 &&
        (lease.own_query.settings() != ProbedSettings::named ||
         (lease.pending->probe_parts.reasons & kPinnedByAdvisoryLock) != 0)) {
        const auto locks = std::ranges::find(found.state, kPinnedByAdvisoryLock, &FoundState::reason);
        server.note_lent_locks(locks != found.state.end() ? locks->digest : std::string());
    }
    for (const FoundState &state : server.inspection().connect_state) {
        found.reasons &= std::ranges::contains(found.state, state) ? ~state.reason : ~kNotPinned;
    }
    if (lease.pending) {
        found.reasons |= pins_for_code(session);
    }
    session.set_pins(static_cast<uint16_t>((session.pins() & ~kProbedReasons) | found.reasons));
    if (lease.own_query.settings() == ProbedSettings::digest) {
        return;
    }
    if ((session.unpinned() & kPinnedBySetting) != 0) {
        std::ranges::move(found.identity, std::back_inserter(found.settings));
    }
    if (lease.own_query.settings() == ProbedSettings::named) {
        for (const ParameterSet::Entry &entry : found.settings) {
            adopt_setting(session, entry.name, entry.value);
        }
        apply_settings(session);
        return;
    }
    take_probed_settings(session, found);
    apply_settings(session); // restores any startup settings that hidden code has reset
}

// A refused probe is repeated as the pool's user, only to learn whether the session's role was the cause.
void on_rights_checked(Session &session, OwnAnswer &answer) {
    if (!session.worker.pools().note_outcome(*session.server(), Refusable::probe, answer.error)) {
        log_at(LogLevel::error, "session {}: could not probe the session state: {}", session.index(),
               answer.error ? answer.error->message : "its role or settings do not allow that");
    }
    session.set_pins(session.pins() | kPinnedByUnknown);
    end_own_queries(session);
}

// Sends a failed probe again if another form may succeed or explain the failure. Returns true if it did.
bool repeat_probe(Session &session, const Error &error) {
    OwnQuery &query = session.this_lease.own_query;
    // Error 42501 means that the session's current role may not read one of the watched settings.
    const bool denied = error.sqlstate == "42501" && !session.pool()->watched_settings().empty();
    if (denied || query.settings() == ProbedSettings::digest) {
        session.pool()->watched_settings().clear();
    }
    if (query.retry_probe(error.sqlstate) || denied) {
        send_probe(session);
        return true;
    }
    if (!is_refusal(error.sqlstate)) {
        return false;
    }
    const bool has_temp_schema = session.server()->connection_settings().has_temp_schema();
    const std::string sql = "SET LOCAL session_authorization TO DEFAULT; SET LOCAL role TO DEFAULT;" +
                            probe_query({.custom_settings = {}, .has_temp_schema = has_temp_schema});
    run_own_query(session, {.sql = sql, .purpose = Purpose::probe}, on_rights_checked);
    return true;
}

void on_probed(Session &session, OwnAnswer &answer) {
    ProbeResult found = answer.read_probe();
    session.end_wait(Wait::own_query);
    if (!answer.error) {
        if (session.this_lease.own_query.settings() == ProbedSettings::all) { // a shorter probe needs fewer rights
            (void)session.worker.pools().note_outcome(*session.server(), Refusable::probe, {});
        }
        apply_probe(session, found);
    } else if (!repeat_probe(session, *answer.error)) {
        log_at(LogLevel::error, "session {}: could not probe the session state: {}", session.index(),
               answer.error->message);
        session.set_pins(session.pins() | kPinnedByUnknown);
    }
    if (!session.buffer.is_waiting_for(Wait::own_query)) {
        end_own_queries(session);
    }
}

void on_snapshot_awaited(Session &session, OwnAnswer &answer) {
    // A late cancel request is no reason to give up, and awaited_for_probe() decides how long a lock is none.
    if (answer.error && answer.error->sqlstate != "57014" && answer.error->sqlstate != "55P03") {
        do_without_snapshot(session);
    }
    begin_probe(session, ProbedSettings::all);
}

} // namespace

bool OwnQuery::retry_probe(std::string_view sqlstate) {
    if (std::exchange(settings_, ProbedSettings::all) != ProbedSettings::all) {
        return true;
    }
    // The probe was hit by a late cancel request for the client's statement, or by the client's statement_timeout.
    const bool cancelled = sqlstate == "57014" && timeout_ == ProbeTimeout::of_client;
    timeout_ = cancelled ? ProbeTimeout::none : ProbeTimeout::of_client;
    return cancelled;
}

OwnReceiver for_session(ServerConnection &server, SessionReceiver receiver) {
    return [&server, receiver](OwnAnswer &answer) {
        if (Session *session = session_of(server)) {
            receiver(*session, answer);
        }
    };
}

void run_own_query(Session &session, OwnRequest request, SessionReceiver receiver) {
    session.server()->submit(std::move(request), for_session(*session.server(), receiver));
    session.await(Wait::own_query);
}

void Session::resume_after_query() {
    resume(Wait::own_query);
    deliver_cancel(*this);
}

void count_probe(Session &session) {
    std::string cause =
        session.this_lease.pending ? std::exchange(session.this_lease.pending->probe_cause, {}) : std::string();
    if (cause.empty()) {
        cause = "other";
    }
    memory_of(*session.server()).meter.count_probe(session, cause);
    const auto key = static_cast<TableKey>(SharedState::name_key(session.pool()->database() + '\0' + cause));
    NamedCountsShm &probes = session.worker.shared().counts_of(session.worker.index(), Counted::probes);
    if (!probes.count(key)) {
        probes.add(key, session.pool()->database(), cause);
    }
}

void begin_probe(Session &session, ProbedSettings settings) {
    const Awaited awaited = settings != ProbedSettings::named ? awaited_for_probe(session) : Awaited::nothing;
    if (awaited == Awaited::commit) {
        session.server()->rest(Purpose::probe, for_session(*session.server(), on_snapshot_awaited));
        session.await(Wait::own_query);
        return;
    }
    if (awaited == Awaited::snapshot) {
        if (session.pool()->refusals().allow_query(session.worker.now_ms())) {
            session.worker.pools().await_snapshot(*session.server(),
                                                  for_session(*session.server(), on_snapshot_awaited));
            session.await(Wait::own_query);
            return;
        }
        do_without_snapshot(session);
    }
    // The digest does not cover the settings of a library that was loaded after they were listed.
    const PendingWork *pending = session.this_lease.pending.get();
    const bool may_load = settings == ProbedSettings::digest && pending != nullptr &&
                          (pending->opaque_names.effects(session.database().facts) & kPinLoad) != 0;
    session.this_lease.own_query.begin_probe(may_load ? ProbedSettings::all : settings);
    send_probe(session);
}

// Receives the answer to a request without which the session's next statement must not run.
void require_success(Session &session, OwnAnswer &answer) {
    if (!answer.error) {
        return;
    }
    log_at(session.logged_in() ? LogLevel::error : LogLevel::info,
           "session {}: could not apply the session's settings: {}", session.index(), answer.error->message);
    if (session.logged_in() && session.node_choice.is_chosen()) {
        leave_standby(session);
    } else {
        // At login, the client asked for a setting that the server refuses. Later, the refused setting is one that
        // was accepted before. Ending the session is safer than continuing without the setting.
        end_with_report(session, answer.report);
    }
}

// Receives the answer to the last request that gives the connection the session's state.
void on_state_restored(Session &session, OwnAnswer &answer) {
    if (answer.error && drop_library_setting(session, *answer.error, answer.report)) {
        session.server()->give_up(); // the connection would refuse to reset that setting, too
    } else if (answer.error) {
        require_success(session, answer);
    } else if (!fail_if_cancelled_unsent(session)) {
        end_own_queries(session);
    }
}

// Sends the ReadyForQuery that was held back during an internal query, and resumes the session.
void release_ready(Session &session) {
    Lease &lease = session.this_lease;
    if (lease.own_query.held_ready() != 0 && session.options.report() != nullptr &&
        session.options.report()->ticket_due() && !session.options.knows_ticket(session) &&
        session.server()->transaction_status() == 'I') {
        session.options.query_ticket(session);
        return;
    }
    if (lease.own_query.held_ready() != 0) {
        const char status = lease.own_query.release();
        send_answer(session, {}, status);
        session.worker.to_clients().flush();
        if (status == 'I' && session.pins() == kNotPinned && session.server()->quiet() && session.buffer.rest() == 0) {
            session.finish_lease();
        }
    } else if (lease.own_query.finish_goal(OwnQuery::Goal::join)) {
        session.worker.listeners().join(session);
    } else if (lease.own_query.finish_goal(OwnQuery::Goal::unpin) && session.pins() == kNotPinned &&
               session.server()->quiet()) {
        session.finish_lease();
    }
    session.handle_input();
}

} // namespace pgbalancer
