// pool_queries.cpp: the queries that Pools itself runs on a server connection between two leases: for defaults and
// for inspections.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/connection_log.h"
#include "child/server/server_connection.h"
#include "common/log.h"
#include "common/text.h"
#include "sql/classifier.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// A login trigger may look its values up in a table. New sessions get a changed value within ten seconds.
constexpr int64_t kLoginSettingsValidMs = 8000;
constexpr int64_t kLoginProvesMs = 1000; // a new connection needs no server_check_query for this long

} // namespace

// Reads a pool's defaults once, if needed to route reads to standbys. Returns true if a query was sent.
bool Pools::query_defaults(ServerConnection &server) {
    if (!server.pool().routes_reads() || !may_query_catalog_on(server) || server.may_have_old_defaults() ||
        server.settings()->find("default_transaction_isolation") != nullptr) {
        return false;
    }
    server.pool().set_defaults_reader(server);
    server.submit({.sql = Pool::kDefaultsQuery, .is_verbatim = true}, [&server](OwnAnswer &answer) {
        answer.is_lost ? server.pool().forget(server)
                       : server.pool().take_defaults(server, answer.error ? "" : answer.text());
        server.return_to_pool();
    });
    return true;
}

bool Pools::note_outcome(ServerConnection &server, Refusable query, const std::optional<Error> &error) {
    Pool &pool = server.pool();
    if (!error) {
        if (pool.refusals_.note_answer(query) && pool.shared_row_.is_refused.exchange(false)) {
            log_at(LogLevel::log, "database {}, user {}: the server answers pgbalancer's own queries again",
                   pool.name(), pool.user());
        }
        return false;
    }
    // A client's role says nothing about the rights of the pool's user.
    if (!is_refusal(error->sqlstate) || server.settings()->find("role") != nullptr) {
        return false;
    }
    // A pooler gives this code to all its errors, also to a timeout. Only its console refuses the query itself.
    const std::string *version = server.reported()->find("server_version");
    if (error->sqlstate == "08P01" && (version == nullptr || !version->ends_with("/bouncer"))) {
        pool.refusals_.note_failure(worker_.now_ms());
        return false;
    }
    pool.refusals_.note_refusal(query, error->sqlstate, worker_.now_ms());
    if (!pool.shared_row_.is_refused.exchange(true)) {
        constexpr size_t kLongestMessage = 200; // it may quote the whole query
        log_at(LogLevel::warning, "database {}, user {}: the server refuses pgbalancer's {} ({}); {}", pool.name(),
               pool.user(), query == Refusable::probe ? "probe of the session state" : "query of the system catalogs",
               visible(error->message.substr(0, kLongestMessage)),
               pool.shares_state()         ? "sessions share their state, as with pgbouncer"
               : query == Refusable::probe ? "a session that needs a probe is pinned"
                                           : "a session that calls a function is pinned");
    }
    return true;
}

// -- Inspections. An inspection is a reset, a check of the catalog (pool_catalog.cpp), or the probe that finds what a
// login trigger has left on a new connection.

// Starts any due inspection of a free connection that is in no idle list. Returns true if it cannot be lent now.
bool Pools::inspect(ServerConnection &server) {
    Database &known = server.pool().database_state();
    Inspection &inspection = server.inspection();
    follow_catalog(known);
    if (inspection.outdated_ms != 0 && !replacements_.check_outdated(server)) {
        server.rest(Purpose::own, [&server](OwnAnswer &) { server.return_to_pool(); });
        return true;
    }
    if (inspection.discard_due) {
        if (!save_sequences(server)) { // otherwise inspect() runs again after the values are saved
            inspection.discard_due = false;
            server.send_reset();
        }
        return true;
    }
    if (inspection.reset_due || (inspection.has_shared_settings && !server.pool().shares_state())) {
        inspection.reset_due = inspection.has_shared_settings = inspection.may_have_unknown_settings = false;
        // Unlike DISCARD ALL, this keeps locks and temporary tables.
        std::string sql = "RESET session_authorization; RESET role; RESET ALL";
        for (const ParameterSet::Entry &entry : server.connection_settings().login_settings()) {
            sql.append(";\n").append(entry.value);
        }
        server.set_settings(server.startup_settings());
        inspection.checked_ms = worker_.now_ms();
        begin_inspection(server, {.sql = sql, .purpose = Purpose::server_check, .is_verbatim = true},
                         &Pools::on_server_checked);
        return true;
    }
    if (std::exchange(inspection.connect_query_due, false)) {
        begin_inspection(server, {.sql = server.pool().target().connect_query, .is_verbatim = true},
                         &Pools::on_connect_query);
        return true;
    }
    int64_t check_due_ms = 0;
    if (confirm_facts(server, check_due_ms)) {
        return true;
    }
    if (known.has_login_trigger() && !inspection.login_probed) {
        if (server.was_leased()) { // a probe could not tell the trigger's state from a session's
            server.mark_stale();
            give_back(server);
        } else if (known.knows_login_trigger() || !may_query_catalog_on(server) ||
                   known.has_just_failed(worker_.now_ms())) {
            inspection.login_probed = true;
            probe_login(server);
        } else if (known.is_locked(worker_.now_ms())) {
            inspection.next_ms = 0; // the connection serves one lease
            return false;
        } else { // the probe needs the names of the trigger's settings
            await_snapshot(server, [&server](OwnAnswer &) { server.return_to_pool(); });
        }
        return true;
    }
    if (std::exchange(inspection.connect_query_ran, false)) {
        probe_login(server);
        return true;
    }
    inspection.next_ms = inspection.has_shared_settings || inspection.outdated_ms != 0 ? 0 : check_due_ms;
    return false;
}

void Pools::begin_inspection(ServerConnection &server, OwnRequest request,
                             void (Pools::*receiver)(ServerConnection &, OwnAnswer &)) {
    subpool_of(server).inspecting++;
    server.submit(std::move(request), [this, &server, receiver](OwnAnswer &answer) {
        subpool_of(server).inspecting--;
        (this->*receiver)(server, answer);
    });
}

// What connect_query sets counts as the state after the login, like the work of a login trigger. A probe finds it.
void Pools::on_connect_query(ServerConnection &server, OwnAnswer &answer) {
    if (const auto error = std::exchange(answer.error, {}); error && !answer.is_lost) {
        log_at(LogLevel::warning, "database {}: connect_query failed: {}", server.pool().name(), error->message);
    }
    for (const std::string &name : setting_calls_in(server.pool().target().connect_query).sets) {
        (void)server.pool().database_state().add_custom_setting(name);
    }
    server.inspection().connect_query_ran = true;
    on_server_checked(server, answer);
}

// Sends server_check_query on a connection that was idle for server_check_delay. Returns true if it did.
bool Pools::check_server(ServerConnection &server) {
    if (!server.was_used() && worker_.now_ms() - server.opened_ms() < kLoginProvesMs) {
        return false;
    }
    server.inspection().checked_ms = worker_.now_ms();
    server.inspection().check_due = false;
    begin_inspection(server,
                     {.sql = worker_.config().server_check_query.value_or(""),
                      .purpose = Purpose::server_check,
                      .is_verbatim = true},
                     &Pools::on_server_checked);
    return true;
}

void Pools::on_server_checked(ServerConnection &server, OwnAnswer &answer) {
    if (answer.is_lost) {
        return;
    }
    if (answer.error || server.transaction_status() != 'I') {
        server.mark_stale("test query failed");
    }
    server.return_to_pool();
    open_for(subpool_of(server));
}

void Pools::probe_login(ServerConnection &server) {
    const std::string sql = probe_query({.custom_settings = server.pool().database_state().custom_settings,
                                         .has_temp_schema = server.inspection().asks_for_temp_objects});
    begin_inspection(server, {.sql = sql}, &Pools::on_login_probed);
}

void Pools::on_login_probed(ServerConnection &server, OwnAnswer &answer) {
    const std::optional<Error> &error = answer.error;
    if (answer.is_lost) {
        (void)note_outcome(server, Refusable::digest, error); // a pooler's console refuses with a fatal error
        return;
    }
    Inspection &inspection = server.inspection();
    const Database &known = server.pool().database_state();
    ProbeResult found = answer.read_probe();
    if (found.temp_schema && !std::exchange(inspection.asks_for_temp_objects, true)) {
        probe_login(server);
        return;
    }
    if (!note_outcome(server, Refusable::probe, error) && error) {
        log_at(LogLevel::warning, "{}, database {}: could not check the state of a new server connection: {}",
               server.server_name(), server.pool().database(), error->message);
    }
    inspection.login_left_state =
        error || (found.reasons & ~kPinnedBySetting) != 0 || known.login_trigger_may(kPinSession);
    if (!found.settings.empty() && known.has_login_trigger()) {
        inspection.replace_ms = server.opened_ms() + kLoginSettingsValidMs;
    }
    inspection.connect_state = known.has_login_trigger() ? std::vector<FoundState>() : std::move(found.state);
    server.connection_settings().note_login_settings(std::move(found.settings));
    Subpool &subpool = subpool_of(server);
    server.end_inspection();
    give_back(server);
    open_for(subpool);
}

} // namespace pgbalancer
