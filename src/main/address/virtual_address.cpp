#include "main/address/virtual_address.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/rights.h"
#include "main/address/address_announcement.h"
#include "main/address/interface_addresses.h"
#include "main/address/leader_commands.h"

#include <algorithm>
#include <cstring>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::microseconds kLook = 50ms;
constexpr std::chrono::microseconds kFarewell = 5s;
constexpr std::chrono::microseconds kCommandsRetry = 1s;
// After the address commands have failed, this machine counts as unfit to lead for this long.
constexpr std::chrono::microseconds kUnfit = 60s;

} // namespace

VirtualAddress::VirtualAddress(Parts parts)
    : parts_(parts), watchdog_(parts.shared.watchdog()), address_(virtual_address_in(parts.config)),
      trusted_(parts.title, parts.watch, watchdog_), commands_(parts.title, parts.watch) {}

void VirtualAddress::begin() {
    if (!parts_.config.use_watchdog) {
        return;
    }
    if (address_) {
        held_.emplace(*address_, parts_.config, watchdog_);
    }
    left_ = LeaderCommands::from(parts_.config).left_something();
    watchdog_.address_here.store(left_, std::memory_order_release);
    timer_.arm<&VirtualAddress::look>(parts_.loop, kLook, this, true);
    look();
}

void VirtualAddress::stop() { ends_us_ = std::min(ends_us_, monotonic_now_us() + kFarewell.count()); }

void VirtualAddress::give_up() {
    if (timer_.pending() && ends_us_ != 0) {
        ends_us_ = 0;
        look();
    }
}

void VirtualAddress::look() {
    const int64_t now_us = monotonic_now_us();
    watchdog_.supervisor_seen_us.store(now_us, std::memory_order_relaxed);
    // Set address_possible first; the lease is read again afterwards. So the watchdog never reports "no address here"
    // to its peers while the address is being set.
    const bool may_take = address_ && now_us < watchdog_.leads_until_us && now_us >= watchdog_.address_free_us;
    if (may_take) {
        watchdog_.address_possible = true;
    }
    if (held_ && (!by_command() || held_->is_here())) {
        held_->look(now_us < ends_us_ && !by_command() && (may_take || held_->is_here()));
    }
    run_commands(is_due(now_us) && (may_take || !address_ || commands_.running()), now_us);
    trusted_.ask(now_us < ends_us_ ? parts_.config.trusted_servers : std::vector<std::string>(), now_us);

    // With if_up_cmd, the helper process reports whether the address is present.
    const bool present = by_command() || left_ ? watchdog_.address_here.load(std::memory_order_acquire)
                                               : held_ && (held_->is_here() || held_->is_configured());
    watchdog_.address_here.store(present, std::memory_order_release);
    // if_up_cmd sets the address before it ends, and so before its process reports it.
    watchdog_.address_possible = address_ && (held_->may_linger(now_us) || (commands_.running() && commands_bring_));
    limit_life(now_us);
    tell_neighbours(present, now_us);
    look_for_rivals(now_us);

    const bool leaves = ends_us_ != kForEver && !present;
    const bool fails = (held_ && !by_command() && held_->is_out_of_reach(now_us)) || now_us < unfit_until_us_;
    watchdog_.unfit_to_lead.store(parts_.config.is_witness() || leaves || fails ||
                                      watchdog_.cut_off.load(std::memory_order_acquire),
                                  std::memory_order_release);
}

// ---- Commands ----

// Returns true if the leader's commands should be in effect: this instance leads, and has or may take the address.
bool VirtualAddress::is_due(int64_t now_us) const {
    const bool may_have =
        !address_ ||
        (by_command() ? now_us >= watchdog_.address_free_us.load(std::memory_order_acquire) : held_->is_here());
    const int64_t leads_until_us = watchdog_.leads_until_us.load(std::memory_order_acquire);
    const bool leads = commands_.running() ? !is_lead_over(now_us, leads_until_us) : now_us < leads_until_us;
    return may_have && leads && now_us < ends_us_;
}

bool VirtualAddress::has_address() const {
    const auto all = list_addresses();
    return all && find_address(*all, *address_) != nullptr;
}

void VirtualAddress::run_commands(bool wanted, int64_t now_us) {
    if (commands_.running()) {
        if (!wanted || commands_bring_ != by_command()) {
            commands_.dismiss();
        }
        return;
    }
    const LeaderCommands commands = wanted || left_ ? LeaderCommands::from(parts_.config) : LeaderCommands{};
    if ((!left_ && !commands.any()) || now_us < commands_from_us_) {
        return;
    }
    // Do not limit the lifetime of an address that existed before if_up_cmd ran.
    limits_ = by_command() && address_ && may_set_addresses() && (left_ || !has_address());
    const Status started = commands_.start("leader's commands",
                                           [&](int order) { return run_leader_commands(commands, watchdog_, order); });
    if (!started) {
        log_at(LogLevel::error, "could not start the process that runs the leader's commands: {}",
               started.error().message);
        commands_from_us_ = now_us + kCommandsRetry.count();
        return;
    }
    commands_bring_ = by_command();
    if (!wanted) {
        commands_.dismiss(); // the process then only removes the leftover address
    }
}

// Gives the address from if_up_cmd a short lifetime too, so that it expires if every process here is killed. If this
// account lacks the right to do that, the next start removes the address.
void VirtualAddress::limit_life(int64_t now_us) {
    const bool stays = commands_.running() && !commands_.dismissed() &&
                       watchdog_.address_here.load(std::memory_order_acquire) &&
                       now_us < watchdog_.leads_until_us.load(std::memory_order_acquire);
    if (!stays || !limits_) {
        brought_.reset();
        return;
    }
    if (now_us - limited_us_ < std::chrono::microseconds(kAddressRefresh).count()) {
        return;
    }
    limited_us_ = now_us;
    const auto all = list_addresses();
    if (const InterfaceAddress *own = all ? find_address(*all, *address_) : nullptr; own != nullptr) {
        brought_ = *own;
    }
    if (brought_) {
        (void)set_address(*brought_, kAddressLifetime); // on failure, the address keeps its previous lifetime
    }
}

bool VirtualAddress::reap(pid_t pid, int wait_status) {
    if (trusted_.reap(pid)) {
        return true;
    }
    if (!commands_.reap(pid)) {
        return false;
    }
    const int64_t now_us = monotonic_now_us();
    if (wait_status != 0) {
        commands_from_us_ = now_us + kCommandsRetry.count();
    }
    if (WIFEXITED(wait_status) && WEXITSTATUS(wait_status) != 0) {
        unfit_until_us_ = now_us + kUnfit.count();
    } else if (WIFSIGNALED(wait_status)) {
        log_at(LogLevel::error, "the process that runs the leader's commands was killed by signal {} ({})",
               WTERMSIG(wait_status), strsignal(WTERMSIG(wait_status)));
    }
    left_ = LeaderCommands::from(parts_.config).left_something();
    return true;
}

// ---- Announcements ----

void VirtualAddress::tell_neighbours(bool present, int64_t now_us) {
    if (present != (appeared_us_ != 0)) {
        appeared_us_ = present ? now_us : 0;
        told_ = 0;
    }
    if (!present) {
        rivals_.forget();
    }
    if (!present || !is_announcement_due(now_us - appeared_us_, told_)) {
        return;
    }
    const auto all = list_addresses();
    const InterfaceAddress *own = all && address_ ? find_address(*all, *address_) : nullptr;
    if (own != nullptr && told_ == 0) {
        rivals_.ask(*address_, own->device, now_us);
    }
    told_++;
    const bool by_itself = own != nullptr && parts_.config.arping_cmd.empty();
    const Status done = by_itself ? announce_address(*address_, own->device) : Status(Ok{});
    if (!done && !unheard_) {
        log_at(LogLevel::warning,
               "could not announce virtual address {}, so clients may still go to the previous machine: {}; give "
               "pgbalancer CAP_NET_RAW, or set arping_cmd",
               parts_.config.delegate_ip, done.error().message);
    }
    unheard_ = !done;
}

void VirtualAddress::look_for_rivals(int64_t now_us) {
    if (const std::string rival = rivals_.find(now_us); !rival.empty()) {
        log_at(LogLevel::error,
               "another machine ({}) also claims the virtual address {} and receives some clients; remove the address "
               "from that machine",
               rival, parts_.config.delegate_ip);
    }
}

} // namespace pgbalancer
