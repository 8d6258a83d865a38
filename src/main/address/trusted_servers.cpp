#include "main/address/trusted_servers.h"

#include "common/event_loop.h"
#include "common/log.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <array>
#include <chrono>
#include <cstdlib>
#include <netdb.h>
#include <netinet/icmp6.h>
#include <netinet/in.h>
#include <netinet/ip.h>
#include <netinet/ip_icmp.h>
#include <optional>

namespace pgbalancer {

namespace {

// Computes the ICMP checksum (RFC 1071). Only a raw IPv4 socket needs it; otherwise the kernel computes it.
uint16_t checksum(const icmphdr &message) {
    std::array<uint16_t, sizeof message / 2> words;
    memcpy(words.data(), &message, sizeof message);
    uint32_t sum = 0;
    for (const uint16_t word : words) {
        sum += word;
    }
    sum = (sum & 0xFFFF) + (sum >> 16);
    return static_cast<uint16_t>(~(sum + (sum >> 16)));
}

UniqueFd open_socket(int family, int type) {
    const int protocol = family == AF_INET ? static_cast<int>(IPPROTO_ICMP) : static_cast<int>(IPPROTO_ICMPV6);
    return UniqueFd(socket(family, type | SOCK_NONBLOCK | SOCK_CLOEXEC, protocol));
}

} // namespace

bool Ping::is_allowed() { return open_socket(AF_INET, SOCK_DGRAM) || open_socket(AF_INET, SOCK_RAW); }

Result<Ping> Ping::open(const sockaddr *address, socklen_t size) {
    const int family = address->sa_family;
    UniqueFd fd = open_socket(family, SOCK_DGRAM);
    const bool raw = !fd;
    if (raw) {
        fd = open_socket(family, SOCK_RAW);
    }
    // After connect(), the socket receives only packets from that address.
    if (!fd || connect(fd.get(), address, size) != 0) {
        return system_error("could not ping");
    }
    return Ping(std::move(fd), family, raw);
}

void Ping::send_echo() {
    // An echo request has the same eight-byte layout in ICMP and ICMPv6.
    icmphdr message{};
    message.type = family_ == AF_INET ? ICMP_ECHO : ICMP6_ECHO_REQUEST;
    message.un.echo.id = htons(static_cast<uint16_t>(getpid()));
    message.un.echo.sequence = htons(sequence_++);
    message.checksum = checksum(message);
    (void)send(fd_.get(), &message, sizeof message, MSG_NOSIGNAL);
}

bool Ping::has_answered() {
    bool answered = false;
    std::array<unsigned char, 1500> packet;
    for (int errors = 0; errors < 10;) {
        const ssize_t size = recv(fd_.get(), packet.data(), packet.size(), 0);
        if (size < 0 && errno == EAGAIN) {
            break;
        }
        if (size <= 0) {
            errors++; // an unreachable host is also reported as a receive error
            continue;
        }
        // A raw IPv4 socket also delivers the IP header, whose length is in its first byte.
        const size_t start = raw_ && family_ == AF_INET ? size_t{4} * (packet[0] & 0x0F) : 0;
        const int answer = family_ == AF_INET ? ICMP_ECHOREPLY : ICMP6_ECHO_REPLY;
        answered = answered || (start < static_cast<size_t>(size) && packet[start] == answer);
    }
    return answered;
}

namespace {

using namespace std::chrono_literals;

constexpr int kPauseMs = 500; // between two rounds
// This machine is cut off after this many rounds without any reply: three seconds, so single lost packets do not count.
constexpr int kSilentRounds = 6;
constexpr int kRoundsPerLookup = 60;
constexpr std::chrono::microseconds kRestart = 1s;

// One server to ping. Its name is looked up again regularly, because its address may change.
class TrustedServer {
  public:
    explicit TrustedServer(std::string name) : name_(std::move(name)) {}

    void send_echo() {
        if (!ping_ || rounds_ % kRoundsPerLookup == 0) {
            look_up();
        }
        rounds_++;
        if (ping_) {
            ping_->send_echo();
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
        const CHandle<addrinfo, freeaddrinfo> list(found);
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
bool run_ping_program(const std::string &server, int dismissal) {
    return bool(run_shell_command({.text = "exec ping -n -q -c 1 -W 1 -- \"$SERVER\"",
                                   .environment = {{"SERVER", server}},
                                   .timeout = 5s,
                                   .keep_running = [dismissal] { return !is_dismissed(dismissal); }}));
}

// The body of the ping process. `dismissal` closes when the process is dismissed.
int run_trusted_servers(const std::vector<std::string> &servers, WatchdogShm &watchdog, int dismissal) {
    setenv("RES_OPTIONS", "timeout:1 attempts:1", 0); // keep name lookups short: the next round retries soon
    // Count unanswered rounds, not time, because this process may be paused.
    int silent_rounds = 0;
    const auto end_round = [&](bool answered) {
        silent_rounds = answered ? 0 : silent_rounds + 1;
        const bool cut_off = silent_rounds >= kSilentRounds;
        if (watchdog.cut_off.exchange(cut_off) != cut_off) {
            log_at(cut_off ? LogLevel::error : LogLevel::notice, "{}",
                   cut_off ? "none of trusted_servers answers: this machine counts as cut off, and leaves the "
                             "leadership to another pgbalancer if one can take it"
                           : "trusted_servers answer again");
        }
    };
    if (Ping::is_allowed()) {
        std::vector<TrustedServer> pinged(servers.begin(), servers.end());
        do {
            std::ranges::for_each(pinged, &TrustedServer::send_echo);
            is_dismissed(dismissal, kPauseMs);
            end_round(std::ranges::count_if(pinged, &TrustedServer::has_answered) > 0);
        } while (!is_dismissed(dismissal));
        return 0;
    }
    if (!run_ping_program("127.0.0.1", dismissal)) {
        log_at(LogLevel::error, "cannot ping trusted_servers: pgbalancer needs CAP_NET_RAW, a group in "
                                "net.ipv4.ping_group_range, or the ping program");
        while (!is_dismissed(dismissal, static_cast<int>(kHeartbeatPeriod.count()))) {
        }
    }
    while (!is_dismissed(dismissal, kPauseMs)) {
        end_round(std::ranges::any_of(servers,
                                      [&](const std::string &server) { return run_ping_program(server, dismissal); }));
    }
    return 0;
}

} // namespace

void TrustedServers::set_servers(const std::vector<std::string> &servers, int64_t now_us) {
    if (process_.running()) {
        if (servers != servers_) {
            process_.dismiss();
        }
        return;
    }
    if (servers.empty() || now_us - started_us_ < kRestart.count()) {
        watchdog_.cut_off.store(watchdog_.cut_off && !servers.empty());
        return;
    }
    started_us_ = now_us;
    servers_ = servers;
    const Status started = process_.start(
        "trusted servers", [&](int dismissal) { return run_trusted_servers(servers_, watchdog_, dismissal); });
    if (!started) {
        log_at(LogLevel::error, "cannot ping trusted_servers: {}", started.error().message);
    }
}

} // namespace pgbalancer
