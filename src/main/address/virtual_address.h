// virtual_address.h: what the supervisor does when this pgbalancer gains or loses leadership: it manages the virtual
// address (delegate_ip), announces it to the network, and runs the operator's commands. Supervisor only.
//
// Every 50 ms it reads the watchdog's state in shared memory, and publishes the state of the address there. Either the
// supervisor sets the address itself (held_address.h), or a helper process runs if_up_cmd and if_down_cmd
// (leader_commands.h).
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "main/address/address_rivals.h"
#include "main/address/held_address.h"
#include "main/address/trusted_servers.h"
#include "main/process/attendant.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <optional>

namespace pgbalancer {

class VirtualAddress {
  public:
    // All parts must outlive the VirtualAddress. `config` is the current configuration, also after a reload.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        ProcessTitle &title;
        const Config &config;
        ChildWatch *watch = nullptr; // see ChildSpec
    };
    explicit VirtualAddress(Parts parts);

    // Starts managing the address. Called when the service starts.
    void begin();
    // Called when a shutdown begins. The address stays for five seconds at most, so that clients still get the shutdown
    // error.
    void stop();
    // Drops the address now, because no client needs it any more.
    void give_up();
    // Returns true if `pid` was one of this object's helper processes.
    bool reap(pid_t pid, int wait_status);
    // Returns true while the leader's commands are running, or their effect may still have to be undone.
    bool busy() const { return commands_.running(); }

  private:
    void look();
    bool is_due(int64_t now_us) const;
    bool has_address() const;
    void run_commands(bool wanted, int64_t now_us);
    void limit_life(int64_t now_us);
    void tell_neighbours(bool present, int64_t now_us);
    void look_for_rivals(int64_t now_us);
    bool by_command() const { return !parts_.config.if_up_cmd.empty(); }

    Parts parts_;
    WatchdogShm &watchdog_;
    const std::optional<PeerAddress> address_;
    std::optional<HeldAddress> held_; // empty if this instance has no virtual address
    TimerEvent timer_;
    int64_t ends_us_ = kForEver; // from this time on, the address is dropped even by the leader

    TrustedServers trusted_;

    Attendant commands_;
    bool commands_bring_ = false;             // the running helper process manages the address (if_up_cmd)
    bool left_ = false;                       // if_up_cmd has added an address that was not removed
    bool limits_ = false;                     // the supervisor limits the lifetime of the address that if_up_cmd adds
    std::optional<InterfaceAddress> brought_; // that address, with its device and prefix
    int64_t limited_us_ = 0;                  // when its lifetime was last renewed
    int64_t commands_from_us_ = 0;            // after a failure, the commands do not run again before this time
    int64_t unfit_until_us_ = 0;              // after a failed command, this instance is unfit to lead until this time

    int64_t appeared_us_ = 0; // when the address appeared on this machine; 0 = it is not here
    int told_ = 0;
    AddressRivals rivals_;
    bool unheard_ = false; // the last announcement failed, and that has been logged
};

} // namespace pgbalancer
