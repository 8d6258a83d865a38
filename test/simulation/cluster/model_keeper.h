// model_keeper.h: stands in for SynchronousSession. It carries the steps of the product's SynchronousKeeper to the
// model servers. A statement may arrive late, also after its pgbalancer has crashed.
#pragma once

#include "failover/successor.h"
#include "failover/synchronous_policy.h"
#include "simulation/cluster/model_servers.h"

namespace pgbalancer::test {

// A mistake that a test plants, to show that the simulation would find it.
enum class WrongOrder {
    none,
    list_before_record,
    list_before_disk,
    holders_before_wal,
    holders_before_checkpointer,
    holders_before_rivals_end,
    success_before_confirmation, // of a commit that was canceled
};

class ModelKeeper {
  public:
    ModelKeeper(Chance &chance, Network &network, SharedState &shared, const Config &config, WrongOrder wrong_order)
        : chance_(chance), network_(network), servers_(network.servers), shared_(shared), wrong_order_(wrong_order),
          keeper_(shared, config) {
        keeper_.end_session();
    }

    int server() const { return node_ < 0 ? -1 : network_.server_of[node_]; }

    // Returns true if the keeper has made a proposal, or has sent a statement that changes the server.
    bool take_step() {
        if (!connect() || session_->change) {
            return false;
        }
        answered_us_ = now_us;
        if (std::exchange(must_reload_, false)) {
            servers_.reload(server());
            return true;
        }
        if (!keeper_.begin_sample(now_us)) {
            return false;
        }
        const SynchronousStep step = keeper_.take(sample());
        if (step.kind == SynchronousStep::set ||
            (step.kind == SynchronousStep::record && wrong_order_ == WrongOrder::list_before_record)) {
            send(std::string(step.promise.list.view()));
        } else if (step.kind == SynchronousStep::reset) {
            send("");
            reset_standbys();
        } else if (step.kind == SynchronousStep::claim) {
            session_->is_watcher = false;
        }
        return step.kind != SynchronousStep::wait && step.kind != SynchronousStep::wake; // no model standby sleeps
    }

  private:
    // Returns true if the session is open, and reaches its server.
    bool connect() {
        const int node = keeper_.server();
        if (std::exchange(node_, node) != node ||
            (session_ && (session_->has_ended || now_us - answered_us_ > network_.check_timeout_us))) {
            session_.reset();
            must_reload_ = false;
            keeper_.end_session();
        }
        if (node < 0 || !network_.answers(node) || network_.server(node).in_recovery) {
            return false;
        }
        if (!session_) {
            session_ = network_.server(node).keepers.emplace_back(std::make_shared<KeeperSession>());
            session_->is_watcher = keeper_.begins_as_watcher();
        }
        return true;
    }

    void send(const std::string &list) {
        const bool is_late = servers_.has_late_statements && chance_.percent(30);
        session_->change = list;
        session_->arrives_us = now_us + (is_late ? chance_.one_of({kSecond, 5 * kSecond, 9 * kSecond}) : 0);
        must_reload_ = true;
        servers_.serve_keepers(server());
    }

    void reset_standbys() {
        for (int node = 0; node < network_.nodes(); node++) {
            if (network_.answers(node) && current_snapshot(shared_, node).role == NodeRole::standby) {
                network_.server(node).data.altered.erase(kStandbyNames);
                servers_.reload(network_.server_of[node]);
            }
        }
    }

    PrimarySample sample() {
        const Server &primary = network_.server(node_);
        const Settings &files = primary.data.altered;
        PrimarySample sample{.time_us = now_us += 10,
                             .list = primary.setting(kStandbyNames),
                             .in_files = files.contains(kStandbyNames) ? files.at(kStandbyNames) : "",
                             .checkpointer_is_current = now_us >= primary.checkpoint_until_us ||
                                                        wrong_order_ == WrongOrder::holders_before_checkpointer,
                             .is_watcher = session_->is_watcher,
                             .flushed_lsn = primary.last().end_lsn};
        session_->asked_us = now_us;
        for (const auto &other : primary.keepers) {
            const bool is_keeper = other != session_ && !other->is_watcher;
            sample.sees_keeper = sample.sees_keeper || (is_keeper && now_us - other->asked_us < 3 * kSecond);
            sample.keeper_works = sample.keeper_works || (is_keeper && other->asked_us > session_->began_us);
            sample.sees_watcher = sample.sees_watcher || (other != session_ && other->is_watcher);
            if (is_keeper && !session_->is_watcher && wrong_order_ != WrongOrder::holders_before_rivals_end) {
                sample.has_rivals = other->has_ended = true;
            }
        }
        const std::vector<std::string> &names = primary.synchronous.names;
        for (int i = 0; i < servers_.count(); i++) {
            if (servers_.streams(i, server())) {
                const auto place = std::ranges::find(names, name_of_server(i));
                sample.senders.push_back(
                    {.pid = servers_[i].connections,
                     .name = name_of_server(i),
                     .streams = true,
                     .priority = place == names.end() ? 0 : static_cast<int>(place - names.begin()) + 1,
                     .flushed_lsn = wrong_order_ == WrongOrder::holders_before_wal ? sample.flushed_lsn
                                                                                   : servers_[i].last().end_lsn});
            }
        }
        return sample;
    }

    Chance &chance_;
    Network &network_;
    Servers &servers_;
    const SharedState &shared_;
    const WrongOrder wrong_order_;
    SynchronousKeeper keeper_;
    int node_ = -1;
    std::shared_ptr<KeeperSession> session_;
    int64_t answered_us_ = 0;
    bool must_reload_ = false;
};

} // namespace pgbalancer::test
