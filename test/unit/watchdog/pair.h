// watchdog_pair.h: two peers, the network between them, and what they log.
#pragma once

#include "common/log.h"
#include "unit/watchdog/peers.h"

#include <algorithm>
#include <cstdlib>
#include <fstream>
#include <list>
#include <sstream>

namespace pgbalancer::test {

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
