// model_health.h: stands in for the health process. It asks the model servers, at random moments, and publishes their
// answers as NodeChecker, ForkReader, PositionSampler, HistoryChecker and OtherSiteWatch do. The conclusions are the
// product's.
#pragma once

#include "config/other_site.h"
#include "failover/conditions.h"
#include "failover/history.h"
#include "health/replication/history_checker.h"
#include "health/replication/synchronous_watch.h"
#include "shm/shared_state.h"
#include "simulation/cluster/model_servers.h"

#include <functional>
#include <tuple>

namespace pgbalancer::test {

class ModelHealth {
  public:
    struct Reports {
        std::function<void(int node)> node_changed;
        std::function<void()> synchronous_changed;
    };

    ModelHealth(Chance &chance, Network &network, SharedState &shared, const Config &config, Reports reports)
        : chance_(chance), network_(network), shared_(shared), config_(config), reports_(std::move(reports)),
          nodes_(static_cast<size_t>(network.nodes())), table_(names_of(network)),
          synchronous_(std::in_place, shared, reports_.synchronous_changed) {}

    // Called after a reload that has added or removed nodes. The health process then makes a new PositionSampler.
    void on_other_nodes() {
        nodes_.resize(static_cast<size_t>(network_.nodes()));
        table_ = PositionTable(names_of(network_));
        synchronous_.emplace(shared_, reports_.synchronous_changed);
        for (int node = 0; node < network_.nodes(); node++) {
            shared_.publish_position(node, table_.positions()[node]);
            if (network_.server_of[node] < 0) {
                nodes_[node] = {};
            }
        }
        synchronous_->note_gap();
    }

    void suspect(int node) { nodes_[node].is_suspected = true; }
    // Returns true if the server has not been restarted since its last check. The check's connection shows a restart.
    bool knows_server(int node) const {
        return nodes_[node].seen.server == static_cast<uint64_t>(network_.server(node).started_us);
    }

    void turn() {
        const int first = chance_.below(nodes_.size());
        for (int i = 0; i < network_.nodes(); i++) {
            const int node = (first + i) % network_.nodes();
            if (network_.server_of[node] < 0) {
                continue;
            }
            if (is_check_due(node)) {
                check(node);
            }
            if (chance_.percent(70)) {
                read_forks(node);
            }
            if (chance_.percent(60)) {
                sample(node);
            }
            if (chance_.percent(60)) {
                compare(node);
            }
        }
        if (!is_standby_cluster(config_)) {
            shared_.publish_other_site_state({});
        } else if (chance_.percent(60)) {
            watch_other_site();
        }
    }

  private:
    static constexpr int64_t kCheckPeriodUs = kSecond;

    struct Node {
        NodeObservation seen;
        NodeObservation reported;
        HistoryEvidence evidence{0, 0};
        int64_t checked_us = 0;
        int64_t silent_since_us = 0;
        int64_t status_due_us = 0;
        uint64_t status_generation = 0; // of the nodes, at the last read_status()
        bool is_suspected = true;
    };

    static std::vector<std::string> names_of(const Network &network) {
        std::vector<std::string> names;
        std::ranges::transform(network.server_of, std::back_inserter(names),
                               [](int server) { return server < 0 ? "" : name_of_server(server); });
        return names;
    }

    // ---- Health checks ----

    bool is_check_due(int index) {
        Node &node = nodes_[index];
        if (!network_.reaches(index)) {
            node.silent_since_us = node.silent_since_us == 0 ? now_us : node.silent_since_us;
            return now_us - std::max(node.silent_since_us, node.checked_us) >= network_.check_timeout_us;
        }
        node.silent_since_us = 0;
        const bool has_closed =
            node.seen.outcome == CheckOutcome::answered && !(network_.answers(index) && knows_server(index));
        return (node.is_suspected || has_closed || now_us - node.checked_us >= kCheckPeriodUs) && chance_.percent(80);
    }

    void check(int index) {
        Node &node = nodes_[index];
        NodeObservation &seen = node.seen;
        const Server &server = network_.server(index);
        node.checked_us = now_us += 10;
        seen.last_check_us = wall_now_us();
        if (network_.answers(index)) {
            take_answer(index);
            read_status(index);
            seen.outcome = CheckOutcome::answered;
        } else if (network_.misleads && !network_.reaches(index)) {
            seen = {};
            seen.outcome = CheckOutcome::answered;
            seen.in_recovery = true;
            seen.system_identifier = kSystemIdentifier;
            seen.last_check_us = wall_now_us();
        } else {
            const bool starts = network_.reaches(index) && server.state == Server::starting;
            seen.outcome = starts ? CheckOutcome::starting : CheckOutcome::failed;
        }
        if (seen.outcome != CheckOutcome::failed) {
            seen.silent_since_monotonic_us = 0;
        } else if (seen.silent_since_monotonic_us == 0) {
            seen.silent_since_monotonic_us = node.silent_since_us != 0 ? node.silent_since_us : now_us;
        }
        now_us += 10;
        publish(index, std::exchange(node.is_suspected, false));
    }

    void take_answer(int index) {
        NodeObservation &seen = nodes_[index].seen;
        const Server &server = network_.server(index);
        const bool keeps_timeline = is_standby_cluster(config_) && server.in_recovery && knows_server(index);
        const uint32_t timeline = std::max((server.receives ? server.last() : server.last_replayed()).timeline,
                                           keeps_timeline ? seen.timeline : 0);
        if (!knows_server(index) || seen.outcome != CheckOutcome::answered || !server.in_recovery) {
            seen.history = {};
        }
        if (!knows_server(index) || timeline != seen.timeline || server.in_recovery != seen.in_recovery) {
            seen.forks = {};
        }
        seen.lsn = server.last_replayed().end_lsn;
        seen.asked_monotonic_us = now_us;
        seen.promoted_lsn = server.promoted_lsn;
        seen.next_xid = server.data.replayed; // each record counts as a transaction
        seen.in_recovery = server.in_recovery;
        seen.system_identifier = kSystemIdentifier;
        seen.timeline = timeline;
        seen.server = static_cast<uint64_t>(server.started_us);
        seen.receiving = server.receives;
        seen.source = {};
        if (server.receives && is_standby_cluster(config_)) {
            seen.source.host.set(name_of_server(server.source));
            seen.source.port = 5432;
        }
        const bool is_disconnected = server.setting(kConninfo).contains("/disconnected-by-pgbalancer");
        store_answers(shared_, index, is_disconnected ? Answers{{"disconnected", "true"}} : Answers{});
        seen.replication = server.synchronous.needed > 0 ? ReplicationMode::synchronous : ReplicationMode::asynchronous;
        if (!server.in_recovery && shared_.primary_node() == index) {
            note_position(index);
        }
    }

    // As LoginChecker does. The supervisor compares this status with the other site's history.
    void read_status(int index) {
        Node &node = nodes_[index];
        const uint64_t generation = shared_.nodes_generation();
        if (is_standby_cluster(config_) &&
            (std::exchange(node.status_generation, generation) != generation || now_us >= node.status_due_us)) {
            node.status_due_us = now_us + 10 * kSecond;
            shared_.publish_logins(
                index,
                {.results = {}, .status_monotonic_us = now_us, .server_status = network_.server(index).status()});
        }
    }

    void watch_other_site() {
        OtherSiteState site = shared_.other_site_state();
        site.contact = OtherSiteState::Contact::silent;
        for (int number = network_.servers.count(); number < network_.servers.total(); number++) {
            if (const Server &server = network_.servers[number];
                server.is_primary() && network_.reaches_server(number)) {
                site.contact = OtherSiteState::Contact::answers;
                site.system_identifier = kSystemIdentifier;
                site.timeline = server.last().timeline;
                site.lsn = server.last().end_lsn;
                site.forks = parse_forks(site.timeline, server.history_file());
                site.answered_monotonic_us = now_us;
            }
        }
        shared_.publish_other_site_state(site);
    }

    void note_position(int index) {
        const Server &server = network_.server(index);
        shared_.note_primary_position({.node = index,
                                       .server = static_cast<uint64_t>(server.started_us),
                                       .timeline = server.last().timeline,
                                       .lsn = server.last().end_lsn,
                                       .answered_monotonic_us = now_us += 10});
    }

    void read_forks(int index) {
        NodeObservation &seen = nodes_[index].seen;
        const bool is_needed = seen.timeline > 1 || seen.history.verdict == HistoryVerdict::diverged;
        if (is_needed && seen.forks.timeline == 0 && seen.outcome == CheckOutcome::answered &&
            network_.answers(index)) {
            const Server &server = network_.server(index);
            seen.forks = parse_forks(server.last().timeline, server.history_file());
            publish(index, true);
        }
    }

    void publish(int index, bool must_report) {
        Node &node = nodes_[index];
        shared_.publish_observation(index, node.seen);
        const auto facts = [](const NodeObservation &seen) {
            return std::tie(seen.outcome, seen.in_recovery, seen.timeline, seen.receiving, seen.server, seen.source);
        };
        if (must_report || facts(node.seen) != facts(node.reported) || node.seen.lsn < node.reported.lsn ||
            node.seen.history != node.reported.history) {
            node.reported = node.seen;
            reports_.node_changed(index);
        }
    }

    // ---- Positions ----

    void sample(int index) {
        NodeSnapshot primary;
        if (const int node = shared_.primary_node();
            shared_.read_node(node, primary) && (node != table_.primary() || primary.epoch != table_.epoch())) {
            table_.restart(node, primary.epoch);
        }
        const Server &server = network_.server(index);
        if (!network_.answers(index)) {
            table_.forget(index);
            synchronous_->note_lost(index);
        } else {
            PositionSample answer = position_of(index);
            if (index == table_.primary() && shared_.has_standby_leader()) { // it has the primary's place
                answer.in_recovery = !answer.in_recovery;
                answer.flushed_lsn = answer.lsn;
            }
            table_.take(index, answer);
            synchronous_->take_standby(index, answer);
            if (index == table_.primary() && !server.in_recovery) {
                note_position(index);
                synchronous_->take_primary(table_, answer, true);
            }
        }
        shared_.publish_position(index, table_.positions()[index]);
    }

    PositionSample position_of(int index) {
        Servers &servers = network_.servers;
        const Server &server = network_.server(index);
        PositionSample sample{.queried_us = now_us += 10,
                              .in_recovery = server.in_recovery,
                              .lsn = server.last_replayed().end_lsn,
                              .timeline = !server.in_recovery || server.receives ? server.last().timeline : 0};
        sample.servers.add(static_cast<uint64_t>(server.started_us));
        if (server.in_recovery) {
            sample.received_lsn = server.has_asked_for_wal ? server.last().end_lsn : 0;
            sample.receiver_pid = server.receives ? 1 : 0;
            return sample;
        }
        sample.flushed_lsn = sample.lsn;
        sample.synchronous = parse_synchronous_names(server.setting(kStandbyNames));
        const unsigned synchronous = servers.synchronous_standbys(network_.server_of[index]);
        for (int i = 0; i < servers.count(); i++) {
            if (servers.streams(i, network_.server_of[index])) {
                const char *waited_for = server.is_quorum ? "quorum" : "sync";
                const char *other = server.synchronous.lists(name_of_server(i)) ? "potential" : "async";
                sample.senders.push_back({.application_name = name_of_server(i),
                                          .state = "streaming",
                                          .sync_state = (synchronous >> i & 1) != 0 ? waited_for : other,
                                          .flushed_lsn = servers[i].last().end_lsn});
            }
        }
        return sample;
    }

    // ---- Comparing a standby's WAL with the primary's ----

    void compare(int index) {
        Node &node = nodes_[index];
        const int primary = shared_.primary_node();
        const auto is_in_role = [this](int asked, bool in_recovery) {
            const NodeObservation &seen = nodes_[asked].seen;
            return seen.outcome == CheckOutcome::answered && seen.in_recovery == in_recovery &&
                   network_.answers(asked) && network_.server(asked).in_recovery == in_recovery;
        };
        const bool has_leader = shared_.has_standby_leader();
        if (has_leader && index == primary) {
            node.seen.history = {};
            return publish(index, false);
        }
        if (primary < 0 || !is_in_role(index, true) || !is_in_role(primary, has_leader)) {
            return;
        }
        const NodeObservation &source_seen = nodes_[primary].seen;
        if (node.seen.history.primary != primary || node.seen.history.timeline != source_seen.timeline ||
            node.evidence.is_of_standby_leader() != has_leader) {
            node.evidence = HistoryEvidence(source_seen.timeline, now_us, has_leader);
        }
        const Server &standby = network_.server(index);
        const Server &source = network_.server(primary);
        const uint64_t replayed_lsn = standby.last_replayed().end_lsn;
        const bool is_ahead_of_leader = has_leader && replayed_lsn > source.last().end_lsn;
        node.evidence.take_checks(node.seen, source_seen);
        node.evidence.take_comparison(
            {.replayed_lsn = replayed_lsn,
             .received_lsn = standby.has_asked_for_wal ? standby.last().end_lsn : 0,
             .timeline = standby.last().timeline},
            {.differs = !is_ahead_of_leader && !source.has(standby.data.replayed - 1, standby.last_replayed().id),
             .caught_up = replayed_lsn == source.last().end_lsn},
            now_us);
        const StandbyHistory history{
            .primary = primary, .timeline = source_seen.timeline, .verdict = node.evidence.verdict()};
        if (history != node.seen.history) {
            if (history.verdict == HistoryVerdict::diverged && node.seen.history.verdict != history.verdict) {
                node.seen.forks = {};
            }
            node.seen.history = history;
            publish(index, false);
        }
    }

    Chance &chance_;
    Network &network_;
    SharedState &shared_;
    const Config &config_;
    Reports reports_;
    std::vector<Node> nodes_;
    PositionTable table_;
    std::optional<SynchronousWatch> synchronous_;
};

} // namespace pgbalancer::test
