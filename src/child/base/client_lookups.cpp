#include "child/base/client_lookups.h"

#include "child/base/worker_state.h"
#include "child/login/lookup_policy.h"

#include <algorithm>
#include <chrono>
#include <iterator>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kMembersPeriod{50};

} // namespace

ClientLookups::ClientLookups(Worker &worker) : worker_(worker), names_(worker.loop(), *this) {}

const std::string *ClientLookups::host_name(const PeerAddress &address, uint32_t session, uint64_t identity) {
    const std::string *known = names_.find(address);
    if (known == nullptr) {
        waiting_.push_back({session, identity, address, worker_.now_ms()});
    }
    return known;
}

void ClientLookups::await_members(uint32_t session, uint64_t identity) {
    waiting_.push_back({session, identity, std::nullopt, worker_.now_ms()});
    if (!period_.pending()) {
        period_.arm<&ClientLookups::on_period>(worker_.loop(), kMembersPeriod, this);
    }
}

void ClientLookups::on_host_name(const PeerAddress &address, const std::string &name) {
    const std::string copy = name; // a notified session may start another lookup, which invalidates `name`
    tell([&](const WaitingLogin &login) { return login.address == address; }, &copy);
}

void ClientLookups::on_period() {
    const bool known = worker_.members() != nullptr;
    const int64_t before_ms = worker_.now_ms() - lookup_patience_ms(worker_.config(), true);
    tell([&](const WaitingLogin &login) { return !login.address && (known || login.since_ms <= before_ms); }, nullptr);
    if (!period_.pending() &&
        std::ranges::any_of(waiting_, [](const WaitingLogin &login) { return !login.address.has_value(); })) {
        period_.arm<&ClientLookups::on_period>(worker_.loop(), kMembersPeriod, this);
    }
}

// Notifies the logins that `meant` selects. They are removed first, because a session may start a new wait at once.
template <class Meant> void ClientLookups::tell(Meant meant, const std::string *host_name) {
    const auto told =
        std::stable_partition(waiting_.begin(), waiting_.end(), [&](const WaitingLogin &l) { return !meant(l); });
    const std::vector<WaitingLogin> logins(std::make_move_iterator(told), std::make_move_iterator(waiting_.end()));
    waiting_.erase(told, waiting_.end());
    for (const WaitingLogin &login : logins) {
        worker_.on_looked_up(login.session, login.identity, host_name);
    }
}

} // namespace pgbalancer
