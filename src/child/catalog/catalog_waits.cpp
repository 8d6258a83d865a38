#include "child/catalog/catalog_waits.h"

#include "child/session/serving_worker.h"
#include "common/clock.h"

#include <algorithm>
#include <chrono>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kPinCheckInterval{5};
// After this time, a pinned session gives way to waiting sessions, and reads the catalog if no other connection does.
constexpr int64_t kLongPinMs = 200;

bool is_between_transactions(const Session &session) {
    return session.buffer.can_proceed() && session.buffer.rest() == 0 && !session.server()->busy() &&
           !session.server()->mid_reply() && session.this_lease.traces.effects() == 0;
}

// Whether the marks of DDL prove that the session has run no code which the snapshot lacks.
bool has_run_only_known_code(Session &session) {
    const Database &known = session.database();
    const PendingWork &pending = *session.this_lease.pending;
    // A snapshot that was read while a commit is under way hides that DDL's marks, until the next tick renews them.
    const int64_t hiding_us = known.version.hiding_us.load(std::memory_order_acquire);
    const bool lacks_marks =
        hiding_us > known.version.hidden_us.load(std::memory_order_acquire) && known.covers(hiding_us);
    return !lacks_marks && !pending.needs_snapshot && (session.pins() & ~kPinnedByCatalog) == 0 &&
           !session.this_lease.traces.ever_had(kDdl | kPinTempObject | kPinHoldCursor) &&
           pending.code_statements.are_known(known.facts);
}

Awaited awaited_for_any_code(Database &known, PendingWork &pending) {
    if (!pending.awaited_us) { // later DDL does not prolong the wait
        if (known.awaits_commit(pending.code_ended_us)) {
            return Awaited::commit;
        }
        pending.awaited_us = known.version.hidden_us.load(std::memory_order_acquire);
    }
    return known.covers(*pending.awaited_us) ? Awaited::nothing : Awaited::snapshot;
}

} // namespace

Awaited awaited_for_probe(Session &session) {
    PendingWork *pending = session.this_lease.pending.get();
    if (pending == nullptr ||
        (!pending->needs_snapshot && pending->opaque_names.empty() && pending->code_statements.empty()) ||
        !session.worker.pools().is_source_of_facts(*session.server())) {
        return Awaited::nothing;
    }
    Database &known = session.database();
    session.worker.pools().follow_catalog(known);
    const Awaited awaited = awaited_for_any_code(known, *pending);
    ServerConnection &server = *session.server();
    if (known.is_expired() && known.facts.loaded()) {
        server.reset_before_next_lease(); // changed code may have made a setting that the probe does not ask for
    }
    if (awaited == Awaited::nothing || has_run_only_known_code(session)) {
        return Awaited::nothing;
    }
    if (awaited == Awaited::commit || !known.is_locked(session.worker.now_ms())) {
        return awaited;
    }
    server.reset_before_next_lease();
    if (pending->opaque_names.has_code() && !server.keeps_locks()) {
        server.mark_stale(); // a new function may have left state that no reset removes
    }
    return Awaited::nothing;
}

uint32_t CatalogWaits::at_boundary(Session &session, uint32_t effects) {
    Lease &lease = session.this_lease;
    if ((effects & kOpaque) != 0 && lease.pending) {
        lease.pending->code_ended_us = monotonic_now_us();
        lease.pending->awaited_us.reset();
    }
    if ((session.pins() & kPinnedByCatalog) != 0) {
        return unpin_if_due(session) ? effects | kOpaque : effects;
    }
    const bool may_pin = session.pins() == kNotPinned && (effects & (kOpaque | kDdl)) == kOpaque &&
                         session.database().facts.loaded() && !session.pool()->refusals().any() &&
                         session.unpinned() == kNotPinned;
    if (may_pin && awaited_for_probe(session) != Awaited::nothing) {
        session.set_pins(kPinnedByCatalog);
        pinned_.push_back({session.id(), worker_.now_ms()});
        if (!timer_.pending()) {
            timer_.arm<&CatalogWaits::on_timer>(worker_.loop(), kPinCheckInterval, this);
        }
    }
    return effects;
}

// Returns true if it has ended the pin. The probe that follows waits for the snapshot, if that is still missing.
bool CatalogWaits::unpin_if_due(Session &session) {
    const auto own =
        std::ranges::find(pinned_, session.identity(), [](const Pinned &one) { return one.session.identity; });
    Pools &pools = worker_.pools();
    const Awaited awaited = awaited_for_probe(session);
    if (awaited != Awaited::nothing && own != pinned_.end() && !pools.is_held(subpool_of(*session.server()))) {
        const bool has_no_reader = awaited == Awaited::snapshot && !pools.read_catalog_if_due(*session.pool()) &&
                                   session.database().version.reading_until_ms.load() <= worker_.now_ms();
        const bool is_idle = worker_.turn_ms() - session.activity_ms() >= kPinCheckInterval.count();
        const bool is_long = worker_.now_ms() - own->since_ms >= kLongPinMs;
        if (!(has_no_reader && (is_idle || is_long)) && !(is_long && pools.is_wanted(*session.server()))) {
            return false;
        }
    }
    if (own != pinned_.end()) {
        pinned_.erase(own);
    }
    session.set_pins(session.pins() & static_cast<uint16_t>(~kPinnedByCatalog));
    return true;
}

void CatalogWaits::on_timer() {
    const auto pinned_session = [this](const Pinned &one) {
        Session *session = worker_.find(one.session);
        return session != nullptr && session->is_open() && (session->pins() & kPinnedByCatalog) != 0 ? session
                                                                                                     : nullptr;
    };
    for (const Pinned &one : std::vector(pinned_)) {
        Session *session = pinned_session(one);
        if (session == nullptr || session->server() == nullptr) {
            continue;
        }
        if (worker_.pools().is_held(subpool_of(*session->server()))) {
            session->end_wait(Wait::hold); // the session waits for the hold again when its lease has ended
        }
        if (is_between_transactions(*session) && unpin_if_due(*session)) {
            if (session->pins() == kNotPinned) {
                count_probe(*session);
                session->this_lease.own_query.set_goal(OwnQuery::Goal::unpin);
                begin_probe(*session, ProbedSettings::all);
            } else {
                session->handle_input();
            }
        }
    }
    std::erase_if(pinned_, [&](const Pinned &one) { return pinned_session(one) == nullptr; });
    if (!pinned_.empty()) {
        timer_.arm<&CatalogWaits::on_timer>(worker_.loop(), kPinCheckInterval, this);
    }
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

} // namespace pgbalancer
