// synchronous_keeper.cpp: gives SynchronousPolicy its input from shared memory, and publishes its results.
#include "common/log.h"
#include "common/text.h"
#include "failover/conditions.h"
#include "failover/successor.h"
#include "failover/synchronous_policy.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

namespace {

constexpr int64_t kSamplePeriodUs = 200'000;
constexpr int64_t kAlertUs = 300'000; // after a node has changed, samples follow each other at once for this long

} // namespace

int SynchronousKeeper::server() {
    const SynchronousRecord record = shared_.synchronous().record.read();
    if (!record.is_automatic && std::exchange(status_.is_second, false)) {
        shared_.synchronous().status.write(status_);
    }
    const int node = record.server;
    // A node that a reload has just added may not be in this process's configuration yet.
    server_ = node >= 0 && node < std::ssize(config_.backends) && !config_.backends[node].removed ? node : -1;
    return server_;
}

void SynchronousKeeper::end_session(std::string_view error) {
    policy_ = {};
    proposal_ = revision_ = 0;
    status_.releasable = status_.namesakes = {};
    status_.problem.set(error);
    shared_.synchronous().status.write(status_);
}

bool SynchronousKeeper::begin_sample(int64_t now_us) {
    const SynchronousRecord record = shared_.synchronous().record.read();
    // A promise with holders must be watched even if it cannot be stored. No step that changes the server follows one.
    if (record.server != server_ || record.answered != shared_.synchronous().proposal.read().number ||
        (!record.is_stored && record.promise.holders.none())) {
        return false;
    }
    const uint64_t generation = shared_.nodes_generation();
    if (std::exchange(nodes_generation_, generation) != generation) {
        nodes_changed_us_ = now_us;
    }
    if (record.revision == revision_ && now_us - nodes_changed_us_ >= kAlertUs && !policy_.findings().is_changing &&
        now_us - sampled_us_ < kSamplePeriodUs) {
        return false;
    }
    revision_ = record.revision;
    sampled_us_ = now_us;
    return true;
}

SynchronousStep SynchronousKeeper::take(const PrimarySample &sample) {
    const SynchronousRecord record = shared_.synchronous().record.read();
    if (record.revision != revision_) {
        return {};
    }
    // What the policy has proven holds only while nothing else has changed the record.
    const bool is_own = proposal_ != 0 && record.author == proposal_;
    if (std::exchange(decided_revision_, revision_) != revision_ && !is_own) {
        policy_ = {};
    }
    const SynchronousMode mode = record.is_strict      ? SynchronousMode::strict
                                 : record.is_automatic ? SynchronousMode::automatic
                                 : record.is_wanted    ? SynchronousMode::on
                                                       : SynchronousMode::off;
    const SynchronousStep step = policy_.next({.mode = mode,
                                               .count = config_.synchronous_node_count,
                                               .stored = record.promise,
                                               .is_own = is_own,
                                               .standbys = standbys(record),
                                               .sample = sample});
    report(sample.time_us);
    if (step.kind == SynchronousStep::record) {
        proposal_ = record.answered + 1;
        shared_.synchronous().proposal.write({.number = proposal_, .revision = revision_, .promise = step.promise});
    } else if (step.kind == SynchronousStep::set) {
        log_at(step.promise.list.view().empty() ? LogLevel::warning : LogLevel::notice,
               "changing the primary's synchronous_standby_names from '{}' to '{}'", sample.list,
               step.promise.list.view());
    }
    return step;
}

std::vector<StandbyFacts> SynchronousKeeper::standbys(const SynchronousRecord &record) const {
    const SynchronousNames listed = parse_synchronous_names(record.promise.list.view());
    std::vector<StandbyFacts> all;
    for (int node = 0; node < std::min(shared_.node_count(), static_cast<int>(config_.backends.size())); node++) {
        const BackendConfig &backend = config_.backends[node];
        const NodeSnapshot known = current_snapshot(shared_, node);
        if (node == record.server || backend.removed || known.status == NodeStatus::removed || known.many_servers ||
            backend.many_servers || known.fault == NodeFault::same_server) {
            continue;
        }
        NodeObservation seen;
        NodePosition position;
        (void)shared_.read_observation(node, seen);
        (void)shared_.read_position(node, position);
        const bool is_standby = seen.outcome == CheckOutcome::answered && seen.in_recovery;
        const bool is_sound = known.fault == NodeFault::none || known.fault == NodeFault::unsteady;
        // Right after a start, a standby has not told its name yet. The only holder must have the only listed name.
        const Answers answers = last_answers(shared_, node);
        const bool is_named_by_record =
            !answers.contains("standby_name") && record.promise.holders[node] && listed.names.size() == 1;
        all.push_back({.node = node,
                       .id = backend.id,
                       .name = is_named_by_record ? listed.names.front() : streaming_name(backend, answers),
                       .is_up = is_standby && is_sound && (seen.receiving || position.proven_lag_us >= 0),
                       .is_lost = seen.outcome == CheckOutcome::failed || seen.outcome == CheckOutcome::starting,
                       .is_leaving = is_taken_out(known.status) || seen.outcome == CheckOutcome::starting,
                       .nosync = backend.tags.nosync(),
                       .nofailover = backend.tags.nofailover() || !backend.allow_to_failover,
                       .is_delayed = answers.contains("delayed") && answers.at("delayed") == "true",
                       .priority = backend.tags.failover_priority(),
                       .own_lsn = std::max(position.lsn, position.received_lsn),
                       .receiver_pid = position.receiver_pid,
                       .asked_us = position.sampled_monotonic_us});
        const bool shows_receivers = config_.sr_check_period.count() != 0 && position.sampled_monotonic_us != 0 &&
                                     (position.refused & ServerFunction::wal_receiver) == 0;
        if (const auto named = answers.find("receiver_pid"); shows_receivers && named != answers.end()) {
            all.back().named_receiver_pid = number_or_zero<int>(named->second);
        }
    }
    return all;
}

void SynchronousKeeper::report(int64_t now_us) {
    const SynchronousPolicy::Findings &found = policy_.findings();
    if (found.foreign_list && *found.foreign_list != kAwaitNoStandby) {
        log_at(LogLevel::warning,
               "the primary's synchronous_standby_names was changed to '{}' outside pgbalancer; synchronous_mode "
               "overrides that",
               *found.foreign_list);
        status_.foreign_list.set(*found.foreign_list);
        status_.foreign_monotonic_us = now_us;
    }
    if (std::exchange(status_.is_second, found.is_second) != found.is_second) {
        log_at(LogLevel::notice, "{}",
               found.is_second ? "another pgbalancer manages the primary, so this one promotes no standby by itself"
                               : "no other pgbalancer manages the primary any more");
    }
    const auto before = status_.problem;
    status_.problem.set(found.problem);
    if (!found.problem.empty() && status_.problem != before) {
        const bool is_managed = shared_.synchronous().record.read().promise.is_managed;
        log_at(LogLevel::warning, "{}{}", is_managed ? "" : "synchronous_mode cannot be set up: ", found.problem);
    }
    status_.sampled_monotonic_us = now_us;
    status_.releasable = found.releasable;
    status_.namesakes = found.namesakes;
    shared_.synchronous().status.write(status_);
}

} // namespace pgbalancer
