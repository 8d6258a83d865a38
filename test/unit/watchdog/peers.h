// peers.h: several peers' networks in one event loop, over real sockets of this machine, with a relay between them and
// their log.
#pragma once

#include "common/clock.h"
#include "common/log.h"
#include "common/unique_fd.h"
#include "watchdog/members/peer_network.h"
#include "watchdog/transport/peer_connection.h"

#include <algorithm>
#include <arpa/inet.h>
#include <cstdlib>
#include <fstream>
#include <functional>
#include <list>
#include <map>
#include <memory>
#include <netinet/in.h>
#include <sstream>
#include <string>
#include <sys/socket.h>
#include <vector>

namespace pgbalancer::test {

struct Loop {
    uv_loop_t loop{};
    Loop() { uv_loop_init(&loop); }
    // What was closed is freed in the loop.
    ~Loop() {
        while (uv_run(&loop, UV_RUN_NOWAIT) != 0) {
        }
        uv_loop_close(&loop);
    }

    // Runs it until something is so; false: it never was.
    bool until(const std::function<bool()> &holds, std::chrono::milliseconds patience = std::chrono::seconds(60)) {
        UvTimer alarm;
        struct {
            void ring() {}
        } nobody;
        alarm.arm<&decltype(nobody)::ring>(&loop, std::chrono::milliseconds(10), &nobody, true);
        const auto end = monotonic_now() + patience;
        while (!holds()) {
            if (monotonic_now() > end) {
                return false;
            }
            uv_run(&loop, UV_RUN_ONCE);
        }
        return true;
    }
    void run_for(std::chrono::milliseconds time) {
        until([] { return false; }, time);
    }
};

struct Listener {
    UniqueFd fd;
    uint16_t port = 0;

    explicit Listener(int family = AF_INET) {
        sockaddr_storage address{};
        address.ss_family = static_cast<sa_family_t>(family);
        socklen_t size = family == AF_INET ? sizeof(sockaddr_in) : sizeof(sockaddr_in6);
        if (family == AF_INET) {
            reinterpret_cast<sockaddr_in &>(address).sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        } else {
            reinterpret_cast<sockaddr_in6 &>(address).sin6_addr = in6addr_loopback;
        }
        fd.reset(socket(family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
        if (bind(fd.get(), reinterpret_cast<sockaddr *>(&address), size) == 0 && listen(fd.get(), 512) == 0) {
            getsockname(fd.get(), reinterpret_cast<sockaddr *>(&address), &size);
            port = ntohs(reinterpret_cast<sockaddr_in &>(address).sin_port); // at the same place in both
        }
    }
};

// One peer, and all that it was told.
struct Peer final : PeerNetwork::Observer {
    struct Told {
        int peer;
        std::string what; // "connected", "lost", or a message
        bool operator==(const Told &) const = default;
    };
    std::vector<Told> told;
    std::map<std::string, size_t> refusals; // how often each was told
    std::function<void(int peer, std::string_view message)> answer;
    std::string problem;
    std::unique_ptr<PeerNetwork> network; // null: see `problem`

    void on_connected(int peer) override { told.push_back({peer, "connected"}); }
    void on_lost(int peer) override { told.push_back({peer, "lost"}); }
    void on_message(int peer, std::string_view message) override {
        told.push_back({peer, std::string(message)});
        if (answer) {
            answer(peer, message);
        }
    }
    void on_refusal(const std::string &text) override { refusals[text]++; }
    bool has(int peer) const { return network && network->is_connected(peer); }
    size_t count(std::string_view what) const {
        size_t found = 0;
        for (const Told &one : told) {
            found += one.what == what ? 1 : 0;
        }
        return found;
    }

    Peer(Loop &loop, const Config &config, std::vector<int> listeners) {
        auto made = PeerNetwork::create(&loop.loop, config, std::move(listeners), *this);
        if (made) {
            network = std::move(*made);
        } else {
            problem = made.error().message;
        }
    }
};

// The configuration of one of several peers on this machine.
inline Config peer_config(int self, const std::vector<uint16_t> &ports, const std::string &host = "127.0.0.1") {
    Config config;
    config.use_watchdog = true;
    config.pgbalancer_node_id = self;
    config.wd_authkey = "correct horse battery";
    for (size_t i = 0; i < ports.size(); i++) {
        config.peers.push_back({.id = static_cast<int>(i), .hostname = host, .wd_port = ports[i]});
    }
    return config;
}

// A file of its own for what is logged from now on.
class LogFile {
  public:
    LogFile() {
        char name[] = "/dev/shm/pgbalancer-log-XXXXXX";
        UniqueFd(mkstemp(name));
        path_ = name;
        (void)log_configure({.destination = LogDestination::file, .file = path_});
    }
    ~LogFile() {
        (void)log_configure({});
        remove(path_.c_str());
    }
    std::string text() const {
        std::ostringstream out;
        out << std::ifstream(path_).rdbuf();
        return out.str();
    }
    size_t count(std::string_view what) const {
        const std::string all = text();
        size_t found = 0;
        for (size_t at = 0; (at = all.find(what, at)) != std::string::npos; at += what.size()) {
            found++;
        }
        return found;
    }

  private:
    std::string path_;
};

// A stretch of network that remembers what was said, and can break.
class Relay {
  public:
    Relay(Loop &loop, uint16_t to) : loop_(loop), to_(to) {
        watch(listener_.fd.get(), accepting_,
              [](uv_poll_t *poll, int, int) noexcept { static_cast<Relay *>(poll->data)->accept_one(); });
    }
    uint16_t port() const { return listener_.port; }
    size_t calls() const { return calls_; }
    // What callers have said, since the last one has called.
    const std::string &said() const { return said_; }
    void cut() { lines_.clear(); }
    // Both sides still believe in it.
    void fall_silent() {
        for (Line &line : lines_) {
            line.from_caller.reset();
            line.from_called.reset();
        }
    }

  private:
    struct Line {
        Relay *relay = nullptr;
        UniqueFd caller;
        UniqueFd called;
        UvHandle<uv_poll_t> from_caller;
        UvHandle<uv_poll_t> from_called;

        void pass_on(const UniqueFd &from, const UniqueFd &to) {
            char bytes[65536];
            const ssize_t size = recv(from.get(), bytes, sizeof bytes, MSG_DONTWAIT);
            if (size <= 0) {
                relay->lines_.remove_if([this](const Line &line) { return &line == this; });
                return;
            }
            const std::string_view text(bytes, static_cast<size_t>(size));
            if (&from == &caller) {
                relay->said_ += text;
            }
            for (size_t sent = 0; sent < text.size();) {
                const ssize_t more = send(to.get(), bytes + sent, text.size() - sent, MSG_NOSIGNAL);
                sent = more < 0 ? text.size() : sent + static_cast<size_t>(more);
            }
        }
    };

    void watch(int fd, UvHandle<uv_poll_t> &poll, uv_poll_cb ready, void *data = nullptr) {
        auto made = std::make_unique<uv_poll_t>();
        uv_poll_init(&loop_.loop, made.get(), fd);
        poll.reset(made.release());
        poll->data = data != nullptr ? data : this;
        uv_poll_start(poll.get(), UV_READABLE, ready);
    }
    void accept_one() {
        Line &line = lines_.emplace_back();
        line.relay = this;
        line.caller.reset(accept4(listener_.fd.get(), nullptr, nullptr, SOCK_CLOEXEC));
        line.called.reset(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
        sockaddr_in address{};
        address.sin_family = AF_INET;
        address.sin_port = htons(to_);
        address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        (void)connect(line.called.get(), reinterpret_cast<sockaddr *>(&address), sizeof address);
        calls_++;
        said_.clear();
        watch(
            line.caller.get(), line.from_caller,
            [](uv_poll_t *poll, int, int) noexcept {
                if (auto *line = static_cast<Line *>(poll->data); line != nullptr) {
                    line->pass_on(line->caller, line->called);
                }
            },
            &line);
        watch(
            line.called.get(), line.from_called,
            [](uv_poll_t *poll, int, int) noexcept {
                if (auto *line = static_cast<Line *>(poll->data); line != nullptr) {
                    line->pass_on(line->called, line->caller);
                }
            },
            &line);
    }

    Loop &loop_;
    uint16_t to_;
    Listener listener_;
    UvHandle<uv_poll_t> accepting_;
    std::list<Line> lines_;
    size_t calls_ = 0;
    std::string said_;
};

// Peer 0 reaches peer 1 over the relay.
struct Pair {
    Loop loop;
    LogFile log;
    Listener one;
    Listener two;
    Relay relay{loop, two.port};
    std::vector<uint16_t> ports{one.port, relay.port()};
    Config first = peer_config(0, ports);
    Config second = peer_config(1, {one.port, two.port});
    std::unique_ptr<Peer> a;
    std::unique_ptr<Peer> b;

    void start() {
        a = std::make_unique<Peer>(loop, first, std::vector<int>{one.fd.get()});
        b = std::make_unique<Peer>(loop, second, std::vector<int>{two.fd.get()});
    }
    bool are_connected() {
        return loop.until([&] { return a->has(1) && b->has(0); });
    }
    bool meet() {
        start();
        return are_connected();
    }
    // They stay apart, and the log says so: each of these lines once, however often they try.
    bool part(const std::vector<std::string> &lines) {
        start();
        const bool said = loop.until([&] {
            return relay.calls() >= 3 &&
                   std::ranges::all_of(lines, [&](const auto &line) { return log.count(line) > 0; });
        });
        return said && a->told.empty() && b->told.empty() &&
               std::ranges::all_of(lines, [&](const auto &line) { return log.count(line) == 1; });
    }
};

} // namespace pgbalancer::test
