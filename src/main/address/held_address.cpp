#include "main/address/held_address.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/rights.h"
#include "main/address/address_connections.h"
#include "main/address/interface_addresses.h"

#include <algorithm>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::microseconds kLookAgain = 5s;
// After failing to take the address, this machine counts as unfit to lead for this long.
constexpr std::chrono::microseconds kOutOfReach = 60s;

int64_t latest_expiry_us() { return monotonic_now_us() + std::chrono::microseconds(kAddressLongestLife).count(); }

constexpr const char *kRightsHint =
    "pgbalancer needs CAP_NET_ADMIN and CAP_NET_RAW. Start it with its systemd unit, its init script, or setpriv "
    "--inh-caps +net_admin,+net_raw --ambient-caps +net_admin,+net_raw. Or set if_up_cmd and if_down_cmd";

// Returns the index of the device that should have the address, or 0 if there is none.
int choose_device(const Config &config, const std::vector<InterfaceAddress> &all, const PeerAddress &address) {
    return config.delegate_device.empty() ? device_for(all, address) : device_index(config.delegate_device);
}

std::string no_device(const Config &config) {
    return config.delegate_device.empty()
               ? "delegate_ip: " + config.delegate_ip + " belongs to no network of this machine: set delegate_device"
               : "delegate_device: this machine has no network device \"" + config.delegate_device + "\"";
}

} // namespace

std::optional<PeerAddress> virtual_address_in(const Config &config) {
    const bool witness = std::ranges::any_of(
        config.peers, [&](const PeerConfig &peer) { return peer.id == config.pgbalancer_node_id && peer.witness; });
    return config.use_watchdog && !witness ? PeerAddress::from_text(config.delegate_ip) : std::nullopt;
}

Status check_virtual_address(const Config &config) {
    const auto address = virtual_address_in(config);
    if (!address || !config.if_up_cmd.empty()) {
        return Ok{};
    }
    const auto all = list_addresses();
    if (!all) {
        return all.error();
    }
    if (choose_device(config, *all, *address) == 0 &&
        (has_network(*all, address->family) || !config.delegate_device.empty())) {
        return Error{no_device(config)};
    }
    return Ok{};
}

HeldAddress::HeldAddress(const PeerAddress &address, const Config &config, const WatchdogShm &watchdog)
    : address_(address), config_(config), watchdog_(watchdog), may_set_(may_set_addresses()) {
    if (!may_set_ && config_.if_up_cmd.empty()) {
        fail(kRightsHint);
    }
    // Adopt a short-lived address left by an earlier supervisor, so that the first look() drops it before the peers
    // learn that this machine has no address. An address from if_up_cmd is removed by if_down_cmd instead.
    if (const auto all = list_addresses(); all && config_.if_up_cmd.empty()) {
        if (const InterfaceAddress *own = find_address(*all, address_); own != nullptr && !own->is_lasting()) {
            here_ = true;
            device_ = own->device;
            expires_us_ = latest_expiry_us();
        }
    }
}

bool HeldAddress::is_out_of_reach(int64_t now_us) const {
    return !may_set_ || (failed_ && now_us - tried_us_ < kOutOfReach.count());
}

void HeldAddress::look(bool wanted) {
    const int64_t now_us = monotonic_now_us();
    switch (decide_address({.now_us = now_us,
                            .serving = wanted,
                            .leads_until_us = watchdog_.leads_until_us.load(std::memory_order_acquire),
                            .free_from_us = watchdog_.address_free_us.load(std::memory_order_acquire),
                            .here = here_,
                            .tried_us = tried_us_,
                            .failed = failed_})) {
    case AddressStep::none:
        if (!here_ && now_us - looked_us_ >= kLookAgain.count()) {
            (void)look_at_devices();
        }
        return;
    case AddressStep::take: take(); break;
    case AddressStep::refresh: here_ = set(); break;
    case AddressStep::drop:
        drop(wanted ? "this pgbalancer is no longer the leader" : "the address is no longer needed on this machine");
        break;
    }
    // Check the lease again: this process may have been paused, and then set the address after the lease ended.
    if (here_ && monotonic_now_us() >= watchdog_.leads_until_us.load(std::memory_order_acquire)) {
        drop("this pgbalancer is no longer the leader");
    }
}

void HeldAddress::take() {
    tried_us_ = monotonic_now_us();
    const auto all = look_at_devices();
    if (configured_) {
        return;
    }
    device_ = choose_device(config_, all, address_);
    if (device_ == 0) {
        fail(no_device(config_));
        return;
    }
    here_ = set();
    if (here_) {
        log_at(LogLevel::notice, "virtual address {} is now on this machine ({})", config_.delegate_ip,
               device_name(device_));
    }
}

// Adds the address or renews its lifetime. An address that has expired or was removed is added again.
bool HeldAddress::set() {
    tried_us_ = monotonic_now_us();
    if (const auto done = set_address(address_, device_, kAddressLifetime); !done) {
        fail(may_set_ ? done.error().message : kRightsHint);
        return false;
    }
    expires_us_ = latest_expiry_us();
    if (const auto all = list_addresses(); all && find_address(*all, address_) == nullptr) {
        fail("the kernel accepted the address, but no device has it");
        return false;
    }
    failed_ = false;
    complaint_.clear();
    return true;
}

void HeldAddress::drop(const char *why) {
    here_ = false;
    end_connections(address_);
    if (const auto done = remove_address(address_, device_); !done) {
        log_at(LogLevel::error, "could not remove virtual address {} from {} (the address expires within {} s): {}",
               config_.delegate_ip, device_name(device_), kAddressLifetime.count(), done.error().message);
        return;
    }
    expires_us_ = 0;
    log_at(LogLevel::notice, "virtual address {} was removed: {}", config_.delegate_ip, why);
}

// Returns this machine's addresses, and notes whether the virtual address is configured permanently.
std::vector<InterfaceAddress> HeldAddress::look_at_devices() {
    looked_us_ = monotonic_now_us();
    auto all = list_addresses();
    if (!all) {
        fail(all.error().message);
        return {};
    }
    const InterfaceAddress *own = find_address(*all, address_);
    const bool configured = own != nullptr && own->is_lasting();
    if (configured && !configured_) {
        const std::string device = device_name(own->device);
        log_at(LogLevel::error,
               "virtual address {} is permanently configured on {}, and will conflict when another machine becomes the "
               "leader; remove it with: ip address delete {}/{} dev {}",
               config_.delegate_ip, device, config_.delegate_ip, own->prefix, device);
    } else if (configured_ && !configured) {
        log_at(LogLevel::notice, "virtual address {} is no longer permanently configured on this machine",
               config_.delegate_ip);
    }
    configured_ = configured;
    return std::move(*all);
}

void HeldAddress::fail(const std::string &why) {
    failed_ = true;
    if (complaint_ != why) {
        complaint_ = why;
        log_at(LogLevel::error, "could not add virtual address {}: {}", config_.delegate_ip, why);
    }
}

} // namespace pgbalancer
