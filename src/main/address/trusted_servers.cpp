#include "main/address/trusted_servers.h"

#include "common/heartbeat.h"
#include "common/log.h"
#include "main/address/ping.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <chrono>
#include <cstdlib>
#include <memory>
#include <netdb.h>
#include <optional>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr std::chrono::microseconds kPause = 500ms;
// This machine is cut off after this many rounds without any reply: three seconds, so single lost packets do not count.
constexpr int kSilentRounds = 6;
constexpr int kRoundsPerLookup = 60;
constexpr std::chrono::microseconds kRestart = 1s;

struct FreeAddresses {
    void operator()(addrinfo *list) const { freeaddrinfo(list); }
};

// One server to ping. Its name is looked up again regularly, because its address may change.
class TrustedServer {
  public:
    explicit TrustedServer(std::string name) : name_(std::move(name)) {}

    void ask() {
        if (!ping_ || rounds_ % kRoundsPerLookup == 0) {
            look_up();
        }
        rounds_++;
        if (ping_) {
            ping_->ask();
        }
    }
    bool has_answered() { return ping_ && ping_->has_answered(); }

  private:
    void look_up() {
        addrinfo hints{};
        hints.ai_socktype = SOCK_DGRAM;
        hints.ai_flags = AI_ADDRCONFIG;
        addrinfo *found = nullptr;
        const BlockingCall lookup;
        if (getaddrinfo(name_.c_str(), nullptr, &hints, &found) != 0) {
            return;
        }
        const std::unique_ptr<addrinfo, FreeAddresses> list(found);
        for (const addrinfo *one = found; one != nullptr; one = one->ai_next) {
            if (auto opened = Ping::open(one->ai_addr, one->ai_addrlen)) {
                ping_.emplace(std::move(*opened));
                return;
            }
        }
    }

    std::string name_;
    std::optional<Ping> ping_;
    int rounds_ = 0;
};

// Runs the ping program, for an account that may not open ping sockets. Debian's ping has that right.
bool run_ping_program(const std::string &server, int order) {
    return bool(run_shell_command({.text = "exec ping -n -q -c 1 -W 1 -- \"$SERVER\"",
                                   .environment = {{"SERVER", server}},
                                   .timeout = 5s,
                                   .keep_running = [order] { return !is_dismissed(order); }}));
}

// Decides whether this machine is cut off. Counts unanswered rounds, not time, because this process may be paused.
class Judge {
  public:
    explicit Judge(WatchdogShm &watchdog) : watchdog_(watchdog) {}

    void hear(bool answered) {
        silent_ = answered ? 0 : silent_ + 1;
        const bool cut_off = silent_ >= kSilentRounds;
        if (watchdog_.cut_off.exchange(cut_off) != cut_off) {
            log_at(cut_off ? LogLevel::error : LogLevel::notice, "{}",
                   cut_off ? "none of trusted_servers answers: this machine counts as cut off, and leaves the "
                             "leadership to another pgbalancer if one can take it"
                           : "trusted_servers answer again");
        }
    }

  private:
    WatchdogShm &watchdog_;
    int silent_ = 0;
};

} // namespace

int run_trusted_servers(const std::vector<std::string> &servers, WatchdogShm &watchdog, int order) {
    setenv("RES_OPTIONS", "timeout:1 attempts:1", 0); // keep name lookups short: the next round retries soon
    Judge judge(watchdog);
    constexpr int kPauseMs = std::chrono::duration_cast<std::chrono::milliseconds>(kPause).count();
    if (Ping::is_allowed()) {
        std::vector<TrustedServer> asked(servers.begin(), servers.end());
        do {
            std::ranges::for_each(asked, &TrustedServer::ask);
            is_dismissed(order, kPauseMs);
            judge.hear(std::ranges::count_if(asked, &TrustedServer::has_answered) > 0);
        } while (!is_dismissed(order));
        return 0;
    }
    if (!run_ping_program("127.0.0.1", order)) {
        log_at(LogLevel::error, "cannot ping trusted_servers: pgbalancer needs CAP_NET_RAW, a group in "
                                "net.ipv4.ping_group_range, or the ping program");
        while (!is_dismissed(order, static_cast<int>(kHeartbeatPeriod.count()))) {
        }
    }
    while (!is_dismissed(order, kPauseMs)) {
        judge.hear(
            std::ranges::any_of(servers, [&](const std::string &server) { return run_ping_program(server, order); }));
    }
    return 0;
}

void TrustedServers::ask(const std::vector<std::string> &servers, int64_t now_us) {
    if (process_.running()) {
        if (servers != asked_) {
            process_.dismiss();
        }
        return;
    }
    if (servers.empty() || now_us - started_us_ < kRestart.count()) {
        watchdog_.cut_off.store(watchdog_.cut_off && !servers.empty());
        return;
    }
    started_us_ = now_us;
    asked_ = servers;
    const Status started =
        process_.start("trusted servers", [&](int order) { return run_trusted_servers(asked_, watchdog_, order); });
    if (!started) {
        log_at(LogLevel::error, "cannot ping trusted_servers: {}", started.error().message);
    }
}

} // namespace pgbalancer
