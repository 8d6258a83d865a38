#include "failover/successor.h"

#include "config/other_site.h"
#include "failover/commit_holders.h"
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

constexpr std::string_view kHasDiverged = "the node has diverged from the cluster's history";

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
// not replayed all its WAL, it keeps the maximum position. A node that was set back counts with the WAL that it had.
struct CommitHolder {
    const NodeFacts *facts;
    uint32_t timeline = UINT32_MAX;
    uint64_t received_lsn = UINT64_MAX;
    bool reports_less = false; // the node reports less WAL than it had: it was set back, or is still replaying
};

bool is_ahead(const CommitHolder &one, const Candidate &other) {
    return (one.facts != other.facts || one.reports_less) &&
           std::tuple(one.timeline, one.received_lsn) > std::tuple(other.timeline, other.received_lsn);
}

// Returns the history of a node that has answered. A promotion replays all received WAL, so that counts.
ServerHistory history_of(const NodeFacts &node) {
    const ServerStatus &reported = node.reported;
    return {.id = node.id,
            .is_primary = !reported.in_recovery,
            .system_identifier = reported.system_identifier,
            .timeline = reported.timeline,
            .lsn = reported.received_lsn,
            .forks = node.forks.timeline == reported.timeline ? node.forks : Forks{}};
}

// Returns true if the node, which must have answered, belongs to another cluster.
bool is_foreign(const NodeFacts &node, const SuccessionRules &rules) {
    return is_foreign(rules.accepted, history_of(node));
}

// Returns why the history of a node that has answered keeps it from being promoted, or an empty text.
std::string why_history_is_unfit(const NodeFacts &node, const SuccessionRules &rules) {
    const bool is_quarantined = node.status == NodeStatus::quarantined;
    if (!node.reported.in_recovery) {
        return is_quarantined ? "the node runs as a primary, but is not this cluster's primary" : "";
    }
    if (is_foreign(node, rules)) {
        return "the node belongs to another cluster";
    }
    if (rules.force && rules.wanted == node.node) {
        return {};
    }
    const ServerHistory history = history_of(node);
    const Relation relation = relate(rules.accepted, history);
    if (is_quarantined && history.timeline < rules.accepted.timeline && relation != Relation::diverged) {
        return fmt::format("the standby is on timeline {}, but the cluster is on timeline {}", history.timeline,
                           rules.accepted.timeline);
    }
    switch (relation) {
    case Relation::diverged: return std::string(kHasDiverged);
    case Relation::unknown: return "the standby is not known to be on the cluster's history";
    case Relation::has_everything:
    case Relation::ahead: return {};
    case Relation::behind: break;
    }
    // A quarantined standby may have been disconnected long before the primary was lost. A standby that stayed
    // connected has all WAL up to the primary's last sampled position.
    const uint64_t missing = missing_bytes(history.lsn, rules.accepted.lsn);
    return is_quarantined && missing > kWalPageBytes
               ? fmt::format("the standby lacks {} bytes of the primary's WAL", missing)
               : std::string();
}

class SuccessorChoice {
  public:
    SuccessorChoice(std::span<const NodeFacts> nodes, const SuccessionRules &rules) : nodes_(nodes), rules_(rules) {}

    Succession decide() {
        for (const NodeFacts &node : nodes_) {
            if (is_caught_up(node)) {
                caught_up_lsn_ = std::max({caught_up_lsn_, node.reported.received_lsn, rules_.accepted.lsn});
            }
        }
        for (const NodeFacts &node : nodes_) {
            if (node.status == NodeStatus::removed) {
                continue;
            }
            // A standby that has just been recovered can confirm commits before a check has ended its quarantine.
            const bool may_be_recovered =
                node.answered && node.reported.in_recovery && node.reported.timeline == rules_.accepted.timeline;
            const bool is_ours = (!node.diverged || may_be_recovered) && !(node.answered && is_foreign(node, rules_));
            if ((node.synchronous || may_hold_commits(node) || is_demoted(node)) && is_ours) {
                note_holder(node);
            }
            if (node.node != rules_.old_primary || is_demoted(node)) {
                assess(node);
            }
        }
        for (const Candidate &candidate : candidates_) {
            compare_with_holders(candidate);
        }
        const auto left = std::ranges::find_if(result_.nodes, &Assessment::already_promoted);
        if (left != result_.nodes.end() && !rules_.is_switchover) {
            accept_promoted(*std::ranges::find(nodes_, left->node, &NodeFacts::node));
            narrow([](const Candidate &) { return false; },
                   [](const Candidate &) { return "another standby has already been promoted"; });
        } else if (candidates_.empty()) {
            const bool is_refusal = rules_.is_switchover && rules_.wanted >= 0;
            result_.obstacle = is_refusal ? "refused" : "no standby can be promoted";
            result_.obstacle += rejections_.empty() ? "" : (is_refusal ? ": " : "; ") + rejections_;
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

    // While the synchronous standbys are not known, every node counts as one, except the lost primary. If the primary
    // is not known, the only node that does not answer as a standby must be the primary.
    bool may_hold_commits(const NodeFacts &node) const {
        const auto may_be_primary = [](const NodeFacts &other) {
            return other.status != NodeStatus::removed && !(other.answered && other.reported.in_recovery);
        };
        const bool is_primary = rules_.old_primary >= 0
                                    ? node.node == rules_.old_primary
                                    : may_be_primary(node) && std::ranges::count_if(nodes_, may_be_primary) == 1;
        return node.maybe_synchronous && !is_primary;
    }
    bool knows_synchronous_standbys() const { return std::ranges::none_of(nodes_, &NodeFacts::maybe_synchronous); }

    // An interrupted switchover can leave the last primary as a standby, with every commit that it has acknowledged.
    bool is_demoted(const NodeFacts &node) const {
        return node.wrote_last && node.id == rules_.accepted.writer && node.answered && node.reported.in_recovery &&
               relate(rules_.accepted, history_of(node)) == Relation::has_everything;
    }

    void note_holder(const NodeFacts &node) {
        CommitHolder holder{.facts = &node};
        // The old primary is a holder until its standbys have its WAL. Ignore its answer, which a forecast still has.
        const bool answered = node.answered && (node.node != rules_.old_primary || is_demoted(node));
        holder.reports_less = answered && received_by(node) < node.former_lsn;
        if (answered && !node.reported.may_have_more) {
            // A node that was set back may have had the last commits, unless the primary has outlived it.
            const uint64_t had_lsn = node.missed_wal ? node.former_lsn : UINT64_MAX;
            holder.timeline = holder.reports_less ? rules_.accepted.timeline : node.reported.timeline;
            holder.received_lsn = holder.reports_less ? had_lsn : received_by(node);
        }
        holders_.push_back(holder);
    }

    // A newer timeline wins below. So it must not have left the accepted timeline before another standby's WAL ends.
    std::string why_outdated(const NodeFacts &node) const {
        const AcceptedHistory &accepted = rules_.accepted;
        if (!node.answered || !node.reported.in_recovery || node.reported.timeline <= accepted.timeline ||
            names_node(accepted.successor()) || (rules_.force && rules_.wanted == node.node)) {
            return {};
        }
        const auto witness = std::ranges::find_if(nodes_, [&](const NodeFacts &other) {
            ServerHistory shown = history_of(other);
            shown.lsn = may_split_record(shown.lsn) ? other.reported.replayed_lsn : shown.lsn;
            return other.answered && !other.diverged && other.reported.timeline == accepted.timeline &&
                   shows_more(accepted, shown, history_of(node));
        });
        return witness == nodes_.end()
                   ? std::string()
                   : fmt::format("the standby has left a timeline on which {} has more WAL", witness->name);
    }

    void assess(const NodeFacts &node) {
        Assessment &assessment = result_.nodes.emplace_back(Assessment{.node = node.node});
        assessment.answers_as_standby = node.answered && node.reported.in_recovery && !is_foreign(node, rules_);
        std::string bar = why_not_promotable(node, rules_);
        bar = bar.empty() ? why_outdated(node) : bar;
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
            assessment.reason = "another standby has been chosen";
            return;
        }
        const uint64_t received = received_by(node);
        const uint64_t replayed = node.reported.replayed_lsn;
        assessment.eligible = true;
        assessment.uncertain = node.reported.may_have_more;
        assessment.lost_bytes = rules_.is_switchover ? 0 : missing_bytes(received, rules_.accepted.lsn);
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
        const auto ahead =
            std::ranges::count_if(holders_, [&](const CommitHolder &holder) { return is_ahead(holder, candidate); });
        if (rules_.needs_proof) {
            return ahead < std::ssize(holders_); // each holder has every commit
        }
        return ahead == 0 || (knows_synchronous_standbys() && static_cast<uint64_t>(ahead) < rules_.num_sync);
    }
    void compare_with_holders(const Candidate &candidate) {
        Assessment &assessment = assessment_of(candidate);
        assessment.has_every_commit =
            rules_.num_sync > 0 && knows_synchronous_standbys() && !holders_.empty() && has_every_commit(candidate);
        for (const CommitHolder &holder : holders_) {
            assessment.ahead[holder.facts->node] = is_ahead(holder, candidate);
        }
    }
    bool is_close_enough(const Candidate &candidate) const {
        return rules_.require_lag_below == 0 ||
               missing_bytes(candidate.received_lsn, rules_.accepted.lsn) <= rules_.require_lag_below;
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
        const auto stayed = [](const Candidate &c) { return !c.facts->missed_wal; };
        if (std::ranges::any_of(candidates_, stayed)) {
            decide_by("has stayed up", stayed, [](const Candidate &) { return "the standby was down for a while"; });
        }
        // The standby may still have that request, which only a superuser can see.
        const auto was_asked = [this](const Candidate &c) { return c.facts->id == rules_.accepted.successor(); };
        if (std::ranges::any_of(candidates_, was_asked)) {
            decide_by("was asked to promote before", was_asked,
                      [](const Candidate &) { return "another standby was asked to promote before"; });
        }
        decide_by_replay(kShortReplayBytes);
        const auto keeps_up = [](const Candidate &c) { return !c.facts->lags; };
        if (std::ranges::any_of(candidates_, keeps_up)) {
            decide_by("keeps up with replay", keeps_up, [](const Candidate &) { return "the standby's replay lags"; });
        }
        const auto priority_of = [](const Candidate &c) { return c.facts->priority; };
        const int priority = priority_of(*std::ranges::max_element(candidates_, {}, priority_of));
        decide_by(
            "has the higher failover_priority", [&](const Candidate &c) { return priority_of(c) == priority; },
            [](const Candidate &) { return "another standby has as much WAL and a higher failover_priority"; });
        const auto has_slots = [](const Candidate &c) { return !c.facts->lacks_slots; };
        if (std::ranges::any_of(candidates_, has_slots)) {
            decide_by("has the logical replication slots", has_slots,
                      [](const Candidate &) { return "the standby lacks a logical replication slot"; });
        }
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

    // A primary that was set back writes other WAL at the same positions, and a standby that was far enough behind
    // streams that. Returns a standby with all accepted WAL that `chosen` may have overtaken in this way, or null.
    const NodeFacts *find_overtaken(const Candidate &chosen) const {
        const auto old = std::ranges::find(nodes_, rules_.old_primary, &NodeFacts::node);
        if (old == nodes_.end() || old->status != NodeStatus::quarantined || old->role != NodeRole::primary ||
            !chosen.facts->reported.receives) {
            return nullptr;
        }
        const auto found = std::ranges::find_if(nodes_, [&](const NodeFacts &node) {
            return node.answered && node.reported.in_recovery && !node.reported.receives && !node.diverged &&
                   node.reported.received_lsn < chosen.received_lsn &&
                   relate(rules_.accepted, history_of(node)) == Relation::has_everything;
        });
        return found == nodes_.end() ? nullptr : &*found;
    }

    // A failover completes only pgbalancer's own promotion. After any other, judge_primary() checks the server's WAL.
    void accept_promoted(const NodeFacts &node) {
        if (node.id == rules_.accepted.successor() || (rules_.force && rules_.wanted == node.node)) {
            result_.successor = node.node;
            result_.loss = "how much WAL is lost is not known, because the node had already been promoted";
        } else {
            result_.obstacle = fmt::format(
                "{} was promoted outside pgbalancer, and is used only if its next health check finds all commits",
                node.name);
        }
    }

    void accept(const Candidate &chosen) {
        const std::string &name = chosen.facts->name;
        const bool careful = !rules_.force && !rules_.is_switchover;
        const uint64_t missing = missing_bytes(chosen.received_lsn, rules_.accepted.lsn);
        if (careful && rules_.wanted < 0 && !rules_.needs_request.empty()) {
            result_.obstacle = fmt::format("no standby is promoted automatically, because {}; to promote {}, run bctl "
                                           "nodes promote {} --yes",
                                           rules_.needs_request, name, chosen.facts->id);
        } else if (careful && !is_close_enough(chosen)) {
            result_.obstacle = fmt::format("{} is the most advanced standby, but lacks {} bytes of the primary's WAL; "
                                           "failover_require_lag_below is {}",
                                           name, missing, rules_.require_lag_below);
        } else if (const NodeFacts *overtaken = careful ? find_overtaken(chosen) : nullptr) {
            result_.obstacle = fmt::format("{} may have its WAL from the quarantined primary, and lack commits that {} "
                                           "has; to keep those, run bctl nodes promote {} --force",
                                           name, overtaken->name, overtaken->id);
        } else if (careful && rules_.needs_proof && holders_.empty()) {
            result_.obstacle =
                fmt::format("no failover is possible without a synchronous standby: {} may lack acknowledged "
                            "commits; to accept their loss, run bctl nodes promote {} --force",
                            name, chosen.facts->id);
        } else if (careful && !has_every_commit(chosen)) {
            std::string others;
            bool is_replaying = false;
            for (const CommitHolder &holder : holders_) {
                if (is_ahead(holder, chosen)) {
                    const char *when =
                        holder.facts->reported.may_have_more ? " before its restart" : " before it was set back";
                    others += (others.empty() ? "" : ", ") + holder.facts->name + (holder.reports_less ? when : "");
                    is_replaying = is_replaying || (holder.facts->answered && holder.facts->reported.may_have_more);
                }
            }
            result_.obstacle =
                fmt::format("{}{} may lack commits that were confirmed only by {}; {}to accept their loss, "
                            "run bctl nodes promote {} --force{}",
                            knows_synchronous_standbys() ? "" : "the synchronous standbys are not known, so ", name,
                            others, is_replaying ? "a retry after its replay may succeed; " : "", chosen.facts->id,
                            rejections_.empty() ? "" : fmt::format(" ({})", rejections_));
        } else if (careful && !rules_.needs_proof && chosen.facts->missed_wal && rules_.wanted < 0 &&
                   chosen.received_lsn < last_record_end(rules_.accepted)) {
            result_.obstacle = fmt::format("{} was down while the primary wrote, and lacks {} bytes of its WAL; to "
                                           "accept their loss, run bctl nodes promote {} --yes",
                                           name, missing, chosen.facts->id);
        } else {
            result_.successor = chosen.facts->node;
            result_.loss = loss_text(missing, rules_.needs_proof && has_every_commit(chosen));
        }
    }

    // The dashboard reads these words, in lossOf() of failover.mjs.
    std::string loss_text(uint64_t missing, bool has_synchronous_commits) const {
        const std::string start = has_synchronous_commits ? "the node has every synchronous commit; " : "";
        if (rules_.accepted.lsn == 0) {
            return start + "how much WAL is lost is not known";
        }
        if (missing > 0) {
            return fmt::format("{}{} bytes of WAL are lost, and any that the old primary wrote after its last check",
                               start, missing);
        }
        return fmt::format("{}nothing is lost up to the last check of the old primary{}", start,
                           has_synchronous_commits ? "" : ", but later commits may be missing");
    }

    std::span<const NodeFacts> nodes_;
    const SuccessionRules &rules_;
    uint64_t caught_up_lsn_ = 0;
    std::vector<Candidate> candidates_;
    std::vector<CommitHolder> holders_;
    std::string rejections_; // the rejected or uncertain nodes with their reasons, for the obstacle message
    Succession result_;
};

std::string why_request_is_needed(const SharedState &shared, const Config &config, const CommitHolders &holders) {
    if (holders.needs_proof || config.synchronous_mode == SynchronousMode::off) {
        return {};
    }
    if (shared.synchronous().status.read().is_second) {
        return "another pgbalancer manages the primary";
    }
    if (holders.doubt != SynchronousWarning::none) {
        return "synchronous_standby_names lists standbys that match no node";
    }
    return holders.num_sync > 0 ? "" : "no standby is known to have every acknowledged commit";
}

} // namespace

bool commits_wait_by_default(const SharedState &shared, int substitute) {
    for (const int node : {shared.primary_node() >= 0 ? shared.primary_node() : shared.former_primary(), substitute}) {
        const Answers answers = node >= 0 ? last_answers(shared, node) : Answers();
        if (const auto found = answers.find("asynchronous_default"); found != answers.end()) {
            return found->second.empty();
        }
    }
    return false;
}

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
            .priority = backend.tags.failover_priority(),
            .allowed = backend.allow_to_failover && !snapshot.many_servers,
            .nofailover = backend.tags.nofailover(),
            .nosync = backend.tags.nosync(),
            .refuses_logins = snapshot.refuses_logins,
            .diverged = snapshot.fault == NodeFault::diverged || snapshot.fault == NodeFault::once_diverged ||
                        snapshot.fault == NodeFault::past_fork,
            .missed_wal = snapshot.missed_wal,
            .former_lsn = snapshot.former_lsn};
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
    if (node.diverged && !(wanted && rules.force)) {
        return std::string(kHasDiverged);
    }
    if (node.answered) {
        // A server that has left recovery needs no promotion, so the checks below do not apply.
        if (std::string doubt = why_history_is_unfit(node, rules); !doubt.empty() || !node.reported.in_recovery) {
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
    if (rules.require_writable && !wanted && !node.no_writes.empty() && node.obstacle.empty()) {
        // The command comes first, because a long message is cut off.
        return fmt::format(
            "failover_require_writable is on (to promote this standby anyway, run bctl nodes promote {}), and {}",
            node.id, node.no_writes);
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
    const CommitHolders holders = is_standby_cluster(config) ? CommitHolders() : commit_holders(shared);
    facts.maybe_synchronous = holders.is_unknown;
    facts.synchronous = holders.nodes[node];
    facts.wrote_last = holders.needs_proof && node == shared.former_primary() && facts.role == NodeRole::standby;
    facts.lags = !shared.lag_remark(node).empty();
    if (NodeObservation seen; shared.read_observation(node, seen)) {
        facts.forks = seen.forks;
    }
    return facts;
}

void note_problems(NodeFacts &facts, std::span<const Problem> problems, bool is_switchover) {
    facts.obstacle = obstacle_of(problems, facts.node, is_switchover ? kHindersSwitchoverTo : kHindersFailoverTo);
    facts.no_writes = is_switchover ? std::string() : obstacle_of(problems, facts.node, kHindersWritesAfterFailover);
    facts.lacks_slots = std::ranges::any_of(problems, [&](const Problem &problem) {
        return problem.node == facts.node && problem.condition == "logical_slots";
    });
}

SuccessionRules rules_of(const SharedState &shared, const Config &config, int old_primary) {
    AcceptedHistory accepted = shared.accepted_history();
    if (is_standby_cluster(config)) { // a new standby leader loses no commit, and needs no right to promote
        return {.old_primary = old_primary, .accepted = accepted, .by_command = true};
    }
    // The supervisor takes the primary's position into the record only once a second.
    if (const PrimaryPosition last = shared.primary_position();
        last.node == shared.former_primary() && last.timeline == accepted.timeline) {
        add_position(accepted, last.lsn);
    }
    const CommitHolders holders = commit_holders(shared);
    // The proof replaces the limit if no client was told of a commit in the WAL that is missing.
    const bool is_proof_enough = holders.needs_proof && commits_wait_by_default(shared);
    return {.old_primary = old_primary,
            .accepted = accepted,
            .num_sync = holders.num_sync,
            .doubt = holders.doubt,
            .needs_proof = holders.needs_proof,
            .needs_request = why_request_is_needed(shared, config, holders),
            .require_lag_below = is_proof_enough ? 0 : config.failover_require_lag_below,
            .require_writable = config.failover_require_writable,
            .by_command = !config.failover_command.empty()};
}

} // namespace pgbalancer
