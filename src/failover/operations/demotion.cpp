// demotion.cpp: the old primary's part of a switchover. See Demotion in steps.h.
#include "common/log.h"
#include "common/text.h"
#include "failover/operations/site_steps.h"
#include "failover/operations/steps.h"
#include "ipc/operation_hints.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <cstring>

namespace pgbalancer {

// ---- Recognising a shutdown checkpoint at the end of the WAL (pure) ----

namespace {

// From PostgreSQL's access/xlog_internal.h, access/xlogrecord.h and catalog/pg_control.h; unchanged since 9.5.
constexpr uint64_t kPageHeader = 24;
constexpr uint64_t kFirstPageHeader = 40; // header size of a segment's first page
constexpr size_t kAlignment = 8;
constexpr size_t kTypeAt = 16; // offset of xl_info; its upper four bits belong to the resource manager
constexpr size_t kManagerAt = 17;
constexpr size_t kDataKindAt = 24;
constexpr size_t kRedoAt = 26; // offset of a checkpoint's first field, the redo position
constexpr size_t kMinRecordBytes = kRedoAt + sizeof(uint64_t);
constexpr unsigned char kTypeMask = 0xF0;
constexpr unsigned char kShutdownCheckpoint = 0;
constexpr unsigned char kLogManager = 0;
constexpr unsigned char kShortData = 255;

template <class T> T value_at(const unsigned char *place) {
    T value{};
    memcpy(&value, place, sizeof value);
    return value;
}

// Only a shutdown checkpoint begins at its own redo position, because no other WAL is written during it.
bool is_shutdown(std::span<const unsigned char> record, uint64_t begin) {
    const auto length = value_at<uint32_t>(record.data());
    return length <= record.size() && record.size() - length < kAlignment &&
           (record[kTypeAt] & kTypeMask) == kShutdownCheckpoint && record[kManagerAt] == kLogManager &&
           record[kDataKindAt] == kShortData && value_at<uint64_t>(record.data() + kRedoAt) == begin;
}

} // namespace

std::string wal_file_before(uint64_t end, const WalLayout &layout) {
    const uint64_t segment = (end - 1) / layout.segment_bytes;
    const uint64_t per_number = (uint64_t{1} << 32) / layout.segment_bytes;
    return fmt::format("{:08X}{:08X}{:08X}", layout.timeline, segment / per_number, segment % per_number);
}

bool ends_with_shutdown(std::span<const unsigned char> bytes, uint64_t end, const WalLayout &layout) {
    // Remove the page headers, which may interrupt a record.
    std::vector<unsigned char> text;
    std::vector<uint64_t> positions;
    for (uint64_t at = end - bytes.size(); const unsigned char byte : bytes) {
        const uint64_t header = at % layout.segment_bytes < layout.page_bytes ? kFirstPageHeader : kPageHeader;
        if (at % layout.page_bytes >= header) {
            text.push_back(byte);
            positions.push_back(at);
        }
        at++;
    }
    // Try every aligned start, because the record's length depends on the PostgreSQL version.
    for (size_t begin = text.size() % kAlignment; begin + kMinRecordBytes <= text.size(); begin += kAlignment) {
        if (is_shutdown(std::span(text).subspan(begin), positions[begin])) {
            return true;
        }
    }
    return false;
}

// ---- Recovery targets ----

// A restore may have left recovery targets on a primary. A primary ignores them, but as a standby the server would
// promote itself, pause, shut down, or stay on its old timeline.

namespace {

// recovery_target_action and recovery_target_inclusive are omitted: they have no effect without one of these targets.
constexpr const char *kIsTarget =
    "(name IN ('recovery_target', 'recovery_target_lsn', 'recovery_target_name', 'recovery_target_time', "
    "'recovery_target_xid') AND setting <> '' OR name = 'recovery_target_timeline' AND setting <> 'latest')";

// Overrides the targets with ALTER SYSTEM for the server's next start, and logs each one. Fails if that is impossible.
// Only the targets that are set are overridden. Once one target is set, PostgreSQL refuses a later target of another
// kind, even an empty one.
Status clear_recovery_targets(RunningOperation &op, int node) {
    const auto in_force =
        op.query(node, fmt::format("SELECT name, setting, source FROM pg_settings WHERE {}", kIsTarget));
    if (!in_force) {
        return in_force.error();
    }
    for (const auto &target : *in_force) {
        if (target.back() == "command line") {
            return make_error(
                "{} would not stay a standby: {} is set on its command line; restart it without that option",
                op.name(node), target.front());
        }
    }
    // Only a superuser may read pg_file_settings. For other users, the active settings are used instead.
    // The files hold the targets that the next start would read. Before PostgreSQL 16, a trigger file also promotes.
    const auto in_files = op.query(
        node,
        fmt::format("SELECT name, setting FROM (SELECT DISTINCT ON (lower(name)) lower(name) AS name, setting FROM "
                    "pg_file_settings ORDER BY lower(name), seqno DESC) last WHERE {} OR CASE WHEN name = "
                    "'promote_trigger_file' AND setting <> '' THEN (pg_stat_file(setting, true)).size IS NOT NULL END",
                    kIsTarget));
    for (const auto &target : in_files ? *in_files : *in_force) {
        const std::string &name = target.front();
        const std::string harmless = name == "recovery_target_timeline" ? "latest" : "";
        if (Status cleared = alter_setting(op, node, name, harmless); !cleared) {
            return cleared;
        }
        log_at(LogLevel::notice,
               "{}: {} = '{}' would stop the server from following the primary; changed the setting to '{}'",
               op.name(node), name, target.at(1), harmless);
    }
    return Ok{};
}

// ---- The demotion ----

using namespace std::chrono_literals;

constexpr auto kDemotionPoll = 10ms;
constexpr auto kQuickPoll = 2ms;   // short polling interval, because clients are waiting
constexpr auto kScriptPoll = 10ms; // must match the sleep in restart_script()
constexpr auto kStreamTime = 30000ms;
constexpr auto kLastWalTime = 20000ms; // for the shutdown checkpoint in a hand-over
constexpr std::chrono::milliseconds kFirstQueryTimeout = 100ms;
// After this time the old primary is polled too, because its WAL format may be unknown to ends_with_shutdown().
constexpr auto kPollPrimaryAfter = 500ms;
constexpr auto kPromoteEarlyAfter = 1000ms; // after this time, the promotion need not wait for demote_command to end
constexpr std::string_view kAdminShutdown = "57P01";
constexpr uint64_t kEndBytes = 256; // more than the size of a shutdown checkpoint record

// The line of pg_controldata's output that shows where a stopped server's last record, a checkpoint, begins.
constexpr std::string_view kCheckpointLine = "Latest checkpoint location:";

std::string parse_checkpoint_location(const std::vector<std::string> &lines) {
    for (const std::string &line : lines) {
        if (line.starts_with(kCheckpointLine)) {
            std::string location =
                line.substr(std::min(line.find_first_not_of(' ', kCheckpointLine.size()), line.size()));
            const bool good = location.find_first_not_of("0123456789ABCDEF/") == std::string::npos;
            return good ? location : "";
        }
    }
    return {};
}

// Returns a script that waits in the data directory for the file `order`, and restarts the server on "stop". It must
// outlive the server. With logging_collector its output is discarded, because the inherited pipe ends with the server.
std::string restart_script(const std::string &order, std::chrono::milliseconds timeout,
                           const std::string &bin_directory, bool collects_log) {
    return fmt::format(
        "(setsid sh -c 'n={}; while [ ! -s {} ]; do [ $n -gt 0 ] || exit; n=$((n - 1)); sleep 0.01; done; read -r "
        "order <{}; if [ $order = stop ]; then : >standby.signal; read -r pid <postmaster.pid; kill -INT $pid; fi; rm "
        "{}; [ $order = stop ] || exit; while [ -e postmaster.pid ]; do sleep 0.01; done; exec \"{}/pg_ctl\" -D "
        "\"$PWD\" -W restart' </dev/null {} &)",
        timeout / kScriptPoll, order, order, order, bin_directory, collects_log ? ">/dev/null 2>&1" : ">&2");
}

// That script's pg_ctl repeats the server's options, but in the data directory, and with PGDATA naming that directory.
// Returns true if the server would then not find postgresql.conf, and false if it would or if that is unknown.
bool would_miss_configuration(RunningOperation &op, int node) {
    const auto row = op.query_row(
        node, R"(SELECT options !~ 'config[-_]file' AND (pg_catalog.pg_stat_file(COALESCE(pg_catalog.substring()"
              R"sql(options, '.*"-D(?:" ")?([^"]+)"'), '.') || '/postgresql.conf', true)).size IS NULL )sql"
              R"(FROM pg_catalog.pg_read_file('postmaster.opts') options)");
    return row && row->front() == "t";
}

std::vector<unsigned char> from_hex(const std::string &text) {
    std::vector<unsigned char> bytes;
    for (size_t i = 0; i + 1 < text.size(); i += 2) {
        bytes.push_back(static_cast<unsigned char>(number_or_zero<uint64_t>(text.substr(i, 2), 16)));
    }
    return bytes;
}

} // namespace

Demotion::Demotion(RunningOperation &op, int primary, int successor)
    : op_(op), primary_(primary), successor_(successor),
      method_(op.hands_over                       ? StopMethod::hand_over
              : !op.config.demote_command.empty() ? StopMethod::command
              : op.config.switchover_via_sql      ? StopMethod::sql
                                                  : StopMethod::none) {}

Result<std::vector<std::string>> Demotion::run_command(std::string_view action, std::function<void()> on_tick) {
    if (successor_ != kOtherSite) {
        return op_.run_demote_command(primary_, op_.backend(successor_), action, std::move(on_tick));
    }
    const SiteServer first = other_site(op_.config).front();
    return op_.run_demote_command(primary_, other_site_backend(op_.config, first.host, first.port), action);
}

Status Demotion::prepare() {
    if (method_ == StopMethod::none) {
        return Ok{};
    }
    if (method_ == StopMethod::sql && !op_.force && would_miss_configuration(op_, primary_)) {
        return make_error("switchover_via_sql could not start {} again: start that server with an absolute path after "
                          "-D, or set demote_command",
                          op_.name(primary_));
    }
    if (Status fits = op_.force ? Ok{} : check_standby_limits(op_, primary_); !fits) {
        return fits;
    }
    if (successor_ == kOtherSite) {
        const Status cleared = clear_recovery_targets(op_, primary_);
        return cleared ? point_at_other_site(op_, primary_) : cleared;
    }
    const auto login = replication_login(op_, primary_, successor_);
    if (!login) {
        return login.error();
    }
    const auto address = op_.address_for(primary_, successor_);
    if (!address) {
        return address.error();
    }
    const auto conninfo = redirect_conninfo(*login, *address, op_.backend(primary_).application_name);
    if (!conninfo) {
        return conninfo.error();
    }
    const auto name = slot_after_demotion(op_, primary_, successor_);
    if (!name) {
        return name.error();
    }
    if (Status cleared = clear_recovery_targets(op_, primary_); !cleared) {
        return cleared;
    }
    const HoldWal hold = op_.hands_over ? HoldWal::now : HoldWal::when_used;
    return set_primary(op_, primary_, *conninfo, provide_slot(op_, primary_, successor_, *name, hold));
}

Status Demotion::query_wal_layout() {
    const auto row = op_.query_row(primary_,
                                   "SELECT pg_catalog.pg_walfile_name(pg_catalog.pg_current_wal_insert_lsn()), "
                                   "bytes_per_wal_segment, wal_block_size FROM pg_catalog.pg_control_init()",
                                   3);
    if (!row) {
        return row.error();
    }
    // The first eight hexadecimal digits of a WAL file's name are its timeline.
    wal_ = {.timeline = static_cast<uint32_t>(number_or_zero<uint64_t>((*row)[0].substr(0, 8), 16)),
            .segment_bytes = number_or_zero<uint64_t>((*row)[1]),
            .page_bytes = number_or_zero<uint64_t>((*row)[2])};
    return Ok{};
}

Status Demotion::prepare_stop() {
    if (Status known = query_wal_layout(); !known || method_ != StopMethod::sql) {
        return known;
    }
    const auto row = op_.query_row(primary_,
                                   "SELECT (SELECT setting FROM pg_catalog.pg_config() WHERE name = 'BINDIR'), "
                                   "pg_catalog.current_setting('logging_collector'), "
                                   "pg_catalog.current_setting('data_directory')",
                                   3);
    if (!row) {
        return row.error();
    }
    const std::string order = fmt::format("pgbalancer.order.{}", op_.operation.started_us);
    // The script waits during the hold, which can last one and a half times switchover_drain_timeout.
    const auto timeout = op_.config.failover_command_timeout + 2 * op_.config.switchover_drain_timeout;
    const std::string script = restart_script(order, timeout, (*row)[0], (*row)[1] == "on");
    if (Status begun = op_.execute(primary_, "COPY (SELECT WHERE false) TO PROGRAM " + sql_literal(script)); !begun) {
        return begun;
    }
    order_ = fmt::format("{}/{}", (*row)[2], order);
    return Ok{};
}

Status Demotion::send_script_command(const std::string &text) {
    return op_.execute(primary_, fmt::format("COPY (SELECT {}) TO {}", sql_literal(text), sql_literal(order_)));
}

void Demotion::cancel() {
    if (!order_.empty()) {
        (void)send_script_command("stay");
    }
}

Result<std::string> Demotion::stop(const std::function<void()> &successor_is_ready) {
    switch (method_) {
    case StopMethod::sql: return restart_as_standby();
    case StopMethod::command: return stop_by_command(successor_is_ready);
    case StopMethod::hand_over: return stop_until_boot();
    case StopMethod::none: break;
    }
    return flushed_position();
}

Result<std::string> Demotion::stop_by_command(const std::function<void()> &successor_is_ready) {
    // The command may print no checkpoint, or an old one after a crash. Only this position then covers the commits.
    const Result<std::string> flushed = flushed_position();
    if (!flushed) {
        return flushed.error();
    }
    const auto began = monotonic_now();
    bool ready = false;
    const auto lines = run_command("stop", [&] {
        if (!ready && monotonic_now() - began >= kPromoteEarlyAfter && successor_has_all_wal()) {
            ready = true;
            successor_is_ready();
        }
    });
    if (!lines) {
        return lines.error();
    }
    const std::string checkpoint = parse_checkpoint_location(*lines);
    return parse_lsn(checkpoint) > parse_lsn(*flushed) ? checkpoint : *flushed;
}

Result<std::string> Demotion::flushed_position() {
    // All clients are held, so only the WAL flushed so far matters. The 1 is subtracted here, because PostgreSQL 13
    // cannot subtract a number from an LSN.
    const auto row =
        op_.query_row(primary_, "SELECT pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_current_wal_flush_lsn(), '0/0')");
    return row ? Result<std::string>(lsn_text(number_or_zero<uint64_t>(row->front()) - 1)) : row.error();
}

Result<std::string> Demotion::restart_as_standby() {
    const auto begun = send_script_command("stop");
    // The server may end before it has answered.
    if (!begun && !begun.error().sqlstate.empty() && begun.error().sqlstate != kAdminShutdown) {
        return begun.error();
    }
    polling_since_ = monotonic_now();
    bool received = false;
    Role role = Role::unknown;
    const auto over = [&] {
        received = successor_has_all_wal();
        if (!received && monotonic_now() - polling_since_ >= kPollPrimaryAfter) {
            role = query_role();
        }
        return received || role != Role::unknown;
    };
    if (!op_.await(over, op_.config.failover_command_timeout, kQuickPoll) || role == Role::primary) {
        return make_error("{} did not restart as a standby", op_.name(primary_));
    }
    return received ? std::string() : last_byte_;
}

// A program of COPY runs in the data directory. SIGINT is a fast shutdown, which sends SIGTERM to the program too. If
// that ended the program, COPY would fail although the server stops.
Result<std::string> Demotion::stop_until_boot() {
    const Status begun =
        op_.execute(primary_, "COPY (SELECT WHERE false) TO PROGRAM 'trap \"\" TERM; read -r pid <postmaster.pid && "
                              "touch standby.signal && sync . && kill -INT $pid'");
    // The server may end before it has answered.
    if (!begun && !begun.error().sqlstate.empty() && begun.error().sqlstate != kAdminShutdown) {
        return begun.error();
    }
    bool received = false;
    const auto over = [&] {
        received = successor_has_all_wal();
        return received || op_.is_lost(successor_) || op_.reporter.must_stop();
    };
    (void)op_.await(over, kLastWalTime, kQuickPoll);
    if (!received) {
        return make_error("{} has not received the last WAL of {}", op_.name(successor_), op_.name(primary_));
    }
    return std::string();
}

// Only one WAL file is read, so a record that began in the previous file is not recognised.
bool wal_ends_with_shutdown(RunningOperation &op, int node, uint64_t end, const WalLayout &layout) {
    if (end == 0 || layout.segment_bytes == 0 || layout.page_bytes == 0) {
        return false;
    }
    const uint64_t in_file = (end - 1) % layout.segment_bytes + 1;
    const uint64_t size = std::min(in_file, kEndBytes);
    const auto bytes = op.query_row(
        node, fmt::format("SELECT pg_catalog.encode(pg_catalog.pg_read_binary_file('pg_wal/{}', {}, {}), 'hex')",
                          wal_file_before(end, layout), in_file - size, size));
    return bytes && bytes->front().size() == 2 * size && ends_with_shutdown(from_hex(bytes->front()), end, layout);
}

// Returns true if the successor's WAL ends with a shutdown checkpoint, the old primary's last record. That record
// cannot come from an earlier shutdown, because an online checkpoint followed prepare().
bool Demotion::successor_has_all_wal() {
    if (successor_ == kOtherSite) {
        return false; // that site may admit no SQL
    }
    const auto position =
        op_.query_row(successor_, "SELECT pg_catalog.pg_wal_lsn_diff(pg_catalog.pg_last_wal_receive_lsn(), '0/0')");
    const uint64_t end = position ? number_or_zero<uint64_t>(position->front()) : 0;
    if (end == 0 || end == examined_lsn_) {
        return false;
    }
    examined_lsn_ = end;
    return wal_ends_with_shutdown(op_, successor_, end, wal_);
}

// A login during a server restart may never be answered, so the first attempts use a short timeout.
Demotion::Role Demotion::query_role() {
    const auto waited = std::chrono::duration_cast<std::chrono::milliseconds>(monotonic_now() - polling_since_);
    const auto answer =
        op_.query_row(primary_, "SELECT pg_catalog.pg_is_in_recovery(), pg_catalog.pg_last_wal_replay_lsn()", 2,
                      std::clamp(waited / 4, kFirstQueryTimeout, kStatementTime));
    if (!answer) {
        return Role::unknown;
    }
    // A former primary replays all its WAL before it accepts logins. After a crash, that WAL ends with no checkpoint.
    last_byte_ = lsn_text(parse_lsn(answer->back()).value_or(0) - 1);
    return answer->front() == "t" ? Role::standby : Role::primary;
}

Status Demotion::start() {
    if (method_ == StopMethod::command) {
        if (const auto ended = run_command("start"); !ended) {
            return ended.error();
        }
    }
    polling_since_ = monotonic_now();
    bool receives = false;
    const auto over = [&] {
        const Role role = query_role();
        came_back_as_primary_ = role == Role::primary;
        receives = role == Role::standby && (successor_ == kOtherSite || receives_from(op_, primary_, successor_));
        return receives || came_back_as_primary_ || (successor_ != kOtherSite && op_.is_lost(successor_));
    };
    (void)op_.await(over, kStreamTime, kDemotionPoll);
    if (came_back_as_primary_) {
        return stop_second_primary();
    }
    if (!receives) {
        return make_error("{} is not {}; see that node's log", op_.name(primary_),
                          successor_ == kOtherSite ? "running as a standby" : "streaming from the new primary");
    }
    return Ok{};
}

// pgbalancer sends no queries to a second primary, but clients that connect directly may write there.
Error Demotion::stop_second_primary() {
    const std::string fact = fmt::format("{} has come back as a primary instead of a standby", op_.name(primary_));
    log_at(LogLevel::error, "{}: two servers accept writes", fact);
    const bool stopped = method_ == StopMethod::command && run_command("stop");
    return Error{
        fact + (stopped ? ", and was stopped; recover the node" : "; stop that server at once, then recover the node")};
}

// `pgbalancer hand-over` removes standby.signal of a stopped server.
Status Demotion::resume_after_hand_over() {
    return op_.execute(primary_, "COPY (SELECT WHERE false) TO PROGRAM 'rm -f standby.signal'")
               ? Status(Ok{})
               : make_error("{} {}", op_.name(primary_), kStartsAsPrimary);
}

Status Demotion::resume() {
    if (method_ == StopMethod::hand_over) {
        return resume_after_hand_over();
    }
    const auto timeout = op_.config.failover_command_timeout;
    if (method_ == StopMethod::command) {
        if (const auto ended = run_command("resume"); !ended) {
            return ended.error();
        }
    }
    polling_since_ = monotonic_now();
    Role role = Role::unknown;
    const auto answers = [&] {
        role = query_role();
        return role != Role::unknown;
    };
    if (method_ == StopMethod::sql && op_.await(answers, timeout, kDemotionPoll) && role == Role::standby) {
        return promote_over_sql(op_, primary_, timeout);
    }
    if (method_ == StopMethod::sql && role == Role::primary) {
        // The server has not stopped. A late script must not stop it now, and its next restart must not demote it.
        cancel();
        return op_.execute(primary_, "COPY (SELECT WHERE false) TO PROGRAM 'rm -f standby.signal'");
    }
    if (!op_.await([&] { return answers() && role == Role::primary; }, timeout, kDemotionPoll)) {
        return make_error("{} did not return as the primary", op_.name(primary_));
    }
    return Ok{};
}

} // namespace pgbalancer
