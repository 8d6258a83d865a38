// own_query.cpp: the queries that pgbalancer itself runs on a leased server connection, above all the probe
// (../state/probe.h). The client's next message, and often its ReadyForQuery, wait for the answer.
#include "child/session/serving_worker.h"
#include "common/text.h"
#include "shm/shared_state.h"

#include <algorithm>
#include <iterator>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int kFirstVersionWithSettingGrants = 15;

void send_probe(Session &session) {
    ServerConnection &server = *session.server();
    const ProbeRequest question{.custom_settings = session.database().custom_settings,
                                .role = session.settings.chose_role(),
                                .timeout = session.this_lease.own_query.timeout(),
                                .settings = session.this_lease.own_query.settings(),
                                .watched = session.pool()->watched_settings(),
                                .parts = &session.this_lease.make_pending().probe_parts,
                                .has_setting_grants = server.major_version() >= kFirstVersionWithSettingGrants};
    if (question.is_one_statement() && !session.pool()->is_behind_pooler()) {
        const PreparedStatementRef probe = session.worker.own_statement(probe_query(question));
        server.send_internal_batch({&probe, 1}, Purpose::probe);
    } else {
        server.send_internal_query(probe_query(question), Purpose::probe);
    }
    await_own_query(session);
}

// Fails the waiting statement like one that is cancelled in the pool's queue. Requires is_cancelled_unsent().
void fail_unsent(Session &session) {
    report_settings(session);
    session.finish_lease(); // handles no input, because the session still waits
    session.buffer.end_wait(Wait::own_query);
    session.give_up_waiting({"57014", "canceling statement due to user request"});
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
    if (std::ranges::find(found.privileged, name) == found.privileged.end() ||
        session.settings.now()->find(name) != nullptr) {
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
        if (entry.name.find('.') != std::string::npos) {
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

void apply_probe(Session &session) {
    ServerConnection &server = *session.server();
    Lease &lease = session.this_lease;
    ProbeResult found = server.take_probe();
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
        found.reasons &= std::ranges::find(found.state, state) != found.state.end() ? ~state.reason : ~kNotPinned;
    }
    if (lease.pending) {
        found.reasons |= pins_for_code(session);
    }
    if (found.temp_schema) {
        server.note_temp_schema();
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
    if (!is_refusal(error.sqlstate) || session.node_choice.is_chosen()) {
        return false;
    }
    query.begin_rights_check();
    const std::vector<std::string> none;
    run_own_query(session,
                  "SET LOCAL session_authorization TO DEFAULT; SET LOCAL role TO DEFAULT;" +
                      probe_query({.custom_settings = none}),
                  Purpose::probe);
    return true;
}

// Pins a session whose probe was refused. `error` is null if the pool's user may run the probe.
void end_refused_probe(Session &session, const Error *error) {
    (void)session.server()->take_probe();
    if (!session.worker.pools().note_outcome(*session.server(), Refusable::probe, error)) {
        log_at(LogLevel::error, "session {}: could not probe the session state: {}", session.index(),
               error != nullptr ? error->message : "its role or settings do not allow that");
    }
    session.set_pins(session.pins() | kPinnedByUnknown);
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

// Sends a query of pgbalancer's own. The client's next message waits for the answer.
void run_own_query(Session &session, std::string_view sql, Purpose purpose) {
    session.server()->send_internal_query(sql, purpose);
    await_own_query(session);
}

// Sends the queued messages, and waits for an answer that pgbalancer needs. The client's message is then handled again.
void await_own_query(Session &session) {
    session.worker.to_servers().flush();
    session.buffer.await(Wait::own_query);
}

void count_probe(Session &session) {
    std::string cause =
        session.this_lease.pending ? std::exchange(session.this_lease.pending->probe_cause, {}) : std::string();
    if (cause.empty()) {
        cause = "other";
    }
    session.server()->meter().count_probe(session, cause);
    const auto key = static_cast<TableKey>(SharedState::name_key(session.pool()->database() + '\0' + cause));
    NamedCountsShm &probes = session.worker.shared().counts_of(session.worker.index(), Counted::probes);
    if (!probes.count(key)) {
        probes.add(key, session.pool()->database(), cause);
    }
}

void begin_probe(Session &session, ProbedSettings settings) {
    const Awaited awaited = settings != ProbedSettings::named ? awaited_for_probe(session) : Awaited::nothing;
    if (awaited == Awaited::commit) {
        session.worker.pools().wait_briefly(*session.server());
        await_own_query(session);
        return;
    }
    if (awaited == Awaited::snapshot) {
        if (session.pool()->refusals().allow_query(session.worker.now_ms())) {
            session.worker.pools().await_snapshot(*session.server());
            await_own_query(session);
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

// Called when the query of Pools::await_snapshot() has ended.
void on_snapshot_awaited(Session &session, const Error *error) {
    // A late cancel request and the session's lock_timeout are no reason to give up.
    if (error != nullptr && error->sqlstate != "57014" && error->sqlstate != "55P03") {
        do_without_snapshot(session);
    }
    begin_probe(session, ProbedSettings::all);
}

// Called when a query of pgbalancer's own has ended. If it has failed, `report_body` is the body of its ErrorResponse.
void on_own_query_done(Session &session, Purpose purpose, const Error *error, std::string_view report_body) {
    Lease &lease = session.this_lease;
    if (purpose == Purpose::sequence_values && is_cancelled_unsent(session)) {
        fail_unsent(session);
        return;
    }
    if (purpose == Purpose::compare || purpose == Purpose::sequence_values || purpose == Purpose::login_right) {
        session.resume(Wait::own_query);
        deliver_cancel(session);
        return;
    }
    if (purpose == Purpose::fail) {
        (void)lease.own_query.take_cancel(); // drop a postponed cancel: its statement fails anyway
        session.resume(Wait::own_query);
        return;
    }
    if (purpose == Purpose::reading && error == nullptr) {
        return; // encoding and quoting are set; wait for the answer to the other settings
    }
    if (lease.own_query.finish_rights_check()) {
        end_refused_probe(session, error);
    } else if (error != nullptr && purpose == Purpose::probe && repeat_probe(session, *error)) {
        return;
    } else if (error != nullptr && purpose == Purpose::settings && drop_library_setting(session, *error, report_body)) {
        session.server()->give_up(); // the connection would refuse to reset that setting, too
        return;
    } else if (error != nullptr) {
        log_at(
            session.phase() == Phase::login ? LogLevel::info : LogLevel::error, "session {}: {}: {}", session.index(),
            purpose == Purpose::probe ? "could not probe the session state" : "could not apply the session's settings",
            error->message);
        if (session.phase() == Phase::ready && session.node_choice.is_chosen()) {
            leave_standby(session);
            return;
        }
        if (session.phase() == Phase::login || purpose != Purpose::probe) {
            // At login, the client asked for a setting that the server refuses. Later, the refused setting is one that
            // was accepted before. Ending the session is safer than continuing without the setting.
            end_with_report(session, report_body);
            return;
        }
        session.set_pins(session.pins() | kPinnedByUnknown); // the probe failed, so pin the session to be safe
    } else if (purpose == Purpose::probe) {
        if (lease.own_query.settings() == ProbedSettings::all) { // a shorter probe needs fewer rights
            (void)session.worker.pools().note_outcome(*session.server(), Refusable::probe, nullptr);
        }
        session.buffer.end_wait(Wait::own_query);
        apply_probe(session);
        if (session.buffer.is_waiting_for(Wait::own_query)) {
            return;
        }
    } else if (!lease.own_query.finish_goal(OwnQuery::Goal::restore)) {
        session.server()->set_settings(session.settings.now());
    }
    if (purpose == Purpose::settings && is_cancelled_unsent(session)) {
        fail_unsent(session);
        return;
    }
    session.buffer.end_wait(Wait::own_query);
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

// Whether a cancel request has been postponed, and the lease has run nothing for the client. The statement is then not
// sent at all, because a server process ignores a cancel request that arrives before it has read the statement.
bool is_cancelled_unsent(const Session &session) {
    const Lease &lease = session.this_lease;
    const ServerConnection *server = session.server();
    return lease.own_query.has_cancel() && lease.own_query.held_ready() == 0 && !lease.may_leave_state() &&
           session.phase() == Phase::ready && session.pins() == kNotPinned && !session.buffer.empty() &&
           server != nullptr && server->quiet() && server->transaction_status() == 'I';
}

// Forwards a cancel request that arrived during an internal query. The request waits until no internal query runs,
// because the client's statement is not sent before that.
void deliver_cancel(Session &session) {
    if (!session.buffer.is_waiting_for(Wait::own_query) && session.this_lease.own_query.take_cancel() &&
        session.server() != nullptr && !session.server()->quiet()) {
        session.worker.pools().cancels().send_for_delayed(*session.server());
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
