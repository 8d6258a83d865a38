// registration.h: what other workers know of one client: that it is here, by which key it can be cancelled, and what it
// takes up of max_client_conn and of the limits per user and database.
//
// Belongs to its session, and is told what becomes of it: nothing here happens by itself. On the way to another worker
// the client keeps its places in the one it comes from, until the other has moved them: nobody else can have them in
// between.
#pragma once

#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <string_view>

namespace pgbalancer {

class Registration {
  public:
    // A client on its way: plain data, to be sent along.
    struct Luggage {
        uint64_t cancel_key;
        std::array<int16_t, 3> slots;
        int16_t worker; // that it comes from, at the time when it was there
        uint32_t generation;
    };

    Registration(SharedState &shared, int worker, uint32_t session)
        : shared_(shared), session_(session), worker_(static_cast<int16_t>(worker)) {}
    Registration(const Registration &) = delete;
    Registration &operator=(const Registration &) = delete;

    bool shown() const { return shown_; }
    // 0: it has none yet.
    uint64_t cancel_key() const { return cancel_key_; }

    // From now on it counts as a client of this worker's, and is found by its key.
    void show();
    // Not any more, but it keeps its places.
    void hide();
    void set_cancel_key(uint64_t key);

    // `slot`: kAllClients. False: `limit` clients have theirs already.
    [[nodiscard]] bool take_place(int slot, uint32_t limit);
    // Among the clients of a user or a database. Returns what SharedState::take_named_place() returns.
    [[nodiscard]] int take_named_place(LimitKind kind, std::string_view name, uint32_t limit);
    void give_places_back();

    Luggage luggage() const;
    // In the worker that it has come to; not shown yet.
    void arrive(const Luggage &luggage);

  private:
    static constexpr int16_t kNone = -1;
    static_assert(kMostLimitedNames <= INT16_MAX);

    SharedState &shared_;
    uint64_t cancel_key_ = 0;
    uint32_t session_;
    std::array<int16_t, 3> slots_{kNone, kNone, kNone};
    int16_t worker_;
    bool shown_ = false;
};

} // namespace pgbalancer
