// site_scenario.h: what happens to a cluster that has a second site. Either site may begin as the standby site. Beside
// the trouble of scenario.h, the other site fails, the link is cut, and an operator swaps the sites' roles.
//
// The other site has two servers and no real pgbalancer. Its operator makes no mistake in a planned swap.
#pragma once

#include "shm/names.h"
#include "simulation/cluster/scenario.h"

namespace pgbalancer::test {

class SiteScenario final : private Scenario {
  public:
    SiteScenario(const Plan &plan, Totals &totals) : Scenario(plan, totals) {
        for (int server = 0; server < first_other_ + 2; server++) {
            std::string &hosts = server < first_other_ ? own_hosts_ : other_hosts_;
            hosts += (hosts.empty() ? "" : ",") + name_of_server(server);
        }
        servers_.add_to_other_site();
        servers_.add_to_other_site();
        point_other_site_at(own_hosts_);
        if (chance_.percent(50)) {
            servers_[0].in_recovery = servers_[0].data.is_standby = true;
            servers_.set_source(0, first_other_);
            servers_.reload(0);
            promote_in_other_site(first_other_);
        }
        for (Machine &machine : machines_) {
            machine.network.cut_off_until_us.resize(static_cast<size_t>(servers_.total()));
            machine.file.replication_user = "replicator";
            machine.file.standby_cluster = machine.first_other_site = other_primary_ < 0 ? "" : other_hosts_;
        }
        std::erase(troubles_, Trouble::restore_snapshot);
        std::erase(troubles_, Trouble::promote_by_hand);
        troubles_.insert(troubles_.end(), {Trouble::restart_pgbalancer, Trouble::change_leader});
    }

    // Returns the broken invariant, or "".
    std::string run() {
        TRACE("{} servers, {} pgbalancers; standby_cluster = '{}'", first_other_, instances_.size(), agreed_site());
        run_until([] { return false; }, 4 * kSecond);
        is_operated_ = true;
        is_troubled_ = plan_.seed % 3 != 0;
        steps_to_crash_ = is_troubled_ ? 0 : 1 + chance_.below(100); // the only trouble of these seeds
        run_until([] { return false; }, (is_troubled_ ? 40 : 20) * kSecond);
        is_operated_ = is_troubled_ = false;
        steps_to_crash_ = 0;
        servers_.link_cut_until_us = 0;
        repair();
        settle();
        return finish();
    }

  private:
    // ---- The other site ----

    int partner_of(int other) const { return other == first_other_ ? other + 1 : first_other_; }

    void point_other_site_at(const std::string &hosts) {
        for (const int other : {first_other_, first_other_ + 1}) {
            servers_[other].data.altered[kConninfo] = "target_session_attrs=read-write host=" + hosts;
            servers_.reload(other);
        }
    }

    // The other site's servers never use a timeline number twice.
    void promote_in_other_site(int other) {
        uint32_t &newest = servers_[other].data.newest_timeline;
        newest = std::max(newest, servers_[partner_of(other)].data.newest_timeline);
        servers_.promote(other_primary_ = other, false);
        point_other_site_at(other_hosts_);
        other_commit_ = handed_over_ = std::nullopt;
    }

    // Rewinds the standbys that cannot follow their source.
    void run_other_site() {
        for (const int other : {first_other_, first_other_ + 1}) {
            Server &server = servers_[other];
            if (server.is_primary() && chance_.percent(60)) {
                other_commit_ = servers_.append(other);
            } else if (const int source = server.source;
                       server.is_standby() && source >= 0 && servers_[source].is_primary() &&
                       servers_.are_linked(other, source) && !servers_[source].has_all_of(server)) {
                server.data.wal = servers_[source].data.wal;
                server.data.replayed = server.data.wal.size();
                handed_over_.reset(); // this is no planned swap
            }
        }
    }

    // The new primary may lack WAL that this site has received.
    void fail_over_other_site() {
        if (other_primary_ >= 0 && servers_[partner_of(other_primary_)].is_standby()) {
            crash(other_primary_, some_time_later());
            servers_[other_primary_].data.is_standby = true;
            promote_in_other_site(partner_of(other_primary_));
        }
    }

    void demote_other_site() {
        if (servers_[other_primary_].is_primary()) {
            TRACE("the other site follows this one");
            servers_[other_primary_].data.is_standby = true;
            servers_.shut_down(other_primary_);
            servers_.start(std::exchange(other_primary_, -1));
            point_other_site_at(own_hosts_);
            handed_over_ = other_commit_;
            servers_.last_acknowledged.reset();
        }
    }

    // In a planned swap, the other site first fetches the latest WAL from this site's standbys.
    void take_over_in_other_site(bool is_planned) {
        if (other_primary_ >= 0 || !servers_[first_other_].is_standby()) {
            return;
        }
        const auto position = [this](int server) {
            return std::pair(servers_[server].last().timeline, servers_[server].last().end_lsn);
        };
        int donor = is_planned ? 0 : first_other_;
        for (int server = 0; is_planned && server < first_other_; server++) {
            if (!servers_[server].is_standby() || !servers_.are_linked(server, first_other_)) {
                return;
            }
            donor = position(server) > position(donor) ? server : donor;
        }
        if (position(first_other_) >= position(donor)) {
            // After two primaries, one timeline number can stand for two histories. No swap keeps both.
            is_planned = is_planned && (servers_[first_other_].has_all_of(servers_[donor]) || !is_overruled_);
            donor = first_other_;
        }
        TRACE("the other site takes over, with the WAL of server {}", donor);
        servers_[first_other_].data.wal = servers_[donor].data.wal;
        servers_[first_other_].data.newest_timeline = servers_[donor].data.newest_timeline;
        if (is_planned && servers_.last_acknowledged) {
            check_swap(first_other_, *servers_.last_acknowledged);
        }
        servers_.last_acknowledged.reset();
        promote_in_other_site(first_other_);
    }

    // ---- The operator ----

    // Returns standby_cluster as it is stored, or as the three pgbalancers have agreed on it.
    std::string agreed_site() const {
        return standby_cluster_in(has_peers() ? watchdog_.agreed_overrides() : machines_[0].overrides())
            .value_or(machines_[0].first_other_site);
    }

    void request(OperationKind kind, bool force) {
        Instance *instance = leader();
        if (instance == nullptr) {
            return;
        }
        instance->enter();
        const Operations::StartResult result = kind == OperationKind::follow
                                                   ? instance->operations.follow_site(other_hosts_, {.force = force})
                                                   : instance->operations.take_over_site({.force = force});
        note_request(fmt::format("{}{}", name_of(kind), force ? " --force" : ""), answer_ = result.message);
        if (result.code == AnswerCode::begun) {
            requested_ = result.id;
            is_overruled_ = is_overruled_ || force;
        }
        if (result.code == AnswerCode::begun && kind == OperationKind::takeover) {
            // A request that completes an interrupted takeover relies on the checks of the first.
            if (force || is_standby_cluster(instance->machine.config)) {
                answering_ = force ? 0 : ~0U;
                refusing_primary_ = other_primary_;
                requester_ = instance->machine.config.pgbalancer_node_id;
            } else {
                is_overruled_ = true; // it may choose another node, and the first choice then needs recovery
            }
            has_asked_ = true;
        }
        instance->on_request();
    }

    void remove_parameter() {
        if (Instance *instance = leader(); instance != nullptr && !instance->operations.running()) {
            TRACE("standby_cluster is removed");
            has_asked_ = has_asked_ && !is_standby_cluster(instance->machine.config);
            (void)instance->reload("standby_cluster = ''\n");
        }
    }

    // Gives the next command of a planned swap, or repeats the last. The takeover may come too early.
    void swap_sites() {
        const Instance *instance = leader();
        if (instance == nullptr || instance->operations.running()) {
            return;
        }
        const bool is_standby_site = instance->shared.accepted_history().is_standby_site;
        if (!is_standby_site || (!has_asked_ && servers_.first_primary_among(own_hosts_) >= 0)) {
            request(OperationKind::follow, false);
        } else if (other_primary_ >= 0 && chance_.percent(50)) {
            demote_other_site();
        } else if (other_primary_ >= 0 || handed_over_ || agreed_site().empty()) {
            request(OperationKind::takeover, false);
        } else {
            take_over_in_other_site(true);
        }
    }

    void make_trouble(int involved) override {
        const int other = first_other_ + chance_.below(2);
        switch (chance_.below(24)) {
        case 0: return crash(other, some_time_later());
        case 1: servers_[other].cut_off_until_us = some_time_later(); return;
        case 2: servers_[other].stalled_until_us = some_time_later(); [[fallthrough]];
        case 3:
        case 4: return fail_over_other_site();
        case 5: return cut_off_server(other, -1, some_time_later());
        case 6:
            TRACE("the link is cut");
            servers_.link_cut_until_us = some_time_later();
            return;
        case 7: return take_over_in_other_site(false);
        case 8:
        case 9: return request(OperationKind::takeover, chance_.percent(40));
        case 10: return request(OperationKind::follow, chance_.percent(40));
        case 11: return remove_parameter();
        default: return Scenario::make_trouble(involved);
        }
    }

    void before_turn(int64_t passed_ms) override {
        run_other_site();
        if (is_operated_ && chance_.below(is_troubled_ ? 4000 : 1500) < passed_ms) {
            swap_sites();
        }
        Scenario::before_turn(2 * passed_ms);
        watch();
    }

    void after_step(int number, int server, bool is_change) override {
        if (steps_to_crash_ == 1 && has_peers() && chance_.percent(50)) {
            steps_to_crash_ = 0;
            change_leader(number);
        }
        Scenario::after_step(number, server, is_change);
        watch();
    }

    // ---- The invariants ----

    void watch() {
        if (const bool followed = std::exchange(follows_, !agreed_site().empty()); followed || follows_) {
            has_asked_ = has_asked_ && followed;
            // The leader knows before the others that the parameter is gone, and then accepts a request to promote.
            may_promote_ = may_promote_ && leader() != nullptr && !is_standby_cluster(leader()->machine.config);
            servers_.keeps_commits = false;
            servers_.ledger.clear(); // only a planned swap promises to keep these commits
        }

        for (int server = 0; server < servers_.total(); server++) {
            const bool answers =
                servers_[server].state == Server::up && machines_[requester_].network.reaches_server(server);
            answering_ &= ~(answers ? 0 : 1U << server);
        }
        if (writes_to(leader()) >= 0) {
            answering_ = 0;
            has_asked_ = false;
            handed_over_.reset();
        }
    }

    void check_promotion(int server) override {
        watch();
        const auto answers = [this](int number) { return (answering_ >> number & 1) != 0; };
        if (follows_) {
            servers_.violate(fmt::format("a standby is promoted in a standby cluster: server {}", server));
        } else if (!has_asked_) {
            Scenario::check_promotion(server);
        } else if (refusing_primary_ >= 0 && answers(refusing_primary_)) {
            servers_.violate(
                fmt::format("a takeover promotes while the other site's primary answers: server {}", server));
        } else if (handed_over_ && answers(handed_over_->server) && std::countr_one(answering_) >= first_other_) {
            check_swap(server, *handed_over_);
        }
        if (servers_.last_acknowledged && !servers_.holds(server, *servers_.last_acknowledged)) {
            servers_.last_acknowledged.reset(); // a failover has given it up
        }
    }

    void check_swap(int successor, const Commit &last) {
        totals_.swaps++;
        if (!servers_.holds(successor, last)) {
            servers_.violate(fmt::format("a planned swap loses a commit: server {} lacks {:X}", successor, last.lsn));
        }
    }

    // ---- The end ----

    bool follows_other_site() {
        const Instance *instance = leader();
        if (instance == nullptr || !instance->shared.has_standby_leader()) {
            return false;
        }
        const std::vector<int> &server_of = instance->machine.network.server_of;
        const int first = server_of[instance->shared.primary_node()];
        return std::ranges::all_of(server_of, [&](int server) {
            return server < 0 || servers_.streams(server, server == first ? other_primary_ : first);
        });
    }

    // If both sites have begun the same timeline at the same position, pgbalancer cannot see that the standby leader
    // has diverged. The operator then recovers that node.
    bool recover_twin() {
        Instance *instance = leader();
        if (other_primary_ < 0 || instance == nullptr || !instance->shared.has_standby_leader()) {
            return false;
        }
        const int node = instance->shared.primary_node();
        const std::vector<WalRecord> &own = instance->machine.network.server(node).data.wal;
        const std::vector<WalRecord> &other = servers_[other_primary_].data.wal;
        const auto [one, two] = std::ranges::mismatch(own, other, {}, &WalRecord::id, &WalRecord::id);
        if (one == own.end() || two == other.end() || one->timeline != two->timeline) {
            return false;
        }
        note_request("recover --force", instance->operations.recover(node, {.force = true}).message);
        return true;
    }

    // This site follows if the other has a primary, and else takes over.
    void settle() {
        const auto is_settled = [this] {
            undo_restrictions();
            for (int server = 0; server < servers_.total(); server++) {
                servers_[server].cut_off_until_us = servers_[server].stalled_until_us = 0;
                servers_.start(server); // an interrupted operation may have stopped it
            }
            const Instance *instance = leader();
            return instance != nullptr && !instance->operations.running() &&
                   (other_primary_ >= 0 ? follows_other_site()
                                        : !follows_ && !instance->shared.accepted_history().is_standby_site);
        };
        watchdog_.hand_over(0); // its configuration is complete
        for (int round = 0; !run_until(is_settled, 15 * kSecond) && servers_.violation.empty(); round++) {
            run_until([this] { return leader() != nullptr && !leader()->operations.running(); }, 120 * kSecond);
            Operation last;
            const bool has_run = leader() != nullptr && leader()->shared.read_operation(requested_, last);
            if (round == 4) {
                return servers_.violate(other_primary_ >= 0 ? "the repaired site does not follow"
                                                            : "the repaired site does not take over");
            }
            const std::string said = round == 0 ? "" : answer_ + std::string(has_run ? last.message.view() : "");
            if (!recover_twin()) {
                request(other_primary_ >= 0 ? OperationKind::follow : OperationKind::takeover,
                        said.contains("--force"));
            }
        }
        if (other_primary_ < 0) {
            await_writes();
        }
    }

    const int first_other_ = servers_.count();
    std::string own_hosts_;
    std::string other_hosts_;
    int other_primary_ = -1;             // it may be down; -1 = the other site follows this one
    std::optional<Commit> other_commit_; // the other site's last
    std::optional<Commit> handed_over_;  // the same, from its demotion until either site has a primary
    bool is_operated_ = false;
    bool follows_ = false;   // at the last watch()
    uint64_t requested_ = 0; // the operation that the operator has begun last
    std::string answer_;     // to the last request

    // The last takeover
    bool has_asked_ = false;
    int requester_ = 0;         // the pgbalancer
    int refusing_primary_ = -1; // the other site's primary at the request
    unsigned answering_ = 0;    // a bit for each server that has answered ever since; 0 with --force
};

} // namespace pgbalancer::test
