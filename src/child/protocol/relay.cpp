#include "child/protocol/relay.h"

#include "common/clock.h"
#include "common/tcp_timeouts.h"

#include <cerrno>
#include <fmt/core.h>
#include <list>
#include <poll.h>

namespace pgbalancer {

namespace {

// ---- The worker's end ----

class RelayedTls final : public EncryptedStream {
  public:
    RelayedTls(int fd, const TlsDescription &description, CounterShm *count)
        : fd_(fd), count_(count), description_(description) {
        if (count_ != nullptr) {
            bump(*count_);
        }
    }
    ~RelayedTls() override {
        if (count_ != nullptr) {
            drop(*count_);
        }
    }

    ssize_t read(std::span<char> room) override { return recv(fd_, room.data(), room.size(), 0); }
    ssize_t write(std::span<const iovec> parts) override {
        msghdr message{};
        message.msg_iov = const_cast<iovec *>(parts.data());
        message.msg_iovlen = parts.size();
        return sendmsg(fd_, &message, MSG_NOSIGNAL);
    }
    std::string problem() const override { return {}; }
    void send_close_notify() override {} // the relay sends it at end of file
    std::string description() const override { return fmt::format("{}, relayed", description_.view()); }
    const TlsDescription *portable_description() const override { return &description_; }
    bool is_relayed() const override { return true; }

  private:
    int fd_;
    CounterShm *count_;
    TlsDescription description_;
};

// ---- The relay ----

constexpr std::chrono::milliseconds kRelayTick{200};
// After one peer has gone, the other has this long to read the rest.
constexpr int64_t kRelayLingerMs = 10'000;

// What all connections of a relay share.
struct RelayContext {
    EventLoop loop;
    Outgoing out;
    std::vector<char> room = std::vector<char>(65536);
    bool has_finished_link = false;
};

// One connection: what is read from either socket is written to the other. A socket is not read while the other one is
// full. End of file is passed on, because the peer may still wait for an answer.
class RelayLink {
  public:
    RelayLink(RelayContext &context, RelayedSocket sockets)
        : context_(context), encrypted_(*this, std::move(sockets.encrypted)),
          plain_(*this, {.fd = std::move(sockets.plain)}), leads_to_server_(sockets.leads_to_server) {
        on_io(encrypted_, 0); // OpenSSL may have read ahead
    }

    bool is_finished() const { return is_finished_; }
    void tick(SilenceWatch *silence);

  private:
    class Side final : public Endpoint {
      public:
        Side(RelayLink &link, GivenSocket socket) : link_(link) {
            fd_ = std::move(socket.fd);
            tls_ = std::move(socket.tls);
            sealed_ = socket.is_sealed;
            pending_.append(socket.pending);
        }
        using Endpoint::receive;
        using Endpoint::write_pending;

        bool has_unread() const { return tls_ != nullptr && tls_->has_unread(); }
        void wait_for(short what) {
            if (what == 0) {
                io_.disarm();
            } else if (io_.interest() != what) {
                io_.arm<&Side::on_ready>(link_.context_.loop, fd_.get(), what, this);
            }
        }
        void end_output() {
            if (!std::exchange(is_shut_, true)) {
                if (tls_ != nullptr) {
                    tls_->send_close_notify();
                }
                shutdown(fd_.get(), SHUT_WR);
            }
        }
        // Whether the peer neither sends nor receives any more.
        bool is_gone() const {
            pollfd state{.fd = fd_.get(), .events = 0, .revents = 0};
            return has_failed || poll(&state, 1, 0) > 0;
        }

        bool has_ended = false; // nothing more can be read
        bool has_failed = false;
        bool was_written = false;

      private:
        void on_ready(short what) { link_.on_io(*this, what); }
        void on_received(const char *, ssize_t) override {} // reads are not batched
        void on_blocked() override {}                       // on_io() looks at both sockets anyway

        RelayLink &link_;
        bool is_shut_ = false;
    };

    Side &other(const Side &side) { return &side == &plain_ ? encrypted_ : plain_; }
    void on_io(Side &side, short what);
    void pass_from(Side &from, bool is_readable);
    void check_end();
    void finish();

    RelayContext &context_;
    Side encrypted_;
    Side plain_;
    const bool leads_to_server_;
    bool is_finished_ = false;
    int64_t gone_since_ms_ = 0;
};

void RelayLink::on_io(Side &side, short what) {
    if ((what & EV_WRITE) != 0) {
        (void)side.write_pending(); // after a failure, the socket's last bytes are still read
        side.was_written = true;
    }
    for (Side *from : {&encrypted_, &plain_}) {
        pass_from(*from, from == &side && (what & EV_READ) != 0);
    }
    for (Side *each : {&encrypted_, &plain_}) {
        const bool reads = !each->has_ended && !other(*each).blocked();
        each->wait_for(static_cast<short>((reads ? EV_READ : 0) | (each->blocked() ? EV_WRITE : 0)));
        if (other(*each).has_ended && !each->blocked()) {
            each->end_output();
        }
    }
    if (encrypted_.has_ended || plain_.has_ended) {
        check_end();
    }
}

void RelayLink::pass_from(Side &from, bool is_readable) {
    Side &to = other(from);
    while (!from.has_ended && !to.blocked() && (std::exchange(is_readable, false) || from.has_unread())) {
        const ssize_t n = from.receive(context_.room);
        if (n > 0) {
            context_.out.add(to, {context_.room.data(), static_cast<size_t>(n)});
            context_.out.flush();
            to.was_written = true;
        } else if (n == 0 || (errno != EAGAIN && errno != EINTR)) {
            from.has_ended = true;
            from.has_failed = n < 0;
        }
    }
}

void RelayLink::check_end() {
    for (Side *side : {&encrypted_, &plain_}) {
        if (!side->is_gone()) {
            continue;
        }
        const int64_t now_ms = monotonic_now_us() / 1000;
        gone_since_ms_ = gone_since_ms_ != 0 ? gone_since_ms_ : now_ms;
        if (side == &plain_ && leads_to_server_) {
            // The worker may have given the server up. A primary that was cut off must not get the bytes later.
            discard_on_close(encrypted_.descriptor());
            finish();
        } else if ((side->has_ended && !other(*side).blocked()) || now_ms - gone_since_ms_ >= kRelayLingerMs) {
            finish();
        }
    }
}

void RelayLink::finish() {
    encrypted_.wait_for(0);
    plain_.wait_for(0);
    is_finished_ = context_.has_finished_link = true;
}

// `silence` is null without tcp_user_timeout.
void RelayLink::tick(SilenceWatch *silence) {
    const int fd = encrypted_.descriptor();
    if (silence != nullptr && (std::exchange(encrypted_.was_written, false) || silence->is_watched(fd)) &&
        silence->is_silent(fd)) {
        discard_on_close(fd);
        finish();
    } else if (encrypted_.has_ended || plain_.has_ended || encrypted_.blocked() || plain_.blocked()) {
        check_end(); // no event reports a peer that has gone while its socket is not read
    }
}

class Relay {
  public:
    Relay(std::vector<RelayedSocket> sockets, std::chrono::milliseconds user_timeout) : user_timeout_(user_timeout) {
        for (RelayedSocket &each : sockets) {
            links_.emplace_back(context_, std::move(each));
        }
        tick_.arm<&Relay::on_tick>(context_.loop, kRelayTick, this);
    }

    void run() {
        do {
            if (std::exchange(context_.has_finished_link, false)) {
                links_.remove_if([](const RelayLink &link) { return link.is_finished(); });
            }
        } while (!links_.empty() && context_.loop.turn());
    }

  private:
    void on_tick() {
        silence_.begin_round(monotonic_now_us() / 1000, user_timeout_);
        for (RelayLink &link : links_) {
            link.tick(user_timeout_.count() > 0 ? &silence_ : nullptr);
        }
    }

    RelayContext context_;
    std::list<RelayLink> links_;
    const std::chrono::milliseconds user_timeout_;
    SilenceWatch silence_;
    IntervalEvent tick_;
};

} // namespace

void run_relay(std::vector<RelayedSocket> sockets, std::chrono::milliseconds user_timeout) {
    Relay(std::move(sockets), user_timeout).run();
}

std::unique_ptr<EncryptedStream> make_relayed_tls(int fd, const TlsDescription &description, CounterShm *count) {
    return std::make_unique<RelayedTls>(fd, description, count);
}

} // namespace pgbalancer
