#include "failover/successor.h"

#include "shm/names.h"

#include <algorithm>
#include <fmt/core.h>
#include <thread>
#include <tuple>

namespace pgbalancer {

namespace {

constexpr uint64_t kWalPageBytes = 8192;
// A replay backlog that is larger by at most this much costs only a moment, so other criteria decide first.
constexpr uint64_t kShortReplayBytes = 16 << 20;
// Between otherwise equal standbys, a smaller difference in replay backlog is random and is ignored.
constexpr uint64_t kReplayNoiseBytes = 1 << 20;

uint64_t missing_bytes(uint64_t received_lsn, uint64_t primary_lsn) {
    return primary_lsn > received_lsn ? primary_lsn - received_lsn : 0;
}

struct Candidate {
    const NodeFacts *facts;
    uint32_t timeline;
    uint64_t received_lsn;
    uint64_t replay_bytes;
};

// A CommitHolder is a synchronous node, which may have commits that other nodes lack. If it has not answered, or has
// not replayed all its WAL, it keeps the maximum position.
struct CommitHolder {
    const NodeFacts *facts;
    uint32_t timeline = UINT32_MAX;
    uint64_t received_lsn = UINT64_MAX;
};

bool is_ahead(const CommitHolder &one, const Candidate &other) {
    return std::tuple(one.timeline, one.received_lsn) > std::tuple(other.timeline, other.received_lsn);
}

// Returns true if the node, which must have answered, belongs to another cluster.
bool is_foreign(const NodeFacts &node, const SuccessionRules &rules) {
    return rules.system_identifier != 0 && node.reported.system_identifier != rules.system_identifier;
}

// Returns why a quarantined node may not be promoted, or an empty text if it has the cluster's history after all.
std::string why_still_quarantined(const NodeFacts &node, const SuccessionRules &rules) {
    if (node.status != NodeStatus::quarantined) {
        return {};
    }
    const ServerStatus &reported = node.reported;
    if (!reported.in_recovery) {
        return "the node runs as a primary, but is not this cluster's primary";
    }
    if (is_foreign(node, rules)) {
        return "the node belongs to another cluster";
    }
    if (rules.force && rules.wanted == node.node) {
        return {};
    }
    if (reported.timeline < rules.timeline) {
        return fmt::format("the standby is on timeline {}, but the cluster is on timeline {}", reported.timeline,
                           rules.timeline);
    }
    // The standby may have been disconnected long before the primary was lost. A standby that stayed connected has all
    // WAL up to the primary's last sampled position.
    const uint64_t missing = missing_bytes(reported.received_lsn, rules.primary_lsn);
    return missing <= kWalPageBytes ? std::string()
                                    : fmt::format("the standby lacks {} bytes of the primary's WAL", missing);
}

// Returns true if the node has diverged. An unconfirmed standby is judged by where the cluster left its timeline.
bool has_diverged(const NodeFacts &node, const SuccessionRules &rules) {
    const ServerStatus &reported = node.reported;
    if (node.diverged || !node.unconfirmed || !node.answered || !reported.in_recovery) {
        return node.diverged;
    }
    const auto end = std::ranges::find(rules.timeline_ends, reported.timeline, &TimelineEnd::timeline);
    return reported.timeline < rules.timeline && !rules.timeline_ends.empty() &&
           (end == rules.timeline_ends.end() || reported.received_lsn > end->lsn);
}

class SuccessorChoice {
  public:
    SuccessorChoice(std::span<const NodeFacts> nodes, const SuccessionRules &rules) : nodes_(nodes), rules_(rules) {}

    Succession decide() {
        for (const NodeFacts &node : nodes_) {
            if (is_caught_up(node)) {
                caught_up_lsn_ = std::max({caught_up_lsn_, node.reported.received_lsn, rules_.primary_lsn});
            }
        }
        for (const NodeFacts &node : nodes_) {
            if (node.status == NodeStatus::removed) {
                continue;
            }
            if ((node.synchronous || may_hold_commits(node)) && !node.diverged) {
                note_holder(node);
            }
            if (node.node != rules_.old_primary) {
                assess(node);
            }
        }
        const auto left = std::ranges::find_if(result_.nodes, &Assessment::already_promoted);
        if (left != result_.nodes.end() && !rules_.is_switchover) {
            result_.successor = left->node;
            narrow([](const Candidate &) { return false; },
                   [](const Candidate &) { return "another standby has already been promoted"; });
        } else if (candidates_.empty()) {
            result_.obstacle =
                std::string(rules_.is_switchover && rules_.wanted >= 0 ? "refused" : "no standby can be promoted") +
                (rejections_.empty() ? "" : ": " + rejections_);
        } else {
            choose();
        }
        return std::move(result_);
    }

  private:
    Assessment &assessment_of(const Candidate &candidate) {
        return *std::ranges::find(result_.nodes, candidate.facts->node, &Assessment::node);
    }

    bool is_caught_up(const NodeFacts &node) const {
        return node.answered && node.reported.in_recovery &&
               (node.caught_up || (rules_.is_switchover && node.reported.receives));
    }
    uint64_t received_by(const NodeFacts &node) const {
        return is_caught_up(node) ? std::max(caught_up_lsn_, node.reported.received_lsn) : node.reported.received_lsn;
    }

    // While the synchronous standbys are not known, every node counts as one, except the lost primary and a server of
    // another cluster. If the primary is not known, the only node that does not answer as a standby must be the
    // primary.
    bool may_hold_commits(const NodeFacts &node) const {
        const auto may_be_primary = [](const NodeFacts &other) {
            return other.status != NodeStatus::removed && !(other.answered && other.reported.in_recovery);
        };
        const bool is_primary = rules_.old_primary >= 0
                                    ? node.node == rules_.old_primary
                                    : may_be_primary(node) && std::ranges::count_if(nodes_, may_be_primary) == 1;
        return node.maybe_synchronous && !is_primary && !(node.answered && is_foreign(node, rules_));
    }
    bool knows_synchronous_standbys() const { return std::ranges::none_of(nodes_, &NodeFacts::maybe_synchronous); }

    void note_holder(const NodeFacts &node) {
        CommitHolder holder{.facts = &node};
        // The old primary is a holder until its standbys have its WAL. Ignore its answer, which a forecast still has.
        if (node.answered && !node.reported.may_have_more && node.node != rules_.old_primary) {
            holder.timeline = node.reported.timeline;
            holder.received_lsn = received_by(node);
        }
        holders_.push_back(holder);
    }

    void assess(const NodeFacts &node) {
        Assessment &assessment = result_.nodes.emplace_back(Assessment{.node = node.node});
        assessment.answers_as_standby = node.answered && node.reported.in_recovery && !is_foreign(node, rules_);
        const std::string bar = why_not_promotable(node, rules_);
        if (!bar.empty()) {
            assessment.reason = bar;
            if (rules_.wanted < 0 || node.node == rules_.wanted || !rules_.is_switchover) {
                note_problem(node, bar);
            }
            return;
        }
        if (!node.reported.in_recovery) {
            assessment.already_promoted = true;
            assessment.reason = "the node has already been promoted";
            return;
        }
        if (rules_.wanted >= 0 && node.node != rules_.wanted) {
            assessment.reason = "an operator has chosen another standby";
            return;
        }
        const uint64_t received = received_by(node);
        const uint64_t replayed = node.reported.replayed_lsn;
        assessment.eligible = true;
        assessment.uncertain = node.reported.may_have_more;
        assessment.lost_bytes = rules_.is_switchover ? 0 : missing_bytes(received, rules_.primary_lsn);
        assessment.replay_bytes =
            node.reported.received_lsn > replayed && replayed != 0 ? node.reported.received_lsn - replayed : 0;
        if (assessment.uncertain) {
            note_problem(node, "the standby may have more WAL than it reports");
        }
        // An uncertain standby's backlog is unknown. It counts as the largest, because the standby would already have
        // finished a small backlog.
        candidates_.push_back({.facts = &node,
                               .timeline = node.reported.timeline,
                               .received_lsn = received,
                               .replay_bytes = assessment.uncertain ? UINT64_MAX : assessment.replay_bytes});
    }

    void note_problem(const NodeFacts &node, const std::string &why) {
        rejections_ += fmt::format("{}{}: {}", rejections_.empty() ? "" : "; ", node.name, why);
    }

    // A synchronous commit is acknowledged when any `num_sync` holders have received it. So the candidate has every
    // commit if fewer than `num_sync` holders are ahead of it. Received WAL is enough, because a promotion replays it
    // first.
    bool has_every_commit(const Candidate &candidate) const {
        const auto ahead = std::ranges::count_if(holders_, [&](const CommitHolder &holder) {
            return holder.facts != candidate.facts && is_ahead(holder, candidate);
        });
        return ahead == 0 || (knows_synchronous_standbys() && static_cast<uint64_t>(ahead) < rules_.num_sync);
    }
    bool is_close_enough(const Candidate &candidate) const {
        return rules_.require_lag_below == 0 ||
               missing_bytes(candidate.received_lsn, rules_.primary_lsn) <= rules_.require_lag_below;
    }

    // Keeps the candidates for which `stays` is true. For each other candidate, records `why` as the reason.
    template <class Stays, class Why> void narrow(Stays stays, Why why) {
        std::erase_if(candidates_, [&](const Candidate &candidate) {
            const bool out = !stays(candidate);
            if (out) {
                assessment_of(candidate).reason = why(candidate);
            }
            return out;
        });
    }

    void choose() {
        const bool alone = candidates_.size() == 1;
        const uint32_t timeline = std::ranges::max_element(candidates_, {}, &Candidate::timeline)->timeline;
        narrow([&](const Candidate &c) { return c.timeline == timeline; },
               [&](const Candidate &c) {
                   return fmt::format("the standby is on timeline {}, but another standby is on timeline {}",
                                      c.timeline, timeline);
               });
        avoid_long_replay();
        const uint64_t received = max_received_lsn();
        narrow([&](const Candidate &c) { return c.received_lsn == received; },
               [&](const Candidate &c) {
                   return fmt::format("the standby has received {} bytes less WAL than another standby",
                                      received - c.received_lsn);
               });
        const std::string reason = alone                    ? "the only standby that can be promoted"
                                   : candidates_.size() > 1 ? break_tie()
                                                            : "the standby has received the most WAL";
        const Candidate &chosen = candidates_.front();
        accept(chosen);
        assessment_of(chosen).reason = result_.successor < 0 ? result_.obstacle : reason;
    }

    // Reduces candidates with equal received WAL to a single one. Returns the reason why that standby was chosen.
    std::string break_tie() {
        std::string reason = "tied with another standby, and listed first";
        const auto decide_by = [&](const char *by, auto stays, auto why) {
            const size_t before = candidates_.size();
            narrow(stays, why);
            reason = candidates_.size() < before ? fmt::format("the standby has as much WAL as any other, and {}", by)
                                                 : reason;
        };
        const auto decide_by_replay = [&](uint64_t tolerance) {
            const uint64_t least = std::ranges::min_element(candidates_, {}, &Candidate::replay_bytes)->replay_bytes;
            decide_by(
                "has less WAL left to replay", [=](const Candidate &c) { return c.replay_bytes - least <= tolerance; },
                [](const Candidate &) { return "the standby has more WAL left to replay than another standby"; });
        };
        const auto takes_writes = [](const Candidate &c) { return c.facts->no_writes.empty(); };
        if (std::ranges::any_of(candidates_, takes_writes)) {
            decide_by("would accept writes", takes_writes, [](const Candidate &c) { return c.facts->no_writes; });
        }
        decide_by_replay(kShortReplayBytes);
        const auto weight_of = [](const Candidate &c) { return c.facts->weight; };
        const double weight = weight_of(*std::ranges::max_element(candidates_, {}, weight_of));
        decide_by(
            "has the higher weight", [&](const Candidate &c) { return weight_of(c) == weight; },
            [](const Candidate &) { return "another standby has as much WAL and a higher weight"; });
        decide_by_replay(kReplayNoiseBytes);
        const NodeFacts *first = candidates_.front().facts;
        narrow([&](const Candidate &c) { return c.facts == first; },
               [&](const Candidate &) { return fmt::format("tied with node {}, which is listed first", first->id); });
        return reason;
    }

    uint64_t max_received_lsn() const {
        return std::ranges::max_element(candidates_, {}, &Candidate::received_lsn)->received_lsn;
    }

    // Prefers a standby with less WAL if it has every acknowledged commit and much less to replay. The standby with
    // more WAL may then be unable to follow, but that is better than making all clients wait for its replay. A nosync
    // standby is never preferred in this way. It still counts as a holder, because it may be the only one with a
    // commit.
    void avoid_long_replay() {
        if (rules_.num_sync == 0 || rules_.doubt != SynchronousWarning::none || holders_.empty() ||
            rules_.is_switchover) {
            return;
        }
        const uint64_t received = max_received_lsn();
        uint64_t least = UINT64_MAX;
        for (const Candidate &c : candidates_) {
            least = c.received_lsn == received ? std::min(least, c.replay_bytes) : least;
        }
        const auto spares = [&](const Candidate &c) {
            return !c.facts->nosync && c.received_lsn < received && c.replay_bytes < least &&
                   least - c.replay_bytes > kShortReplayBytes && has_every_commit(c) && is_close_enough(c);
        };
        if (std::ranges::any_of(candidates_, spares)) {
            narrow(spares, [](const Candidate &) {
                return "another standby has every acknowledged commit and much less WAL left to replay";
            });
        }
    }

    void accept(const Candidate &chosen) {
        const std::string &name = chosen.facts->name;
        const bool careful = !rules_.force && !rules_.is_switchover;
        if (careful && !is_close_enough(chosen)) {
            result_.obstacle =
                fmt::format("{} is the most advanced standby, but lacks {} bytes of the primary's WAL; "
                            "failover_require_lag_below is {}",
                            name, missing_bytes(chosen.received_lsn, rules_.primary_lsn), rules_.require_lag_below);
        } else if (careful && !has_every_commit(chosen)) {
            std::string others;
            for (const CommitHolder &holder : holders_) {
                if (holder.facts != chosen.facts && is_ahead(holder, chosen)) {
                    others += (others.empty() ? "" : ", ") + holder.facts->name;
                }
            }
            result_.obstacle =
                fmt::format("{}{} may lack commits that were confirmed only by {}; to accept their loss, "
                            "run pgbalancer ctl promote {} --force{}",
                            knows_synchronous_standbys() ? "" : "the synchronous standbys are not known, so ", name,
                            others, chosen.facts->id, rejections_.empty() ? "" : fmt::format(" ({})", rejections_));
        } else {
            result_.successor = chosen.facts->node;
        }
    }

    std::span<const NodeFacts> nodes_;
    const SuccessionRules &rules_;
    uint64_t caught_up_lsn_ = 0;
    std::vector<Candidate> candidates_;
    std::vector<CommitHolder> holders_;
    std::string rejections_; // the rejected or uncertain nodes with their reasons, for the obstacle message
    Succession result_;
};

} // namespace

std::string node_label(const BackendConfig &backend) {
    return fmt::format("node {} ({}:{})", backend.id, backend.hostname, backend.port);
}

NodeFacts node_facts(int node, const NodeSnapshot &snapshot, const BackendConfig &backend) {
    return {.node = node,
            .id = backend.id,
            .name = node_label(backend),
            .status = snapshot.status,
            .role = snapshot.role,
            .weight = snapshot.weight,
            .allowed = backend.allow_to_failover && !snapshot.many_servers,
            .nofailover = backend.tags.nofailover(),
            .nosync = backend.tags.nosync(),
            .refuses_logins = snapshot.refuses_logins,
            .diverged = snapshot.fault == NodeFault::diverged || snapshot.fault == NodeFault::once_diverged,
            .unconfirmed = snapshot.unconfirmed};
}

bool is_candidate(const NodeFacts &node) {
    return (node.status == NodeStatus::up && node.role != NodeRole::primary) ||
           (node.status == NodeStatus::quarantined && node.role == NodeRole::standby);
}

std::string why_not_promotable(const NodeFacts &node, const SuccessionRules &rules) {
    const bool wanted = node.node == rules.wanted;
    if (!is_candidate(node) || (node.status == NodeStatus::quarantined && rules.is_switchover)) {
        return fmt::format("the node is {}",
                           node.status == NodeStatus::up ? "a primary" : std::string(name_of(node.status)));
    }
    if (has_diverged(node, rules) && !(wanted && rules.force)) {
        return "the node has diverged from the cluster's history";
    }
    if (node.answered) {
        // A server that has left recovery needs no promotion, so the checks below do not apply.
        if (std::string doubt = why_still_quarantined(node, rules); !doubt.empty() || !node.reported.in_recovery) {
            return doubt;
        }
    } else if (!node.query_error.empty()) {
        return node.query_error;
    } else if (node.refuses_logins || node.role != NodeRole::standby) {
        return node.refuses_logins ? "the node refuses new connections" : "the node is not known to be a standby";
    } else if (node.status == NodeStatus::quarantined && wanted && !rules.force) {
        return "the node is quarantined";
    }
    if (!node.allowed && !wanted) {
        return "the node's flag is DISALLOW_TO_FAILOVER";
    }
    if (node.nofailover && !(wanted && rules.force)) {
        return "the node has the tag nofailover";
    }
    if (node.answered && !node.reported.may_promote && !rules.by_command) {
        return "permission denied for function pg_promote (see cluster_admin_user)";
    }
    return wanted && rules.force ? std::string() : node.obstacle;
}

const Assessment *Succession::find(int node) const {
    const auto found = std::ranges::find(nodes, node, &Assessment::node);
    return found == nodes.end() ? nullptr : &*found;
}

Succession decide_succession(std::span<const NodeFacts> nodes, const SuccessionRules &rules) {
    return SuccessorChoice(nodes, rules).decide();
}

NodeSnapshot current_snapshot(const SharedState &shared, int node) {
    NodeSnapshot snapshot;
    while (!shared.read_node(node, snapshot)) {
        std::this_thread::yield(); // the supervisor is updating the node's entry
    }
    return snapshot;
}

NodeFacts facts_of(const SharedState &shared, const Config &config, int node) {
    NodeFacts facts = node_facts(node, current_snapshot(shared, node), config.backends[static_cast<size_t>(node)]);
    facts.maybe_synchronous = shared.synchronous_unknown();
    facts.synchronous = shared.is_synchronous(node);
    return facts;
}

void note_problems(NodeFacts &facts, std::span<const Problem> problems, bool is_switchover) {
    facts.obstacle = obstacle_of(problems, facts.node, is_switchover ? kHindersSwitchoverTo : kHindersFailoverTo);
    facts.no_writes = is_switchover ? std::string() : obstacle_of(problems, facts.node, kHindersWritesAfterFailover);
}

SuccessionRules rules_of(const SharedState &shared, const Config &config, int old_primary) {
    TimelineHistory history;
    const bool known = shared.read_timelines(history) && history.timeline == shared.timeline();
    const auto ends = std::span(history.ends).first(known ? history.count : 0);
    return {.old_primary = old_primary,
            .primary_lsn = shared.primary_lsn(),
            .num_sync = shared.num_sync(),
            .doubt = shared.synchronous_warning(),
            .require_lag_below = config.failover_require_lag_below,
            .by_command = !config.failover_command.empty(),
            .timeline_ends = {ends.begin(), ends.end()}};
}

} // namespace pgbalancer
