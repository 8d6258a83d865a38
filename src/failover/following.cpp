// following.cpp: makes standbys receive WAL from a new primary, and finds the login for that.
#include "common/log.h"
#include "common/number_text.h"
#include "failover/commands.h"
#include "failover/steps.h"

namespace pgbalancer {

namespace {

using ConninfoOptions = std::vector<ConninfoOption>;

Result<ConninfoOptions> conninfo_at(Workbench &bench, int node) {
    const auto row = bench.ask_row(node, "SELECT current_setting('primary_conninfo')", 1);
    if (!row) {
        return row.error();
    }
    auto options = options_in(row->front());
    if (!options) {
        return make_error("{}: {}", bench.name(node), options.error().message);
    }
    return options;
}

// An empty value removes the option.
void set_option(ConninfoOptions &options, const std::string &keyword, const std::string &value) {
    std::erase_if(options, [&](const ConninfoOption &option) { return option.keyword == keyword; });
    if (!value.empty()) {
        options.push_back({.keyword = keyword, .value = value});
    }
}

} // namespace

Result<std::string> replication_login(Workbench &bench, int node, int source) {
    auto own = conninfo_at(bench, node);
    if (!own) {
        return own.error();
    }
    auto model = conninfo_at(bench, source);
    if (!model) {
        return model.error();
    }
    if (!own->empty()) {
        if (option_value(*own, "dbname").empty()) { // sync_replication_slots needs one
            set_option(*own, "dbname", option_value(*model, "dbname"));
        }
        return conninfo_of(*own);
    }
    if (!bench.config.replication_user.empty()) {
        set_option(*model, "user", bench.config.replication_user);
        set_option(*model, "password", bench.config.replication_password);
    } else if (model->empty()) {
        return make_error("{} has no primary_conninfo: set replication_user and replication_password",
                          bench.name(node));
    } else if (!may_lend_login(bench.config, conninfo_of(*model))) {
        log_at(LogLevel::warning,
               "{} gets the replication login of {}, which contains the password of cluster_admin_user; set "
               "replication_user and replication_password to avoid that",
               bench.name(node), bench.name(source));
    }
    return conninfo_of(*model);
}

namespace {

using namespace std::chrono_literals;

constexpr auto kFollowTime = 10000ms;
constexpr auto kFollowLook = 10ms;
constexpr auto kNudge = 250ms;

Status follow_by_command(Workbench &bench, int node, int new_primary) {
    const int old_primary = bench.operation.old_primary;
    const BackendConfig source = bench.as_source(new_primary);
    const auto ended = bench.run({.parameter = "follow_primary_command",
                                  .text = bench.config.follow_primary_command,
                                  .nodes = {.node = &bench.backend(node),
                                            .new_primary = &source,
                                            .old_primary = old_primary < 0 ? nullptr : &bench.backend(old_primary)},
                                  .timeout = bench.config.failover_command_timeout});
    return ended ? Status(Ok{}) : ended.error();
}

struct Follower {
    int node = -1;
    RestoreWatch restore;
    bool noticed_hang = false; // a hang in the standby's restore_command has already been handled
    uint64_t received_lsn = 0; // the standby's receive position at the last progress check
    bool comes_closer = false; // the standby is still catching up on an older timeline
};

bool newly_hangs(const Follower &follower) { return follower.restore.hangs() && !follower.noticed_hang; }

// Waits for the standbys in `waiting`, and removes each one that follows. Returns early if a restore_command hangs.
void await_followers(Workbench &bench, std::vector<Follower> &told, int new_primary) {
    if (told.empty()) {
        return;
    }
    const uint32_t timeline = timeline_of(bench, new_primary);
    auto looked_at = monotonic_now();
    const auto all_receive = [&] {
        const bool nudge = monotonic_now() - looked_at >= kNudge;
        looked_at = nudge ? monotonic_now() : looked_at;
        std::erase_if(told, [&](Follower &follower) {
            const Feed feed = feed_of(bench, follower.node, new_primary);
            if (nudge) {
                follower.comes_closer = feed.works && feed.received_lsn > follower.received_lsn;
                follower.received_lsn = feed.received_lsn;
                if (!follower.comes_closer) { // a reload wakes a standby that sleeps before its next attempt
                    (void)bench.execute(follower.node, "SELECT pg_catalog.pg_reload_conf()");
                }
            }
            follower.restore.look();
            return feed.works && feed.timeline >= timeline;
        });
        return told.empty() || std::ranges::any_of(told, newly_hangs) || bench.is_lost(new_primary);
    };
    (void)await(all_receive, kFollowTime, kFollowLook);
}

// Restarts the standby without its hanging restore_command. A recovery does not, as it may be automatic and repeated.
void bypass_restore_command(Workbench &bench, Follower &follower) {
    follower.noticed_hang = true;
    log_at(LogLevel::warning, "{}, and cannot follow the new primary", follower.restore.cause());
    if (bench.operation.kind != OperationKind::recovery && follower.restore.can_bypass()) {
        (void)follower.restore.bypass();
    }
}

// Returns true if `source` is the address of a node that is up and is not the old primary.
bool follows_a_standby(const Workbench &bench, const ServerAddress &source) {
    for (int node = 0; node < bench.node_count(); node++) {
        const NodeSnapshot seen = bench.snapshot(node);
        if (bench.address(node) == source && node != bench.operation.old_primary && seen.status == NodeStatus::up) {
            return true;
        }
    }
    return false;
}

// Points the standby to the new primary. Returns false if it is left unchanged: it cascades, or only reads an archive.
Result<bool> follow_over_sql(Workbench &bench, int node, int new_primary, Cascading cascading) {
    const auto row = bench.ask_row(
        node,
        "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('primary_conninfo'), "
        "pg_catalog.current_setting('restore_command') <> '', pg_catalog.current_setting('primary_slot_name')",
        4);
    if (!row) {
        return row.error();
    }
    if (row->front() != "t") {
        return make_error("{} is not a standby", bench.name(node));
    }
    const std::string &conninfo = (*row)[1];
    const bool recovery = bench.operation.kind == OperationKind::recovery;
    if (conninfo.empty() && (*row)[2] == "t" && !(recovery && bench.force)) {
        const std::string fact =
            bench.name(node) + " gets its WAL only from the archive, so its configuration is not changed";
        if (recovery) {
            return Error{fact};
        }
        log_at(LogLevel::notice, "{}", fact);
        return false;
    }
    const auto source = address_in(conninfo);
    if (cascading == Cascading::kept && source && *source != bench.address(new_primary) &&
        follows_a_standby(bench, *source)) {
        return false;
    }
    const auto address = bench.address_for(node, new_primary);
    if (!address) {
        return address.error();
    }
    const auto login = conninfo.empty() ? replication_login(bench, node, new_primary) : Result<std::string>(conninfo);
    if (!login) {
        return login.error();
    }
    const auto redirected =
        redirect_conninfo(*login, *address, conninfo.empty() ? bench.backend(node).application_name : "");
    if (!redirected) {
        return make_error("{}: {}", bench.name(node), redirected.error().message);
    }
    const std::string slot = provide_slot(bench, node, new_primary, row->back(), HoldWal::now);
    const Status set = set_primary(bench, node, *redirected, slot);
    return set ? Result(true) : set.error();
}

bool are_of_one_cluster(const Workbench &bench, int node, int other) {
    NodeObservation one;
    NodeObservation two;
    return bench.shared.read_observation(node, one) && bench.shared.read_observation(other, two) &&
           one.system_identifier != 0 && one.system_identifier == two.system_identifier;
}

} // namespace

std::vector<int> followers(const Workbench &bench, int new_primary) {
    std::vector<int> nodes;
    for (int node = 0; node < bench.node_count(); node++) {
        const NodeSnapshot seen = bench.snapshot(node);
        const bool answers = seen.status == NodeStatus::up || seen.status == NodeStatus::draining ||
                             seen.status == NodeStatus::detached ||
                             (seen.status == NodeStatus::quarantined && seen.role == NodeRole::standby &&
                              are_of_one_cluster(bench, node, new_primary));
        if (answers && node != new_primary && node != bench.operation.old_primary) {
            nodes.push_back(node);
        }
    }
    return nodes;
}

Status set_primary(Workbench &bench, int node, const std::string &conninfo, const std::string &slot) {
    // Each setting needs its own statement, because ALTER SYSTEM cannot run in a transaction block.
    if (Status set = bench.execute(node, "ALTER SYSTEM SET primary_conninfo = " + sql_literal(conninfo)); !set) {
        return set;
    }
    if (Status set = set_slot(bench, node, slot); !set) {
        return set;
    }
    return bench.execute(node, "SELECT pg_catalog.pg_reload_conf()");
}

// A new WAL receiver sets last_msg_send_time equal to last_msg_receipt_time, so equal times mean no message yet.
Feed feed_of(Workbench &bench, int node, int primary) {
    const ServerAddress address = bench.address(primary);
    const auto row = bench.ask_row(
        node,
        fmt::format(
            "SELECT status = 'streaming' AND last_msg_send_time <> last_msg_receipt_time AND sender_host = {} AND "
            "sender_port = {}, received_tli, pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_receive_lsn(), '0/0') "
            "FROM pg_catalog.pg_stat_wal_receiver",
            sql_literal(address.host), address.port),
        3);
    if (!row) {
        return {};
    }
    return {.works = (*row)[0] == "t",
            .timeline = number_or_zero<uint32_t>((*row)[1]),
            .received_lsn = number_or_zero<uint64_t>((*row)[2])};
}

uint32_t timeline_of(Workbench &bench, int primary) {
    // The first eight hexadecimal digits of a WAL file's name are its timeline.
    const auto row = bench.ask_row(
        primary, "SELECT pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 8)", 1);
    return row ? number_or_zero<uint32_t>(row->front(), 16) : 0;
}

bool receives_from(Workbench &bench, int node, int primary) {
    const Feed feed = feed_of(bench, node, primary);
    return feed.works && feed.timeline >= timeline_of(bench, primary);
}

std::string follow(Workbench &bench, std::span<const int> nodes, int new_primary, Cascading cascading) {
    std::string problems;
    const auto complain = [&](const std::string &problem) { problems += (problems.empty() ? "" : "; ") + problem; };
    std::vector<Follower> told;
    std::vector<int> redirected = {new_primary}; // an earlier operation may have disabled its restore_command
    for (const int node : nodes) {
        if (!bench.config.follow_primary_command.empty()) {
            if (Status done = follow_by_command(bench, node, new_primary); !done) {
                complain(done.error().message);
            }
        } else if (const Result<bool> done = follow_over_sql(bench, node, new_primary, cascading); !done) {
            complain(done.error().message);
        } else if (*done) {
            redirected.push_back(node);
            told.push_back({.node = node, .restore = RestoreWatch(bench, node)});
        }
    }
    await_followers(bench, told, new_primary);
    while (std::ranges::any_of(told, newly_hangs)) {
        Follower &follower = *std::ranges::find_if(told, newly_hangs);
        bypass_restore_command(bench, follower);
        await_followers(bench, told, new_primary);
    }
    for (const int node : redirected) {
        put_back_restore_command(bench, node);
    }
    for (const Follower &follower : told) {
        if (follower.restore.hangs()) {
            complain(follower.restore.cause());
        } else if (!follower.comes_closer) {
            complain(bench.name(follower.node) + " is not streaming from the new primary");
        }
    }
    return problems;
}

} // namespace pgbalancer
