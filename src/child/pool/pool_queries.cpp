// pool_queries.cpp: the queries that Pools itself runs on a server connection between two leases: for defaults,
// for inspections, and for sequence values.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/connection_log.h"
#include "child/session/sequence_values.h"
#include "child/session/session.h"
#include "child/state/sequences.h"
#include "child/state/statement_text.h"
#include "common/clock.h"
#include "common/log.h"
#include "sql/classifier.h"

#include <algorithm>
#include <array>
#include <utility>

namespace pgbalancer {

namespace {

// A login trigger may look its values up in a table. New sessions get a changed value within ten seconds.
constexpr int64_t kLoginSettingsValidMs = 8000;
constexpr int64_t kLoginProvesMs = 1000; // a new connection needs no server_check_query for this long

std::array<PreparedStatementRef, 2> quick_sequence_statements(Worker &worker, const std::vector<uint32_t> &sequences) {
    return {worker.own_statement(quick_sequence_query(sequences)), worker.own_statement("DISCARD SEQUENCES")};
}

} // namespace

void Pools::run_query(ServerConnection &server, std::string_view sql, Purpose purpose) {
    server.send_internal_query(sql, purpose);
    worker_.to_servers().flush();
}

// Reads a pool's default isolation level once, if needed to route reads to standbys. Returns true if a query was sent.
bool Pools::query_default_isolation(ServerConnection &server) {
    if (!server.pool().wants_default_isolation() || server.pool().is_plain() || !may_query_catalog_on(server.node()) ||
        server.settings()->find("default_transaction_isolation") != nullptr) {
        return false;
    }
    server.pool().set_isolation_reader(server);
    run_query(server, "SHOW default_transaction_isolation", Purpose::defaults);
    return true;
}

// -- Inspections. An inspection is a check of the catalog's digest (Database), or the probe that finds what a login
// trigger has left on a new connection.

// Starts any due inspection of a free connection that is in no idle list. Returns true if it cannot be lent now.
bool Pools::inspect(ServerConnection &server) {
    Database &known = server.pool().database_state();
    Inspection &inspection = server.inspection();
    if (inspection.discard_due) {
        if (!save_sequences(server, nullptr)) { // otherwise inspect() runs again after the values are saved
            inspection.discard_due = false;
            server.send_reset();
            worker_.to_servers().flush();
        }
        return true;
    }
    if (std::exchange(inspection.connect_query_due, false)) {
        begin_inspection(server, server.pool().target().connect_query, Purpose::connect_query);
        return true;
    }
    follow_catalog(known);
    if (known.claim_check(is_on_primary(server), worker_.now_ms())) {
        inspection.digest_sent_ms = worker_.now_ms();
        begin_inspection(server, std::string(catalog_digest_query()));
        return true;
    }
    if (known.has_login_trigger() && !inspection.login_probed) {
        // The probe needs the names of the trigger's settings.
        if (!known.knows_login_trigger() && may_query_catalog_on(server.node()) &&
            !known.has_just_failed(worker_.now_ms())) {
            await_snapshot(server);
            return true;
        }
        inspection.login_probed = true;
        if (server.was_leased()) { // a probe could not tell the trigger's state from a session's
            server.mark_stale();
            give_back(server);
        } else {
            begin_inspection(server, probe_query({.custom_settings = known.custom_settings}));
        }
        return true;
    }
    if (std::exchange(inspection.connect_query_ran, false)) {
        begin_inspection(server, probe_query({.custom_settings = known.custom_settings}));
        return true;
    }
    inspection.next_ms = known.check_due_ms(is_on_primary(server));
    return false;
}

void Pools::begin_inspection(ServerConnection &server, const std::string &sql, Purpose purpose) {
    server.inspection().under_way = true;
    subpool_of(server).inspecting++;
    saving_++; // makes a session wait for this connection if its sequence values are there
    run_query(server, sql, purpose);
}

void Pools::end_inspection(ServerConnection &server) {
    if (std::exchange(server.inspection().under_way, false)) {
        subpool_of(server).inspecting--;
        saving_--;
    }
}

// What connect_query sets counts as the state after the login, like the work of a login trigger. A probe finds it.
void Pools::on_connect_query(ServerConnection &server, const Error *error) {
    if (error != nullptr) {
        log_at(LogLevel::warning, "database {}: connect_query failed: {}", server.pool().name(), error->message);
    }
    for (const std::string &name : setting_calls_in(server.pool().target().connect_query).sets) {
        (void)server.pool().database_state().add_custom_setting(name);
    }
    server.inspection().connect_query_ran = true;
    on_server_checked(server, server.transaction_status() != 'I');
}

// Sends server_check_query on a connection that was idle for server_check_delay. Returns true if it did.
bool Pools::check_server(ServerConnection &server) {
    if (!server.was_used() && worker_.now_ms() - server.opened_ms() < kLoginProvesMs) {
        return false;
    }
    server.inspection().checked_ms = worker_.now_ms();
    server.inspection().check_due = false;
    begin_inspection(server, worker_.config().server_check_query.value_or(""), Purpose::server_check);
    return true;
}

void Pools::on_server_checked(ServerConnection &server, bool has_failed) {
    Subpool &subpool = subpool_of(server);
    end_inspection(server);
    server.end_lease();
    if (has_failed) {
        server.mark_stale("test query failed");
    }
    if (!std::exchange(server.inspection().sequences_wanted, false) || !save_sequences(server, nullptr)) {
        give_back(server);
    }
    open_for(subpool);
}

// Checks the catalogs of idle databases too, because a client may connect at any time.
void Pools::inspect_idle(int64_t now_ms) {
    for_each_subpool([&](Subpool &subpool) {
        if (subpool.idle.empty() || subpool.inspecting > 0 || is_held(subpool) ||
            now_ms < subpool.pool->database_state().check_due_ms(is_on_primary(*subpool.idle.back()))) {
            return;
        }
        ServerConnection &server = *subpool.idle.back();
        subpool.idle.pop_back();
        if (!inspect(server)) {
            subpool.idle.push_back(&server);
        }
    });
}

void Pools::on_inspected(ServerConnection &server, const Error *error) {
    Inspection &inspection = server.inspection();
    Database &known = server.pool().database_state();
    ProbeResult found = server.take_probe();
    const int64_t digest_sent_ms = std::exchange(inspection.digest_sent_ms, 0);
    if (error != nullptr) {
        log_at(LogLevel::warning, "{}, database {}: could not check {}: {}", server.server_name(),
               server.pool().database(),
               digest_sent_ms != 0 ? "whether functions have changed" : "the state of a new server connection",
               error->message);
    }
    if (digest_sent_ms != 0) {
        follow_catalog(known);
        known.take_check(is_on_primary(server), digest_sent_ms, error == nullptr ? &found.catalog : nullptr);
        follow_catalog(known);
    } else {
        inspection.login_left_state =
            error != nullptr || (found.reasons & ~kPinnedBySetting) != 0 || known.login_trigger_keeps_state();
        if (!found.settings.empty() && known.has_login_trigger()) {
            inspection.replace_ms = server.opened_ms() + kLoginSettingsValidMs;
        }
        server.connection_settings().note_login_settings(std::move(found.settings));
    }
    Subpool &subpool = subpool_of(server);
    end_inspection(server);
    server.end_inspection();
    if (!std::exchange(inspection.sequences_wanted, false) || !save_sequences(server, nullptr)) {
        give_back(server);
    }
    open_for(subpool);
}

// -- Saving and restoring sessions' sequence values. PostgreSQL keeps the values for currval() and lastval() on the
// server connection that drew them. Before another session gets that connection, Pools reads the values, and the
// session that owns them keeps them (sequence_values.cpp).

// Returns the session that owns the sequence values on this connection, or null if no session can ask for them.
Session *Pools::owner_of(const ServerConnection &server) const {
    Session *owner = session_at(server.sequence_state().owner_index());
    return owner != nullptr && server.has_sequences_of(*owner) ? owner : nullptr;
}

// Saves the sequence values before `next` (may be null) gets the connection. Returns true if it is busy with that now.
bool Pools::save_sequences_for_owner(ServerConnection &server, const Session *next) {
    Session *owner = owner_of(server);
    if (owner == nullptr || owner == next || !owner->sequences.need_saving(*owner) ||
        (next != nullptr && save_sequences_ahead(*next, server, *owner))) {
        return false;
    }
    read_sequence_values(server, *owner, owner->sequences.values()->from);
    return true;
}

// Sends the query for the values in front of the next session's statement. It cannot be repeated then, so this is only
// for one sequence: an error loses no other value. Not used if `next` asks for values itself.
bool Pools::save_sequences_ahead(const Session &next, ServerConnection &server, const Session &owner) {
    const SessionSequenceValues &drawn = *owner.sequences.values();
    const auto *known = drawn.hidden ? nullptr : server.pool().database_state().sequence_sources.find(drawn.from);
    if (known == nullptr || !known->sure || known->missing || known->sequences.size() != 1 ||
        next.sequences.will_be_read(next) || next.blocked() ||
        !server.send_sequence_query_ahead(
            quick_sequence_statements(worker_, known->sequences),
            {.sources = drawn.from, .sequences = known->sequences, .owner = owner.sequences.user(owner)})) {
        return false;
    }
    server.sequence_state().forget();
    return true;
}

// Returns the session whose values were requested, or null if it has ended or has discarded its values.
Session *Pools::owner_of(const SequenceQuery &question) const {
    Session *owner = session_at(question.owner.index);
    const bool same = owner != nullptr && owner->identity() == question.owner.identity &&
                      owner->sequences.user(*owner).draws == question.owner.draws;
    return same && owner->sequences.need_saving(*owner) ? owner : nullptr;
}

void Pools::on_sequence_query_ahead(ServerConnection &server, const SequenceQuery &answered) {
    const auto saved = answered.failed ? std::nullopt : parse_quick_values(answered.answer, answered.sequences);
    if (!saved) {
        server.pool().database_state().sequence_sources.mark_unreliable(answered.sources);
    }
    if (!saved && !answered.no_value_yet) {
        server.sequence_state().disown(); // DISCARD SEQUENCES was skipped
    }
    Session *owner = owner_of(answered);
    if (owner != nullptr && (saved || answered.no_value_yet)) {
        owner->sequences.on_saved(*owner, saved ? saved->values : SequenceValueSet());
    } else if (owner != nullptr) {
        owner->sequences.on_lost(*owner);
    }
}

void Pools::read_sequence_values(ServerConnection &server, const Session &owner, std::string sources) {
    const auto *known = server.pool().database_state().sequence_sources.find(sources);
    const bool hidden = owner.sequences.values()->hidden || sources.empty();
    const bool search = !hidden && (known == nullptr || known->missing);
    SequenceQuery query{.sources = std::move(sources), .searched = search};
    std::string sql;
    if (hidden || search || !known->complete) {
        query.in_open_transaction = server.transaction_status() != 'I';
        const CatalogFacts &facts = server.pool().database_state().facts;
        const SequenceSearch plan = search ? plan_sequence_search(query.sources, facts) : SequenceSearch();
        query.asked = plan.asked;
        query.facts_stamp = facts.stamp();
        sql = search_sequences_query(plan, query.in_open_transaction);
    } else if (known->sure && server.transaction_status() == 'I') {
        query.sequences = known->sequences;
        query.sure = true;
    } else {
        sql = safe_sequence_query(known->sequences);
    }
    saving_++;
    if (query.sure) {
        server.send_internal_batch(quick_sequence_statements(worker_, query.sequences), Purpose::sequence_values);
    } else {
        server.send_internal_query(sql, Purpose::sequence_values);
    }
    server.sequence_state().set_pending_query(std::move(query));
    worker_.to_servers().flush();
}

// Restores the session's saved sequence values on its leased server connection, which has none.
void Pools::restore_sequence_values(ServerConnection &server, const Session &owner, SequenceReads reads) {
    const bool in_transaction = server.transaction_status() != 'I';
    saving_++;
    server.sequence_state().set_pending_query({.in_open_transaction = in_transaction, .restored = reads});
    run_query(server, restore_sequences_query(owner.sequences.values()->saved, reads, in_transaction),
              Purpose::sequence_values);
}

void Pools::on_restored(ServerConnection &server, const SequenceQuery &query, const std::string *text) {
    const auto restored = text != nullptr ? parse_restore_result(*text) : std::nullopt;
    SequenceState &there = server.sequence_state();
    if (server.session() == nullptr) {
        there.disown();
        return;
    }
    const SequenceUser user = server.session()->sequences.user(*server.session());
    if (!restored) {
        there.disown(); // some of the values may have been restored
        there.note_attempt(user);
        return;
    }
    if (restored->temporary) {
        server.note_temp_schema();
        there.note_temporary(there.has_temporary() || !query.in_open_transaction);
    }
    const bool may_vanish = restored->temporary && !there.has_temporary();
    if (!restored->last) {
        there.forget();
    } else {
        const SequenceReads lasting = may_vanish         ? SequenceReads::nothing
                                      : restored->failed ? SequenceReads::last
                                                         : query.restored;
        there.note_restored(user, lasting, !restored->failed && !restored->denied);
    }
    if (!restored->last || restored->failed || may_vanish) {
        there.note_attempt(user);
    }
    Pool &pool = server.pool();
    if (restored->denied || pool.restores_sequences_ == Pool::Restores::unknown) {
        pool.restores_sequences_ = restored->denied ? Pool::Restores::no : Pool::Restores::yes;
    }
}

// Fetches the session's sequence values from another connection that still has them. Returns true if they are coming.
bool Pools::fetch_sequence_values(const Session &waiter) {
    for (const auto &server : slots_) {
        if (server != nullptr && server->sequence_query_ahead() != nullptr &&
            owner_of(*server->sequence_query_ahead()) == &waiter) {
            worker_.to_servers().flush(); // the query may have been sent ahead of this session's own statement
            return true;
        }
        if (server == nullptr || !server->has_sequences_of(waiter) || server->session() != nullptr) {
            continue;
        }
        if (server->is_idle()) {
            std::erase(subpool_of(*server).idle, server.get());
            read_sequence_values(*server, waiter, waiter.sequences.values()->from);
        }
        server->inspection().sequences_wanted = server->inspection().under_way;
        return server->is_internal();
    }
    return false;
}

// Closes an idle connection, after its sequence values have been saved for their owner.
void Pools::retire(ServerConnection &idle, const char *why) {
    if (!save_sequences(idle, nullptr)) {
        log_closing(idle, why);
        idle.close();
        return;
    }
    idle.mark_stale(why);
    std::erase(subpool_of(idle).idle, &idle);
}

// Whether a connection is about to be closed, and so will free its slot in a moment.
bool Pools::is_retiring() const {
    return saving_ > 0 && std::ranges::any_of(slots_, [](const auto &server) {
               return server != nullptr && server->stale() && server->session() == nullptr && server->is_internal();
           });
}

bool Pools::on_sequence_values(ServerConnection &server, const std::string *text) {
    saving_--;
    const SequenceQuery query = server.sequence_state().take_pending_query();
    if (query.restored != SequenceReads::nothing) {
        on_restored(server, query, text);
        return true;
    }
    SequenceSources &sources = server.pool().database_state().sequence_sources;
    std::optional<SavedSequenceValues> saved;
    if (text != nullptr) {
        saved = query.sure ? parse_quick_values(*text, query.sequences) : parse_saved_values(*text);
    }
    Session *owner = server.session() != nullptr ? server.session() : owner_of(server);
    if (!saved && query.sure) {
        sources.mark_unreliable(query.sources);
        if (owner != nullptr) {
            read_sequence_values(server, *owner, query.sources);
            return false;
        }
    }
    if (query.searched) {
        SavedSequenceValues found = saved.value_or(SavedSequenceValues());
        found.asked = std::max(found.asked, query.asked);
        found.missing |= query.facts_stamp != server.pool().database_state().facts.stamp(); // search again after DDL
        sources.learn(query.sources, found);
    } else if (saved && !query.sure) {
        sources.confirm(query.sources, saved->values);
    }
    if (saved) {
        server.sequence_state().forget();
    } else {
        log_at(LogLevel::info, "{}: could not read the sequence values of server process {}", server.server_name(),
               server.server_pid());
        server.sequence_state().disown();
    }
    if (owner != nullptr && saved) {
        if (query.in_open_transaction && !saved->complete && owner->sequences.values() != nullptr &&
            owner->sequences.values()->earlier) {
            owner->sequences.forget(); // the answer is incomplete, so drop the saved values, which may be outdated
        }
        owner->sequences.on_saved(*owner, saved->values);
    } else if (owner != nullptr) {
        owner->sequences.on_lost(*owner);
    }
    return true;
}

// The values remain on those connections, but no session will ask for them.
void Pools::disown(const Session &waiter, const ServerConnection *own) {
    for (const auto &server : slots_) {
        if (server != nullptr && server.get() != own && server->sequence_state().owner() == waiter.identity()) {
            server->sequence_state().disown();
        }
    }
}

// If all slots are taken, asks sessions to release connections that they keep only for currval() and do not use now.
// One connection is released for each waiter for which none is being opened.
void Pools::release_sequence_pins(const Subpool &needy) {
    if ((free_slot() >= 0 && has_free_place(needy)) || !serves(needy.node) || unavailable_since_ms(needy.node) != 0) {
        return;
    }
    constexpr int64_t kLongWaitMs = 1000;
    const bool urgent =
        !needy.waiters.empty() && worker_.now_ms() - needy.waiters.front()->waiting_since_ms() >= kLongWaitMs;
    std::vector<ServerConnection *> kept;
    for (const auto &server : slots_) {
        if (server != nullptr && server->session() == nullptr && server->is_internal()) {
            return; // that connection will be free in a moment
        }
        if (server != nullptr && server->session() != nullptr &&
            server->session()->sequences.can_unpin(*server->session(), urgent)) {
            kept.push_back(server.get());
        }
    }
    std::ranges::sort(kept, {}, [](const auto *server) { return server->session()->activity_ms(); });
    const auto opening = std::min(static_cast<size_t>(needy.opening), needy.waiters.size());
    kept.resize(std::min(kept.size(), needy.waiters.size() - opening));
    for (ServerConnection *server : kept) {
        server->session()->sequences.unpin(*server->session());
    }
}

} // namespace pgbalancer
