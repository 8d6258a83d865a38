// own_query.cpp: handling a server's replies, and the state that a transaction leaves on its connection.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/probe.h"
#include "child/state/statement_text.h"
#include "common/clock.h"
#include "common/log.h"

#include <algorithm>
#include <cstring>
#include <strings.h>
#include <utility>
#include <vector>

namespace pgbalancer {

bool Session::on_ready(char status) {
    note_where_it_ran();
    const bool now = conclude(status);
    const News *news = this->news();
    if (now && news != nullptr) {
        if (news->ticket_due() && server_->quiet() && server_->transaction_status() == 'I') {
            lease_.exchange.hold(status);
            lease_.ends = false;
            ask_for_ticket();
            return false;
        }
        std::string out;
        append_news(out);
        reply(out);
    }
    return now;
}

// Acts on a server's ReadyForQuery. Returns whether the message may be passed on to the client at once.
bool Session::conclude(char status) {
    activity_ms_ = worker_.now_ms(); // the client's idle time starts now
    if (destination_.is_read()) {
        return end_read();
    }
    if (lease_.settings_ahead && !lease_.footprint.may(kResets)) { // after a RESET, changes are reported later
        lease_.settings_ahead = false;
        report_changes();
    }
    note_completion(status, server_->quiet());
    if (!server_->quiet()) {
        if (status == 'I') {
            bump(worker_.counters().transactions);
        }
        lease_.footprint.end_batch();
        PendingSetting *setting = lease_.setting();
        if (setting != nullptr) {
            setting->alone = false; // a later statement may fail on its own, so the probe must read the value
        }
        if (setting == nullptr || setting->resets.empty()) {
            report_changes(); // after a RESET, the report waits until the startup values are restored
        }
        return true; // more pipelined requests are in progress
    }
    if (mid_message()) {
        // CopyData of a failed COPY is still streaming. The server must get all of it before any internal query.
        intake_.postpone(Intake::Then::ready);
        lease_.exchange.hold(status);
        return false;
    }
    lease_.footprint.note_ready(status == 'I');
    const bool barred = intake_.statement_ended(); // the next message follows after the reply or the internal query
    if (status == 'I') {
        bump(worker_.counters().transactions);
        if (lease_.footprint.effects() == 0 && pins_ == kNotPinned) {
            lease_.footprint.end_batch();
            lease_.ends = true;
            return true;
        }
        return settle();
    }
    lease_.footprint.end_batch();
    if (PendingSetting *setting = lease_.setting(); setting != nullptr && status == 'E') {
        lease_.unsettled->setting.reset(); // the transaction has failed, so the SET will be rolled back
    } else if (setting != nullptr && !setting->resets.empty()) {
        setting->alone = false;
        restore_startup(std::exchange(setting->resets, {}), status);
    }
    if (lease_.exchange.held_ready() == 0) {
        report_changes(); // otherwise the report follows when the startup values are restored
    }
    lease_.go_on_after_ready = barred && lease_.exchange.held_ready() == 0;
    return lease_.exchange.held_ready() == 0;
}

// Whether to pin a session that has advanced a sequence. True if its application is known to read sequence values, and
// either saved values may not be enough or no other session waits for the connection.
bool Session::sequences_tie() const {
    return worker_.config().sequence_pin && asks_sequences() &&
           (asks_out_of_sight() || !worker_.pools().anyone_waits_for(*server_));
}

void Session::publish_altered_defaults() {
    if (lease_.unsettled) {
        for (const uint64_t whose : std::exchange(lease_.unsettled->altered_defaults, {})) {
            worker_.shared().renew(Renewal::role, whose);
            if (whose == SharedState::kEverybody) { // pg_reload_conf() is among these statements
                worker_.shared().note_server_reload();
                // At once, since the client's next read may have arrived already.
                worker_.topology().note_server_reload();
            }
        }
    }
}

// Called when no transaction is open any more. Handles the state that statements have left since the last call. Returns
// whether ReadyForQuery may be passed on at once.
bool Session::settle() {
    if (std::exchange(lease_.statements.deallocating, nullptr)) {
        lease_.footprint.add(kPinSession); // DEALLOCATE was skipped, so the client's name stays on the server
    }
    if (may_have_run_new_code()) {
        lease_.footprint.add(kOpaque);
    }
    const Footprint::Passed passed = lease_.footprint.pass_boundary();
    // After the session's own DDL, a statement may have run a function or trigger that the catalog facts do not know.
    const bool new_code = lease_.unsettled && lease_.unsettled->defines_function && (passed.effects & kDdl) != 0;
    const uint32_t effects = forget_transient_draws(release_doubted(passed.effects)) | (new_code ? kOpaque : kNoEffect);
    const std::unique_ptr<PendingSetting> pending = lease_.unsettled ? std::move(lease_.unsettled->setting) : nullptr;
    const Boundary boundary = decide_boundary({.pins = pins_,
                                               .effects = effects,
                                               .failed = passed.failed,
                                               .loaded = passed.loaded,
                                               .sequences_tie = (effects & kMovesSequences) != 0 && sequences_tie(),
                                               .hidden_reset = lease_.hidden_reset,
                                               .restores = resets_by_itself(),
                                               .began_with_role = settings_.at_start()->find("role") != nullptr,
                                               .setting = pending.get()});
    set_pins(boundary.pins);
    note_left_behind(effects);
    if (passed.used_temporary) {
        server_->note_temp_schema();
    }
    switch (boundary.next) {
    case Boundary::Next::take_setting:
        settings_.set(pending->name, pending->statement);
        server_->set_settings(settings_.now());
        [[fallthrough]];
    case Boundary::Next::unchanged: lease_.ends = true; return true;
    case Boundary::Next::take_reset:
        server_->set_settings(settings_.reset(pending->name, resets_by_itself()));
        lease_.exchange.hold('I');
        bring_in_line();
        if (!intake_.may_go_on()) {
            return false;
        }
        (void)lease_.exchange.release();
        lease_.ends = true;
        return true;
    default: break;
    }
    lease_.hidden_reset = false;
    settings_.note_role(boundary.may_have_chosen_role);
    switch (boundary.next) {
    case Boundary::Next::compare:
    case Boundary::Next::probe:
        count_probe();
        lease_.exchange.hold('I');
        begin_probe(boundary.next == Boundary::Next::compare && server_->digest() != nullptr ? ProbedSettings::digest
                                                                                             : ProbedSettings::all);
        return false;
    case Boundary::Next::restore:
        restore_startup(pending->resets, 'I');
        if (lease_.exchange.held_ready() != 0) {
            return false;
        }
        break;
    default: break;
    }
    if ((effects & kResets) != 0) {
        report_changes(); // report the values that on_parameter_status() held back
    }
    lease_.ends = pins_ == kNotPinned;
    lease_.go_on_after_ready = !lease_.ends;
    return true;
}

// Publishes DDL and changed defaults to all workers, and records that the connection has this session's sequence
// values.
void Session::note_left_behind(uint32_t effects) {
    if ((effects & kDdl) != 0) {
        publish_ddl();
    }
    publish_altered_defaults();
    if (std::exchange(lease_.drew, false)) {
        if (drawn_) {
            drawn_->earlier = true;
        }
        draws_++;
        server_->drawn_here().note_draw(sequence_user());
        owns_sequences_ = true;
        pool_->not_plain();
    }
}

void Session::count_probe() {
    std::string cause = lease_.unsettled ? std::exchange(lease_.unsettled->probe_cause, {}) : std::string();
    if (cause.empty()) {
        cause = "other";
    }
    const auto key = static_cast<TableKey>(SharedState::name_key(pool_->database() + '\0' + cause));
    NamedCountsShm &probes = worker_.shared().counts_of(worker_.index(), Counted::probes);
    if (!probes.count(key)) {
        probes.add(key, pool_->database(), cause);
    }
}

void Session::begin_probe(ProbedSettings settings) {
    // The digest does not cover the settings of a library that was loaded after they were listed.
    const Unsettled *unsettled = lease_.unsettled.get();
    const bool may_load =
        unsettled != nullptr && pool_->known().functions.details().load_library.is_run_by(unsettled->opaque_names);
    lease_.exchange.begin_probe(may_load ? ProbedSettings::all : settings);
    send_probe();
}

void Session::send_probe() {
    Database &known = pool_->known();
    const Unsettled *unsettled = lease_.unsettled.get();
    FunctionQuestion &check = server_->inspection().question;
    check = {};
    if (unsettled != nullptr && (unsettled->unread_code || !unsettled->opaque_names.empty()) &&
        server_->node() == worker_.pools().primary()) {
        const uint64_t generation = known.version.functions.load(std::memory_order_acquire);
        check = known.functions.question_with_probe(server_->node(), worker_.now_ms(), generation);
    }
    const ProbeQuestion question{.custom_settings = known.custom_settings,
                                 .role = settings_.chose_role(),
                                 .calls = unsettled != nullptr ? unsettled->unread_calls.get() : nullptr,
                                 .patience = lease_.exchange.patience(),
                                 .settings = lease_.exchange.settings(),
                                 .watched = pool_->watched_settings()};
    if (question.is_one_statement() && !check) {
        const PreparedStatementRef probe = worker_.own_statement(probe_query(question));
        server_->send_internal_batch({&probe, 1}, Purpose::probe);
    } else {
        server_->send_internal_query(probe_query(question) + check.sql(), Purpose::probe);
    }
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

// Stores the function check's answer. Returns true if functions have changed, so the probe may have missed some state.
bool Session::take_function_answer(FunctionAnswer answer) {
    const FunctionQuestion &question = server_->inspection().question;
    const bool changed = answer.digest != question.known_digest;
    if (question.asks == FunctionQuestion::Asks::details) {
        // These details are newer than the session's statements, so further DDL is no reason to ask again.
        set_pins(pins_ | pins_for_code(answer));
    }
    worker_.pools().take_function_answer(*server_, std::move(answer));
    return changed;
}

// Clears the record of code run since the last probe. Returns a pin if that code leaves state which no probe finds.
uint16_t Session::pins_for_code(const FunctionAnswer &details) {
    lease_.unsettled->unread_code = false;
    return details.keep_state.is_run_by(std::exchange(lease_.unsettled->opaque_names, {})) ? kPinnedByUnknown
                                                                                           : kNotPinned;
}

void Session::apply_probe() {
    ProbeResult found = server_->take_probe();
    if (server_->inspection().question && take_function_answer(std::move(found.functions))) {
        begin_probe(ProbedSettings::all);
        return;
    }
    if (lease_.exchange.settings() == ProbedSettings::digest) {
        const std::string *before = server_->digest();
        if (before == nullptr || *before != found.digest) {
            begin_probe(ProbedSettings::all);
            return;
        }
    }
    if (lease_.unsettled) {
        lease_.unsettled->unread_calls.reset();
        found.reasons |= pins_for_code(pool_->known().functions.details());
    }
    if (found.temp_schema) {
        server_->note_temp_schema();
    }
    set_pins(static_cast<uint16_t>((pins_ & ~kProbedReasons) | found.reasons));
    if (lease_.exchange.settings() == ProbedSettings::digest) {
        return;
    }
    for (const ParameterSet::Entry &entry : found.settings) {
        // A library's setting is a custom setting on the connections that have not loaded the library.
        if (entry.name.find('.') != std::string::npos) {
            pool_->known().add_settings_of_functions({entry.name});
        }
    }
    const std::vector<std::string> &asked = pool_->known().custom_settings;
    ParameterSet::Entries own =
        server_->established().settings_of_session(std::move(found.settings), *settings_.at_start(), asked);
    server_->set_settings(settings_.take_over(std::move(own), asked, resets_by_itself()));
    if (!found.digest.empty()) {
        server_->note_digest(std::move(found.digest));
    }
    if (!found.watched.empty() && (found.reasons & kPinnedBySetting) == 0) { // another role may see fewer settings
        pool_->watched_settings() = std::move(found.watched);
    }
    bring_in_line(); // restores any startup settings that hidden code has reset
}

void Session::set_pins(uint16_t pins) {
    if (pins_ == pins) {
        return;
    }
    pins_ = pins;
    if (server_ != nullptr) {
        server_->publish_info(pin_reason_text(pins));
        server_->publish_lease();
    }
}

void Session::on_exchange_done(Purpose purpose, const Error *error, std::string_view report_body) {
    if (purpose == Purpose::compare || purpose == Purpose::numbers) {
        resume(Wait::exchange);
        deliver_cancel();
        return;
    }
    if (purpose == Purpose::fail) {
        (void)lease_.exchange.take_cancel(); // drop a postponed cancel: its statement fails anyway
        resume(Wait::exchange);
        return;
    }
    if (purpose == Purpose::reading && error == nullptr) {
        return; // encoding and quoting are set; wait for the answer to the other settings
    }
    if (error != nullptr && purpose == Purpose::probe) {
        // Error 42501 means that the session's current role may not read one of the watched settings.
        const bool denied = error->sqlstate == "42501" && !pool_->watched_settings().empty();
        if (denied || lease_.exchange.settings() == ProbedSettings::digest) {
            pool_->watched_settings().clear();
        }
        if (lease_.exchange.ask_again(error->sqlstate) || denied) {
            send_probe();
            return;
        }
    }
    if (error != nullptr) {
        log_at(phase_ == Phase::login ? LogLevel::info : LogLevel::error, "session {}: {}: {}", index_,
               purpose == Purpose::probe ? "could not probe the session state"
                                         : "could not apply the session's settings",
               error->message);
        if (phase_ == Phase::ready && destination_.is_chosen()) {
            leave_standby();
            return;
        }
        if (phase_ == Phase::login || purpose != Purpose::probe) {
            // At login, the client asked for a setting that the server refuses. Later, the refused setting is one that
            // was accepted before. Ending the session is safer than continuing without the setting.
            std::string out;
            append_error_as(out, "FATAL", report_body);
            end_with(out);
            return;
        }
        set_pins(pins_ | kPinnedByUnknown); // the probe failed, so pin the session to be safe
    } else if (purpose == Purpose::probe) {
        intake_.over(Wait::exchange);
        apply_probe();
        if (intake_.waits_for(Wait::exchange)) {
            return;
        }
    } else if (!lease_.exchange.reach(Exchange::Aim::restore)) {
        server_->set_settings(settings_.now());
    }
    intake_.over(Wait::exchange);
    if (phase_ == Phase::login) {
        complete_login();
        worker_.to_clients().flush();
        go_on();
        return;
    }
    report_changes();
    release_ready();
    deliver_cancel();
}

// Forwards a cancel request that arrived during an internal query. The request waits until no internal query runs,
// because the client's statement is not sent before that.
void Session::deliver_cancel() {
    if (!intake_.waits_for(Wait::exchange) && lease_.exchange.take_cancel() && server_ != nullptr &&
        !server_->quiet()) {
        worker_.pools().cancels().send(*server_);
    }
}

// Sends the ReadyForQuery that was held back during an internal query, and resumes the session.
void Session::release_ready() {
    if (lease_.exchange.held_ready() != 0 && news() != nullptr && news()->ticket_due() && !knows_ticket() &&
        server_->transaction_status() == 'I') {
        ask_for_ticket();
        return;
    }
    if (lease_.exchange.held_ready() != 0) {
        const char status = lease_.exchange.release();
        std::string out;
        end_answer(out, status);
        reply(out);
        worker_.to_clients().flush();
        if (status == 'I' && pins_ == kNotPinned && server_->quiet() && intake_.rest() == 0) {
            finish_lease();
        }
    } else if (lease_.exchange.reach(Exchange::Aim::part) && pins_ == kNotPinned && server_->quiet()) {
        finish_lease();
    }
    go_on();
}

void Session::on_command_complete(std::string_view tag) {
    if (tag == "PREPARE") {
        statements_.use_real_names();
    } else if (lease_.statements.deallocating && tag == "DEALLOCATE") {
        statements_.remove(*lease_.statements.deallocating);
        lease_.statements.deallocating.reset();
    }
    if (tag == "DROP DATABASE" && lease_.unsettled && !lease_.unsettled->dropped_by_force.empty()) {
        worker_.terminate_clients(std::exchange(lease_.unsettled->dropped_by_force, {}));
    }
    if (lease_.footprint.complete(tag)) {
        note_catalog_change();
        server_->changed_tables().all_databases = true; // the DDL may have changed a role
    }
    if (tag == "PREPARE TRANSACTION" && lease_.footprint.ever_may(kDdl)) {
        worker_.shared().ddl_prepared().store(true, std::memory_order_relaxed);
    }
    if (tag == "COMMIT" && lease_.changes && worker_.notes_changes()) { // a client may act before ReadyForQuery
        raise_marks(*server_, monotonic_now_us());
    }
    if (lease_.footprint.may(kDeallocatesAll) && (tag == "DEALLOCATE ALL" || tag == "DISCARD ALL")) {
        server_->forget_statements();
        statements_.remove_named();
    }
}

void Session::on_error(const ServerReport &report) {
    lease_.footprint.note_error();
    if (lease_.unsettled) {
        lease_.unsettled->dropped_by_force.clear();
    }
    bump(worker_.counters().errors);
    bump(worker_.shared().node_counters(worker_.index(), server_->node()).errors);
    if (report.sqlstate == "26000" && report.message.find(kServerStatementPrefix) != std::string_view::npos &&
        report.message.find(kNoStatement) == std::string_view::npos) {
        server_->mark_stale(); // pgbalancer's prepared statements were removed unnoticed
    }
    if (report.routine == "GetUserNameFromId") {
        // "invalid role OID": the role was dropped, and perhaps created again. Pooled connections have the old OID.
        worker_.shared().renew(Renewal::role, SharedState::name_key(pool_->user()));
    }
}

bool Session::may_send_sync() {
    if (mid_message()) {
        intake_.postpone(Intake::Then::barrier_and_sync);
        return false;
    }
    return true;
}

void Session::on_skipping() {
    if (intake_.over(Wait::ready)) { // stop waiting: the server skips the awaited statement
        lease_.go_on_after_ready = true;
    }
}

void Session::on_copy_in() {
    if (intake_.over(Wait::ready)) { // stop waiting: COPY cannot end without the client's data
        lease_.go_on_after_ready = true;
    }
}

bool Session::on_parameter_status(std::string_view name, std::string_view value) {
    if (phase_ != Phase::ready) {
        return false; // complete_login() reports all parameters
    }
    if (settings_.was_told(name, value)) {
        return false;
    }
    if (lease_.footprint.may(kOpaque | kRunsCode)) {
        lease_.statements.mean_something_else(); // a function may have changed a setting that affects parsing
    }
    if ((lease_.footprint.may(kResets) && !resets_by_itself()) || lease_.exchange.aims_at(Exchange::Aim::restore)) {
        return false; // the startup value is about to be restored; report_changes() reports the final value
    }
    if (may_be_hidden_reset(name, value)) {
        lease_.hidden_reset = true;
        return false; // report_changes() reports the final value here, too
    }
    settings_.note_told(name, value);
    return true;
}

// Sends the client a ParameterStatus for each value that the server connection has and the client does not know yet.
void Session::report_changes() {
    if (phase_ != Phase::ready || settings_.told() == server_->reported()) {
        return;
    }
    const std::string out = settings_.tell(server_->reported());
    if (!out.empty()) {
        reply(out);
    }
}

} // namespace pgbalancer
