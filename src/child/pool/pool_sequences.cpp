// pool_sequences.cpp: saving and restoring sessions' sequence values. PostgreSQL keeps the values for currval() and
// lastval() on the server connection that drew them. Before another session gets that connection, Pools reads the
// values, and the session that owns them keeps them (session_sequences.cpp).
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/session.h"
#include "child/state/restored_numbers.h"
#include "child/state/saved_numbers.h"
#include "common/log.h"

#include <algorithm>
#include <array>
#include <utility>

namespace pgbalancer {

namespace {

std::array<PreparedStatementRef, 2> sure_statements(Worker &worker, const std::vector<uint32_t> &sequences) {
    return {worker.own_statement(sure_numbers_query(sequences)), worker.own_statement("DISCARD SEQUENCES")};
}

} // namespace

// Returns the session that owns the sequence values on this connection, or null if no session can ask for them.
Session *Pools::owner_of(const ServerConnection &server) const {
    Session *owner = session_at(server.drawn_here().owner_index());
    return owner != nullptr && server.has_numbers_of(*owner) ? owner : nullptr;
}

// Saves the sequence values before `next` (may be null) gets the connection. Returns true if it is busy with that now.
bool Pools::ask_owner_for_numbers(ServerConnection &server, const Session *next) {
    Session *owner = owner_of(server);
    if (owner == nullptr || owner == next || !owner->sequences.need_saving(*owner) ||
        (next != nullptr && ask_ahead_of(*next, server, *owner))) {
        return false;
    }
    ask_for_numbers(server, *owner, owner->sequences.values()->from);
    return true;
}

// Sends the query for the values in front of the next session's statement (sent_ahead.h). It cannot be repeated then,
// so this is only for one sequence: an error loses no other value. Not used if `next` asks for values itself.
bool Pools::ask_ahead_of(const Session &next, ServerConnection &server, const Session &owner) {
    const DrawnNumbers &drawn = *owner.sequences.values();
    const auto *known = drawn.hidden ? nullptr : server.pool().known().sequence_sources.find(drawn.from);
    if (known == nullptr || !known->sure || known->missing || known->sequences.size() != 1 ||
        next.sequences.will_be_read(next) || next.blocked() ||
        !server.ask_numbers_ahead(
            sure_statements(worker_, known->sequences),
            {.owner = owner.sequences.user(owner), .sources = drawn.from, .sequences = known->sequences})) {
        return false;
    }
    server.drawn_here().forget();
    return true;
}

// Returns the session whose values were requested, or null if it has ended or has discarded its values.
Session *Pools::owner_of(const NumbersAhead &question) const {
    Session *owner = session_at(question.owner.index);
    const bool same = owner != nullptr && owner->identity() == question.owner.identity &&
                      owner->sequences.user(*owner).draws == question.owner.draws;
    return same && owner->sequences.need_saving(*owner) ? owner : nullptr;
}

void Pools::on_numbers_ahead(ServerConnection &server, const NumbersAhead &answered) {
    const auto saved = answered.failed ? std::nullopt : read_sure_numbers(answered.answer, answered.sequences);
    if (!saved) {
        server.pool().known().sequence_sources.doubt(answered.sources);
    }
    if (!saved && !answered.nothing_drawn) {
        server.drawn_here().disown(); // DISCARD SEQUENCES was skipped
    }
    Session *owner = owner_of(answered);
    if (owner != nullptr && (saved || answered.nothing_drawn)) {
        owner->sequences.on_saved(*owner, saved ? saved->drawn : SequenceNumbers());
    } else if (owner != nullptr) {
        owner->sequences.on_lost(*owner);
    }
}

void Pools::ask_for_numbers(ServerConnection &server, const Session &owner, std::string sources) {
    const auto *known = server.pool().known().sequence_sources.find(sources);
    const bool hidden = owner.sequences.values()->hidden || sources.empty();
    const bool search = !hidden && (known == nullptr || known->missing);
    NumbersAsked asked{.sources = std::move(sources), .sequences = {}, .searched = search, .sure = false};
    std::string question;
    if (hidden || search || !known->complete) {
        asked.partly = server.transaction_status() != 'I';
        question = search_numbers_query(search ? asked.sources : std::string_view(), asked.partly);
    } else if (known->sure && server.transaction_status() == 'I') {
        asked.sequences = known->sequences;
        asked.sure = true;
    } else {
        question = careful_numbers_query(known->sequences);
    }
    saving_++;
    if (asked.sure) {
        server.send_internal_batch(sure_statements(worker_, asked.sequences), Purpose::numbers);
    } else {
        server.send_internal_query(question, Purpose::numbers);
    }
    server.drawn_here().note_asked(std::move(asked));
    worker_.to_servers().flush();
}

// Restores the session's saved sequence values on its leased server connection, which has none.
void Pools::restore_numbers(ServerConnection &server, const Session &owner, Asked asked) {
    const bool in_transaction = server.transaction_status() != 'I';
    saving_++;
    server.drawn_here().note_asked({.sources = {}, .sequences = {}, .partly = in_transaction, .restored = asked});
    server.send_internal_query(restore_numbers_query(owner.sequences.values()->told, asked, in_transaction),
                               Purpose::numbers);
    worker_.to_servers().flush();
}

void Pools::on_restored(ServerConnection &server, const NumbersAsked &asked, const std::string *text) {
    const auto restored = text != nullptr ? read_restored_numbers(*text) : std::nullopt;
    DrawnHere &there = server.drawn_here();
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
        there.note_temporary(there.has_temporary() || !asked.partly);
    }
    const bool may_vanish = restored->temporary && !there.has_temporary();
    if (!restored->last) {
        there.forget();
    } else {
        const Asked lasting = may_vanish ? Asked::nothing : restored->failed ? Asked::last : asked.restored;
        there.note_restored(user, lasting, !restored->failed && !restored->denied);
    }
    if (!restored->last || restored->failed || may_vanish) {
        there.note_attempt(user);
    }
    Pool &pool = *lane_of(server).pool;
    if (restored->denied || pool.restores_numbers_ == Pool::Restores::unknown) {
        pool.restores_numbers_ = restored->denied ? Pool::Restores::no : Pool::Restores::yes;
    }
}

// Fetches the session's sequence values from another connection that still has them. Returns true if they are coming.
bool Pools::fetch_numbers(const Session &waiter) {
    for (const auto &server : slots_) {
        if (server != nullptr && server->numbers_ahead() != nullptr && owner_of(*server->numbers_ahead()) == &waiter) {
            worker_.to_servers().flush(); // the query may have been sent ahead of this session's own statement
            return true;
        }
        if (server == nullptr || !server->has_numbers_of(waiter) || server->session() != nullptr) {
            continue;
        }
        if (server->state() == ServerConnection::State::idle) {
            std::erase(lane_of(*server).idle, server.get());
            ask_for_numbers(*server, waiter, waiter.sequences.values()->from);
        }
        server->inspection().numbers_wanted = server->inspection().under_way;
        return server->state() == ServerConnection::State::internal;
    }
    return false;
}

// Closes an idle connection, after its sequence values have been saved for their owner.
void Pools::retire(ServerConnection &idle) {
    if (!save_numbers(idle, nullptr)) {
        idle.close();
        return;
    }
    idle.mark_stale();
    std::erase(lane_of(idle).idle, &idle);
}

// Whether a connection is about to be closed, and so will free its slot in a moment.
bool Pools::is_retiring() const {
    return saving_ > 0 && std::ranges::any_of(slots_, [](const auto &server) {
               return server != nullptr && server->stale() && server->session() == nullptr &&
                      server->state() == ServerConnection::State::internal;
           });
}

bool Pools::on_numbers(ServerConnection &server, const std::string *text) {
    saving_--;
    const NumbersAsked asked = server.drawn_here().take_asked();
    if (asked.restored != Asked::nothing) {
        on_restored(server, asked, text);
        return true;
    }
    SequenceSources &sources = server.pool().known().sequence_sources;
    std::optional<SavedNumbers> saved;
    if (text != nullptr) {
        saved = asked.sure ? read_sure_numbers(*text, asked.sequences) : read_saved_numbers(*text);
    }
    Session *owner = server.session() != nullptr ? server.session() : owner_of(server);
    if (!saved && asked.sure) {
        sources.doubt(asked.sources);
        if (owner != nullptr) {
            ask_for_numbers(server, *owner, asked.sources);
            return false;
        }
    }
    if (asked.searched) {
        sources.learn(asked.sources, saved.value_or(SavedNumbers()));
    } else if (saved && !asked.sure) {
        sources.confirm(asked.sources, saved->drawn);
    }
    if (!saved) {
        log_at(LogLevel::info, "node {}: could not read the sequence values of server process {}", server.node_number(),
               server.server_pid());
    }
    if (saved) {
        server.drawn_here().forget();
    } else {
        server.drawn_here().disown();
    }
    if (owner != nullptr && saved) {
        if (asked.partly && !saved->complete && owner->sequences.values() != nullptr &&
            owner->sequences.values()->earlier) {
            owner->sequences.forget(); // the answer is incomplete, so drop the saved values, which may be outdated
        }
        owner->sequences.on_saved(*owner, saved->drawn);
    } else if (owner != nullptr) {
        owner->sequences.on_lost(*owner);
    }
    return true;
}

// The values remain on those connections, but no session will ask for them.
void Pools::disown(const Session &waiter, const ServerConnection *own) {
    for (const auto &server : slots_) {
        if (server != nullptr && server.get() != own && server->drawn_here().owner() == waiter.identity()) {
            server->drawn_here().disown();
        }
    }
}

// If all slots are taken, asks sessions to release connections that they keep only for currval() and do not use now.
// One connection is released for each waiter for which none is being opened.
void Pools::part_from_sequences(const Lane &needy) {
    if (free_slot() >= 0 || !serves(needy.node) || away_since_ms(needy.node) != 0) {
        return;
    }
    constexpr int64_t kLongWaitMs = 1000;
    const bool urgent =
        !needy.waiters.empty() && worker_.now_ms() - needy.waiters.front()->waiting_since_ms() >= kLongWaitMs;
    std::vector<ServerConnection *> kept;
    for (const auto &server : slots_) {
        if (server != nullptr && server->session() == nullptr && server->state() == ServerConnection::State::internal) {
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
