// door.h: counts the clients that are logging in ("at the door"), and delays the error after repeated wrong passwords.
//
// The more often an address fails, the later its clients get the error. A client keeps its login slot during the delay,
// even if it disconnects. So the limits on these slots (session/admission.cpp) bound the rate of guesses. A correct
// password is never delayed. The counts are per address and cover all workers (shm/door_layout.h). No I/O.
#pragma once

#include "common/auth_address.h"
#include "shm/shared_state.h"

#include <cstdint>

namespace pgbalancer {

// The login slot of one client. The client counts as logging in for as long as this object lives.
class DoorPlace {
  public:
    DoorPlace(SharedState &shared, int worker, const PeerAddress &address, int64_t now_ms);
    ~DoorPlace();
    DoorPlace(const DoorPlace &) = delete;
    DoorPlace &operator=(const DoorPlace &) = delete;

    int64_t since_ms() const { return since_ms_; }

  private:
    SharedState &shared_;
    int64_t since_ms_;
    AddressCells cells_;
    int worker_;
};

// Returns the number of clients from this address that are logging in. The result may be too high, but never too low.
uint64_t clients_at_door(const SharedState &shared, const PeerAddress &address);

// Records a wrong password from this address. Returns the delay for the error in milliseconds, at most `most_ms`.
int64_t note_failed_login(const SharedState &shared, const PeerAddress &address, int64_t now_ms, int64_t most_ms);

} // namespace pgbalancer
