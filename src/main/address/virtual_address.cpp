#include "main/address/virtual_address.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/privileges.h"
#include "common/shell_command.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstring>
#include <fcntl.h>
#include <sys/wait.h>
#include <unistd.h>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::microseconds kRereadPeriod = 5s;
// After failing to take the address, this machine counts as unfit to lead for this long.
constexpr std::chrono::microseconds kUnavailableTime = 60s;

int64_t latest_expiry_us() { return monotonic_now_us() + std::chrono::microseconds(kAddressMaxLifetime).count(); }

constexpr const char *kRightsHint =
    "pgbalancer needs CAP_NET_ADMIN and CAP_NET_RAW. Start it with its systemd unit, its init script, or setpriv "
    "--inh-caps +net_admin,+net_raw --ambient-caps +net_admin,+net_raw. Or set if_up_cmd and if_down_cmd";

// Returns the index of the device that should have the address, or 0 if there is none.
int choose_device(const Config &config, const std::vector<InterfaceAddress> &all, const PeerAddress &address) {
    return config.delegate_device.empty() ? device_for(all, address) : device_index(config.delegate_device);
}

std::string no_device(const Config &config) {
    return config.delegate_device.empty()
               ? fmt::format("delegate_ip: {} belongs to no network of this machine: set delegate_device",
                             config.delegate_ip)
               : fmt::format("delegate_device: this machine has no network device \"{}\"", config.delegate_device);
}

constexpr std::chrono::microseconds kUpdatePeriod = 50ms;
constexpr std::chrono::microseconds kShutdownGrace = 5s;
constexpr std::chrono::microseconds kCommandsRetry = 1s;
// After the address commands have failed, this machine counts as unfit to lead for this long.
constexpr std::chrono::microseconds kUnfit = 60s;

} // namespace

// ---- HeldAddress ----

std::optional<PeerAddress> configured_virtual_address(const Config &config) {
    const bool witness = std::ranges::any_of(
        config.peers, [&](const PeerConfig &peer) { return peer.id == config.pgbalancer_node_id && peer.witness; });
    return config.use_watchdog && !witness ? PeerAddress::from_text(config.delegate_ip) : std::nullopt;
}

Status check_virtual_address(const Config &config) {
    const auto address = configured_virtual_address(config);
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
    // Adopt a short-lived address left by an earlier supervisor, so that the first update() drops it before the peers
    // learn that this machine has no address. An address from if_up_cmd is removed by if_down_cmd instead.
    if (const auto own = find_own_address(address_); own && !own->is_permanent() && config_.if_up_cmd.empty()) {
        here_ = true;
        device_ = own->device;
        expires_us_ = latest_expiry_us();
    }
}

void HeldAddress::inherit_clients() {
    const auto own = find_own_address(address_);
    has_clients_ = config_.if_up_cmd.empty() && !(own && own->is_permanent());
}

void HeldAddress::forget_if_expired() { here_ = here_ && find_own_address(address_); }

bool HeldAddress::is_unavailable(int64_t now_us) const {
    return !may_set_ || (failed_ && now_us - tried_us_ < kUnavailableTime.count());
}

void HeldAddress::update(bool wanted) {
    const int64_t now_us = monotonic_now_us();
    switch (decide_address({.now_us = now_us,
                            .serving = wanted,
                            .leads_until_us = watchdog_.leads_until_us,
                            .free_from_us = watchdog_.address_free_us,
                            .here = here_,
                            .tried_us = tried_us_,
                            .failed = failed_,
                            .has_clients = has_clients_ && !configured_})) {
    case AddressStep::none:
        if (!here_ && now_us - listed_us_ >= kRereadPeriod.count()) {
            (void)read_addresses();
        }
        return;
    case AddressStep::take: take(); break;
    case AddressStep::refresh: here_ = set(); break;
    case AddressStep::drop:
        drop(wanted ? "this pgbalancer is no longer the leader" : "the address is no longer needed on this machine");
        break;
    }
    // Check the mandate again: this process may have been paused, and then set the address after the mandate ended.
    if (here_ && monotonic_now_us() >= watchdog_.leads_until_us) {
        drop("this pgbalancer is no longer the leader");
    }
}

void HeldAddress::take() {
    tried_us_ = monotonic_now_us();
    const auto all = read_addresses();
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
    has_clients_ = true;
    if (const auto all = list_addresses(); all && find_address(*all, address_) == nullptr) {
        fail("the kernel accepted the address, but no device has it");
        return false;
    }
    failed_ = false;
    logged_failure_.clear();
    return true;
}

// Other programs' connections can be reset only before the removal. A client may still connect until the removal.
void HeldAddress::drop(const char *why) {
    here_ = has_clients_ = false;
    const uint32_t clients = end_connections(address_);
    disconnected_ += clients;
    if (device_ == 0 && clients == 0) {
        return; // the program before an upgrade has left nothing
    }
    const Status done = device_ == 0 ? Status(Ok{}) : remove_address(address_, device_);
    end_connections(address_);
    if (!done) {
        log_at(LogLevel::error, "could not remove virtual address {} from {} (the address expires within {} s): {}",
               config_.delegate_ip, device_name(device_), kAddressLifetime.count(), done.error().message);
        return;
    }
    expires_us_ = 0;
    log_at(LogLevel::notice, "virtual address {} was removed: {}{}", config_.delegate_ip, why,
           clients == 0 ? "" : fmt::format("; connections reset: {}", clients));
}

// Returns this machine's addresses, and notes whether the virtual address is configured permanently.
std::vector<InterfaceAddress> HeldAddress::read_addresses() {
    listed_us_ = monotonic_now_us();
    auto all = list_addresses();
    if (!all) {
        fail(all.error().message);
        return {};
    }
    const InterfaceAddress *own = find_address(*all, address_);
    const bool configured = own != nullptr && own->is_permanent();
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
    if (logged_failure_ != why) {
        logged_failure_ = why;
        log_at(LogLevel::error, "could not add virtual address {}: {}", config_.delegate_ip, why);
    }
}

// ---- The leader's commands ----

namespace {

// Time limits for the commands that handle the address, and for the escalation commands.
constexpr auto kAddressCommandTimeout = 10s;
constexpr auto kEscalationCommandTimeout = 60s;
constexpr int kTurnMs = 100;

// The body of the helper process. `dismissal` closes on dismissal. run() returns 0 unless adding or removing the
// address failed.
class LeaderCommandRunner {
  public:
    LeaderCommandRunner(const LeaderCommands &commands, WatchdogShm &watchdog, int dismissal)
        : commands_(commands), watchdog_(watchdog), dismissal_(dismissal) {}

    int run() {
        bool good = must_stop() || commands_.add_address.empty() || add_address();
        const bool gained = good && !must_stop();
        if (gained) {
            serve();
        }
        if (commands_.has_marker()) {
            good = remove_address() && good;
        }
        if (gained) {
            run("wd_de_escalation_command", commands_.lost, kEscalationCommandTimeout, true);
        }
        return good ? 0 : 1;
    }

  private:
    bool must_stop(int wait_ms = 0) const {
        return is_dismissed(dismissal_, wait_ms) ||
               is_leadership_over(monotonic_now_us(), watchdog_.leads_until_us.load(std::memory_order_acquire));
    }

    // Runs one command. Returns true if it succeeded, or if `text` is empty.
    bool run(const char *parameter, const std::string &text, std::chrono::milliseconds limit, bool uninterruptible) {
        if (text.empty()) {
            return true;
        }
        std::string last_line; // explains a failure
        const Placeholder address{.text = "$_IP_$", .variable = "PGBALANCER_ADDRESS", .value = commands_.address};
        const ShellCommand command = expand_placeholders(text, {&address, 1});
        const Status ended = run_shell_command({.text = command.text,
                                                .environment = command.environment,
                                                .timeout = limit,
                                                .on_line =
                                                    [&](std::string_view line) {
                                                        last_line = line;
                                                        log_at(LogLevel::info, "{}: {}", parameter, line);
                                                    },
                                                .keep_running = [&] { return uninterruptible || !must_stop(); }});
        if (!ended) {
            log_at(LogLevel::error, "{} {}{}{}", parameter, ended.error().message, last_line.empty() ? "" : ": ",
                   last_line);
        }
        return static_cast<bool>(ended);
    }

    // Returns the device that has the virtual address, or 0 if none has it.
    int device() const {
        const auto address = PeerAddress::from_text(commands_.address);
        const auto own = address ? find_own_address(*address) : std::nullopt;
        return own ? own->device : 0;
    }

    bool add_address() {
        const bool left = commands_.has_marker() && device() != 0;
        const UniqueFd mark(open(commands_.marker_file.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
        if (!mark) {
            log_at(LogLevel::error,
                   "the virtual address is not added, because the command that removes it could not be recorded: could "
                   "not create {}: {}",
                   commands_.marker_file, strerror(errno));
            return false;
        }
        if (!left && !run("if_up_cmd", commands_.add_address, kAddressCommandTimeout, false)) {
            return false;
        }
        watchdog_.address_here.store(true, std::memory_order_release);
        const int where = device();
        if (where != 0) {
            log_at(LogLevel::notice, "virtual address {} is now on this machine ({})", commands_.address,
                   device_name(where));
        } else {
            log_at(LogLevel::warning, "if_up_cmd succeeded, but no device of this machine has the virtual address {}",
                   commands_.address);
        }
        return true;
    }

    bool remove_address() {
        const auto address = PeerAddress::from_text(commands_.address);
        if (address) {
            end_connections(*address);
        }
        const bool removed =
            run("if_down_cmd", commands_.remove_address, kAddressCommandTimeout, true) || device() == 0;
        if (removed && address) {
            end_connections(*address); // clients have connected while the command ran
        }
        if (removed) {
            unlink(commands_.marker_file.c_str());
            watchdog_.address_here.store(false, std::memory_order_release);
            log_at(LogLevel::notice, "virtual address {} was removed", commands_.address);
        }
        return removed;
    }

    void serve() {
        run("arping_cmd", commands_.announce_address, kAddressCommandTimeout, false);
        run("wd_escalation_command", commands_.gained, kEscalationCommandTimeout, false);
        while (!must_stop(kTurnMs)) {
        }
    }

    const LeaderCommands &commands_;
    WatchdogShm &watchdog_;
    const int dismissal_;
};

} // namespace

LeaderCommands LeaderCommands::from(const Config &config) {
    const std::string &ip = config.delegate_ip;
    const bool address = !ip.empty();
    return {.add_address = address ? config.if_up_cmd : "",
            .remove_address = address ? config.if_down_cmd : "",
            .announce_address = address ? config.arping_cmd : "",
            .gained = config.wd_escalation_command,
            .lost = config.wd_de_escalation_command,
            .address = ip,
            .marker_file = config.work_dir + "/pgbalancer.address"};
}

// ---- VirtualAddress ----

VirtualAddress::VirtualAddress(Parts parts)
    : parts_(parts), watchdog_(parts.shared.watchdog()), address_(configured_virtual_address(parts.config)),
      trusted_(parts.title, parts.watch, watchdog_), commands_(parts.title, parts.watch) {}

void VirtualAddress::begin(const Inheritance &inheritance) {
    if (!parts_.config.use_watchdog) {
        return;
    }
    if (address_) {
        held_.emplace(*address_, parts_.config, watchdog_);
    }
    if (held_ && inheritance.is_pending()) {
        held_->inherit_clients();
        is_inherited_ = inheritance.led_until_us != 0;
    }
    leftover_ = LeaderCommands::from(parts_.config).has_marker();
    watchdog_.address_here.store(leftover_, std::memory_order_release);
    timer_.arm<&VirtualAddress::update>(parts_.loop, kUpdatePeriod, this, true);
    update();
}

bool VirtualAddress::settle(bool gives_up) {
    if (held_) {
        held_->forget_if_expired();
        is_inherited_ = is_inherited_ && !gives_up;
        update();
    }
    return !is_inherited_;
}

void VirtualAddress::stop() { ends_us_ = std::min(ends_us_, monotonic_now_us() + kShutdownGrace.count()); }

void VirtualAddress::drop_now() {
    if (timer_.pending() && ends_us_ != 0) {
        ends_us_ = 0;
        update();
    }
}

void VirtualAddress::update() {
    const int64_t now_us = monotonic_now_us();
    watchdog_.supervisor_seen_us.store(now_us, std::memory_order_relaxed);
    // Set address_possible first; the mandate is read again afterwards. So the watchdog never reports "no address here"
    // to its peers while the address is being set.
    const bool may_take = address_ && now_us < watchdog_.leads_until_us && now_us >= watchdog_.address_free_us;
    if (may_take) {
        watchdog_.address_possible = true;
    }
    is_inherited_ = is_inherited_ && awaits_next_leader(may_take, now_us);
    if (held_ && (!by_command() || held_->is_here()) && !is_inherited_) {
        held_->update(now_us < ends_us_ && !by_command() && (may_take || held_->is_here()));
    }
    run_commands(is_due(now_us) && (may_take || !address_ || commands_.running()), now_us);
    trusted_.set_servers(now_us < ends_us_ ? parts_.config.trusted_servers : std::vector<std::string>(), now_us);

    // With if_up_cmd, the helper process reports whether the address is present.
    const bool present = by_command() || leftover_ ? watchdog_.address_here.load(std::memory_order_acquire)
                                                   : held_ && (held_->is_here() || held_->is_configured());
    watchdog_.address_here.store(present, std::memory_order_release);
    // if_up_cmd sets the address before it ends, and so before its process reports it.
    watchdog_.address_possible =
        address_ && (held_->may_linger(now_us) || (commands_.running() && commands_add_address_));
    limit_lifetime(now_us);
    announce(present, now_us);
    check_conflict(now_us);

    const bool leaves = ends_us_ != kForEver && !present;
    const bool fails = (held_ && !by_command() && held_->is_unavailable(now_us)) || now_us < unfit_until_us_;
    watchdog_.unfit_to_lead.store(parts_.config.is_witness() || leaves || fails ||
                                      watchdog_.cut_off.load(std::memory_order_acquire),
                                  std::memory_order_release);
}

// An inherited address is neither renewed nor dropped. If the kernel removes it, its connections only wait, and go on
// if this pgbalancer takes it again.
bool VirtualAddress::awaits_next_leader(bool may_take, int64_t now_us) {
    const bool leads = now_us < watchdog_.leads_until_us;
    held_->forget_if_expired();
    WatchdogView view;
    const bool follows = watchdog_.view.read(view) && view.leader >= 0 && view.leader != view.self;
    return !may_take && !(leads && held_->is_here()) && !follows && now_us < ends_us_;
}

// Returns true if the leader's commands should be in effect: this instance leads, and has or may take the address.
bool VirtualAddress::is_due(int64_t now_us) const {
    const bool may_have =
        !address_ ||
        (by_command() ? now_us >= watchdog_.address_free_us.load(std::memory_order_acquire) : held_->is_here());
    const int64_t leads_until_us = watchdog_.leads_until_us.load(std::memory_order_acquire);
    const bool leads = commands_.running() ? !is_leadership_over(now_us, leads_until_us) : now_us < leads_until_us;
    return may_have && leads && now_us < ends_us_;
}

void VirtualAddress::run_commands(bool wanted, int64_t now_us) {
    if (commands_.running()) {
        if (!wanted || commands_add_address_ != by_command()) {
            commands_.dismiss();
        }
        return;
    }
    const LeaderCommands commands = wanted || leftover_ ? LeaderCommands::from(parts_.config) : LeaderCommands{};
    if ((!leftover_ && !commands.any()) || now_us < commands_from_us_) {
        return;
    }
    // Do not limit the lifetime of an address that existed before if_up_cmd ran.
    limits_ = by_command() && address_ && may_set_addresses() && (leftover_ || !find_own_address(*address_));
    const Status started = commands_.start(
        "leader's commands", [&](int dismissal) { return LeaderCommandRunner(commands, watchdog_, dismissal).run(); });
    if (!started) {
        log_at(LogLevel::error, "could not start the process that runs the leader's commands: {}",
               started.error().message);
        commands_from_us_ = now_us + kCommandsRetry.count();
        return;
    }
    commands_add_address_ = by_command();
    if (!wanted) {
        commands_.dismiss(); // the process then only removes the leftover address
    }
}

// Gives the address from if_up_cmd a short lifetime too, so that it expires if every process here is killed. If this
// account lacks the right to do that, the next start removes the address.
void VirtualAddress::limit_lifetime(int64_t now_us) {
    const bool stays = commands_.running() && !commands_.dismissed() &&
                       watchdog_.address_here.load(std::memory_order_acquire) &&
                       now_us < watchdog_.leads_until_us.load(std::memory_order_acquire);
    if (!stays || !limits_) {
        command_address_.reset();
        return;
    }
    if (now_us - limited_us_ < std::chrono::microseconds(kAddressRefresh).count()) {
        return;
    }
    limited_us_ = now_us;
    if (const auto own = find_own_address(*address_)) {
        command_address_ = own;
    }
    if (command_address_) {
        (void)set_address(*command_address_, kAddressLifetime); // on failure, the address keeps its previous lifetime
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
    leftover_ = LeaderCommands::from(parts_.config).has_marker();
    return true;
}

void VirtualAddress::announce(bool present, int64_t now_us) {
    if (present != (appeared_us_ != 0)) {
        appeared_us_ = present ? now_us : 0;
        announcements_ = 0;
    }
    if (!present) {
        conflict_probe_.forget();
    }
    if (!present || !is_announcement_due(now_us - appeared_us_, announcements_)) {
        return;
    }
    const auto own = address_ ? find_own_address(*address_) : std::nullopt;
    if (own && announcements_ == 0) {
        conflict_probe_.send_probe(*address_, own->device, now_us);
    }
    announcements_++;
    const bool built_in = own && parts_.config.arping_cmd.empty();
    const Status done = built_in ? announce_address(*address_, own->device) : Status(Ok{});
    if (!done && !announce_failed_) {
        log_at(LogLevel::warning,
               "could not announce virtual address {}, so clients may still go to the previous machine: {}; give "
               "pgbalancer CAP_NET_RAW, or set arping_cmd",
               parts_.config.delegate_ip, done.error().message);
    }
    announce_failed_ = !done;
}

void VirtualAddress::check_conflict(int64_t now_us) {
    if (const std::string other_machine = conflict_probe_.find(now_us); !other_machine.empty()) {
        log_at(LogLevel::error,
               "another machine ({}) also claims the virtual address {} and receives some clients; remove the address "
               "from that machine",
               other_machine, parts_.config.delegate_ip);
    }
}

} // namespace pgbalancer
