#include "failover/fencing.h"

#include "common/log.h"
#include "common/number_text.h"

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kReceiptTime{1000};
// Margin for a primary that dies just after the health check's query, while its last message is still in transit.
constexpr int64_t kLastMessageUs = 200'000;

// A new WAL receiver sets last_msg_send_time equal to last_msg_receipt_time, so equal times mean no message yet.
constexpr const char *kReceiptQuestion =
    "SELECT w.sender_host, w.sender_port, (1000000 * pg_catalog.date_part('epoch', "
    "pg_catalog.clock_timestamp() - w.last_msg_receipt_time))::pg_catalog.int8, "
    "EXISTS (SELECT FROM pg_catalog.pg_stat_replication) FROM (SELECT) one LEFT JOIN pg_catalog.pg_stat_wal_receiver w "
    "ON w.last_msg_send_time <> w.last_msg_receipt_time";
enum ReceiptColumn : size_t { kSenderHost, kSenderPort, kReceiptAge, kHasSenders, kReceiptColumns };

bool is_sender(const Workbench &bench, int node, const std::vector<std::string> &receipt) {
    const ServerAddress sender{.host = receipt[kSenderHost], .port = number_or_zero<uint16_t>(receipt[kSenderPort])};
    const NodeSnapshot known = bench.snapshot(node);
    return sender == bench.address(node) ||
           (sender.port == known.port && (sender.host == known.hostname.view() || sender.host == known.where()));
}

Result<std::vector<std::string>> run_demote_command(Workbench &bench, int successor, std::string_view action) {
    const BackendConfig &primary = bench.backend(bench.operation.old_primary);
    return bench.run({.parameter = "demote_command",
                      .text = bench.config.demote_command,
                      .nodes = {.node = &primary, .new_primary = &bench.backend(successor), .old_primary = &primary},
                      .action = action,
                      .timeout = bench.config.failover_command_timeout});
}

} // namespace

int find_fed_standby(Workbench &bench, const Succession &succession) {
    const int primary = bench.operation.old_primary;
    NodeObservation seen;
    if (primary < 0 || !bench.shared.read_observation(primary, seen) || seen.silent_since_monotonic_us == 0) {
        return -1;
    }
    std::vector<int> standbys;
    std::vector<ServerSession::Question> questions;
    for (const Assessment &standby : succession.nodes) {
        if (standby.is_there) {
            standbys.push_back(standby.node);
            questions.push_back({.server = &bench.server(standby.node), .statement = kReceiptQuestion});
        }
    }
    // Each age is measured by one standby's clock, so the clocks need not agree.
    const int64_t silence_us = monotonic_now_us() - seen.silent_since_monotonic_us;
    ServerSession::ask_all(questions, kReceiptTime);
    int from_unknown = -1;
    bool cascades = false;
    for (size_t i = 0; i < questions.size(); i++) {
        const Result<Rows> &answer = questions[i].answer;
        if (!answer || answer->size() != 1 || answer->front().size() != kReceiptColumns) {
            continue;
        }
        const std::vector<std::string> &receipt = answer->front();
        cascades = cascades || receipt[kHasSenders] == "t";
        if (receipt[kReceiptAge].empty() ||
            number_or_zero<int64_t>(receipt[kReceiptAge]) + kLastMessageUs >= silence_us) {
            continue;
        }
        if (is_sender(bench, primary, receipt)) {
            return standbys[i];
        }
        bool known = false;
        for (int node = 0; node < bench.node_count(); node++) {
            known = known || is_sender(bench, node, receipt);
        }
        from_unknown = known ? from_unknown : standbys[i];
    }
    // A standby may know the primary by another name. If no standby sends WAL, an unknown sender is the primary.
    return cascades ? -1 : from_unknown;
}

Result<bool> stop_living_primary(Workbench &bench, int fed, int successor) {
    const std::string primary = bench.name(bench.operation.old_primary);
    const std::string alive =
        primary + " does not answer, but is alive: " + bench.name(fed) + " still receives WAL from it";
    const bool has_command = !bench.config.demote_command.empty();
    std::string problem = "demote_command is not set";
    if (has_command) {
        if (!bench.leads()) {
            return Error{primary + " was not stopped: this pgbalancer is no longer the leader"};
        }
        log_at(LogLevel::warning, "{}; stopping the old primary before a standby is promoted", alive);
        bench.reporter.progress(20, "stopping " + primary);
        const auto stopped = run_demote_command(bench, successor, "stop");
        if (stopped) {
            return true;
        }
        problem = stopped.error().message;
    }
    if (bench.config.failover_require_stop && !bench.force) {
        return Error{alive + "; failover_require_stop is on, and " + problem};
    }
    log_at(LogLevel::warning,
           "{}; the old primary is replaced without being stopped, and may still accept writes from direct "
           "connections: {}",
           alive, problem);
    return has_command;
}

void resume_living_primary(Workbench &bench, int successor) {
    if (!bench.leads()) {
        return;
    }
    if (const auto resumed = run_demote_command(bench, successor, "resume"); !resumed) {
        log_at(LogLevel::error, "{}: {}", bench.name(bench.operation.old_primary), resumed.error().message);
    }
}

} // namespace pgbalancer
