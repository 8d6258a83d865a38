// replication_conditions.cpp: the conditions of streaming replication: whether standbys can follow a primary, confirm
// its commits, and find its WAL after an absence. Their queries and hints are in kConditions (conditions.cpp).
#include "common/clock.h"
#include "failover/commit_holders.h"
#include "failover/decisions/checked_node.h"
#include "failover/node_slots.h"
#include "failover/successor.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"
#include "shm/node_report.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

// ---- Following another primary ----

std::string alter_system_is_off(const CheckedNode &subject) {
    return subject.answer("allow_alter_system") == "off"
               ? "allow_alter_system is off, so pgbalancer cannot point the server to a new primary"
               : "";
}

std::string cannot_be_redirected(const CheckedNode &subject) {
    return subject.cluster.config.follow_primary_command.empty() ? alter_system_is_off(subject) : "";
}

std::string stays_on_timeline(const CheckedNode &subject) {
    const std::string timeline(subject.answer("recovery_target_timeline"));
    return timeline.empty() || timeline == "latest"
               ? ""
               : fmt::format("recovery_target_timeline is {}, so the standby would not follow a new primary", timeline);
}

// ---- Synchronous replication ----

namespace {

std::string_view why_list_is_fixed(const CheckedNode &node) {
    if (node.answer("allow_alter_system") == "off") {
        return "allow_alter_system is off";
    }
    if (node.answer("synchronous_names_source") == "command line") {
        return "synchronous_standby_names is set on the server's command line";
    }
    const std::string_view user = node.answer("ordinary_user");
    return !user.empty() && user == admin_login(node.cluster.config).user ? "cluster_admin_user is not a superuser"
                                                                          : "";
}

bool has_operators_list(const CheckedNode &node) {
    return parse_synchronous_names(node.answer("synchronous_standby_names")).is_operators;
}

// A command-line tool judges what the service will do.
bool is_managed(const CheckedNode &subject) {
    const ClusterAnswers &cluster = subject.cluster;
    if (cluster.shared != nullptr) {
        return cluster.shared->synchronous().record.read().promise.is_managed;
    }
    const SynchronousMode mode = wanted_synchronous_mode(cluster.config);
    return mode == SynchronousMode::automatic
               ? !has_operators_list(subject.primary()) && why_list_is_fixed(subject.primary()).empty()
               : mode != SynchronousMode::off;
}

bool is_strict(const CheckedNode &subject) {
    return is_managed(subject) && subject.cluster.config.synchronous_mode == SynchronousMode::strict;
}

// Returns true if another standby could confirm commits with synchronous_mode.
bool has_other_standby(const CheckedNode &subject) {
    return std::ranges::any_of(subject.other_standbys(), [&](const CheckedNode &other) {
        const SharedState *shared = subject.cluster.shared;
        return !other.backend().tags.nosync() && !has_no_source(other.asked().answers) &&
               (shared == nullptr || !is_taken_out(current_snapshot(*shared, other.node).status));
    });
}

// Returns the operator's list, of which there is none with synchronous_mode.
// A promotion reloads a standby's configuration, so the value in its files counts.
std::string_view synchronous_names_of(const CheckedNode &subject) {
    const bool in_files = subject.is_standby() && subject.has_answer("synchronous_names_in_files");
    const std::string_view list = subject.answer(in_files ? "synchronous_names_in_files" : "synchronous_standby_names");
    const bool would_be_replaced = wanted_synchronous_mode(subject.cluster.config) == SynchronousMode::automatic &&
                                   !parse_synchronous_names(list).is_operators;
    return is_managed(subject) || would_be_replaced ? "" : list;
}

std::string quoted_names(const CheckedNode &subject) {
    return fmt::format("synchronous_standby_names = '{}'", synchronous_names_of(subject));
}

bool commits_can_complete(const CheckedNode &subject, std::span<const std::string> standbys) {
    return parse_synchronous_names(synchronous_names_of(subject)).is_met_by(standbys);
}

// The names of the standbys that would receive from the subject after its promotion.
std::vector<std::string> names_of_followers(const CheckedNode &subject) {
    std::vector<std::string> names;
    for (const CheckedNode &other : subject.other_standbys()) {
        const std::string name(other.has_answer("standby_name") ? other.answer("standby_name")
                                                                : other.backend().application_name);
        if (!name.empty() && cannot_be_redirected(other).empty() && stays_on_timeline(other).empty() &&
            other.answer("delayed") != "true") {
            names.push_back(name);
        }
    }
    return names;
}

std::string commits_would_wait(const CheckedNode &subject, const std::string &operation,
                               const std::vector<std::string> &standbys) {
    if (commits_can_complete(subject, standbys)) {
        return {};
    }
    std::string names;
    for (const std::string &name : standbys) {
        names += (names.empty() ? "" : ", ") + name;
    }
    return fmt::format("after a {} to this node, commits would wait forever: the node has {}, and {} would follow it",
                       operation, quoted_names(subject), names.empty() ? "no standby" : "only " + names);
}

} // namespace

std::string commits_wait(const CheckedNode &subject) {
    return !subject.has_answer("receivers") ||
                   commits_can_complete(subject, lines_of_answer(subject.answer("receivers")))
               ? ""
               : fmt::format("commits wait for a standby that is not connected: {}", quoted_names(subject));
}

std::string commits_wait_after_failover(const CheckedNode &subject) {
    if (is_strict(subject) && !has_other_standby(subject)) {
        return "after a failover to this node, commits would wait: synchronous_mode is strict, and no standby would "
               "follow it\tadd a standby, or set synchronous_mode = on";
    }
    const std::string problem = commits_would_wait(subject, "failover", names_of_followers(subject));
    return problem.empty()
               ? ""
               : problem + "\tlist all servers in that setting, and run one more standby than commits wait for";
}

std::string commits_wait_after_switchover(const CheckedNode &subject) {
    std::vector<std::string> standbys = names_of_followers(subject);
    if (subject.cluster.primary >= 0) {
        standbys.push_back(subject.primary().backend().application_name);
    }
    return commits_would_wait(subject, "switchover", standbys);
}

std::string becomes_asynchronous(const CheckedNode &subject) {
    return !is_managed(subject) && subject.has_answer("synchronous_standby_names") &&
                   synchronous_names_of(subject).empty() && has_operators_list(subject.primary())
               ? fmt::format(
                     "after a promotion of this node, replication would be asynchronous: only the primary has {}",
                     quoted_names(subject.primary()))
               : "";
}

// ---- The names of the standbys ----

namespace {

bool has_told_name(const CheckedNode &node) {
    return reported_role(node.asked().answers) == NodeRole::standby && !node.answer("standby_name").empty();
}

// The name that a switchover or a recovery gives the node.
std::string configured_name(const CheckedNode &node) { return node.backend().application_name; }

std::string present_name(const CheckedNode &node) { return streaming_name(node.backend(), node.asked().answers); }

bool streams_from_standby(const CheckedNode &subject) {
    return is_cascading(subject.asked().answers, subject.primary().asked().answers) &&
           std::ranges::any_of(subject.other_standbys(), [&](const CheckedNode &other) {
               return std::ranges::count(lines_of_answer(other.answer("sender_names")), present_name(subject)) > 0;
           });
}

struct NameMismatch {
    std::string setting;             // a synchronous_standby_names that omits the node's name
    std::vector<std::string> unused; // the names there that belong to no node; empty if there is no mismatch
};

// Looks at the setting of each server that is, or may become, the subject's primary. A setting without unused names
// omits the subject on purpose.
NameMismatch find_name_mismatch(const CheckedNode &subject, std::string (*name_of_node)(const CheckedNode &)) {
    SynchronousNames used{.names = lines_of_answer(subject.primary().answer("sender_names"))};
    std::erase(used.names, present_name(subject));
    for (const CheckedNode &node : subject.all_nodes()) {
        used.names.push_back(name_of_node(node));
        if (node.node != subject.node) {
            used.names.push_back(present_name(node));
        }
    }
    for (const CheckedNode &other : subject.all_nodes()) {
        SynchronousNames listed = parse_synchronous_names(synchronous_names_of(other));
        if (other.node == subject.node || !other.asked().present || listed.lists(name_of_node(subject))) {
            continue;
        }
        std::erase_if(listed.names, [&](const std::string &name) { return used.lists(name); });
        if (!listed.names.empty()) {
            return {.setting = quoted_names(other), .unused = std::move(listed.names)};
        }
    }
    return {};
}

// Describes the mismatch, and after a tab the cure.
std::string describe_mismatch(const CheckedNode &subject, const NameMismatch &mismatch, const char *where_else) {
    const bool has_right_name = std::ranges::count(mismatch.unused, present_name(subject)) > 0;
    return fmt::format("{} does not list that name\tset backend_application_name{}{} to '{}', or correct the list",
                       mismatch.setting, subject.backend().id, where_else,
                       fmt::join(has_right_name ? std::vector{present_name(subject)} : mismatch.unused, "' or '"));
}

} // namespace

std::string has_unlisted_name(const CheckedNode &subject) {
    if (!subject.asked().present || subject.backend().tags.nosync() || streams_from_standby(subject)) {
        return {};
    }
    if (const NameMismatch now = find_name_mismatch(subject, present_name);
        has_told_name(subject) && !now.unused.empty()) {
        return fmt::format("the standby is called \"{}\", and cannot confirm commits: {}", present_name(subject),
                           describe_mismatch(subject, now, " and the application_name in its primary_conninfo"));
    }
    const Config &config = subject.cluster.config;
    const bool gives_names =
        !config.recovery_command.empty() || !config.demote_command.empty() || config.switchover_via_sql;
    const NameMismatch later = find_name_mismatch(subject, configured_name);
    return !gives_names || later.unused.empty()
               ? ""
               : fmt::format("after a switchover or recovery, this node would be called \"{}\", and could not confirm "
                             "commits: {}",
                             configured_name(subject), describe_mismatch(subject, later, ""));
}

// A base backup copies the primary's list, which often names only the standbys of that day.
std::string omits_primary(const CheckedNode &subject) {
    const CheckedNode primary = subject.primary();
    const SynchronousNames listed = parse_synchronous_names(synchronous_names_of(subject));
    if (subject.cluster.primary < 0 || !listed.lists(present_name(subject)) || listed.lists(configured_name(primary)) ||
        primary.backend().tags.nosync() || !has_unlisted_name(primary).empty() ||
        !commits_wait_after_switchover(subject).empty()) {
        return {};
    }
    return fmt::format("synchronous_standby_names omits node {}, so with this node as the primary, a standby's reboot "
                       "can block commits\ton every server, add \"{}\" to synchronous_standby_names",
                       primary.backend().id, configured_name(primary));
}

std::string shares_listed_name(const CheckedNode &subject) {
    const std::string name = configured_name(subject);
    return subject.is_primary() && parse_synchronous_names(synchronous_names_of(subject)).lists(name) &&
                   std::ranges::count(lines_of_answer(subject.answer("sender_names")), name) > 0
               ? fmt::format("backend_application_name{} is \"{}\", but a standby of this primary has that name",
                             subject.backend().id, name)
               : "";
}

std::string streaming_name(const BackendConfig &server, const Answers &answers) {
    const auto told = answers.find("standby_name");
    return reported_role(answers) == NodeRole::standby && told != answers.end() && !told->second.empty()
               ? told->second
               : server.application_name;
}

// ---- synchronous_mode ----

namespace {

// For a primary whose list the default of synchronous_mode does not manage.
std::string lacks_proof(const CheckedNode &primary) {
    const Config &config = primary.cluster.config;
    const SharedState *shared = primary.cluster.shared;
    if (!promotes_standbys(config) || has_operators_list(primary)) {
        return {};
    }
    std::string why(config.work_dir.empty() ? "work_dir is not set" : why_list_is_fixed(primary));
    if (why.empty() && shared != nullptr) {
        why = shared->synchronous().status.read().problem.view();
        why = why.empty() && config.use_watchdog ? why_group_lacks_mode(*shared) : why;
    }
    return why.empty() ? ""
                       : fmt::format("no standby is promoted automatically, because synchronous_mode cannot be set up: "
                                     "{}\tcorrect that, or turn failover off (DISALLOW_TO_FAILOVER), or accept lost "
                                     "commits (synchronous_mode = off)",
                                     why);
}

} // namespace

std::string why_no_synchronous_mode(const ClusterAnswers &cluster) {
    for (const CheckedNode &node : CheckedNode(cluster, -1).all_nodes()) {
        const bool may_be_primary =
            node.is_primary() || (node.backend().allow_to_failover && !node.backend().tags.nofailover());
        if (const std::string_view why = why_list_is_fixed(node); may_be_primary && !why.empty()) {
            return fmt::format("node {}: {}", node.backend().id, why);
        }
    }
    return cluster.config.use_watchdog && cluster.shared != nullptr ? why_group_lacks_mode(*cluster.shared) : "";
}

std::string cannot_be_managed(const CheckedNode &subject) {
    const std::string_view why = why_list_is_fixed(subject);
    return !why.empty() && is_managed(subject) && (subject.is_primary() || !subject.backend().tags.nofailover())
               ? fmt::format("synchronous_mode cannot work: {}", why)
               : "";
}

std::string lacks_synchronous_standby(const CheckedNode &subject) {
    const SharedState *shared = subject.cluster.shared;
    const Config &config = subject.cluster.config;
    if (subject.is_primary() && config.synchronous_mode == SynchronousMode::automatic && !is_managed(subject)) {
        return lacks_proof(subject);
    }
    if (shared == nullptr || !subject.is_primary() || !cannot_be_managed(subject).empty() ||
        (!is_managed(subject) && config.synchronous_mode == SynchronousMode::off)) {
        return {};
    }
    const SynchronousPromise promise = shared->synchronous().record.read().promise;
    const std::string member = config.use_watchdog ? why_group_lacks_mode(*shared) : "";
    if (!promise.is_managed) {
        return "synchronous_mode is not in force: " + (member.empty() ? "the leader has not turned it on" : member);
    }
    if (!member.empty()) {
        return member + ", and may lose commits in a failover\tupdate that pgbalancer";
    }
    const auto holds = [&](const CheckedNode &node) { return promise.holders[node.node]; };
    const SynchronousStatus status = shared->synchronous().status.read();
    if (std::ranges::any_of(subject.other_standbys(), holds)) {
        return std::string(status.problem.view());
    }
    if (!status.problem.view().empty()) {
        return fmt::format("no failover is possible: {}", status.problem.view());
    }
    if (!shared->storage_error().empty() && !shared->synchronous().record.read().is_stored) {
        return "if commits wait for a synchronous standby, it cannot be released until the state is stored";
    }
    return is_strict(subject)
               ? "commits wait for a synchronous standby\tstart or recover a standby, or set synchronous_mode = on"
               : "the primary has no synchronous standby, so no failover is possible\tstart, attach or recover a "
                 "standby";
}

namespace {

std::string describe_shared_name(const CheckedNode &subject) {
    if (!is_managed(subject) || !subject.is_standby() || subject.backend().tags.nosync()) {
        return {};
    }
    for (const CheckedNode &other : subject.all_nodes()) {
        if (other.node != subject.node && other.node != subject.cluster.primary && !other.backend().many_servers &&
            equals_ignoring_case(present_name(other), present_name(subject))) {
            return fmt::format("the standby cannot be synchronous, because node {} is also called \"{}\"",
                               other.backend().id, present_name(subject));
        }
    }
    return {};
}

bool can_be_named(const CheckedNode &standby) {
    return standby.answer("can_be_named") == "true" && alter_system_is_off(standby).empty();
}

} // namespace

// A command-line tool does not ask the operator for what the service does by itself.
std::string shares_streaming_name(const CheckedNode &subject) {
    return subject.cluster.shared == nullptr && can_be_named(subject) ? "" : describe_shared_name(subject);
}

std::vector<int> standbys_to_name(const ClusterAnswers &cluster) {
    const NodeSet namesakes =
        cluster.shared != nullptr ? cluster.shared->synchronous().status.read().namesakes : NodeSet();
    std::vector<int> nodes;
    for (const CheckedNode &node : CheckedNode(cluster, -1).all_nodes()) {
        if (can_be_named(node) && !node.backend().many_servers &&
            (namesakes[node.node] || !describe_shared_name(node).empty())) {
            nodes.push_back(node.node);
        }
    }
    return nodes;
}

std::string commits_bypass_standbys(const CheckedNode &subject) {
    const std::string_view place = subject.answer("asynchronous_default");
    return !place.empty() && subject.is_primary() && is_managed(subject)
               ? fmt::format("synchronous_commit is off or local for {}, so a failover can lose commits despite "
                             "synchronous_mode",
                             place)
               : "";
}

std::string hides_operators_list(const CheckedNode &subject) {
    const std::string_view list = subject.answer("hidden_list");
    return !list.empty() && subject.is_primary() && is_managed(subject) &&
                   subject.cluster.config.synchronous_mode == SynchronousMode::automatic
               ? fmt::format("the list '{}' in the server's files has no effect, because pgbalancer's "
                             "synchronous_standby_names overrides it",
                             list)
               : "";
}

std::string list_was_changed(const CheckedNode &subject) {
    constexpr int64_t kShownForUs = 600'000'000;
    if (subject.cluster.shared == nullptr || !subject.is_primary() || !is_managed(subject)) {
        return {};
    }
    const SynchronousStatus status = subject.cluster.shared->synchronous().status.read();
    return status.foreign_monotonic_us != 0 && monotonic_now_us() - status.foreign_monotonic_us < kShownForUs
               ? fmt::format("synchronous_standby_names was changed to '{}' outside pgbalancer, which overrides that",
                             status.foreign_list.view())
               : "";
}

// ---- Keeping WAL ----

namespace {

constexpr std::string_view kKeepWalHint =
    "on every server, run ALTER SYSTEM SET wal_keep_size = '1GB', then SELECT pg_reload_conf()";

bool keeps_no_wal(const CheckedNode &node) {
    return node.answer("wal_keep_size") == "0" &&
           (!keeps_node_slots(node.cluster.config) || !cannot_keep_node_slots(node).empty());
}

// Returns true if the standby has neither a slot nor an archive, and streams from a server that keeps no WAL.
bool would_lose_wal(const CheckedNode &standby) {
    if (!standby.is_standby() || standby.is_standby_leader() || standby.answer("slot_or_archive") != "false") {
        return false;
    }
    const auto sends = [](const CheckedNode &node) { return !node.answer("sender_names").empty(); };
    if (streams_from_standby(standby)) {
        return std::ranges::any_of(standby.other_standbys(),
                                   [&](const CheckedNode &other) { return sends(other) && keeps_no_wal(other); });
    }
    // A provider's standby may share the primary's storage instead of streaming.
    return keeps_no_wal(standby.primary()) && (has_told_name(standby) || sends(standby.primary()));
}

} // namespace

// With use_slots, cannot_keep_node_slots() gives the advice instead of this function and the next.
std::string standby_would_lose_wal(const CheckedNode &subject) {
    return !keeps_node_slots(subject.cluster.config) && would_lose_wal(subject)
               ? fmt::format("nothing keeps WAL for this standby, so it may need a new base backup after a reboot\t{}",
                             kKeepWalHint)
               : "";
}

// pg_rewind reads the old primary's own WAL from the last common checkpoint on, and the rewound server then needs the
// new primary's WAL. The standbys' slots keep neither.
std::string rewind_would_lack_wal(const CheckedNode &subject) {
    const Config &config = subject.cluster.config;
    return !keeps_node_slots(config) && promotes_standbys(config) && subject.backend().allow_to_failover &&
                   keeps_no_wal(subject)
               ? fmt::format("nothing keeps WAL for pg_rewind, so a former primary may need a new base backup after a "
                             "failover\t{}",
                             kKeepWalHint)
               : "";
}

std::string has_unused_slots(const CheckedNode &subject) {
    std::vector<std::string> slots;
    std::vector<std::string> drops;
    for (std::string_view rest = subject.answer("unused_slots"); !rest.empty();) {
        const std::string_view name = take_until(rest, ' ');
        const std::string_view size = take_until(rest, '\n');
        if (keeps_node_slots(subject.cluster.config) && name.starts_with(kNodeSlotPrefix)) {
            continue;
        }
        slots.push_back(fmt::format("{} holds {}", name, size));
        drops.push_back(fmt::format("pg_drop_replication_slot({})", sql_literal(name)));
    }
    return slots.empty() ? ""
                         : fmt::format("the WAL of unused replication slots can fill the disk: {}\tif no standby or "
                                       "subscriber will need them, run SELECT {}",
                                       fmt::join(slots, ", "), fmt::join(drops, ", "));
}

std::string cannot_keep_node_slots(const CheckedNode &subject) {
    if (!keeps_node_slots(subject.cluster.config) || !subject.has_answer("room_for_slots")) {
        return {};
    }
    if (subject.answer("slot_limit") == "-1") {
        return "use_slots keeps no WAL on this server, because a lost standby could fill its disk\ton every server, "
               "run "
               "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB' or what the disk can spare, then SELECT "
               "pg_reload_conf()";
    }
    const size_t needed = subject.all_nodes().size();
    const auto room = number_or_zero<size_t>(subject.answer("room_for_slots"));
    return room < needed
               ? fmt::format("use_slots needs {} replication slots on this server\traise max_replication_slots "
                             "by {} and restart the server",
                             needed, needed - room)
               : "";
}

namespace {

std::string answer_of_primary(const SharedState &shared, const std::string &condition) {
    const int primary = shared.primary_node();
    return primary < 0 ? "" : last_answers(shared, primary)[condition];
}

} // namespace

bool has_empty_slot(const SharedState &shared, int node) {
    const NodeSnapshot known = current_snapshot(shared, node);
    NodeObservation seen;
    const bool streams =
        shared.read_observation(node, seen) && seen.outcome == CheckOutcome::answered && seen.receiving;
    return !streams && node != shared.primary_node() && !known.many_servers &&
           !has_no_source(last_answers(shared, node)) &&
           std::ranges::count(lines_of_answer(answer_of_primary(shared, "empty_slots")),
                              fmt::format("{}{}", kNodeSlotPrefix, known.id)) > 0;
}

std::string other_user_of_slot(const SharedState &shared, int node) {
    const std::string slot = fmt::format("{}{} ", kNodeSlotPrefix, current_snapshot(shared, node).id);
    const std::string own_name = last_answers(shared, node)["standby_name"];
    for (const std::string &line : lines_of_answer(answer_of_primary(shared, "slot_users"))) {
        if (line.starts_with(slot) && !own_name.empty() && line != slot + own_name) {
            return line.substr(slot.size());
        }
    }
    return {};
}

// Filling and empty slots are one problem, so that the log does not call it resolved when a slot exceeds the limit.
std::string slots_lose_wal(const CheckedNode &subject) {
    if (!subject.is_primary() && !subject.is_standby_leader()) {
        return {};
    }
    const SharedState *shared = subject.cluster.shared;
    std::vector<std::string> texts;
    for (const CheckedNode &node : subject.all_nodes()) {
        // A new node needs no WAL before it has data, and a recovery fills the slot again.
        if (shared != nullptr && keeps_node_slots(subject.cluster.config) && has_empty_slot(*shared, node.node) &&
            current_snapshot(*shared, node.node).role != NodeRole::unknown &&
            !is_becoming_standby(*shared, node.node)) {
            texts.push_back(fmt::format("the WAL for node {} is no longer kept, so that node probably needs recovery",
                                        node.backend().id));
        }
    }
    std::vector<std::string> slots = lines_of_answer(subject.answer("filling_slots"));
    std::erase(slots, node_slot_name(subject.backend()));
    if (!slots.empty()) {
        texts.push_back(
            fmt::format("these slots hold more than half of max_slot_wal_keep_size ({}), beyond which their "
                        "nodes need a new base backup: {}",
                        subject.answer("slot_limit"), fmt::join(slots, ", ")));
    }
    return texts.empty() ? ""
                         : fmt::format("{}\t{}", fmt::join(texts, "; "),
                                       slots.empty() ? "recover or remove the node"
                                                     : "start, recover or remove the node, or raise the limit");
}

// ---- Stopping a standby ----

namespace {

// A standby that was taken out of service earlier does not count, because it is probably about to be stopped too.
bool commits_depend_on(const CheckedNode &standby, const SharedState &shared) {
    const std::vector<std::string> receivers = lines_of_answer(standby.primary().answer("receivers"));
    std::vector<std::string> remaining = receivers;
    for (const CheckedNode &node : standby.all_nodes()) {
        std::erase(remaining, present_name(node)); // leaves the receivers that are no nodes
    }
    for (const CheckedNode &other : standby.other_standbys()) {
        if (!is_taken_out(current_snapshot(shared, other.node).status) &&
            std::ranges::count(receivers, present_name(other)) > 0) {
            remaining.push_back(present_name(other));
        }
    }
    const SynchronousNames listed = parse_synchronous_names(synchronous_names_of(standby.primary()));
    return listed.lists(present_name(standby)) && !listed.is_met_by(remaining);
}

// Returns true if synchronous_mode has listed the standby, and cannot change the list now.
bool stays_listed(const CheckedNode &standby, const SharedState &shared) {
    const auto is_in = [&](std::string_view list) {
        return parse_synchronous_names(list).lists(present_name(standby));
    };
    const SynchronousPromise promise = shared.synchronous().record.read().promise;
    const SynchronousStatus status = shared.synchronous().status.read();
    const bool is_stuck =
        (!status.problem.view().empty() && status.releasable.none()) || !shared.storage_error().empty();
    return promise.is_managed && is_stuck &&
           (is_in(promise.list.view()) || is_in(standby.primary().answer("synchronous_standby_names")));
}

} // namespace

std::string absence_warnings(const SharedState &shared, const Config &config, int node) {
    const ClusterAnswers cluster = last_answers(shared, config);
    const CheckedNode standby(cluster, node < std::ssize(cluster.nodes) ? node : -1);
    if (!standby.is_standby() || !config.backend_discovery.empty()) { // another tool manages discovered servers
        return {};
    }
    std::vector<std::string> warnings;
    if (is_strict(standby) && !has_other_standby(standby)) {
        warnings.emplace_back("commits will hang while this standby is stopped, because synchronous_mode is strict "
                              "(first bring another one into service, or set synchronous_mode = on)");
    } else if (stays_listed(standby, shared)) {
        warnings.emplace_back("commits will hang while this standby is stopped, because synchronous_mode cannot "
                              "release it (first solve the problem that bctl health shows)");
    } else if (is_managed(standby) && !has_other_standby(standby)) {
        warnings.emplace_back("no failover is possible until a standby is in service and synchronous again");
    } else if (commits_depend_on(standby, shared)) {
        warnings.emplace_back("commits will hang while this synchronous standby is stopped (first bring another one "
                              "into service, or clear synchronous_standby_names on the primary and reload it)");
    }
    if (would_lose_wal(standby)) {
        warnings.push_back(fmt::format("nothing keeps WAL for this standby while it is stopped ({})", kKeepWalHint));
    }
    return fmt::format("{}", fmt::join(warnings, "; "));
}

} // namespace pgbalancer
