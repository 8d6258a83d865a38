#include "child/session/cancel_peers.h"

#include "child/protocol/wire.h"
#include "common/passwords.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <sys/socket.h>

namespace pgbalancer {

namespace {

constexpr uint32_t kPeerHopBits = 3;
constexpr size_t kMaxPeerRequests = 256; // a client needs no login to send cancel requests

} // namespace

CancelRequest make_peer_key(const SharedState &shared, int peer_id) {
    const auto id = static_cast<uint32_t>(peer_id);
    CancelRequest key{};
    // Only 14 bits of the process id are random. pg_cancel_backend() finds a client by it, so avoid those in use.
    for (int tries = 0; tries < 100 && (tries == 0 || shared.find_client(key.pid)); tries++) {
        const uint64_t random = random_u64();
        key = {.pid = (static_cast<uint32_t>(random >> 32) & 0x3f0000ffU) | kLowestOwnPid | (id & 0xffU) << 16 |
                      (id & 0xff00U),
               .secret = static_cast<uint32_t>(random) | kPeerHopBits};
    }
    return key;
}

int peer_id_in(CancelRequest request) {
    return static_cast<int>((request.pid >> 16 & 0xffU) | (request.pid & 0xff00U));
}

CancelRequest original_key(CancelRequest request) { return {request.pid, request.secret | kPeerHopBits}; }

void CancelPeers::send(CancelRequest request, const CancelSender &sender) {
    const Config &config = worker_.config();
    const auto peer = std::ranges::find(config.cancel_peers, peer_id_in(request), &CancelPeerConfig::id);
    std::erase_if(requests_, [](const Request &one) { return one.done; });
    if (peer == config.cancel_peers.end() || (request.secret & kPeerHopBits) == 0 ||
        requests_.size() >= kMaxPeerRequests) {
        worker_.on_cancel_done(sender);
        return;
    }
    Request &added = requests_.emplace_back();
    added.owner = this;
    added.key = {request.pid, request.secret - 1};
    added.sender = sender;
    added.deadline_ms = worker_.now_ms() + std::max<int64_t>(config.connect_timeout.count(), 1000);
    const auto on_addresses = [&added](const DnsClient::Addresses &found) {
        if (!found) {
            added.end(found.error().message);
            return;
        }
        added.addresses = *found;
        added.connect_to_next();
    };
    resolver_.resolve(peer->hostname, peer->port, added.resolving, on_addresses);
}

void CancelPeers::tick() {
    for (Request &request : requests_) {
        if (!request.done && worker_.now_ms() >= request.deadline_ms) {
            request.end("the peer did not respond in time");
        }
    }
    std::erase_if(requests_, [](const Request &one) { return one.done; });
}

void CancelPeers::Request::connect_to_next() {
    io.disarm();
    while (!addresses.empty()) {
        const ResolvedAddress to = addresses.front();
        addresses.erase(addresses.begin());
        fd = UniqueFd(socket(to.family(), SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0));
        if (fd && (connect(fd.get(), to.get(), to.size) == 0 || errno == EINPROGRESS)) {
            io.arm<&Request::on_io>(owner->worker_.loop(), fd.get(), EV_WRITE, this);
            return;
        }
    }
    end(strerror(errno));
}

void CancelPeers::Request::on_io(short what) {
    if ((what & EV_WRITE) == 0) {
        end({}); // the peer has closed the connection
        return;
    }
    std::string packet;
    MessageWriter(packet).begin_untyped().u32(kCancelRequestCode).u32(key.pid).u32(key.secret).end();
    io.disarm();
    if (::send(fd.get(), packet.data(), packet.size(), MSG_NOSIGNAL) < 0) {
        connect_to_next();
    } else {
        io.arm<&Request::on_io>(owner->worker_.loop(), fd.get(), EV_READ, this);
    }
}

void CancelPeers::Request::end(std::string_view problem) {
    if (!problem.empty() && owner->failures_.allow()) {
        log_at(LogLevel::warning, "could not pass a cancel request on to peer {}: {}", peer_id_in(key), problem);
    }
    resolving.cancel();
    io.disarm();
    done = true;
    owner->worker_.on_cancel_done(sender);
}

} // namespace pgbalancer
