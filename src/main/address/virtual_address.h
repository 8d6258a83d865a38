// virtual_address.h: what the supervisor does when this pgbalancer gains or loses leadership: it manages the virtual
// address (delegate_ip), announces it to the network, and runs the operator's commands. Supervisor only.
//
// Every 50 ms VirtualAddress reads the watchdog's state in shared memory, and publishes the state of the address there.
// Either the supervisor sets the address itself (HeldAddress), or a helper process runs if_up_cmd and if_down_cmd
// (LeaderCommands).
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "main/address/address_policy.h"
#include "main/address/network_device.h"
#include "main/address/trusted_servers.h"
#include "main/process/child_process.h"
#include "main/process/inheritance.h"
#include "shm/shared_state.h"
#include "shm/watchdog_layout.h"

#include <cstdint>
#include <optional>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

// Keeps the virtual address on this machine by renewing it regularly. Supervisor only.
//
// The address gets a kernel lifetime of two seconds. So even if every process here is stopped, the address is gone
// before another machine takes it. decide_address() decides when to take and drop it.
class HeldAddress {
  public:
    // `address` is the parsed config.delegate_ip. `config` and `watchdog` must outlive this object.
    HeldAddress(const PeerAddress &address, const Config &config, const WatchdogShm &watchdog);

    // Takes, renews or drops the address as needed. If `wanted` is false, even the leader drops the address.
    void update(bool wanted);

    // After an upgrade: the former program's clients may be connected to the address, which may have expired.
    void inherit_clients();
    void forget_if_expired();
    // Returns how many clients were reset since the last call.
    uint32_t take_disconnected() { return std::exchange(disconnected_, 0); }

    bool is_here() const { return here_; }
    // Returns true if the kernel may still have the address, also after a failed renewal or removal.
    bool may_linger(int64_t now_us) const { return now_us < expires_us_; }
    // Returns true if an administrator has configured the address permanently on this machine. It is then left alone.
    bool is_configured() const { return configured_; }
    // Returns true if this process lacks the right to set addresses, or recently failed to set this one.
    bool is_unavailable(int64_t now_us) const;

  private:
    void take();
    bool set();
    void drop(const char *why);
    std::vector<InterfaceAddress> read_addresses();
    void fail(const std::string &why);

    const PeerAddress address_;
    const Config &config_;
    const WatchdogShm &watchdog_;
    const bool may_set_;
    int device_ = 0; // the device that has the address, or had it last
    bool here_ = false;
    bool has_clients_ = false; // see AddressView
    uint32_t disconnected_ = 0;
    bool configured_ = false;
    int64_t expires_us_ = 0;     // when the kernel drops the address at the latest; 0 = it was removed
    int64_t listed_us_ = 0;      // when the devices' addresses were last listed
    int64_t tried_us_ = 0;       // time of the last attempt to set the address
    bool failed_ = false;        // the last attempt failed
    std::string logged_failure_; // the failure that was last logged
};

// Returns an error for the operator if no device of this machine can take delegate_ip.
Status check_virtual_address(const Config &config);
// Returns the address that this instance takes as the leader; nullopt if none is configured or this is a witness.
std::optional<PeerAddress> configured_virtual_address(const Config &config);

// ---- The leader's commands ----
// The operator's commands for a change of leadership: if_up_cmd, arping_cmd and wd_escalation_command when this
// pgbalancer gains it; if_down_cmd and wd_de_escalation_command when it loses it.
//
// A helper process (HelperProcess) runs the commands in turn, and lives as long as this instance is the leader. It
// undoes their effect when it is dismissed, when the mandate ends, or when the supervisor dies. If the helper itself is
// killed, a marker file shows the next helper that the address must still be removed.

struct LeaderCommands {
    std::string add_address; // each command is for /bin/sh; $_IP_$ is the address; empty = no command
    std::string remove_address;
    std::string announce_address;
    std::string gained;
    std::string lost;
    std::string address;     // delegate_ip; empty = no virtual address
    std::string marker_file; // exists from before add_address runs until the address is removed

    static LeaderCommands from(const Config &config);
    // Returns true if the marker file exists: add_address may have added an address that was not removed yet.
    bool has_marker() const { return access(marker_file.c_str(), F_OK) == 0; }
    bool any() const { return !(add_address + announce_address + gained + lost).empty(); }
};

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
    void begin(const Inheritance &inheritance);
    // After an upgrade of the leader, the address and its clients are left alone until it is known which pgbalancer
    // leads next. Returns true once the address is kept, or its clients are reset. `gives_up` ends the wait.
    bool settle(bool gives_up);
    // Returns how many clients were reset since the last call, because the address left this machine.
    uint32_t take_disconnected() { return held_ ? held_->take_disconnected() : 0; }
    // Called when a shutdown begins. The address stays for five seconds at most, so that clients still get the shutdown
    // error.
    void stop();
    // Drops the address now, because no client needs it any more.
    void drop_now();
    // Returns true if `pid` was one of this object's helper processes.
    bool reap(pid_t pid, int wait_status);
    // Returns true while the leader's commands are running, or their effect may still have to be undone.
    bool busy() const { return commands_.running(); }

  private:
    void update();
    bool awaits_next_leader(bool may_take, int64_t now_us);
    bool is_due(int64_t now_us) const;
    void run_commands(bool wanted, int64_t now_us);
    void limit_lifetime(int64_t now_us);
    void announce(bool present, int64_t now_us);
    void check_conflict(int64_t now_us);
    bool by_command() const { return !parts_.config.if_up_cmd.empty(); }

    Parts parts_;
    WatchdogShm &watchdog_;
    const std::optional<PeerAddress> address_;
    std::optional<HeldAddress> held_; // empty if this instance has no virtual address
    TimerEvent timer_;
    bool is_inherited_ = false;  // see settle()
    int64_t ends_us_ = kForEver; // from this time on, the address is dropped even by the leader

    TrustedServers trusted_;

    HelperProcess commands_;
    bool commands_add_address_ = false; // the running helper process manages the address (if_up_cmd)
    bool leftover_ = false;             // if_up_cmd has added an address that was not removed
    bool limits_ = false;               // the supervisor limits the lifetime of the address that if_up_cmd adds
    std::optional<InterfaceAddress> command_address_; // that address, with its device and prefix
    int64_t limited_us_ = 0;                          // when its lifetime was last renewed
    int64_t commands_from_us_ = 0;                    // after a failure, the commands do not run again before this time
    int64_t unfit_until_us_ = 0; // after a failed command, this instance is unfit to lead until this time

    int64_t appeared_us_ = 0; // when the address appeared on this machine; 0 = it is not here
    int announcements_ = 0;
    ConflictProbe conflict_probe_;
    bool announce_failed_ = false; // the last announcement failed, and that has been logged
};

} // namespace pgbalancer
