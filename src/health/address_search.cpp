#include "health/address_search.h"

#include "common/words.h"
#include "pgclient/server_text.h"

#include <string_view>
#include <utility>

namespace pgbalancer {

AddressSearch::Attempt::Attempt(AddressSearch &search, NodeTarget target)
    : search_(search), target_(std::move(target)),
      connection_(search.loop_, "pgbalancer health", static_cast<NodeConnection::Owner &>(*this)) {
    connection_.open(target_);
}

void AddressSearch::Attempt::on_connection_open() {
    connection_.close();
    search_.take(target_.addresses);
}

void AddressSearch::Attempt::on_connection_failed(const NodeConnection::Failure &failure) {
    if (failure.answered || !find_sqlstate(failure.message).empty()) {
        search_.take(target_.addresses);
    }
}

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
        attempts_.push_back(std::make_unique<Attempt>(*this, std::move(single)));
    }
}

void AddressSearch::take(const std::string &address) {
    if (found_.empty()) {
        found_ = address;
        owner_.on_address_found();
    }
}

} // namespace pgbalancer
