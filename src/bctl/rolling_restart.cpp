// rolling_restart.cpp: `bctl nodes restart --all` restarts the standbys one by one, and then the primary.
//
// Each step is an ordinary operation, and begins only while all standbys stream. A switchover restarts the primary, as
// a standby. The primary is restarted in place if no switchover is possible, if a switchover would lose a logical
// replication slot or unlogged rows, or if the primary must come first. A standby is *held* while it must keep a higher
// limit, such as max_connections, than the stored one. It restarts after the primary, and also before if other changes
// wait there.
#include "bctl/session.h"
#include "common/text_table.h"
#include "ipc/operation_hints.h"

#include <algorithm>
#include <cstdio>
#include <set>
#include <thread>
#include <vector>

namespace pgbalancer::bctl {

namespace {

using namespace std::chrono_literals;

constexpr auto kNoticeTime = 3s;   // pgbalancer asks the servers about pending changes every two seconds
constexpr auto kRejoinTime = 120s; // for the standbys to stream again, unless --seconds is given

struct NodeState {
    int64_t id = -1;
    bool is_primary = false;
    bool may_switch_over = false;
    bool keeps_logical_slots = true; // as the primary, the node would have all logical slots
    bool follows_primary = false;    // false for a standby that streams from another standby
    std::optional<bool> pending;
    std::string checked_at;
    std::string problem; // such as "is down"; empty if the node works
};
using NodeStates = std::vector<NodeState>;

CommandResult<NodeState> get_node_state(ApiClient &api, int64_t id) {
    const auto node = api.get(fmt::format("nodes/{}", id));
    if (!node || !node->member("may_switch_over").boolean()) {
        return node ? unexpected_response("this pgbalancer is too old for --all") : node.error();
    }
    const auto text = [&](const char *name) { return terminal_safe(node->member(name).string().value_or("")); };
    const bool streams = node->member("streaming").boolean() != false && text("replication_state") != "catchup";
    return NodeState{.id = id,
                     .is_primary = node->member("is_primary").boolean() == true,
                     .may_switch_over = node->member("may_switch_over").boolean() == true,
                     .keeps_logical_slots = node->member("keeps_logical_slots").boolean() != false,
                     .follows_primary = !text("replication_state").empty(),
                     .pending = node->member("pending_restart").boolean(),
                     .checked_at = text("last_health_check"),
                     .problem = text("status") != "up" ? "is " + text("status")
                                : streams              ? ""
                                                       : "does not stream"};
}

void show_step(const std::string &text) { fprintf(stderr, "%s\n", text.c_str()); }

std::string node_list(const std::vector<int64_t> &ids) {
    std::string text;
    for (const int64_t id : ids) {
        text += fmt::format("{}node {}", text.empty() ? "" : ", ", id);
    }
    return text.empty() ? "none" : text;
}

Json node_array(const std::vector<int64_t> &ids) {
    Json array = Json::array();
    for (const int64_t id : ids) {
        array.add(id);
    }
    return array;
}

class RollingRestart {
  public:
    RollingRestart(Session &session, const CommandLine &line) : session_(session), line_(line) {}

    ExitCode run() {
        if (const Step planned = plan(); !planned) {
            return session_.fail(planned.error());
        }
        while (!remaining_.empty()) {
            if (const Step done = restart_next(); !done) {
                Failure failure = done.error();
                failure.message +=
                    fmt::format("\nrestarted: {}; remaining: {}", node_list(restarted_), node_list(remaining_));
                return session_.fail(failure);
            }
        }
        const std::string message = fmt::format("restarted: {}{}; node {} is the primary", node_list(restarted_),
                                                skipped_.empty() ? "" : "; skipped: " + node_list(skipped_), primary_);
        return session_.show_outcome(Json::object({{"message", message},
                                                   {"restarted", node_array(restarted_)},
                                                   {"skipped", node_array(skipped_)},
                                                   {"primary_node", primary_}}));
    }

  private:
    using Step = CommandResult<Ok>;

    void skip(int64_t id, std::string_view why) {
        show_step(fmt::format("skipping node {}: {}", id, why));
        skipped_.push_back(id);
    }

    Step list_nodes() {
        const auto listed = session_.api().get("nodes");
        if (!listed) {
            return listed.error();
        }
        for (const Json &node : listed->member("nodes").elements()) {
            const auto id = node.member("node_id").integer();
            if (!id) {
                return unexpected_response("no node_id");
            }
            if (node.member("status").string() == "detached") {
                skip(*id, "it is detached");
            } else {
                nodes_.emplace_back().id = *id;
                primary_ = node.member("is_primary").boolean() == true ? *id : primary_;
            }
        }
        return primary_ >= 0 ? Step(Ok{}) : Failure{ExitCode::conflict, "there is no primary; no node was restarted"};
    }

    Step plan() {
        if (Step listed = list_nodes(); !listed) {
            return listed;
        }
        if (line_.if_pending) {
            std::this_thread::sleep_for(kNoticeTime); // the servers may have been reloaded a moment ago
        }
        if (Step working = await_nodes(kNoticeTime, ExitCode::conflict,
                                       "no node was restarted: repair that node, or detach it to leave it out");
            !working) {
            return working;
        }
        return choose_nodes();
    }

    Step choose_nodes() {
        const auto restarts_primary = [this](const NodeState &node) {
            return node.id == primary_ && node.pending == true;
        };
        held_ = std::ranges::any_of(nodes_, restarts_primary) ? nodes_in_state("held") : std::set<int64_t>();
        for (const NodeState &node : nodes_) {
            if (line_.if_pending && !node.pending) {
                return Failure{ExitCode::conflict,
                               fmt::format("cannot tell whether node {} needs a restart: check sr_check_user and "
                                           "sr_check_period, or omit --if-pending",
                                           node.id)};
            }
            if (node.pending == true || (!line_.if_pending && !held_.contains(node.id))) {
                remaining_.push_back(node.id);
            } else if (!held_.contains(node.id)) {
                skip(node.id, "no parameter change is waiting for a restart");
            }
        }
        std::stable_partition(remaining_.begin(), remaining_.end(), [this](int64_t id) { return id != primary_; });
        for (const NodeState &node : nodes_) {
            if (held_.contains(node.id)) {
                remaining_.push_back(node.id);
            }
        }
        return Ok{};
    }

    // Returns the nodes on which a parameter has this state. An older pgbalancer has no such list.
    std::set<int64_t> nodes_in_state(std::string_view state) {
        const auto listed = session_.api().get("parameters");
        std::set<int64_t> ids;
        for (const Json &row : listed ? listed->member("parameters").elements() : std::vector<Json>()) {
            if (row.member("state").string() == state) {
                ids.insert(row.member("node_id").integer().value_or(-1));
            }
        }
        return ids;
    }

    // Once a held standby has replayed the primary's start, a round writes its lower limit.
    Step await_release(int64_t id) {
        PollTimer timer(line_.seconds.value_or(kRejoinTime));
        while (!nodes_in_state("pending_restart").contains(id)) {
            if (!timer.sleep()) {
                return Failure{ExitCode::failed,
                               fmt::format("node {} has not got the lower limit; see \"bctl parameters\"", id)};
            }
        }
        return Ok{};
    }

    // Returns the body of the switchover request, or nullopt if no switchover is possible. pgbalancer chooses the
    // successor, unless only some standbys have the logical slots, or a cascade needs a direct standby to keep its
    // shape.
    std::optional<Json> plan_switchover() const {
        NodeStates able = nodes_;
        std::erase_if(able, [](const NodeState &node) { return !node.may_switch_over; });
        if (std::erase_if(able, [](const NodeState &node) { return node.is_primary; }) == 0 || able.empty()) {
            return std::nullopt;
        }
        const size_t candidates = able.size();
        std::erase_if(able, [](const NodeState &node) { return !node.keeps_logical_slots; });
        if (able.empty()) {
            show_step("not switching over, because the standbys lack a logical replication slot of the primary");
            return std::nullopt;
        }
        if (std::ranges::any_of(able, &NodeState::follows_primary)) {
            std::erase_if(able, [](const NodeState &node) { return !node.follows_primary; });
        }
        return able.size() == candidates ? Json::object() : Json::object({{"node_id", able.front().id}});
    }

    Step restart_next() {
        int64_t id = remaining_.front();
        const bool awaits_primary = std::ranges::count(remaining_, primary_) > 0;
        if (Step released = held_.contains(id) && !awaits_primary ? await_release(id) : Ok{}; !released) {
            return released;
        }
        const std::optional<Json> switchover = id == primary_ ? plan_switchover() : std::nullopt;
        Step done = switchover ? switch_over(*switchover) : restart(id);
        if (!done && (done.error().message.contains(kNeedsConsent) ||
                      (done.error().message.ends_with(kRestartPrimaryFirst) && awaits_primary))) {
            show_step(done.error().message);
            id = primary_;
            done = restart(id);
        }
        if (!done) {
            return done;
        }
        remaining_.erase(std::ranges::find(remaining_, id));
        restarted_.push_back(id);
        if (Step read = read_nodes(); !read) {
            return read;
        }
        if (nodes_.size() > 1) {
            show_step("waiting for the standbys to stream");
        }
        return await_nodes(line_.seconds.value_or(kRejoinTime), ExitCode::failed,
                           "see \"bctl nodes\" and that server's log");
    }

    Step restart(int64_t id) {
        const char *role = id == primary_ ? "primary" : "standby";
        show_heading(fmt::format("restarting node {} as {} {}", id, id == primary_ ? "the" : "a", role));
        Json body = Json::object({{"if_role", role}}); // a failover may happen at any time
        if (line_.seconds) {
            body.set("timeout_seconds", line_.seconds->count());
        }
        const auto ended = operate(fmt::format("nodes/{}/restart", id), body);
        return ended ? Step(Ok{}) : ended.error();
    }

    Step switch_over(const Json &body) {
        show_heading(fmt::format("switching over, which restarts node {} as a standby", primary_));
        const auto ended = operate("failover/promote", body);
        if (!ended) {
            return ended.error();
        }
        primary_ = ended->member("node_id").integer().value_or(-1);
        return Ok{};
    }

    void show_heading(const std::string &text) const {
        show_step(fmt::format("step {} of {}: {}", restarted_.size() + 1, restarted_.size() + remaining_.size(), text));
    }

    CommandResult<Json> operate(const std::string &path, Json body) {
        const auto started = session_.api().change("POST", path, body.set("terminate", line_.terminate));
        auto ended = started ? await_operation(session_, line_, *started) : started;
        if (ended) {
            show_step(terminal_safe(ended->member("message").string().value_or("")));
        }
        return ended;
    }

    Step read_nodes() {
        for (NodeState &node : nodes_) {
            auto now = get_node_state(session_.api(), node.id);
            if (!now) {
                return now.error();
            }
            node = std::move(*now);
        }
        return Ok{};
    }

    // Returns why the next step cannot begin, or "". A standby needs a health check that is newer than `before`,
    // because the last one may be from before the restart.
    std::string obstacle(const NodeStates &before) const {
        for (const NodeState &node : nodes_) {
            if (!node.problem.empty() || (node.id == primary_ && !node.is_primary)) {
                return fmt::format("node {} {}", node.id,
                                   node.problem.empty() ? "is no longer the primary" : node.problem);
            }
        }
        for (size_t i = 0; i < nodes_.size(); i++) {
            if (!nodes_[i].is_primary && nodes_[i].checked_at == before[i].checked_at) {
                return fmt::format("node {} has had no new health check", nodes_[i].id);
            }
        }
        return {};
    }

    // Waits until all nodes work. After `limit`, fails with `code` and a message that ends with `advice`.
    Step await_nodes(std::chrono::seconds limit, ExitCode code, std::string_view advice) {
        const NodeStates before = nodes_;
        PollTimer timer(limit);
        do {
            if (Step read = read_nodes(); !read || obstacle(before).empty()) {
                return read;
            }
        } while (timer.sleep());
        return Failure{code, fmt::format("{}; {}", obstacle(before), advice)};
    }

    Session &session_;
    const CommandLine &line_;
    NodeStates nodes_; // all that are not detached
    int64_t primary_ = -1;
    std::vector<int64_t> remaining_; // only held standbys follow the primary
    std::set<int64_t> held_;
    std::vector<int64_t> restarted_;
    std::vector<int64_t> skipped_;
};

} // namespace

ExitCode restart_all(Session &session, const CommandLine &line) {
    if (line.force || line.at || line.if_role || line.if_older_than || line.wait == 0s) {
        return session.fail(
            usage_failure("cannot use --all with --force, --at, --if-role, --if-older-than or --wait=0"));
    }
    return RollingRestart(session, line).run();
}

} // namespace pgbalancer::bctl
