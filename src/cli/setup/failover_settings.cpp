#include "cli/setup/failover_settings.h"

#include "common/text.h"
#include "config/other_site.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

// Returns true if a standby or another WAL receiver has this name.
bool is_receiver_name(std::span<const ServerInfo> members, const std::string &name) {
    const auto is_same = [&](const std::string &other) { return equals_ignoring_case(name, other); };
    return std::ranges::any_of(members, [&](const ServerInfo &member) {
        return (member.in_recovery && (is_same(member.application_name) || is_same(member.name_in_conninfo))) ||
               std::ranges::any_of(member.replicas, is_same, &ReplicaRow::name);
    });
}

} // namespace

ConfigSection draft_failover() {
    return {.comment = "An automatic failover promotes no standby on which commits would wait or fail.",
            .settings = {{"failover_require_writable", "on"}}};
}

ConfigSection draft_auto_recovery() {
    return {.comment = "A former primary that returns becomes a standby, unless it has commits of its own.",
            .settings = {{"auto_recovery", "on"}}};
}

std::vector<std::string> failover_advice(const Config &config, const ConfigSources &sources) {
    std::vector<std::string> advice;
    const auto advise = [&](const char *name, const char *value, const char *effect, const char *condition = "") {
        if (promotes_standbys(config) && sources.of(name).place.empty()) {
            advice.push_back(
                fmt::format("warning: {0} is not set, so {1}\n    set {0} = {2}{3}", name, effect, value, condition));
        }
    };
    advise("failover_require_writable", "on", "a failover may promote a standby on which clients cannot commit");
    advise("auto_recovery", "on", "a former primary that returns stays a second primary until you recover it",
           config.recovery_command.empty() ? ", and run \"pgbalancer init\" to set recovery_command"
                                           : ", after you correct any problem that is reported for recovery");
    return advice;
}

std::vector<std::string> automatic_actions(const Config &config) {
    if (is_standby_cluster(config)) {
        return {"If the standby leader fails, another node streams from the other site in its place.",
                "No node is promoted until you run \"bctl site take-over\". Then failover works as at any site.",
                config.synchronous_mode == SynchronousMode::off
                    ? "After a takeover, commits wait for no standby."
                    : "After a takeover, commits wait for a standby (synchronous_mode)."};
    }
    using Seconds = std::chrono::duration<double>;
    const uint64_t limit = config.failover_require_lag_below;
    std::vector<std::string> actions{
        fmt::format("If the primary is down for {:g} s, or silent for {:g} s, pgbalancer promotes a standby by itself.",
                    Seconds(config.failover_confirm_time).count(),
                    Seconds(config.failover_confirm_time + config.health_check_timeout).count()),
        config.synchronous_mode != SynchronousMode::off
            ? "Commits wait for a standby, and only one with every acknowledged commit is promoted (synchronous_mode)."
        : limit == 0 ? "The standby may lack any amount of WAL (failover_require_lag_below)."
                     : fmt::format("The standby may lack up to {:g} MB of WAL (failover_require_lag_below).",
                                   static_cast<double>(limit) / (1 << 20))};
    if (config.shutdown_grace > config.failover_confirm_time) {
        actions.push_back(fmt::format("A primary that was shut down cleanly gets {:g} s to return (shutdown_grace).",
                                      Seconds(config.shutdown_grace).count()));
    }
    actions.emplace_back(
        config.auto_recovery && !config.recovery_command.empty()
            ? "An old primary that returns without commits of its own becomes a standby (auto_recovery)."
        : config.synchronous_mode == SynchronousMode::off
            ? "An old primary that returns accepts writes from direct connections until you recover it."
            : "An old primary that returns completes no commit until you recover it.");
    return actions;
}

std::string choose_primary_name(std::span<const ServerInfo> members, bool is_complete) {
    const ServerInfo &primary = members.front();
    const auto standbys = members.subspan(1);
    SynchronousNames unused;
    for (const ServerInfo &member : members) {
        for (const std::string &name : parse_synchronous_names(member.synchronous_standby_names).names) {
            if (name != "*" && !unused.lists(name) && !is_receiver_name(members, name)) {
                unused.names.push_back(name);
            }
        }
    }
    for (const std::string &name : {primary.name_in_conninfo, primary.cluster_name}) {
        if (unused.lists(name)) {
            return name;
        }
    }
    if (!unused.names.empty()) { // an unused name may also be that of a standby which is down
        return unused.names.size() == 1 && is_complete && !standbys.empty() ? unused.names.front() : "";
    }
    if (!primary.name_in_conninfo.empty() && !is_receiver_name(members, primary.name_in_conninfo)) {
        return primary.name_in_conninfo;
    }
    // Packages give all servers one cluster_name, such as "17/main". It counts only if the standbys go by theirs.
    const auto uses_cluster_name = [](const ServerInfo &one) { return one.application_name == one.cluster_name; };
    const bool is_name_of_server = !standbys.empty() && std::ranges::all_of(standbys, uses_cluster_name) &&
                                   !is_receiver_name(members, primary.cluster_name);
    return is_name_of_server ? primary.cluster_name : "";
}

} // namespace pgbalancer
