#include "main/address/leader_commands.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/shell_command.h"
#include "main/address/address_connections.h"
#include "main/address/interface_addresses.h"
#include "main/process/attendant.h"
#include "main/process/subprocess.h"

#include <cerrno>
#include <chrono>
#include <cstring>
#include <fcntl.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

// Time limits for the commands that handle the address, and for the escalation commands.
constexpr auto kAddressLimit = 10s;
constexpr auto kOtherLimit = 60s;
constexpr int kTurnMs = 100;

class LeaderDuty {
  public:
    LeaderDuty(const LeaderCommands &commands, WatchdogShm &watchdog, int order)
        : commands_(commands), watchdog_(watchdog), order_(order) {}

    int run() {
        bool good = true;
        if (!is_over()) {
            good = commands_.bring_address.empty() || bring_address();
        }
        const bool gained = good && !is_over();
        if (gained) {
            serve();
        }
        if (commands_.left_something()) {
            good = remove_address() && good;
        }
        if (gained) {
            run("wd_de_escalation_command", commands_.lost, kOtherLimit, true);
        }
        return good ? 0 : 1;
    }

  private:
    bool is_over(int wait_ms = 0) const {
        return is_dismissed(order_, wait_ms) ||
               is_lead_over(monotonic_now_us(), watchdog_.leads_until_us.load(std::memory_order_acquire));
    }

    // Runs one command. Returns true if it succeeded, or if `text` is empty.
    bool run(const char *parameter, const std::string &text, std::chrono::milliseconds limit, bool to_its_end) {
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
                                                .keep_running = [&] { return to_its_end || !is_over(); }});
        if (!ended) {
            log_at(LogLevel::error, "{} {}{}{}", parameter, ended.error().message, last_line.empty() ? "" : ": ",
                   last_line);
        }
        return static_cast<bool>(ended);
    }

    // Returns the device that has the virtual address, or 0 if none has it.
    int device() const {
        const auto all = list_addresses();
        const auto address = PeerAddress::from_text(commands_.address);
        const InterfaceAddress *found = all && address ? find_address(*all, *address) : nullptr;
        return found == nullptr ? 0 : found->device;
    }

    bool bring_address() {
        const bool left = commands_.left_something() && device() != 0;
        const UniqueFd mark(open(commands_.left_file.c_str(), O_WRONLY | O_CREAT | O_CLOEXEC, 0600));
        if (!mark) {
            log_at(LogLevel::error,
                   "the virtual address is not added, because the command that removes it could not be recorded: could "
                   "not create {}: {}",
                   commands_.left_file, strerror(errno));
            return false;
        }
        if (!left && !run("if_up_cmd", commands_.bring_address, kAddressLimit, false)) {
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
        if (const auto address = PeerAddress::from_text(commands_.address)) {
            end_connections(*address);
        }
        const bool removed = run("if_down_cmd", commands_.remove_address, kAddressLimit, true) || device() == 0;
        if (removed) {
            unlink(commands_.left_file.c_str());
            watchdog_.address_here.store(false, std::memory_order_release);
            log_at(LogLevel::notice, "virtual address {} was removed", commands_.address);
        }
        return removed;
    }

    void serve() {
        run("arping_cmd", commands_.announce_address, kAddressLimit, false);
        run("wd_escalation_command", commands_.gained, kOtherLimit, false);
        while (!is_over(kTurnMs)) {
        }
    }

    const LeaderCommands &commands_;
    WatchdogShm &watchdog_;
    const int order_;
};

} // namespace

LeaderCommands LeaderCommands::from(const Config &config) {
    const std::string &ip = config.delegate_ip;
    const bool address = !ip.empty();
    return {.bring_address = address ? config.if_up_cmd : "",
            .remove_address = address ? config.if_down_cmd : "",
            .announce_address = address ? config.arping_cmd : "",
            .gained = config.wd_escalation_command,
            .lost = config.wd_de_escalation_command,
            .address = ip,
            .left_file = config.work_dir + "/pgbalancer.address"};
}

bool LeaderCommands::left_something() const { return access(left_file.c_str(), F_OK) == 0; }

int run_leader_commands(const LeaderCommands &commands, WatchdogShm &watchdog, int order) {
    return LeaderDuty(commands, watchdog, order).run();
}

} // namespace pgbalancer
