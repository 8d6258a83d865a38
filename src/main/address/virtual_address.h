// virtual_address.h: what the supervisor does because this pgbalancer leads the others, or does no longer: the virtual
// address (delegate_ip), the news of it for the network, and the operator's commands. Supervisor only.
//
// Looks every 50 ms at what the watchdog process says in shared memory, and says there what has become of it. The
// address is the supervisor's own doing (held_address.h), or that of if_up_cmd and if_down_cmd, which a process of its
// own runs (leader_commands.h).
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
    // All must outlive this. `config` is the one in force, also after a reload.
    struct Parts {
        EventLoop &loop;
        SharedState &shared;
        ProcessTitle &title;
        const Config &config;
        ChildWatch *watch = nullptr; // see ChildSpec
    };
    explicit VirtualAddress(Parts parts);

    // The service runs.
    void begin();
    // The service is going down: clients are still to hear so over this address, but not for long.
    void stop();
    // Nobody needs it any more.
    void give_up();
    // True if that was a process of its own.
    bool reap(pid_t pid, int wait_status);
    // Commands run, or what they did may still have to be undone.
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
    std::optional<HeldAddress> held_; // none: there is no address
    TimerEvent timer_;
    int64_t ends_us_ = kForEver; // whoever leads

    TrustedServers trusted_;

    Attendant commands_;
    bool commands_bring_ = false;             // those that run bring the address
    bool left_ = false;                       // an address that they have brought, and not removed
    bool limits_ = false;                     // this process sees to it that what they bring does not outlive it
    std::optional<InterfaceAddress> brought_; // where it is
    int64_t limited_us_ = 0;                  // when it was last given a moment
    int64_t commands_from_us_ = 0;            // not before then, since they have failed
    int64_t unfit_until_us_ = 0;              // likewise

    int64_t appeared_us_ = 0; // since when the neighbours are to know; 0 = the address is not here
    int told_ = 0;
    AddressRivals rivals_;
    bool unheard_ = false; // they could not be told, which was logged
};

} // namespace pgbalancer
