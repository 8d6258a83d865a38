// pool_inspection.cpp: Pools inspecting a server connection between two leases. An inspection is a function check
// (function_watch.h), or the probe that finds what a login trigger has left on a new connection.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "common/clock.h"
#include "common/log.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// A login trigger may look its values up in a table. New sessions get a changed value within ten seconds.
constexpr int64_t kLoginSettingsHoldMs = 8000;
constexpr int64_t kCheckLateMs = 1000;

// Returns the key under which workers share this result of a function check; see FunctionChecksShm.
uint64_t finding_of(const ServerConnection &server, const std::string &digest) {
    return SharedState::name_key(server.pool().database() + '\0' + std::to_string(server.node()) + ' ' + digest);
}

} // namespace

// Starts any due inspection of a free connection that is in no idle list. Returns true if it cannot be lent now.
bool Pools::inspect(ServerConnection &server) {
    Database &known = server.pool().known();
    Inspection &inspection = server.inspection();
    if (inspection.discard_due) {
        if (!save_numbers(server, nullptr)) { // otherwise inspect() runs again after the values are saved
            inspection.discard_due = false;
            server.send_internal_query("DISCARD ALL", Purpose::discard);
            worker_.to_servers().flush();
        }
        return true;
    }
    const uint64_t generation = known.version.functions.load(std::memory_order_acquire);
    const uint64_t finding = finding_of(server, known.functions.digest(server.node()));
    known.functions.confirm(server.node(), worker_.shared().function_checks().time_of(finding), generation);
    inspection.question =
        known.functions.question_before_lease(server.node(), server.node() == primary_, worker_.now_ms(), generation);
    if (inspection.question) {
        begin_inspection(server, inspection.question.sql());
        return true;
    }
    if (known.functions.details().login_trigger && !std::exchange(inspection.login_probed, true)) {
        if (server.was_leased()) { // a probe could not tell the trigger's state from a session's
            server.mark_stale();
            give_back(server);
        } else {
            begin_inspection(server, probe_query({.custom_settings = known.custom_settings}));
        }
        return true;
    }
    inspection.next_ms = known.functions.due_ms(server.node());
    return false;
}

// The check that comes with the probe is too late for a function that is replaced again while its caller's transaction
// is open. So after DDL for a function there is a check before the next lease, too. Returns true if a check is running.
bool Pools::inspect_after_ddl(ServerConnection &server) {
    Inspection &inspection = server.inspection();
    if (server.node() != primary_ || inspection.just_checked) {
        return false;
    }
    Database &known = server.pool().known();
    const uint64_t generation = known.version.functions.load(std::memory_order_acquire);
    inspection.question = known.functions.question_after_ddl(primary_, worker_.now_ms(), generation);
    if (inspection.question) {
        begin_inspection(server, inspection.question.sql());
    }
    return inspection.under_way;
}

void Pools::begin_inspection(ServerConnection &server, const std::string &sql) {
    server.inspection().under_way = true;
    lane_of(server).inspecting++;
    saving_++; // makes a session wait for this connection if its sequence values are there
    server.send_internal_query(sql, Purpose::inspection);
    worker_.to_servers().flush();
}

void Pools::end_inspection(ServerConnection &server) {
    if (std::exchange(server.inspection().under_way, false)) {
        lane_of(server).inspecting--;
        saving_--;
    }
}

// Runs the function checks in idle databases too, because a client may connect at any time.
void Pools::inspect_idle(int64_t now_ms) {
    for_each_lane([&](Lane &lane) {
        if (lane.idle.empty() || lane.inspecting > 0 || bars(lane.node) ||
            now_ms < lane.pool->known().functions.due_ms(lane.node)) {
            return;
        }
        ServerConnection &server = *lane.idle.back();
        lane.idle.pop_back();
        if (!inspect(server)) {
            lane.idle.push_back(&server);
        }
    });
}

void Pools::on_inspected(ServerConnection &server, const Error *error) {
    Inspection &inspection = server.inspection();
    ProbeResult found = server.take_probe();
    const bool complete = inspection.question.asks == FunctionQuestion::Asks::details ||
                          found.functions.digest == inspection.question.known_digest;
    if (error != nullptr) {
        log_at(LogLevel::warning, "node {}, database {}: could not check {}: {}", server.node_number(),
               server.pool().database(),
               inspection.question ? "whether functions have changed" : "the state of a new server connection",
               error->message);
    }
    if (!inspection.question) {
        inspection.login_left_state = error != nullptr || (found.reasons & ~kPinnedBySetting) != 0 ||
                                      server.pool().known().functions.details().login_trigger_keeps_state;
        if (!found.settings.empty()) {
            inspection.replace_ms = server.opened_ms() + kLoginSettingsHoldMs;
        }
        server.established().note_login_settings(std::move(found.settings));
    } else if (error != nullptr) {
        server.pool().known().functions.take_failure(server.node(), inspection.question);
    } else {
        take_function_answer(server, std::move(found.functions));
    }
    Lane &lane = lane_of(server);
    end_inspection(server);
    server.end_inspection();
    if (!std::exchange(inspection.numbers_wanted, false) || !save_numbers(server, nullptr)) {
        inspection.just_checked = complete;
        give_back(server);
        inspection.just_checked = false;
    }
    open_for(lane);
}

void Pools::take_function_answer(ServerConnection &server, FunctionAnswer answer) {
    Database &known = server.pool().known();
    const bool primary = server.node() == primary_;
    const bool facts_differ = known.facts.loaded() && known.facts.function_digest() != answer.digest;
    worker_.shared().function_checks().note(finding_of(server, answer.digest), server.inspection().question.sent_ms);
    const std::vector<std::string> names = std::move(answer.custom_settings);
    const FunctionWatch::Change change =
        known.functions.take_answer(server.node(), primary, server.inspection().question, std::move(answer));
    // A standby's digest also differs while it lags, so it counts only if the primary is not being checked.
    const bool decides = primary || primary_ < 0 || worker_.now_ms() > known.functions.due_ms(primary_) + kCheckLateMs;
    if (facts_differ && !known.facts_loading && decides) {
        if (known.facts_generation == known.version.facts.load(std::memory_order_acquire)) {
            // The DDL has bypassed pgbalancer. Writes since then may have changed tables that were not marked.
            mark_whole_database(worker_.table_marks(), known.facts, monotonic_now_us());
        }
        known.facts_generation = UINT64_MAX;
        known.facts_wanted = true;
    }
    if (change.any) {
        renew_after_change(server, change);
    }
    const bool had_too_many = known.too_many_settings;
    known.add_settings_of_functions(names);
    if (known.too_many_settings && !had_too_many) {
        log_at(LogLevel::warning,
               "database {}: functions set more than {} custom settings; sessions that call a function are pinned",
               server.pool().database(), known.custom_settings.size());
    }
}

// Renews the connections to one database and node, on which changed functions may have run without a probe. Each
// connection gets DISCARD ALL before its next lease, and is closed once a login check succeeds. It is not closed
// sooner: after a password change no new connection could be opened, and open sessions would be disconnected.
void Pools::renew_after_change(const ServerConnection &checked, const FunctionWatch::Change &change) {
    const Database &known = checked.pool().known();
    log_at(LogLevel::debug, "node {}, database {}: functions have changed; renewing server connections",
           checked.node_number(), checked.pool().database());
    for (const auto &server : slots_) {
        if (server == nullptr || &server->pool().known() != &known || server->node() != checked.node() ||
            server->state() < ServerConnection::State::idle) {
            continue;
        }
        Inspection &inspection = server->inspection();
        inspection.discard_due = true;
        inspection.next_ms = 0;
        inspection.replace_ms = std::min(inspection.replace_ms, worker_.now_ms());
        if (server->established().has_login_settings()) {
            server->mark_stale(); // DISCARD ALL would remove the login trigger's settings
        }
        if (change.bypassed && server->idle_since_ms() >= change.after_ms) {
            server->established().distrust_settings_after(known.custom_settings.size());
        }
        if (server->state() == ServerConnection::State::idle && !server->cancel_in_flight()) {
            std::erase(lane_of(*server).idle, server.get());
            give_back(*server);
        }
    }
}

} // namespace pgbalancer
