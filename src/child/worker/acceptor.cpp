#include "child/worker/acceptor.h"

#include "child/session/serving_worker.h"
#include "child/worker/descriptor_watch.h"
#include "child/worker/handover.h"
#include "common/auth_address.h"

#include <cerrno>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kNoDescriptorTime{100};

} // namespace

Acceptor::Acceptor(ServingWorker &worker, Handover &handover, DescriptorWatch &descriptors,
                   const std::vector<int> &listeners)
    : worker_(worker), handover_(handover), descriptors_(descriptors) {
    for (const int fd : listeners) {
        // Accepted sockets inherit both options. Neither has any effect on a Unix-domain socket.
        const int on = 1;
        (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
        (void)setsockopt(fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof on);
        listeners_.push_back(std::make_unique<Listener>());
        listeners_.back()->acceptor = this;
        listeners_.back()->fd = fd;
    }
}

void Acceptor::start() {
    running_ = true;
    poll_listeners();
}

void Acceptor::stop() {
    running_ = false;
    pause_.disarm();
    poll_listeners();
}

void Acceptor::keep_door(bool keeps) {
    if (keeps != keeps_door_) {
        keeps_door_ = keeps;
        poll_listeners();
    }
}

void Acceptor::poll_listeners() {
    const bool polls = running_ && keeps_door_ && !pause_.pending();
    for (const auto &listener : listeners_) {
        if (polls) {
            listener->io.arm<&Listener::on_ready>(worker_.loop(), listener->fd, EV_READ, listener.get());
        } else {
            listener->io.disarm();
        }
    }
}

void Acceptor::pause(std::chrono::microseconds time) {
    pause_.arm<&Acceptor::poll_listeners>(worker_.loop(), time, this);
    poll_listeners();
}

// Accepts one client per event. Usually only one is waiting, and another accept() would cost as much as the next poll.
void Acceptor::Listener::on_ready(short) { acceptor->accept_one(fd); }

void Acceptor::accept_one(int listener) {
    sockaddr_storage storage{};
    socklen_t size = sizeof storage;
    UniqueFd fd(accept4(listener, reinterpret_cast<sockaddr *>(&storage), &size, SOCK_NONBLOCK | SOCK_CLOEXEC));
    if (!fd) {
        if (errno == EMFILE || errno == ENFILE || errno == ENOBUFS || errno == ENOMEM) {
            descriptors_.note_failure(errno);
            pause(kNoDescriptorTime);
        }
        return;
    }
    descriptors_.note_opened(fd.get());
    if (descriptors_.lacks()) {
        pause(kNoDescriptorTime); // by then another worker polls the listeners, if one has room
    }
    const auto address = PeerAddress::from_sockaddr(reinterpret_cast<const sockaddr *>(&storage), size);
    if (address && !handover_.pass_on(fd)) {
        worker_.add_client(std::move(fd), *address);
    }
}

} // namespace pgbalancer
