#include "child/server/departures.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "common/log.h"

#include <cerrno>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// Interval for repeating a cancel request. A request has no effect if it arrives before the statement starts, and the
// next pipelined statement starts after the cancelled one.
constexpr int64_t kCancelAgainMs = 500;

} // namespace

void Departures::add(int slot, const Process &process, UniqueFd fd) {
    auto &place = places_[static_cast<size_t>(slot)];
    place = std::make_unique<Departure>();
    place->all = this;
    place->slot = slot;
    place->process = process;
    place->fd = std::move(fd);
    count_++;
    log_at(LogLevel::debug, "node {}: server process {} {}", process.node, process.pid,
           process.cancelled ? "is canceled because no session is waiting for it"
                             : "keeps running although no session is waiting for it");
    if (process.cancelled) {
        cancel(*place);
    }
    shutdown(place->fd.get(), SHUT_WR);
    place->io.arm<&Departure::on_io>(pools_.worker().loop(), place->fd.get(), EV_READ, place.get());
}

void Departures::cancel(Departure &departure) {
    departure.cancelled_ms = pools_.worker().now_ms();
    const Process &process = departure.process;
    const TlsConnectors &connectors = pools_.worker().connectors();
    pools_.cancels().send(departure.fd.get(), process.pid, process.secret,
                          process.encrypted ? connectors.to(process.node) : nullptr);
}

void Departures::Departure::on_io(short) {
    const ssize_t n = recv(fd.get(), all->pools_.worker().server_scratch(), Worker::kScratchBytes, 0);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR)) {
        all->finish(slot);
    }
}

void Departures::finish(int slot) {
    auto &place = places_[static_cast<size_t>(slot)];
    place->io.disarm();
    place->fd.reset();
    over_.push_back(std::move(place));
    count_--;
    pools_.on_departed(slot);
}

void Departures::forget_node(int node) {
    for (size_t slot = 0; slot < places_.size(); slot++) {
        if (places_[slot] != nullptr && places_[slot]->process.node == node) {
            finish(static_cast<int>(slot));
        }
    }
}

void Departures::tick(int64_t now_ms) {
    over_.clear();
    for (const auto &place : places_) {
        if (place != nullptr && place->process.cancelled && now_ms - place->cancelled_ms >= kCancelAgainMs) {
            cancel(*place);
        }
    }
}

} // namespace pgbalancer
