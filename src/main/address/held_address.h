// held_address.h: an address that this machine has for as long as somebody goes on asking for it. Supervisor only.
//
// The kernel is asked for two seconds at a time: if every process here is stopped, the address is gone before another
// machine takes it. When to take it and to give it up is decided by address_policy.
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
    // `address` is that of config.delegate_ip. All must outlive this.
    HeldAddress(const PeerAddress &address, const Config &config, const WatchdogShm &watchdog);

    // Does what is due. `wanted`: to be had if this instance leads.
    void look(bool wanted);

    bool is_here() const { return here_; }
    // The kernel may still have it, also after a renewal or a removal that has failed.
    bool may_linger(int64_t now_us) const { return now_us < expires_us_; }
    // By somebody else, for good, on this machine. It is left alone.
    bool is_configured() const { return configured_; }
    // It could not be taken lately, or could not now.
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
    int device_ = 0; // that has it, or had it last
    bool here_ = false;
    bool configured_ = false;
    int64_t expires_us_ = 0; // when the kernel drops it at the latest; 0 = it was removed
    int64_t looked_us_ = 0;  // at the devices
    int64_t tried_us_ = 0;   // to set it
    bool failed_ = false;    // the last time
    std::string complaint_;  // why, as it was logged
};

// What stands in the way of delegate_ip on this machine, for a person.
Status check_virtual_address(const Config &config);
// The address that this instance is to have when it leads. Nothing: none is configured, or it serves no clients.
std::optional<PeerAddress> virtual_address_in(const Config &config);

} // namespace pgbalancer
