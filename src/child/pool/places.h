// places.h: the one mechanism that limits server connections, over all workers.
//
// A *place* is the right to have one server connection, under all limits at once (PlaceLimit). take() says whether a
// connection may be opened. If a limit is reached, the caller publishes a *claim* under that limit. find_claimant()
// says whether a free connection should be closed for a claim. Its place is then *reserved* for the claimant.
//
// A claimant that meets a second limit keeps its reservation for a while, and claims under that limit. Claims and
// reservations lapse by time, so a dead or hanging worker blocks no other. The limits never depend on them.
//
// One object per worker. It knows only shared memory: no socket, no session and no clock.
#pragma once

#include "child/pool/place_policy.h"
#include "shm/shared_state.h"

#include <functional>
#include <map>
#include <vector>

namespace pgbalancer {

struct Subpool;

// What takes places: the queue of a subpool, its replication clients, or its login check. The object must stay where
// it is while `shared` is set. Only Places writes to it.
struct Taker {
    Subpool *subpool = nullptr;
    TakerShm *shared = nullptr; // null without a place, a claim or a reservation
    bool is_refused = false;    // take() would fail again; refresh() clears this
    int64_t lacks_since_ms = 0; // since when the claim is under the same limit

    PlaceLimit lacks() const {
        return shared != nullptr ? shared->lacks.load(std::memory_order_relaxed) : PlaceLimit::none;
    }
};

struct Place {
    Taker *taker = nullptr;
    TakerShm *claimant = nullptr; // the connection is being closed for this claim
    uint64_t pinned_lease = 0;    // see note_pin()
    bool is_pinned = false;
};

class Places {
  public:
    // `wake` makes another worker run a turn.
    Places(SharedState &shared, int worker, std::function<void(int)> wake)
        : shared_(shared), worker_(worker), wake_(std::move(wake)), changes_(shared.pools().claim_changes) {}

    // Returns PlaceLimit::none if the taker has got a place, or else the limit to claim under.
    [[nodiscard]] PlaceLimit take(Taker &taker, const PlaceKeys &keys, const PlaceLimits &limits, int64_t now_ms);
    // Returns a place, and reserves it for the first claimant.
    void release(Place place, int64_t now_ms);
    // Takes the number of the connection's lease if its session is pinned, or else 0. A pin that lasts from one tick to
    // the next takes the place out of its pool's share.
    void note_pin(Place &place, uint64_t lease);

    // Publishes or renews a claim, after take() or the server has refused. A claim must be renewed at every tick.
    void claim(Taker &taker, PlaceLimit limit, int64_t waiting_since_ms, int64_t now_ms, bool is_optional = false);
    // Updates a claim's first waiter. With 0 the claim rests, which is cheaper than to withdraw and publish it again.
    static void note_waiter(const Taker &taker, int64_t waiting_since_ms) {
        taker.shared->waiting_since_ms.store(waiting_since_ms, std::memory_order_relaxed);
    }
    // Ends the claim, and passes its reservation on.
    void withdraw(Taker &taker, int64_t now_ms);

    // Whether any other taker may have a claim. This is all that a transaction costs without one.
    bool has_rivals(const Taker &owner) const {
        return !claims_.empty() && (claims_.size() > 1 || claims_[0] != owner.shared);
    }
    // Whether another taker waits under one of this taker's limits.
    bool is_contested(const Taker &taker, int64_t now_ms) const;
    struct FreeConnection {
        int64_t connections; // of its subpool
        int64_t waited_ms;   // see PlaceDemand
        int64_t idle_ms;
        int64_t long_transactions = 0; // see Subpool
        bool is_new = false;           // see PlaceContest
    };
    // Whether the owner's connection should be closed for the claim; and the first such claim, or null.
    bool yields_to(const TakerShm &claim, const Taker &owner, const FreeConnection &connection, int64_t now_ms) const;
    TakerShm *find_claimant(const Taker &owner, const FreeConnection &connection, int64_t now_ms) const;
    // Call before the connection is closed. Returns false if another worker has been quicker.
    [[nodiscard]] static bool reserve(Place &place, TakerShm &claimant, int64_t now_ms);
    // Whether a session waits, and no connection is being closed for it yet.
    static bool is_unanswered(const TakerShm &claim, int64_t now_ms);

    // After news, call refresh(). Then offer the idle connections to the claims, and let own claimants try again.
    bool has_news() const { return changes_seen_ != changes_.load(); }
    void note_news() { changes_seen_ = UINT64_MAX; }
    void refresh();
    void tick(int64_t now_ms);
    const std::vector<Taker *> &takers() const { return takers_; }    // of this worker
    const std::vector<TakerShm *> &claims() const { return claims_; } // of all workers
    // The places of a database or a user, as of some time since refresh().
    uint32_t recent_count(PlaceLimit limit, uint64_t key);

  private:
    bool publish(Taker &taker, const PlaceKeys &keys);
    bool is_still_reached(const TakerShm &own, const PlaceLimits &limits);
    PlaceLimit reserved_at_server(const TakerShm &own, int64_t now_ms) const;
    PlaceDemand demand_of(const TakerShm &taker, int64_t connections, int64_t waited_ms, bool counts_all_workers) const;
    void count_moving_places(PlaceContest &contest, const TakerShm &claim, int64_t now_ms) const;
    void pass_on(const TakerShm &from, int64_t now_ms);
    void read_claims();
    void announce(const TakerShm &claim);
    void note_change(const TakerShm &claim);
    void wake(const TakerShm &taker) const;

    SharedState &shared_;
    const int worker_;
    const std::function<void(int)> wake_;
    std::atomic<uint64_t> &changes_;
    uint64_t changes_seen_ = 0;
    std::vector<Taker *> takers_;
    std::vector<TakerShm *> unused_;
    std::vector<TakerShm *> claims_;
    std::map<std::pair<PlaceLimit, uint64_t>, uint32_t> counts_; // for recent_count()
};

} // namespace pgbalancer
