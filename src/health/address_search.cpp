#include "health/address_search.h"

#include "common/words.h"
#include "pgclient/server_text.h"

#include <string_view>
#include <utility>

namespace pgbalancer {

void AddressSearch::start(const NodeTarget &target, std::chrono::milliseconds delay) {
    stop();
    if (target.addresses.find(',') != std::string::npos) {
        target_ = target;
        delay_.arm<&AddressSearch::begin>(loop_, delay, this);
    }
}

void AddressSearch::stop() {
    delay_.disarm();
    attempts_.clear();
    found_.clear();
}

void AddressSearch::begin() {
    for (std::string_view rest = target_.addresses; !rest.empty();) {
        NodeTarget single = target_;
        single.addresses = take_until(rest, ',');
        const auto on_failure = [this, address = single.addresses](const NodeConnection::Failure &failure) {
            if (failure.answered || !find_sqlstate(failure.message).empty()) {
                take(address);
            }
        };
        NodeConnection &attempt =
            *attempts_.emplace_back(std::make_unique<NodeConnection>(loop_, "pgbalancer health", on_failure));
        attempt.open(single, NodeConnection::kNoDeadline, [this, &attempt, address = single.addresses] {
            attempt.close();
            take(address);
        });
    }
}

void AddressSearch::take(const std::string &address) {
    if (found_.empty()) {
        found_ = address;
        on_found_();
    }
}

} // namespace pgbalancer
