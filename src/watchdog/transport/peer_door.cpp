#include "watchdog/transport/peer_door.h"

#include "common/unique_fd.h"

#include <algorithm>
#include <cerrno>
#include <map>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

constexpr int kMostAcceptsPerTurn = 8; // lets other events run in between

} // namespace

class PeerDoor::Stranger final : private TlsLink::Owner {
  public:
    Stranger(PeerDoor &door, UvHandle<uv_tcp_t> socket)
        : door_(door), link_(new TlsLink(std::move(socket), door.credentials_->answer(), *this)),
          address_(link_->address()) {
        timer_.arm<&Stranger::on_time_out>(door.loop_, door.patience_.greeting, this);
        link_->start();
    }
    const std::string &address() const { return address_; }

  private:
    void on_open() override {}
    void on_bytes(std::string_view bytes) override {
        frames_.add(bytes);
        std::string_view frame;
        const FrameReader::Found found = frames_.next(kMostHelloBytes, frame);
        if (found == FrameReader::Found::nothing) {
            return;
        }
        const auto hello = found == FrameReader::Found::frame ? Hello::from_text(frame) : std::nullopt;
        const std::string refusal =
            hello ? door_.owner_.judge(*hello, *link_) : "the caller is not a compatible pgbalancer";
        if (!refusal.empty()) {
            refuse(refusal);
            return;
        }
        Visitor visitor{.hello = *hello, .link = std::move(link_), .early = frames_.take_rest()};
        PeerDoor &door = door_;
        door.remove(*this);
        door.owner_.on_visitor(std::move(visitor));
    }
    // Sends the reason to the caller, which has until the greeting timeout to read it.
    void refuse(const std::string &why) {
        std::string frame;
        append_frame(frame, Welcome{.refusal = why}.text());
        link_->write(frame);
        link_->finish();
        refused_ = true;
        door_.owner_.on_refused(address_, why, true);
    }
    void on_end(const Error &why) override {
        const std::string &problem = link_->session().introduction().problem;
        leave(!problem.empty() || why.message.empty() ? problem : "the handshake failed: " + why.message);
    }
    void on_time_out() { leave("the caller did not identify itself in time"); }
    // Drops the caller. `why` is empty if the caller closed the connection itself, as a port check does.
    void leave(const std::string &why) {
        PeerDoor &door = door_;
        const std::string address = address_;
        const bool is_news = !refused_ && !why.empty();
        const bool is_peer = link_ && !link_->session().introduction().problem.empty();
        door.remove(*this);
        if (is_news) {
            door.owner_.on_refused(address, why, is_peer);
        }
    }

    PeerDoor &door_;
    TlsLinkPtr link_;
    std::string address_;
    FrameReader frames_;
    bool refused_ = false;
    UvTimer timer_;
};

PeerDoor::PeerDoor(uv_loop_t *loop, const std::vector<int> &listeners, Owner &owner)
    : loop_(loop), owner_(owner), listeners_(listeners) {}

PeerDoor::~PeerDoor() = default;

void PeerDoor::use(const PeerCredentials &credentials, const PeerPatience &patience) {
    strangers_.clear();
    credentials_ = &credentials;
    patience_ = patience;
    if (polls_.empty()) {
        listen();
    }
}

void PeerDoor::listen() {
    for (const int listener : listeners_) {
        auto poll = std::make_unique<uv_poll_t>();
        if (uv_poll_init(loop_, poll.get(), listener) != 0) {
            continue;
        }
        poll->data = this;
        UvHandle<uv_poll_t> &added = polls_.emplace_back(poll.release());
        uv_poll_start(added.get(), UV_READABLE, [](uv_poll_t *ready, int, int) noexcept {
            uv_os_fd_t fd = -1;
            uv_fileno(reinterpret_cast<uv_handle_t *>(ready), &fd);
            if (auto *door = static_cast<PeerDoor *>(ready->data); door != nullptr) {
                door->accept_some(fd);
            }
        });
    }
}

void PeerDoor::accept_some(int listener) {
    for (int i = 0; i < kMostAcceptsPerTurn; i++) {
        UniqueFd fd(accept4(listener, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
        if (!fd) {
            if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
                polls_.clear(); // the listener would stay readable, and the loop would spin
                pause_.arm<&PeerDoor::listen>(loop_, std::chrono::milliseconds(100), this);
            }
            return;
        }
        make_room();
        set_peer_socket_options(fd.get(), patience_);
        auto socket = std::make_unique<uv_tcp_t>();
        if (uv_tcp_init(loop_, socket.get()) != 0) {
            return;
        }
        UvHandle<uv_tcp_t> owned(socket.release());
        if (uv_tcp_open(owned.get(), fd.get()) == 0) {
            fd.release();
            strangers_.push_back(std::make_unique<Stranger>(*this, std::move(owned)));
        }
    }
}

void PeerDoor::make_room() {
    if (strangers_.size() < kMostStrangers) {
        return;
    }
    std::map<std::string_view, size_t> count;
    for (const auto &stranger : strangers_) {
        count[stranger->address()]++;
    }
    const auto most = std::ranges::max_element(count, {}, [](const auto &entry) { return entry.second; });
    strangers_.erase(
        std::ranges::find_if(strangers_, [&](const auto &stranger) { return stranger->address() == most->first; }));
}

void PeerDoor::remove(const Stranger &stranger) {
    strangers_.remove_if([&stranger](const auto &other) { return other.get() == &stranger; });
}

} // namespace pgbalancer
