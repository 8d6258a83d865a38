#include "child/pool/places.h"

#include "common/assertion.h"

#include <algorithm>
#include <tuple>

namespace pgbalancer {

namespace {

// A claim ends if its worker does not renew it within this time. A free place stays reserved for equally long.
constexpr int64_t kClaimLastsMs = 500;
// How long a claimant waits for a connection that is being closed for it, before another connection may be closed.
constexpr int64_t kClosingLastsMs = 3000;

bool is_rival(const TakerShm &claim, const TakerShm &owner) { return &claim != &owner && claim.waits_for(owner); }

// `counts` is a TakerShm or a PoolPlacesShm, which its worker may be changing.
int64_t unpinned_places(const auto &counts) { return std::max<int64_t>(int64_t{counts.taken} - counts.pinned, 0); }

// The order in which claims get places. All that have no connection get one before any gets a second.
bool comes_first(const TakerShm &claim, const TakerShm *other, int64_t now_ms) {
    const auto rank = [now_ms](const TakerShm &one) {
        return std::tuple(one.is_optional.load(), unpinned_places(one), !one.has_reservation(now_ms),
                          one.waiting_since_ms.load());
    };
    return other == nullptr || rank(claim) < rank(*other);
}

void end_claim(TakerShm &own) {
    own.lacks = PlaceLimit::none;
    own.waiting_since_ms = own.reserved_until_ms = own.closing_until_ms = 0;
}

} // namespace

// -- Taking and returning places.

bool Places::publish(Taker &taker, const PlaceKeys &keys) {
    if (unused_.empty()) {
        taker.shared = shared_.add_taker(worker_);
    } else {
        taker.shared = unused_.back();
        unused_.pop_back();
    }
    if (taker.shared == nullptr) {
        return false;
    }
    assert_invariant(taker.shared->taken == 0);
    end_claim(*taker.shared);
    taker.shared->load = 0;
    std::copy(keys.begin(), keys.end(), taker.shared->keys.begin());
    if (takers_.empty()) {
        note_news(); // read_claims() has skipped the claims so far
    }
    takers_.push_back(&taker);
    return true;
}

PlaceLimit Places::take(Taker &taker, const PlaceKeys &keys, const PlaceLimits &limits, int64_t now_ms) {
    if (taker.shared == nullptr && !publish(taker, keys)) {
        return PlaceLimit::worker; // thousands of other pools wait in this worker
    }
    TakerShm &own = *taker.shared;
    const bool had_place = own.has_free_place(now_ms);
    if (!had_place && is_still_reached(own, limits)) {
        return own.lacks;
    }
    PlaceLimit lacks = had_place ? PlaceLimit::none : reserved_at_server(own, now_ms);
    if (lacks == PlaceLimit::none) {
        lacks = shared_.take_place(worker_, own, limits, now_ms);
    }
    if (lacks == PlaceLimit::none) {
        end_claim(own);
        taker.is_refused = false;
    } else if (had_place && lacks == own.reserved_under) {
        own.reserved_until_ms = 0; // the limit was lowered, or another reservation has got the place
        announce(own);
    } else if (had_place && lacks != own.lacks) {
        // The second limit may stay full for ever. So the place is kept about as long as it took to get.
        own.reserved_until_ms = now_ms + std::clamp(now_ms - taker.lacks_since_ms, kIdleMs, kClaimLastsMs);
    } else if (const auto count = counts_.find({lacks, own.key(lacks)}); count != counts_.end()) {
        // Reservations fill the rest of the limit. With this count, is_still_reached() refuses the other claimants.
        count->second = std::max(count->second, limits.of(lacks));
    }
    return lacks;
}

// A quick test without the lock, because thousands of claimants may try again at once.
bool Places::is_still_reached(const TakerShm &own, const PlaceLimits &limits) {
    const PlaceLimit limit = own.lacks;
    if (limits.of(limit) == 0) {
        return false;
    }
    const uint32_t taken =
        limit == PlaceLimit::pool ? shared_.places_of(own.row()) : recent_count(limit, own.key(limit));
    return taken >= limits.of(limit);
}

uint32_t Places::recent_count(PlaceLimit limit, uint64_t key) {
    if (counts_.empty()) {
        shared_.for_each_taker([this](const TakerShm &taker) {
            for (const PlaceLimit each : {PlaceLimit::database, PlaceLimit::user, PlaceLimit::worker}) {
                if (const uint32_t taken = taker.taken; taken > 0) {
                    counts_[{each, taker.key(each)}] += taken;
                }
            }
        });
    }
    return counts_[{limit, key}];
}

// The size of a server's limit is not known. So no connection is opened there while a place is reserved.
PlaceLimit Places::reserved_at_server(const TakerShm &own, int64_t now_ms) const {
    for (const TakerShm *claim : claims_) {
        const PlaceLimit limit = claim->lacks;
        if (is_server_limit(limit) && claim->has_reservation(now_ms) && claim->waits_for(own)) {
            return limit;
        }
    }
    return PlaceLimit::none;
}

void Places::release(Place place, int64_t now_ms) {
    TakerShm &own = *place.taker->shared;
    note_pin(place, 0);
    shared_.return_place(worker_, own);
    counts_.clear();
    if (place.claimant != nullptr && place.claimant->awaits_closing(now_ms)) {
        place.claimant->reserved_until_ms = now_ms + kClaimLastsMs;
        place.claimant->closing_until_ms = 0;
        note_change(*place.claimant);
        wake(*place.claimant);
    } else {
        pass_on(own, now_ms);
    }
}

void Places::note_pin(Place &place, uint64_t lease) {
    const bool is_pinned = std::exchange(place.pinned_lease, lease) == lease && lease != 0;
    if (std::exchange(place.is_pinned, is_pinned) != is_pinned) {
        TakerShm &own = *place.taker->shared;
        for (auto *count : {&own.pinned, &shared_.pool_places(worker_, own.row()).pinned}) {
            *count = is_pinned ? *count + 1 : *count - 1;
        }
    }
}

// Reserves a free place for the first claim under one of the limits of `from`. A claim at a full server does not
// count, because the place may be that of a refused login.
void Places::pass_on(const TakerShm &from, int64_t now_ms) {
    if (has_news()) {
        read_claims();
    }
    TakerShm *first = nullptr;
    for (TakerShm *claim : claims_) {
        if (claim->waits_for(from) && !is_server_limit(claim->lacks)) {
            note_change(*claim);
            first = is_unanswered(*claim, now_ms) && comes_first(*claim, first, now_ms) ? claim : first;
        }
    }
    if (first != nullptr) {
        first->reserved_under = first->lacks.load();
        first->reserved_until_ms = now_ms + kClaimLastsMs;
        note_change(*first);
        wake(*first);
    }
}

// -- Claims.

void Places::claim(Taker &taker, PlaceLimit limit, int64_t waiting_since_ms, int64_t now_ms, bool is_optional) {
    if (taker.shared == nullptr) {
        return;
    }
    TakerShm &own = *taker.shared;
    const bool is_new = own.lacks != limit || own.is_optional != is_optional ||
                        (own.waiting_since_ms == 0 && unpinned_places(own) == 0);
    if (is_server_limit(limit) && !is_server_limit(own.reserved_under)) {
        own.reserved_until_ms = own.closing_until_ms = 0; // that place frees nothing at the server
    }
    taker.is_refused = true;
    own.renewed_ms = now_ms;
    own.waiting_since_ms = waiting_since_ms;
    if (is_new) {
        taker.lacks_since_ms = now_ms;
        own.is_optional = is_optional;
        own.lacks = limit;
        announce(own);
    }
}

// Wakes the workers that have connections under the claim's limit.
void Places::announce(const TakerShm &claim) {
    note_change(claim);
    for (int worker = 0; claim.lacks != PlaceLimit::worker && worker < shared_.worker_count(); worker++) {
        const auto could_yield = [&claim](const TakerShm &other) { return other.taken > 0 && claim.waits_for(other); };
        if (worker != worker_ && std::ranges::any_of(shared_.takers(worker), could_yield)) {
            wake_(worker);
        }
    }
}

void Places::note_change(const TakerShm &claim) {
    if (claim.lacks == PlaceLimit::worker && claim.worker() == worker_) {
        note_news();
    } else {
        changes_++;
    }
}

void Places::wake(const TakerShm &taker) const {
    if (const int worker = taker.worker(); worker != worker_ && worker >= 0) {
        wake_(worker);
    }
}

void Places::withdraw(Taker &taker, int64_t now_ms) {
    if (taker.shared == nullptr) {
        return;
    }
    const bool had_place = taker.shared->has_free_place(now_ms);
    end_claim(*taker.shared);
    taker.is_refused = false;
    if (had_place) {
        pass_on(*taker.shared, now_ms);
    }
}

bool Places::is_unanswered(const TakerShm &claim, int64_t now_ms) {
    return claim.waiting_since_ms != 0 && now_ms - claim.renewed_ms < kClaimLastsMs && !claim.awaits_closing(now_ms) &&
           !(claim.has_reservation(now_ms) && claim.reserved_under == claim.lacks);
}

bool Places::is_contested(const Taker &taker, int64_t now_ms) const {
    return std::ranges::any_of(claims_, [&](const TakerShm *claim) {
        return is_rival(*claim, *taker.shared) && is_unanswered(*claim, now_ms);
    });
}

// -- Giving a place to a claimant.

PlaceDemand Places::demand_of(const TakerShm &taker, int64_t connections, int64_t waited_ms,
                              bool counts_all_workers) const {
    PlaceDemand demand{connections, connections - unpinned_places(taker), taker.load, waited_ms};
    const int end = counts_all_workers ? shared_.worker_count() : worker_ + 1;
    for (int worker = counts_all_workers ? 0 : worker_; worker < end; worker++) {
        const PoolPlacesShm &places = shared_.pool_places(worker, taker.row());
        demand.share += unpinned_places(places);
        demand.pinned += places.pinned;
    }
    return demand;
}

// Counts the places that are already moving to the claimant's pool. Otherwise each claim of that pool would get one,
// and the owner would have to claim them back.
void Places::count_moving_places(PlaceContest &contest, const TakerShm &claim, int64_t now_ms) const {
    for (const TakerShm *other : claims_) {
        if (other != &claim && other->row() == claim.row() && other->lacks == claim.lacks) {
            const bool is_closing = other->awaits_closing(now_ms);
            contest.owner.share -= is_closing ? 1 : 0;
            contest.claimant.share += is_closing || other->has_reservation(now_ms) ? 1 : 0;
        }
    }
}

bool Places::yields_to(const TakerShm &claim, const Taker &owner, const FreeConnection &connection,
                       int64_t now_ms) const {
    const TakerShm &own = *owner.shared;
    const int64_t since_ms = claim.waiting_since_ms; // read once, because another worker may clear it
    if (since_ms == 0 || !is_rival(claim, own) || !is_unanswered(claim, now_ms)) {
        return false;
    }
    const bool is_same_pool = claim.row() == own.row();
    const bool is_same_node = claim.key(PlaceLimit::server) == own.key(PlaceLimit::server);
    const bool counts_all_workers = !is_same_pool && claim.lacks != PlaceLimit::worker;
    // A client that reads on another node comes back for its writes, which a long transaction cannot serve.
    const int64_t usable =
        connection.connections - own.pinned - (is_same_pool && !is_same_node ? connection.long_transactions : 0);
    PlaceContest contest{
        .owner = demand_of(own, std::max<int64_t>(usable, 1), connection.waited_ms, counts_all_workers),
        .claimant =
            demand_of(claim, unpinned_places(claim), std::max<int64_t>(now_ms - since_ms, 0), counts_all_workers),
        .idle_ms = connection.idle_ms,
        .is_new = connection.is_new,
        .is_same_pool = is_same_pool,
        .is_same_worker = claim.worker() == worker_,
        .is_same_node = is_same_node,
        .is_optional = claim.is_optional,
        .is_server_full = is_server_limit(claim.lacks),
        .has_reservation = claim.has_reservation(now_ms)};
    if (!is_same_pool && contest.claimant.connections > 0 && exceeds_share(contest)) {
        count_moving_places(contest, claim, now_ms);
    }
    return yields_place(contest);
}

TakerShm *Places::find_claimant(const Taker &owner, const FreeConnection &connection, int64_t now_ms) const {
    TakerShm *first = nullptr;
    for (TakerShm *claim : claims_) {
        first = comes_first(*claim, first, now_ms) && yields_to(*claim, owner, connection, now_ms) ? claim : first;
    }
    return first;
}

bool Places::reserve(Place &place, TakerShm &claimant, int64_t now_ms) {
    if (claimant.closing_until_ms.exchange(now_ms + kClosingLastsMs) > now_ms) {
        return false;
    }
    claimant.reserved_under = claimant.lacks.load();
    place.claimant = &claimant;
    return true;
}

// -- Following the other workers.

void Places::read_claims() {
    claims_.clear();
    if (takers_.empty()) {
        return;
    }
    shared_.for_each_taker([this](TakerShm &taker) {
        const PlaceLimit limit = taker.lacks;
        if (limit != PlaceLimit::none && (limit != PlaceLimit::worker || taker.worker() == worker_)) {
            claims_.push_back(&taker);
        }
    });
}

void Places::refresh() {
    changes_seen_ = changes_;
    counts_.clear();
    read_claims();
    for (Taker *taker : takers_) {
        taker->is_refused = false;
    }
}

void Places::tick(int64_t now_ms) {
    std::erase_if(takers_, [&](Taker *taker) {
        const TakerShm &own = *taker->shared;
        if (own.has_reservation(now_ms)) {
            return false;
        }
        const bool has_ended =
            now_ms - own.renewed_ms >= kClaimLastsMs || (own.waiting_since_ms == 0 && own.taken == 0);
        if (own.lacks != PlaceLimit::none && has_ended) {
            withdraw(*taker, now_ms);
        }
        if (own.taken == 0 && own.lacks == PlaceLimit::none) {
            unused_.push_back(std::exchange(taker->shared, nullptr));
        }
        return taker->shared == nullptr;
    });
}

} // namespace pgbalancer
