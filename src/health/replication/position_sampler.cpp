#include "health/replication/position_sampler.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "config/other_site.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::milliseconds kShortestPeriod = 10ms;
constexpr std::chrono::milliseconds kSampleDelay = 1s; // a sample that is later than this leaves a gap

std::vector<std::string> application_names(const Config &config) {
    std::vector<std::string> names;
    names.reserve(config.backends.size());
    for (const BackendConfig &backend : config.backends) {
        names.push_back(backend.removed ? std::string() : backend.application_name);
    }
    return names;
}

} // namespace

// ---- PositionSampler ----

PositionSampler::PositionSampler(EventLoop &loop, SharedState &shared, const AddressBook &addresses,
                                 const Config &config, std::function<void()> on_synchronous_change,
                                 PositionWakeups wakeups)
    : loop_(loop), shared_(shared), addresses_(addresses), table_(application_names(config)),
      synchronous_(shared, std::move(on_synchronous_change)), settings_(shared, config), published_(table_.positions()),
      commits_(loop, shared, table_, servers_, wakeups.to_health), wakeup_to_workers_(wakeups.to_workers) {
    for (int i = 0; i < static_cast<int>(config.backends.size()); i++) {
        shared_.publish_position(i, published_[static_cast<size_t>(i)]);
        shared_.publish_details(i, {});
        servers_.push_back(std::make_unique<NodeServers>(loop_, shared_, i, config.backends[static_cast<size_t>(i)].id,
                                                         static_cast<PositionConnection::Owner &>(*this)));
    }
    synchronous_.note_gap();
    configure(config);
}

void PositionSampler::configure(const Config &config) {
    table_.rename(application_names(config));
    promotes_standbys_ = promotes_standbys(config);
    longest_spacing_ = config.sr_check_period + kSampleDelay;
    commits_.configure(config.read_your_writes == ReadYourWrites::strict);
    nosync_.clear();
    for (const BackendConfig &backend : config.backends) {
        nosync_.push_back(backend.tags.nosync());
    }
    for (size_t i = 0; i < servers_.size(); i++) {
        if (settings_.has_hidden_settings(static_cast<int>(i))) {
            servers_[i]->configure(std::nullopt, 0ms, false); // only a new login shows that a role's setting was reset
        }
        servers_[i]->configure(
            config.sr_check_period == 0ms ? std::nullopt : addresses_.monitoring_target(static_cast<int>(i), config),
            config.backends[i].health_check_timeout, config.backends[i].many_servers);
    }
    if (!is_standby_cluster(config) || config.sr_check_period == 0ms) {
        site_.reset();
        shared_.publish_other_site_state({});
    } else if (site_ && site_->serves(config)) {
        site_->configure(config);
    } else {
        site_.emplace(loop_, shared_, config, [this] { publish(); });
    }
    publish();
    period_.disarm();
    if (config.sr_check_period != 0ms) {
        period_.arm<&PositionSampler::on_period>(loop_, std::max(config.sr_check_period, kShortestPeriod), this, true);
        on_period();
    } else {
        synchronous_.note_gap();
    }
}

// A primary that is lost leaves no gap. So the primary must have answered a client or a health check meanwhile.
void PositionSampler::find_gap() {
    NodeObservation seen;
    const int primary = shared_.primary_node();
    if (primary < 0 || has_standby_leader_ || !shared_.read_observation(primary, seen)) {
        return;
    }
    const uint64_t answers = shared_.answers(primary);
    const std::chrono::nanoseconds alive_at = std::exchange(primary_answers_, answers) != answers
                                                  ? monotonic_now()
                                                  : std::chrono::microseconds(seen.asked_monotonic_us);
    if (alive_at - synchronous_sampled_at_ > longest_spacing_) {
        synchronous_.note_gap();
    }
}

void PositionSampler::retry_refused_functions() {
    for (const auto &servers : servers_) {
        servers->retry_refused_functions();
    }
}

void PositionSampler::on_period() {
    note_primary();
    find_gap();
    for (const auto &servers : servers_) {
        servers->sample_positions();
    }
    commits_.on_period();
    watch_other_site();
}

void PositionSampler::watch_other_site() {
    if (!site_) {
        return;
    }
    site_->on_period();
    if (const char *query = site_->receipt_query(); query != nullptr && has_standby_leader_) {
        NodeServers &leader = *servers_[static_cast<size_t>(table_.primary())];
        if ((leader.refused_functions() & ServerFunction::wal_receiver) == 0) {
            leader.ask(query, [this](const PGresult &answer) { site_ ? site_->take_receipt(answer) : void(); });
        }
    }
}

void PositionSampler::on_lsn(int node, const LsnSample &sample) {
    note_primary();
    LsnSample taken = sample;
    taken.flushed_lsn = has_standby_leader_ ? sample.lsn : sample.flushed_lsn;
    table_.take_lsn(node, taken);
    commits_.on_lsn(node, taken);
    publish();
}

// A leader that has left recovery gets the other role too, so that the table discards its sample.
PositionSample PositionSampler::as_primary(PositionSample leader) const {
    leader.in_recovery = !leader.in_recovery;
    leader.flushed_lsn = leader.lsn;
    if (leader.timeline == 0) { // it receives nothing at present
        leader.timeline = table_.positions()[static_cast<size_t>(table_.primary())].timeline;
    }
    return leader;
}

void PositionSampler::on_position(int node, const PositionSample &sample) {
    note_primary();
    if (site_) {
        site_->take_node(node, sample);
    }
    if (node == table_.primary()) {
        take_primary(node, has_standby_leader_ ? as_primary(sample) : sample);
    } else {
        table_.take(node, sample);
        synchronous_.take_standby(node, sample);
    }
    publish();
}

void PositionSampler::take_primary(int node, const PositionSample &sample) {
    // A standby must not count as fresh by a position from before the inherited commits were known.
    if (!sample.in_recovery && !shared_.table_marks().has_inherited.load()) {
        commits_.inherit_commits();
    } else {
        table_.take(node, sample);
    }
    synchronous_.take_standby(node, sample);
    if (sample.in_recovery || sample.lsn == 0) {
        return;
    }
    const FunctionSet refused = servers_[static_cast<size_t>(node)]->refused_functions();
    // Without its timeline, a position is only reported. It must not count as accepted unless a primary has flushed it.
    const bool is_flushed = (refused & ServerFunction::flush_position) == 0 && !has_standby_leader_;
    shared_.note_primary_position({.node = node,
                                   .server = sample.servers.first(),
                                   .timeline = is_flushed ? sample.timeline : 0,
                                   .lsn = sample.flushed_lsn,
                                   .answered_monotonic_us = monotonic_now_us()});
    // Without synchronous_standby_names, replication would seem asynchronous. So the last known set stays.
    if ((refused & ServerFunction::current_setting) == 0 && !has_standby_leader_) {
        synchronous_sampled_at_ = std::chrono::microseconds(sample.queried_us);
        synchronous_.take_primary(table_, sample, promotes_standbys_);
    }
}

void PositionSampler::on_settings(int node, ServerSettings settings, int64_t queried_us) {
    note_primary();
    settings_.take(node, std::move(settings), queried_us);
    publish();
}

void PositionSampler::on_position_lost(int node) {
    note_primary();
    synchronous_.note_lost(node);
    settings_.forget(node);
    table_.forget(node);
    publish();
    shared_.publish_details(node, {});
}

void PositionSampler::note_primary() {
    table_.set_commits_are_flushed(shared_.instances().commits_are_flushed);
    const uint64_t generation = shared_.nodes_generation();
    if (generation == nodes_generation_) {
        return;
    }
    const int primary = shared_.primary_node();
    NodeSnapshot snapshot;
    if (primary >= 0 && !shared_.read_node(primary, snapshot)) {
        return;
    }
    nodes_generation_ = generation;
    // While there is no primary, the table is kept: the standbys' positions relative to the former primary stay valid.
    if (primary >= 0 && (primary != table_.primary() || snapshot.epoch != table_.epoch())) {
        table_.restart(primary, snapshot.epoch);
        has_standby_leader_ = snapshot.standby_leader;
        settings_.follow(primary);
        publish();
    }
}

void PositionSampler::publish() {
    bool is_fresher = false;
    for (size_t i = 0; i < published_.size(); i++) {
        NodePosition now = table_.positions()[i];
        // A nosync standby is always published as "async". SynchronousWatch separately publishes whether commits wait
        // for it anyway.
        if (nosync_[i] && !now.replication_sync_state.view().empty()) {
            now.replication_sync_state.set("async");
        }
        settings_.describe(static_cast<int>(i), now);
        now.refused = servers_[i]->refused_functions();
        if (site_) {
            site_->describe(static_cast<int>(i), now);
        }
        if (!(now == published_[i])) {
            shared_.publish_position(static_cast<int>(i), now);
            const NodePosition before = std::exchange(published_[i], now);
            is_fresher |=
                before.fresh_until_us < now.fresh_until_us || before.confirmed_until_us < now.confirmed_until_us;
        }
    }
    if (is_fresher) {
        send_wakeup(wakeup_to_workers_);
    }
}

} // namespace pgbalancer
