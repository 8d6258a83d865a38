// following.cpp: makes standbys receive WAL from a new primary, and finds and updates the login for that.
#include "common/log.h"
#include "common/passwords.h"
#include "common/text.h"
#include "failover/commands.h"
#include "failover/commit_holders.h"
#include "failover/node_slots.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"
#include "pgclient/server_queries.h"
#include "pgclient/server_text.h"

namespace pgbalancer {

namespace {

using ConninfoOptions = std::vector<ConninfoOption>;

Result<ConninfoOptions> conninfo_at(RunningOperation &op, int node) {
    const auto row = op.query_row(node, "SELECT current_setting('primary_conninfo')");
    if (!row) {
        return row.error();
    }
    auto options = parse_conninfo(row->front());
    if (!options) {
        return make_error("{}: {}", op.name(node), options.error().message);
    }
    return options;
}

// For rounds, which must not change a server once an operation has begun. `what` is for the log.
Status change_conninfo(RunningOperation &op, int node, const ConninfoOptions &options, std::string_view what) {
    if (op.reporter.must_stop() || !op.leads()) {
        return Ok{};
    }
    if (Status set = op.execute(node, "ALTER SYSTEM SET primary_conninfo = " + sql_literal(format_conninfo(options)));
        !set) {
        return set;
    }
    log_at(LogLevel::notice, "{}: {}", op.name(node), what);
    return op.execute(node, "SELECT pg_catalog.pg_reload_conf()");
}

Status add_missing_option(RunningOperation &op, int node, const std::string &keyword, const std::string &value) {
    auto options = conninfo_at(op, node);
    if (!options) {
        return options.error();
    }
    if (options->empty() || std::ranges::count(*options, keyword, &ConninfoOption::keyword) > 0) {
        return Ok{};
    }
    set_option(*options, keyword, value);
    return change_conninfo(op, node, *options, fmt::format("set the {} in primary_conninfo to \"{}\"", keyword, value));
}

// Returns true if replication_password is the role's password on the primary.
Result<bool> role_has_replication_password(RunningOperation &op) {
    const std::string &user = op.config.replication_user;
    const std::string &password = op.config.replication_password;
    const auto row = op.query_row(
        op.operation.node,
        fmt::format("SELECT (SELECT rolpassword FROM pg_catalog.pg_authid WHERE rolname = {})", sql_literal(user)));
    if (!row) {
        return row.error();
    }
    const auto secret = parse_secret(row->front());
    if (const auto *verifier = secret ? std::get_if<ScramVerifier>(&*secret) : nullptr) {
        return constant_time_equal(derive_scram_keys(password, verifier->salt, verifier->iterations).stored_key,
                                   verifier->stored_key);
    }
    const auto hash = md5_hex(password, user);
    return hash && row->front() == fmt::format("md5{}", hash->view());
}

} // namespace

Status name_standby(RunningOperation &op, int node) {
    return add_missing_option(op, node, "application_name", op.backend(node).application_name);
}

Status add_database_to_conninfo(RunningOperation &op, int node) {
    return add_missing_option(op, node, "dbname", admin_login(op.config).database);
}

Status pass_on_replication_password(RunningOperation &op) {
    const Config &config = op.config;
    std::vector<int> nodes;
    for (int node = 0; passes_on_replication_password(config) && node < op.node_count(); node++) {
        const NodeSnapshot seen = op.snapshot(node);
        if (seen.status != NodeStatus::removed && seen.status != NodeStatus::down && !seen.many_servers &&
            seen.fault != NodeFault::other_cluster) {
            nodes.push_back(node);
        }
    }
    // For the last condition, see Disconnection.
    const auto statement = [](int) {
        return "SELECT setting FROM pg_catalog.pg_settings WHERE name = 'primary_conninfo' AND "
               "source <> 'command line' AND setting !~ '/disconnected-by-pgbalancer'";
    };
    Status result = Ok{};
    for (const ServerQuery &query : op.query_nodes(nodes, statement, kStatementTime)) {
        const bool has_row = query.answer && !query.answer->empty() && !query.answer->front().empty();
        auto options = parse_conninfo(has_row ? query.answer->front().front() : "");
        const std::string password = options ? option_value(*options, "password") : "";
        if (password.empty() || password == config.replication_password ||
            option_value(*options, "user") != config.replication_user) {
            continue;
        }
        if (const auto is_valid = role_has_replication_password(op); !is_valid || !*is_valid) {
            return is_valid ? result : is_valid.error();
        }
        set_option(*options, "password", config.replication_password);
        const Status changed =
            change_conninfo(op, query.node, *options, "wrote replication_password into primary_conninfo");
        result = result ? changed : result;
    }
    return result;
}

Result<std::string> replication_login(RunningOperation &op, int node, int source) {
    auto own = conninfo_at(op, node);
    if (!own) {
        return own.error();
    }
    auto model = conninfo_at(op, source);
    if (!model) {
        return model.error();
    }
    if (!own->empty()) {
        if (option_value(*own, "dbname").empty()) { // sync_replication_slots needs one
            set_option(*own, "dbname", option_value(*model, "dbname"));
        }
        return format_conninfo(*own);
    }
    if (!op.config.replication_user.empty()) {
        set_option(*model, "user", op.config.replication_user);
        set_option(*model, "password", op.config.replication_password);
    } else if (model->empty()) {
        return make_error("{} has no primary_conninfo: set replication_user and replication_password", op.name(node));
    } else if (!may_copy_conninfo(op.config, format_conninfo(*model))) {
        log_at(LogLevel::warning,
               "{} gets the replication login of {}, which contains the password of cluster_admin_user; set "
               "replication_user and replication_password to avoid that",
               op.name(node), op.name(source));
    }
    return format_conninfo(*model);
}

namespace {

using namespace std::chrono_literals;

constexpr auto kFollowTime = 10000ms;
constexpr auto kFollowPoll = 10ms;
constexpr auto kWakeInterval = 250ms;

Status follow_by_command(RunningOperation &op, int node, int new_primary) {
    const int old_primary = op.operation.old_primary;
    const BackendConfig source = op.as_source(new_primary);
    const auto ended = op.run({.parameter = "follow_primary_command",
                               .text = op.config.follow_primary_command,
                               .nodes = {.node = &op.backend(node),
                                         .new_primary = &source,
                                         .old_primary = old_primary < 0 ? nullptr : &op.backend(old_primary)},
                               .timeout = op.config.failover_command_timeout});
    return ended ? Status(Ok{}) : ended.error();
}

// Returns the timeline that the primary writes or a standby leader receives, or 0 if the query fails.
uint32_t timeline_of(RunningOperation &op, int primary) {
    if (is_standby_cluster(op.config)) {
        const auto rows = op.query(primary, kServerStatusQuery);
        const auto status = rows && rows->size() == 1 ? parse_server_status(rows->front()) : std::nullopt;
        return status ? status->timeline : 0;
    }
    // The first eight hexadecimal digits of a WAL file's name are its timeline.
    const auto row = op.query_row(
        primary, "SELECT pg_catalog.left(pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), 8)");
    return row ? number_or_zero<uint32_t>(row->front(), 16) : 0;
}

struct Follower {
    int node = -1;
    std::string conninfo; // the primary_conninfo that it was given
    RestoreWatch restore;
    bool hang_handled = false; // a hang in the standby's restore_command has already been handled
    uint64_t received_lsn = 0; // the standby's receive position at the last progress check
    bool catching_up = false;  // the standby is still catching up on an older timeline
};

bool newly_hangs(const Follower &follower) { return follower.restore.hangs() && !follower.hang_handled; }

// PostgreSQL keeps its connection to the old sender if it loads a new primary_conninfo between two timelines. Another
// change of that text ends the connection, so this function adds or removes a final space.
void end_old_connection(RunningOperation &op, Follower &follower) {
    std::string &text = follower.conninfo;
    text = text.ends_with(' ') ? text.substr(0, text.size() - 1) : text + ' ';
    (void)op.execute(follower.node, "ALTER SYSTEM SET primary_conninfo = " + sql_literal(text));
}

// Waits for the standbys in `waiting`, and removes each one that follows. Returns early if a restore_command hangs.
void await_followers(RunningOperation &op, std::vector<Follower> &waiting, int new_primary,
                     const std::function<void()> &on_poll) {
    if (waiting.empty()) {
        return;
    }
    const uint32_t timeline = timeline_of(op, new_primary);
    auto polled_at = monotonic_now();
    const auto all_receive = [&] {
        const bool wake = monotonic_now() - polled_at >= kWakeInterval;
        polled_at = wake ? monotonic_now() : polled_at;
        std::erase_if(waiting, [&](Follower &follower) {
            const ReceiverState receiver = receiver_state(op, follower.node, new_primary);
            if (wake) {
                follower.catching_up = receiver.works && receiver.received_lsn > follower.received_lsn;
                follower.received_lsn = receiver.received_lsn;
                if (receiver.has_other_sender) {
                    end_old_connection(op, follower);
                }
                if (!follower.catching_up) { // a reload wakes a standby that sleeps before its next attempt
                    (void)op.execute(follower.node, "SELECT pg_catalog.pg_reload_conf()");
                }
            }
            follower.restore.poll();
            return receiver.works && receiver.timeline >= timeline;
        });
        on_poll();
        return waiting.empty() || std::ranges::any_of(waiting, newly_hangs) || op.is_lost(new_primary);
    };
    (void)op.await(all_receive, kFollowTime, kFollowPoll);
}

// Restarts the standby without its hanging restore_command. A recovery does not, as it may be automatic and repeated.
void bypass_restore_command(RunningOperation &op, Follower &follower) {
    follower.hang_handled = true;
    log_at(LogLevel::warning, "{}, and cannot follow the new primary", follower.restore.cause());
    if (op.operation.kind != OperationKind::recovery && follower.restore.can_bypass()) {
        (void)follower.restore.bypass();
    }
}

// Returns true if `source` is the address of a node that is up and is not the old primary.
bool follows_a_standby(const RunningOperation &op, const ServerAddress &source) {
    for (int node = 0; node < op.node_count(); node++) {
        const NodeSnapshot seen = op.snapshot(node);
        if (op.address(node) == source && node != op.operation.old_primary && node != op.left_behind_at &&
            seen.status == NodeStatus::up) {
            return true;
        }
    }
    return false;
}

// Points the standby to the new primary, and returns its new primary_conninfo. Returns an empty text if the standby is
// left unchanged: it cascades, or only reads an archive.
Result<std::string> follow_over_sql(RunningOperation &op, int node, int new_primary, Cascading cascading) {
    const auto row = op.query_row(
        node,
        "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.current_setting('primary_conninfo'), "
        "pg_catalog.current_setting('restore_command') <> '', pg_catalog.current_setting('primary_slot_name')",
        4);
    if (!row) {
        return row.error();
    }
    if (row->front() != "t") {
        return make_error("{} is not a standby", op.name(node));
    }
    const std::string &conninfo = (*row)[1];
    const bool recovery = op.operation.kind == OperationKind::recovery;
    if (conninfo.empty() && (*row)[2] == "t" && !(recovery && op.force)) {
        const std::string fact =
            fmt::format("{} gets its WAL only from the archive, so its configuration is not changed", op.name(node));
        if (recovery) {
            return Error{fact};
        }
        log_at(LogLevel::notice, "{}", fact);
        return std::string();
    }
    const auto source = conninfo_address(conninfo);
    if (cascading == Cascading::kept && source && *source != op.address(new_primary) &&
        follows_a_standby(op, *source)) {
        return std::string();
    }
    const auto address = op.address_for(node, new_primary);
    if (!address) {
        return address.error();
    }
    const auto login = conninfo.empty() ? replication_login(op, node, new_primary) : Result<std::string>(conninfo);
    if (!login) {
        return login.error();
    }
    // A former standby leader gets back its name and its slot within this site.
    const bool was_leader = names_other_site(op.config, conninfo);
    const auto redirected =
        redirect_conninfo(*login, *address, conninfo.empty() || was_leader ? op.backend(node).application_name : "");
    if (!redirected) {
        return make_error("{}: {}", op.name(node), redirected.error().message);
    }
    const std::string name = was_leader ? node_slot_on(op, node, new_primary) : row->back();
    const std::string slot = provide_slot(op, node, new_primary, name, HoldWal::now);
    const Status set = set_primary(op, node, *redirected, slot);
    return set ? redirected : set.error();
}

bool in_same_cluster(const RunningOperation &op, int node, int other) {
    NodeObservation one;
    NodeObservation two;
    return op.shared.read_observation(node, one) && op.shared.read_observation(other, two) &&
           one.system_identifier != 0 && one.system_identifier == two.system_identifier;
}

} // namespace

std::vector<int> followers(const RunningOperation &op, int new_primary) {
    std::vector<int> nodes;
    for (int node = 0; node < op.node_count(); node++) {
        const NodeSnapshot seen = op.snapshot(node);
        const bool answers = seen.status == NodeStatus::up || seen.status == NodeStatus::draining ||
                             seen.status == NodeStatus::detached ||
                             (seen.status == NodeStatus::quarantined && seen.role == NodeRole::standby &&
                              in_same_cluster(op, node, new_primary));
        if (answers && node != new_primary && node != op.operation.old_primary) {
            nodes.push_back(node);
        }
    }
    return nodes;
}

Status set_primary(RunningOperation &op, int node, const std::string &conninfo, const std::string &slot) {
    // Each setting needs its own statement, because ALTER SYSTEM cannot run in a transaction block.
    if (Status set = op.execute(node, "ALTER SYSTEM SET primary_conninfo = " + sql_literal(conninfo)); !set) {
        return set;
    }
    if (Status set = set_slot(op, node, slot); !set) {
        return set;
    }
    return op.execute(node, "SELECT pg_catalog.pg_reload_conf()");
}

// A new WAL receiver sets last_msg_send_time equal to last_msg_receipt_time, so equal times mean no message yet.
ReceiverState receiver_state(RunningOperation &op, int node, int primary) {
    const ServerAddress address = op.address(primary);
    const auto row = op.query_row(
        node,
        fmt::format(
            "SELECT status = 'streaming' AND last_msg_send_time <> last_msg_receipt_time AND sender_host = {0} AND "
            "sender_port = {1}, received_tli, pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_receive_lsn(), '0/0'), "
            "status = 'streaming' AND (sender_host <> {0} OR sender_port <> {1}) "
            "FROM pg_catalog.pg_stat_wal_receiver",
            sql_literal(address.host), address.port),
        4);
    if (!row) {
        return {};
    }
    return {.works = (*row)[0] == "t",
            .timeline = number_or_zero<uint32_t>((*row)[1]),
            .received_lsn = number_or_zero<uint64_t>((*row)[2]),
            .has_other_sender = (*row)[3] == "t"};
}

bool receives_from(RunningOperation &op, int node, int primary) {
    const ReceiverState receiver = receiver_state(op, node, primary);
    return receiver.works && receiver.timeline >= timeline_of(op, primary);
}

bool lacks_standbys(RunningOperation &op, int primary) {
    const auto row = op.query_row(primary,
                                  "SELECT pg_catalog.current_setting('synchronous_standby_names'), "
                                  "pg_catalog.string_agg(application_name, pg_catalog.chr(10)) "
                                  "FROM pg_catalog.pg_stat_replication",
                                  2);
    std::vector<std::string> connected;
    for (std::string_view names = row ? std::string_view(row->back()) : ""; !names.empty();) {
        connected.emplace_back(take_until(names, '\n'));
    }
    std::erase(connected, "pgbalancer site"); // the health process of another site, which receives no WAL
    if (op.operation.kind == OperationKind::switchover) {
        connected.push_back(op.backend(op.operation.old_primary).application_name);
    }
    if (commit_holders(op.shared).needs_proof) { // the list is set once the primary is in use
        return row && connected.empty() && op.config.synchronous_mode == SynchronousMode::strict;
    }
    return row && !parse_synchronous_names(row->front()).is_met_by(connected);
}

std::string follow(RunningOperation &op, std::span<const int> nodes, int new_primary, Cascading cascading,
                   const std::function<void()> &on_poll) {
    std::string problems;
    const auto note_problem = [&](const std::string &problem) { problems += (problems.empty() ? "" : "; ") + problem; };
    std::vector<Follower> waiting;
    std::vector<int> unchanged;
    std::vector<int> redirected = {new_primary}; // an earlier operation may have disabled its restore_command
    for (const int node : nodes) {
        if (!op.config.follow_primary_command.empty()) {
            if (Status done = follow_by_command(op, node, new_primary); !done) {
                note_problem(done.error().message);
            }
        } else if (const auto done = follow_over_sql(op, node, new_primary, cascading); !done) {
            note_problem(done.error().message);
        } else if (!done->empty()) {
            redirected.push_back(node);
            waiting.push_back({.node = node, .conninfo = *done, .restore = RestoreWatch(op, node)});
        } else {
            unchanged.push_back(node);
        }
    }
    await_followers(op, waiting, new_primary, on_poll);
    while (std::ranges::any_of(waiting, newly_hangs)) {
        Follower &follower = *std::ranges::find_if(waiting, newly_hangs);
        bypass_restore_command(op, follower);
        await_followers(op, waiting, new_primary, on_poll);
    }
    for (const int node : redirected) {
        reenable_restore_command(op, node);
    }
    for (const Follower &follower : waiting) {
        if (follower.restore.hangs()) {
            note_problem(follower.restore.cause());
        } else if (!follower.catching_up) {
            note_problem(fmt::format("{} is not streaming from the {}", op.name(follower.node),
                                     is_standby_cluster(op.config) && op.operation.kind != OperationKind::takeover
                                         ? "standby leader"
                                         : "new primary"));
        }
    }
    if (cascading == Cascading::kept && !unchanged.empty() && lacks_standbys(op, new_primary)) {
        if (const std::string more = follow(op, unchanged, new_primary, Cascading::ended, on_poll); !more.empty()) {
            note_problem(more);
        }
    }
    return problems;
}

} // namespace pgbalancer
