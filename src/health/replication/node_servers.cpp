#include "health/replication/node_servers.h"

#include "common/clock.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

// With N servers, a server that is still there is missed by N times this many random logins in one of 3000 cases.
constexpr size_t kLoginsPerServer = 8;
// While several servers are covered, a login at this interval shows which of them the address still leads to.
constexpr auto kServerLoginInterval = 2s;

} // namespace

PositionSample combine_samples(PositionSample one, const PositionSample &other) {
    one.queried_us = std::min(one.queried_us, other.queried_us);
    one.lsn = std::min(one.lsn, other.lsn);
    one.received_lsn = std::min(one.received_lsn, other.received_lsn);
    one.replay_age_us = std::max(one.replay_age_us, other.replay_age_us);
    one.replay_is_blocked |= other.replay_is_blocked;
    one.cancels_reads |= other.cancels_reads;
    // The combined receiver works if both do, on one timeline. Its process ID changes whenever one of theirs does.
    const bool receives = one.receiver_pid != 0 && other.receiver_pid != 0 && one.timeline == other.timeline;
    one.receiver_pid = receives ? one.receiver_pid + other.receiver_pid : 0;
    one.servers.add(other.servers.first());
    return one;
}

struct NodeServers::Link final : PositionConnection::Owner {
    explicit Link(NodeServers &of) : servers(of), connection(of.loop_, of.node_, of.id_, *this) {}

    void on_position(int, const PositionSample &taken) override { servers.on_position(*this, taken); }
    void on_lsn(int, const LsnSample &taken) override {
        if (sample) {
            sample->lsn = taken.lsn;
            servers.report_lsn(taken);
        }
    }
    void on_position_lost(int) override { servers.on_lost(*this); }
    void on_details(int node, const NodeDetails &details) override {
        if (this == servers.links_.front().get()) {
            servers.owner_.on_details(node, details);
        }
    }
    void on_settings(int, ServerSettings taken, int64_t queried_us) override {
        settings = std::move(taken);
        settings_queried_us = queried_us;
        if (sample) {
            servers.report_settings();
        }
    }

    NodeServers &servers;
    PositionConnection connection;
    std::string addresses;                // NodeTarget::addresses of the connection
    std::optional<PositionSample> sample; // set while the link's server is covered
    ServerSettings settings;
    int64_t settings_queried_us = 0;
    size_t misses = 0; // logins in a row that have reached another server
    bool is_lost = false;
};

NodeServers::NodeServers(EventLoop &loop, SharedState &shared, int node, NodeNumber id,
                         PositionConnection::Owner &owner)
    : loop_(loop), shared_(shared), node_(node), id_(id), owner_(owner) {
    add_link();
}

NodeServers::~NodeServers() = default;

void NodeServers::add_link() {
    links_.push_back(std::make_unique<Link>(*this));
    links_.back()->connection.assume_refusals_of(links_.front()->connection);
    added_at_ = monotonic_now();
}

// The name of a reader endpoint may resolve to another of its servers each time. The earlier servers then stay covered.
void NodeServers::configure(std::optional<NodeTarget> target, std::chrono::milliseconds timeout, bool is_flagged) {
    target_ = std::move(target);
    timeout_ = timeout;
    is_flagged_ = is_flagged;
    NodeObservation seen;
    const bool has_many = shared_.read_observation(node_, seen) && seen.many_servers;
    for (const auto &link : links_) {
        std::optional<NodeTarget> own = target_;
        if (own && link->sample && has_many) {
            own->addresses = link->addresses;
        }
        link->addresses = own ? own->addresses : std::string();
        link->connection.configure(std::move(own), timeout_);
    }
}

FunctionSet NodeServers::refused_functions() const { return links_.front()->connection.refused_functions(); }

void NodeServers::retry_refused_functions() {
    for (const auto &link : links_) {
        link->connection.retry_refused_functions();
    }
}

size_t NodeServers::covered() const {
    return static_cast<size_t>(
        std::ranges::count_if(links_, [](const auto &link) { return link->sample.has_value(); }));
}

void NodeServers::sample_positions() {
    // The last link stays, and reconnects by itself.
    for (size_t i = links_.size(); i-- > 0 && links_.size() > 1;) {
        if (links_[i]->is_lost) {
            links_.erase(links_.begin() + static_cast<ptrdiff_t>(i));
        }
    }
    if (wants_another_link()) {
        add_link();
    }
    for (const auto &link : links_) {
        if (!link->sample && target_) {
            link->addresses = target_->addresses;
            link->connection.configure(target_, timeout_);
        }
        link->connection.sample_position();
    }
}

void NodeServers::sample_lsn() {
    for (const auto &link : links_) {
        link->connection.sample_lsn();
    }
}

bool NodeServers::awaits_lsn() const {
    return std::ranges::any_of(links_, [](const auto &link) { return link->connection.awaits_lsn(); });
}

void NodeServers::ask(const char *query, NodeConnection::OnResult on_answer) {
    links_.front()->connection.ask(query, std::move(on_answer));
}

void NodeServers::report_lsn(LsnSample sample) {
    for (const auto &link : links_) {
        sample.lsn = link->sample ? std::min(sample.lsn, link->sample->lsn) : sample.lsn;
    }
    owner_.on_lsn(node_, sample);
}

bool NodeServers::wants_another_link() {
    if (covered() != links_.size() || !links_.front()->sample->in_recovery) {
        return false;
    }
    if (const uint64_t reported = shared_.take_uncovered_server(node_); reported != 0) {
        wanted_server_ = reported;
        tries_left_ = kLoginsPerServer * links_.size();
    }
    const auto is_wanted = [this](const auto &link) { return link->sample->servers.contains(wanted_server_); };
    if (tries_left_ > 0 && std::ranges::none_of(links_, is_wanted)) {
        tries_left_--;
        return true;
    }
    return links_.size() > 1 && monotonic_now() - added_at_ >= kServerLoginInterval;
}

// Only standbys can share a node. Otherwise the node is the server that the health check has reached.
bool NodeServers::belongs_to_node(const PositionSample &sample) const {
    NodeObservation seen;
    return !shared_.read_observation(node_, seen) || seen.server == 0 || sample.servers.size() == 0 ||
           sample.servers.contains(seen.server) || (sample.in_recovery && seen.in_recovery);
}

// Counts the link's login for the servers that are covered. Returns true if it has reached a new server.
bool NodeServers::take_first_sample(Link &link, const PositionSample &sample) {
    const size_t others = covered();
    bool is_new = others == 0 || (sample.servers.size() == 1 && others < ServerIds::kCapacity);
    for (const auto &other : links_) {
        if (other->sample && other->sample->servers == sample.servers) {
            other->misses = 0;
            is_new = false;
        } else if (other->sample && ++other->misses > kLoginsPerServer * others) {
            other->connection.close();
        }
    }
    link.misses = 0;
    return is_new;
}

void NodeServers::on_position(Link &link, const PositionSample &sample) {
    const bool is_first = !link.sample;
    const bool has_others = covered() > (is_first ? 0 : 1);
    if ((is_first && !take_first_sample(link, sample)) || !belongs_to_node(sample) ||
        (has_others && !sample.in_recovery)) {
        link.connection.close();
        return;
    }
    link.sample = sample;
    link.is_lost = false;
    if (is_first) {
        report_settings();
    }
    report_position();
}

void NodeServers::on_lost(Link &link) {
    link.is_lost = true;
    const bool was_covered = std::exchange(link.sample, std::nullopt).has_value();
    if (covered() == 0) {
        owner_.on_position_lost(node_);
    } else if (was_covered) {
        report_settings();
        report_position();
    }
}

void NodeServers::report_position() {
    std::optional<PositionSample> all;
    for (const auto &link : links_) {
        if (link->sample) {
            all = all ? combine_samples(std::move(*all), *link->sample) : *link->sample;
        }
    }
    // Without an id, nothing shows that a worker's connection reaches the same server. So it never counts as fresh.
    if (all && is_flagged_ && all->servers.size() == 0) {
        all->receiver_pid = 0;
        all->receiver_is_hidden = false;
    }
    if (all) {
        owner_.on_position(node_, *all);
    }
}

// If the servers differ in a setting, its value lists theirs, and so differs from the primary's.
void NodeServers::report_settings() {
    std::optional<ServerSettings> all;
    int64_t queried_us = INT64_MAX;
    for (const auto &link : links_) {
        if (!link->sample) {
            continue;
        }
        queried_us = std::min(queried_us, link->settings_queried_us);
        if (!all || !link->settings.refusal.empty()) {
            all = link->settings;
        }
        for (auto &[name, value] : all->values) {
            const auto own = link->settings.values.find(name);
            value += own != link->settings.values.end() && own->second != value ? "' or '" + own->second : "";
        }
    }
    if (all) {
        owner_.on_settings(node_, std::move(*all), queried_us);
    }
}

} // namespace pgbalancer
