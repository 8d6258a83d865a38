// client_login.h: a client's entries in shared memory: its share of the worker's client count, its cancel key, and its
// places in max_client_conn and in the limits per user and database.
//
// The session owns the Registration and must report every change to it; nothing is released automatically. A client
// that moves to another worker keeps its places in the old worker until the new worker has moved them. So no other
// client can take the places in between.
#pragma once

#include "common/event_loop.h"
#include "shm/shared_state.h"

#include <array>
#include <cstdint>
#include <deque>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Registration {
  public:
    // The registration of a client that moves to another worker. Plain data, which is sent with the client.
    struct Luggage {
        uint64_t cancel_key;
        std::array<int16_t, 3> slots;
        int16_t worker; // the worker that the client comes from; `generation` is that worker's generation at the time
        uint32_t generation;
    };

    Registration(SharedState &shared, int worker, uint32_t session)
        : shared_(shared), session_(session), worker_(static_cast<int16_t>(worker)) {}
    Registration(const Registration &) = delete;
    Registration &operator=(const Registration &) = delete;

    bool shown() const { return shown_; }
    // Returns 0 if the client has no cancel key yet.
    uint64_t cancel_key() const { return cancel_key_; }
    uint32_t pid() const { return static_cast<uint32_t>(cancel_key_ >> 32); } // as sent in BackendKeyData

    // Counts the client as one of this worker's, and publishes its cancel key.
    void show();
    // Undoes show(). The client keeps its places in the limits.
    void hide();
    void set_cancel_key(uint64_t key);

    // Takes a place in the counter `slot` (kAllClients). Returns false if `limit` clients already have one.
    [[nodiscard]] bool take_place(int slot, uint32_t limit);
    // Takes a place in the limit of a user or a database. Returns the result of SharedState::take_named_place().
    [[nodiscard]] int take_named_place(LimitKind kind, std::string_view name, uint32_t limit);
    void give_places_back();

    Luggage luggage() const;
    // Takes over the key and places of a client that comes from another worker. Does not call show().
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

// PART
// a queue for TLS work that runs outside of socket events.
//
// - Handshake steps. One step can take as long as a hundred queries, and many clients may need one at once. So only one
//   step runs per turn of the event loop, and all other sockets are served in between.
// - Reading data that OpenSSL has already taken from the socket.
// Each worker has one TlsTurns. A session may close while it is queued.

class ServingWorker;
class Session;

class TlsTurns {
  public:
    explicit TlsTurns(ServingWorker &worker) : worker_(worker) {}

    void queue_handshake(const Session &session);
    void queue_reading(const Session &session);

  private:
    struct Place {
        uint32_t index;
        uint64_t identity;
    };
    Session *find(const Place &place);
    void wake();
    void on_turn();

    ServingWorker &worker_;
    std::deque<Place> handshakes_;
    std::vector<Place> readers_;
    TimerEvent turn_; // a zero timeout, so it fires after the next poll of the sockets
};

} // namespace pgbalancer
