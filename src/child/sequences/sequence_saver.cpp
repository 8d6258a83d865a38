#include "child/sequences/sequence_saver.h"

#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/sequences.h"
#include "common/log.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

std::vector<OwnRequest::Statement> quick_sequence_statements(ServerConnection &server, const SequenceQuery &query) {
    LeaseMemory &last = memory_of(server);
    if (last.saving_batch.empty() || last.saved_sequences != query.sequences) {
        last.saved_sequences = query.sequences;
        last.saving_batch = {{server.worker().own_statement(quick_sequence_query(query.sequences))},
                             {server.worker().own_statement("DISCARD SEQUENCES")}};
    }
    return query.saving == SequenceSaving::nothing ? std::vector{last.saving_batch.back()} : last.saving_batch;
}

std::optional<SavedSequenceValues> parse_answer(const SequenceQuery &query, std::string_view text) {
    return query.saving == SequenceSaving::nothing ? SavedSequenceValues()
           : query.sure                            ? parse_quick_values(text, query.sequences)
                                                   : parse_saved_values(text);
}

// Decides how to save the values that the owner has drawn from these sources. If the query is `sure`, it is the quick
// one.
SequenceQuery plan_saving(const ServerConnection &server, const Session &owner, std::string sources) {
    const Database &database = server.pool().database_state();
    const auto *known = database.sequence_sources.find(sources);
    const bool hidden = owner.sequences.values()->hidden || sources.empty();
    SequenceQuery query{.sources = std::move(sources), .searched = !hidden && (known == nullptr || known->missing)};
    query.is_costly = !query.searched && !query.sources.empty() && (hidden || known->is_costly());
    if (query.is_costly && server.session() == nullptr) {
        query.saving = database.sequence_sources.choose_costly_saving(query.sources, database.sequence_reads());
    }
    if (query.saving != SequenceSaving::all) {
        query.sure = query.saving != SequenceSaving::last_safely;
    } else if (!hidden && !query.searched && known->complete) {
        query.sequences = known->sequences;
        query.is_complete = true;
        query.sure = known->sure && server.transaction_status() == 'I';
    }
    return query;
}

// Whether DDL during the search may have changed its result. DDL for other tables does not count, or a long migration
// would cause a search after each INSERT.
bool is_search_outdated(const SequenceQuery &query, const Database &database) {
    const CatalogFacts &facts = database.facts;
    bool changed = facts.snapshot().read_us != query.snapshot_us || database.version.any_table_us >= query.snapshot_us;
    for_each_source(query.sources, [&](SourceKind, std::string_view name) {
        changed = changed || facts.touched_us(name) >= query.snapshot_us;
    });
    return changed && facts.stamp() != query.facts_stamp;
}

// Takes the answer to a query that has saved less than all values.
void take_last_value(ServerConnection &server, const SequenceQuery &query,
                     const std::optional<SavedSequenceValues> &saved, Session *owner) {
    const std::optional<int64_t> last = saved ? saved->values.last : std::nullopt;
    server.pool().database_state().sequence_sources.note_costly_saving(query.sources, last.has_value());
    if (owner != nullptr) {
        owner->sequences.on_lost(*owner, last);
    }
}

} // namespace

// Returns the session that owns the sequence values on this connection, or null if no session can ask for them.
Session *SequenceSaver::owner_of(const ServerConnection &server) const {
    Session *owner = worker_.session(server.sequence_state().owner_index());
    return owner != nullptr && server.has_sequences_of(*owner) ? owner : nullptr;
}

bool SequenceSaver::save(ServerConnection &server, const Borrower *next) {
    Session *owner = owner_of(server);
    if (owner == nullptr || owner == next || !owner->sequences.need_saving(*owner)) {
        return false;
    }
    memory_of(server).meter.count_sequence_saving(*owner);
    if (next != nullptr && save_ahead(*next, server, *owner)) {
        return false;
    }
    read(server, *owner, owner->sequences.values()->from);
    return true;
}

// Sends the query for the values in front of the next session's statement. It cannot be repeated then, so this is only
// for one sequence: an error loses no other value. Not used if `next` asks for values itself.
bool SequenceSaver::save_ahead(const Borrower &next, ServerConnection &server, const Session &owner) {
    SequenceQuery query = plan_saving(server, owner, owner.sequences.values()->from);
    if (!query.sure || query.sequences.size() > 1 || next.will_read_sequences() || next.blocked()) {
        return false;
    }
    std::vector<OwnRequest::Statement> batch = quick_sequence_statements(server, query);
    if (!server.can_send_ahead(batch)) {
        return false;
    }
    ahead_.push_back({&server, owner.sequence_user(), std::move(query)});
    server.submit({.batch = std::move(batch), .placement = OwnRequest::Placement::ahead},
                  [this, &server](OwnAnswer &answer) { on_answer_ahead(server, answer); });
    server.sequence_state().forget();
    return true;
}

// Returns the session that owns the queried values, or null if that session has ended or has discarded them.
Session *SequenceSaver::owner_of(const SequenceUser &user) const {
    Session *owner = worker_.session(user.index);
    const bool same =
        owner != nullptr && owner->identity() == user.identity && owner->sequence_user().draws == user.draws;
    return same && owner->sequences.has_unsaved(*owner) ? owner : nullptr;
}

void SequenceSaver::on_answer_ahead(ServerConnection &server, const OwnAnswer &answer) {
    std::list<Ahead> answered;
    answered.splice(answered.end(), ahead_, std::ranges::find(ahead_, &server, &Ahead::server));
    const SequenceQuery &query = answered.front().query;
    const auto saved = answer.error ? std::nullopt : parse_answer(query, answer.text());
    const bool no_value_yet =
        answer.error && answer.error->sqlstate == "55000" && read_report(answer.report).routine == "currval_oid";
    if (!saved && !answer.is_lost) {
        server.pool().database_state().sequence_sources.mark_unreliable(query.sources);
    }
    if (!saved && !no_value_yet) {
        server.sequence_state().disown(); // DISCARD SEQUENCES was skipped
    }
    Session *owner = owner_of(answered.front().owner);
    if (query.saving != SequenceSaving::all && !answer.is_lost) {
        take_last_value(server, query, saved, owner);
    } else if (owner != nullptr && (saved || no_value_yet)) {
        owner->sequences.on_saved(*owner, saved ? saved->values : SequenceValueSet());
    } else if (owner != nullptr) {
        owner->sequences.on_lost(*owner);
    }
}

// The session that has the connection, if any, waits for the answer.
void SequenceSaver::submit(ServerConnection &server, OwnRequest request, SequenceQuery query) {
    running_++;
    request.purpose = Purpose::sequence_values;
    server.submit(std::move(request), [this, &server, query = std::move(query)](OwnAnswer &answer) {
        running_--;
        if (answer.is_lost || !on_answer(server, query, answer)) {
            return;
        }
        if (Session *session = session_of(server); session == nullptr) {
            server.return_to_pool();
        } else if (!fail_if_cancelled_unsent(*session)) {
            session->resume_after_query();
        }
    });
    if (Session *session = session_of(server)) {
        session->await(Wait::own_query);
    }
}

void SequenceSaver::read(ServerConnection &server, const Session &owner, std::string sources) {
    SequenceQuery query = plan_saving(server, owner, std::move(sources));
    if (query.sure) {
        submit(server, {.batch = quick_sequence_statements(server, query)}, query);
    } else if (query.is_complete || query.saving != SequenceSaving::all) {
        submit(server, {.sql = safe_sequence_query(query.sequences)}, query);
    } else {
        query.in_open_transaction = server.transaction_status() != 'I';
        const CatalogFacts &facts = server.pool().database_state().facts;
        SequenceSearch plan = query.sources.empty() ? SequenceSearch() : plan_sequence_search(query.sources, facts);
        plan.is_partial = query.is_costly;
        query.asked = plan.asked;
        query.facts_stamp = facts.stamp();
        query.snapshot_us = facts.snapshot().read_us;
        const std::string sql =
            search_sequences_query(plan, owner.sequences.values()->saved, query.in_open_transaction);
        submit(server, {.sql = sql}, std::move(query));
    }
}

void SequenceSaver::restore(ServerConnection &server, const Session &owner, SequenceReads reads) {
    const bool in_transaction = server.transaction_status() != 'I';
    submit(server, {.sql = restore_sequences_query(owner.sequences.values()->saved, reads, in_transaction)},
           {.in_open_transaction = in_transaction, .restored = reads});
}

void SequenceSaver::on_restored(ServerConnection &server, const SequenceQuery &query, const OwnAnswer &answer) {
    const auto restored = !answer.error ? parse_restore_result(answer.text()) : std::nullopt;
    SequenceState &there = server.sequence_state();
    if (server.session() == nullptr) {
        there.disown();
        return;
    }
    const SequenceUser user = session_of(server)->sequence_user();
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
    server.pool().note_restored(restored->denied);
}

bool SequenceSaver::fetch(const Session &waiter) {
    worker_.to_servers().flush(); // the query may have been sent ahead of this session's own statement
    for (ServerConnection *server : slots_) {
        if (!server->has_sequences_of(waiter) || server->session() != nullptr) {
            continue;
        }
        if (server->is_idle()) {
            std::erase(subpool_of(*server).idle, server);
            read(*server, waiter, waiter.sequences.values()->from);
        }
        server->inspection().sequences_wanted = server->is_internal() && !server->expected().owes(Purpose::discard);
        return server->inspection().sequences_wanted;
    }
    return is_fetching(waiter);
}

bool SequenceSaver::is_fetching(const Session &waiter) const {
    return std::ranges::any_of(ahead_, [&](const Ahead &one) { return owner_of(one.owner) == &waiter; }) ||
           std::ranges::any_of(
               slots_, [&](const auto *server) { return server->has_sequences_of(waiter) && server->is_internal(); });
}

bool SequenceSaver::finish_fetch(ServerConnection &server) {
    server.inspection().sequences_wanted = false;
    const Session *owner = owner_of(server);
    if (owner == nullptr || !owner->sequences.has_unsaved(*owner)) { // the owner waits, whatever need_saving() says
        return false;
    }
    read(server, *owner, owner->sequences.values()->from);
    return true;
}

// Returns false if another query was sent.
bool SequenceSaver::on_answer(ServerConnection &server, const SequenceQuery &query, const OwnAnswer &answer) {
    if (query.restored != SequenceReads::nothing) {
        on_restored(server, query, answer);
        return true;
    }
    SequenceSources &sources = server.pool().database_state().sequence_sources;
    const std::optional<SavedSequenceValues> saved = !answer.error ? parse_answer(query, answer.text()) : std::nullopt;
    Session *owner = server.session() != nullptr ? session_of(server) : owner_of(server);
    if (saved && saved->process != 0 && server.sequence_state().note_process(saved->process) &&
        server.pool().note_pooler()) {
        log_at(LogLevel::log, "{} is a pooler in transaction mode, so sequence values are not saved there",
               server.server_name());
    }
    if (query.saving != SequenceSaving::all) {
        saved ? server.sequence_state().forget() : server.sequence_state().disown();
        take_last_value(server, query, saved, owner);
        return true;
    }
    if (saved && query.is_costly) {
        sources.note_costly_saving(query.sources, saved->values.last.has_value());
    }
    if (!saved && query.sure) {
        sources.mark_unreliable(query.sources);
        if (owner != nullptr) {
            read(server, *owner, query.sources);
            return false;
        }
    }
    if (query.searched) {
        SavedSequenceValues found = saved.value_or(SavedSequenceValues());
        found.asked = std::max(found.asked, query.asked);
        found.missing |= is_search_outdated(query, server.pool().database_state()); // search again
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
void SequenceSaver::disown(const Session &waiter, const ServerConnection *own) {
    for (ServerConnection *server : slots_) {
        if (server != own && server->sequence_state().owner() == waiter.identity()) {
            server->sequence_state().disown();
        }
    }
}

void SequenceSaver::on_closed(const ServerConnection &server) {
    if (Session *owner = server.sequence_state().any() ? owner_of(server) : nullptr) {
        owner->sequences.on_lost(*owner);
    }
}

} // namespace pgbalancer
