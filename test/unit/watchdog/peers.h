// watchdog_peers.h: several peers' networks in one event loop, over real sockets of this machine.
#pragma once

#include "common/clock.h"
#include "common/unique_fd.h"
#include "watchdog/peer_connection.h"
#include "watchdog/peer_network.h"

#include <arpa/inet.h>
#include <functional>
#include <map>
#include <memory>
#include <netinet/in.h>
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
    bool until(const std::function<bool()> &holds, std::chrono::milliseconds patience = std::chrono::seconds(5)) {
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

} // namespace pgbalancer::test
