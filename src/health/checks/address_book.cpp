#include "health/checks/address_book.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/text.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <arpa/inet.h>
#include <fmt/format.h>
#include <iterator>
#include <string_view>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// Each name is resolved this often, because a provider fails over by changing its names.
constexpr auto kLookupPeriod = 1s;
constexpr auto kLookupSpacing = 100ms; // least time between two lookups of one name
// A name rotates if it has changed this often in a row, each time soon after the previous change. It is then resolved
// less often, because each change costs new connections.
constexpr int kRotatingChanges = 8;
constexpr auto kQuickChange = 1min;
constexpr auto kRotatingPeriod = 10s;

bool needs_lookup(const std::string &host) {
    unsigned char address[sizeof(in6_addr)];
    const std::string plain = host.substr(0, host.find('%')); // an IPv6 address may name its interface
    return !host.empty() && host[0] != '/' && inet_pton(AF_INET, host.c_str(), address) != 1 &&
           inet_pton(AF_INET6, plain.c_str(), address) != 1;
}

std::string text_of(const ResolvedAddress &resolved) {
    char text[INET6_ADDRSTRLEN] = {};
    const void *address =
        resolved.family() == AF_INET6
            ? static_cast<const void *>(&reinterpret_cast<const sockaddr_in6 *>(&resolved.storage)->sin6_addr)
            : &reinterpret_cast<const sockaddr_in *>(&resolved.storage)->sin_addr;
    return inet_ntop(resolved.family(), address, text, sizeof text) != nullptr ? text : "";
}

// Joins the addresses with commas, `first` in front. The rest are sorted, because name servers vary the order.
std::string list_of(std::vector<std::string> addresses, const std::string &first) {
    std::ranges::sort(addresses, {}, [&first](const std::string &one) { return std::pair(one != first, one); });
    return fmt::format("{}", fmt::join(addresses, ","));
}

} // namespace

void AddressBook::configure(const Config &config) {
    while (entries_.size() < config.backends.size()) {
        auto &entry = *entries_.emplace_back(std::make_unique<Entry>());
        entry.node = static_cast<int>(entries_.size()) - 1;
    }
    for (size_t i = 0; i < entries_.size(); i++) {
        Entry &entry = *entries_[i];
        const bool wanted = !config.backends[i].removed && needs_lookup(config.backends[i].hostname);
        const bool is_new = wanted && (!entry.is_name || entry.host != config.backends[i].hostname);
        entry.host = config.backends[i].hostname;
        entry.is_name = wanted;
        if (is_new || !wanted) {
            entry.resolving.cancel();
            entry.answered = false;
            entry.addresses.clear();
        }
        if (is_new) {
            resolve(entry);
        }
    }
    if (std::ranges::any_of(entries_, &Entry::is_name) && !period_.pending()) {
        period_.arm<&AddressBook::on_period>(loop_, kLookupPeriod, this, true);
    }
}

void AddressBook::resolve_again(int node) {
    Entry &entry = *entries_[static_cast<size_t>(node)];
    if (entry.is_name && monotonic_now() - entry.resolve_started_at >= kLookupSpacing) {
        resolve(entry);
    }
}

void AddressBook::prefer(int node, const std::string &address) {
    Entry &entry = *entries_[static_cast<size_t>(node)];
    std::vector<std::string> all;
    for (std::string_view rest = entry.addresses; !rest.empty();) {
        all.emplace_back(take_until(rest, ','));
    }
    entry.preferred = address;
    if (std::string list = list_of(std::move(all), address); list != entry.addresses) {
        log_at(LogLevel::warning, "host name {}: the server answers at {}, which is tried first from now on",
               entry.host, address);
        entry.addresses = std::move(list);
        on_change_(node);
    }
}

bool AddressBook::rotates(const Entry &entry) {
    return entry.quick_changes >= kRotatingChanges && monotonic_now() - entry.changed_at < kQuickChange;
}

void AddressBook::on_period() {
    for (const auto &entry : entries_) {
        if (entry->is_name && (!rotates(*entry) || monotonic_now() - entry->resolve_started_at >= kRotatingPeriod)) {
            resolve(*entry);
        }
    }
}

void AddressBook::resolve(Entry &entry) {
    if (!entry.resolving.is_pending()) {
        entry.resolve_started_at = monotonic_now();
        dns_.resolve(entry.host, entry.resolving, [this, &entry](const auto &answer) { on_answer(entry, answer); });
    }
}

void AddressBook::on_answer(Entry &entry, const DnsClient::Addresses &answer) {
    std::vector<std::string> found;
    if (answer) {
        std::ranges::transform(*answer, std::back_inserter(found), [](const auto &one) { return text_of(one); });
        std::erase(found, "");
    } else {
        log_at(LogLevel::debug, "could not resolve host name {}: {}", entry.host, answer.error().message);
    }
    const std::string addresses = list_of(std::move(found), entry.preferred);
    const bool first = !entry.answered;
    entry.answered = true;
    if (first || (!addresses.empty() && addresses != entry.addresses)) {
        if (!first) {
            const bool is_quick = monotonic_now() - entry.changed_at < kQuickChange;
            entry.quick_changes = is_quick ? std::min(entry.quick_changes + 1, kRotatingChanges) : 0;
            entry.changed_at = monotonic_now();
            log_at(rotates(entry) ? LogLevel::debug : LogLevel::notice, "host name {} now resolves to {}", entry.host,
                   addresses);
        }
        entry.addresses = addresses;
        on_change_(entry.node);
    }
}

NodeTarget AddressBook::target(int node, const BackendConfig &backend, const ServerLogin &login) const {
    NodeTarget target = node_target(backend, login);
    target.lookup = lookup(node);
    target.addresses = addresses(node);
    target.password_timeout = {backend.health_check_timeout / 2};
    return target;
}

std::optional<NodeTarget> AddressBook::monitoring_target(int node, const Config &config) const {
    const BackendConfig &backend = config.backends[static_cast<size_t>(node)];
    if (backend.removed || lookup(node) == NodeTarget::Lookup::pending ||
        (config.sr_check_user.empty() && backend.health_check_user.empty())) {
        return std::nullopt;
    }
    return target(node, backend, login_for(LoginPurpose::positions, config, backend));
}

// ---- AddressSearch ----

void AddressSearch::start(const NodeTarget &target, std::chrono::milliseconds delay) {
    stop();
    if (target.addresses.contains(',')) {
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
