// held_address.h: keeps the virtual address on this machine by renewing it regularly. Supervisor only.
//
// The address gets a kernel lifetime of two seconds. So even if every process here is stopped, the address is gone
// before another machine takes it. address_policy decides when to take and drop it.
#pragma once

#include "config/config.h"
#include "main/address/address_policy.h"
#include "shm/watchdog_layout.h"

#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

class HeldAddress {
  public:
    // `address` is the parsed config.delegate_ip. `config` and `watchdog` must outlive this object.
    HeldAddress(const PeerAddress &address, const Config &config, const WatchdogShm &watchdog);

    // Takes, renews or drops the address as needed. If `wanted` is false, even the leader drops the address.
    void look(bool wanted);

    bool is_here() const { return here_; }
    // Returns true if the kernel may still have the address, also after a failed renewal or removal.
    bool may_linger(int64_t now_us) const { return now_us < expires_us_; }
    // Returns true if an administrator has configured the address permanently on this machine. It is then left alone.
    bool is_configured() const { return configured_; }
    // Returns true if this process lacks the right to set addresses, or recently failed to set this one.
    bool is_out_of_reach(int64_t now_us) const;

  private:
    void take();
    bool set();
    void drop(const char *why);
    std::vector<InterfaceAddress> look_at_devices();
    void fail(const std::string &why);

    const PeerAddress address_;
    const Config &config_;
    const WatchdogShm &watchdog_;
    const bool may_set_;
    int device_ = 0; // the device that has the address, or had it last
    bool here_ = false;
    bool configured_ = false;
    int64_t expires_us_ = 0; // when the kernel drops the address at the latest; 0 = it was removed
    int64_t looked_us_ = 0;  // when the devices' addresses were last listed
    int64_t tried_us_ = 0;   // time of the last attempt to set the address
    bool failed_ = false;    // the last attempt failed
    std::string complaint_;  // the failure that was last logged
};

// Returns an error for the operator if no device of this machine can take delegate_ip.
Status check_virtual_address(const Config &config);
// Returns the address that this instance takes as the leader; nullopt if none is configured or this is a witness.
std::optional<PeerAddress> virtual_address_in(const Config &config);

} // namespace pgbalancer
