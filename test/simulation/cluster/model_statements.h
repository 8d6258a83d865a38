// model_statements.h: how a model server answers the statements of operations. A statement is recognised by a fragment
// of its text. An unknown statement fails the test, so a new step needs a row in kStatements.
//
// The servers have no archive, no replication slots and no long transactions.
#pragma once

#include "common/text.h"
#include "pgclient/connection.h"
#include "simulation/cluster/model_servers.h"

#include <cstring>

namespace pgbalancer::test {

// One statement on a server that is up.
struct Statement {
    using Answer = Result<Rows>;

    Servers &servers;
    const int number;
    const std::string &text;
    Server &server = servers[number];

    static std::string column(bool value) { return value ? "t" : "f"; }
    static std::string column(const char *value) { return value; }
    static std::string column(const std::string &value) { return value; }
    static std::string column(std::integral auto value) { return std::to_string(value); }
    static Answer row(const auto &...values) { return Rows{{column(values)...}}; }
    static Error wrong_role() { return {"the server has another role", "55000"}; }

    std::string_view after(std::string_view fragment) const {
        return std::string_view(text).substr(text.find(fragment) + fragment.size());
    }
    std::string word_after(std::string_view fragment) const {
        std::string_view rest = after(fragment);
        return std::string(take_until(rest, ' '));
    }
    std::string literal_after(std::string_view fragment) const {
        const std::string_view rest = after(fragment);
        std::string value;
        for (size_t i = rest.find('\'') + 1; rest[i] != '\'' || rest.substr(++i, 1) == "'"; i++) {
            value += rest[i];
        }
        return value;
    }

    Answer no_rows() { return Rows(); }
    Answer null() { return row(""); }
    Answer no() { return row(false); }
    Answer on() { return row("on"); }
    Answer on_primary(Answer answer) const { return server.in_recovery ? wrong_role() : std::move(answer); }

    // ---- Settings ----

    Answer setting() { return row(server.setting(literal_after("current_setting("))); }
    Answer standby_names() { return row(server.setting(kStandbyNames)); }
    Answer altered() {
        const auto entry = server.data.altered.find(literal_after("lower(name) = "));
        return entry == server.data.altered.end() ? row(0, "") : row(1, entry->second);
    }
    Answer alter() {
        server.data.altered[word_after("SET ")] = literal_after(" = ");
        return Rows();
    }
    Answer reset() {
        server.data.altered.erase(word_after("RESET "));
        return Rows();
    }
    Answer reload() {
        servers.reload(number);
        return row(true);
    }
    Answer conditions() { return row("in_recovery", server.in_recovery ? "true" : "false"); }
    Answer timeout_source() { return row(kVersion, false); }
    Answer source_settings() { return row(server.in_recovery, server.setting(kConninfo), false, ""); }
    Answer role_and_slot() { return row(server.in_recovery, ""); }
    Answer slot_user() { return row(kSystemIdentifier, server.in_recovery, ""); }
    Answer archiving() { return row("off", "", ""); }
    Answer directories() { return row("/bin", "off", "/data"); }

    // ---- WAL ----

    uint64_t received() const { return server.has_asked_for_wal ? server.status().received_lsn : 0; }
    Answer status() {
        const ServerStatus is = server.status();
        return row(is.in_recovery, is.received_lsn, is.timeline, is.receives, is.system_identifier, is.may_have_more,
                   is.replayed_lsn, is.may_promote);
    }
    Answer timeline() { return on_primary(row(fmt::format("{:08X}", server.last().timeline))); }
    Answer wal_layout() { return on_primary(row(fmt::format("{:08X}", server.last().timeline), 16 << 20, 8192)); }
    Answer wal_sizes() { return row(8192, 16 << 20); }
    Answer flushed_lsn() { return on_primary(row(lsn_text(server.last().end_lsn))); }
    Answer flushed_bytes() { return on_primary(row(server.last().end_lsn)); }
    Answer received_bytes() { return row(received()); }
    Answer has_received() { return row(received() > parse_lsn(literal_after(">"))); }
    Answer has_replayed() { return row(server.status().replayed_lsn >= parse_lsn(literal_after(">"))); }
    Answer role_and_replay() { return row(server.in_recovery, lsn_text(server.status().replayed_lsn)); }
    Answer write() {
        if (!server.in_recovery) {
            servers.append(number);
        }
        return Rows();
    }
    // The last 256 bytes. They are zero, except for the fields by which a shutdown checkpoint is recognised.
    Answer end_of_wal() {
        constexpr uint32_t kLength = 120;
        std::array<unsigned char, 256> bytes{};
        if (server.last().is_shutdown) {
            unsigned char *record = &bytes[bytes.size() - kLength];
            const uint64_t redo = server.last().end_lsn - kLength;
            memcpy(record, &kLength, sizeof kLength);
            record[24] = 255;
            memcpy(record + 26, &redo, sizeof redo);
        }
        std::string hex;
        for (const unsigned char byte : bytes) {
            hex += {"0123456789abcdef"[byte / 16], "0123456789abcdef"[byte % 16]};
        }
        return row(hex);
    }

    // ---- Receivers and senders ----

    Answer last_message() {
        return server.receives ? row(name_of_server(server.source), 5432, now_us - server.heard_us, true, true)
                               : row("", "", "", "", "");
    }
    Answer receiver() {
        const bool is_asked_sender =
            server.receives && literal_after("sender_host = ") == name_of_server(server.source);
        return server.receives ? row(is_asked_sender, server.last().timeline, received(), !is_asked_sender) : Rows();
    }
    Answer conninfo_and_receiver() { return row(server.setting(kConninfo), server.receives ? 1 : 0); }
    Answer has_receiver() { return server.receives ? row(1) : Rows(); }
    Answer working_receiver() { return server.receives ? row(1, true) : Rows(); }
    Answer sender() { return server.receives ? row(name_of_server(server.source), 5432) : Rows(); }
    Answer kill_receiver() {
        server.receives = false;
        return Rows();
    }
    Answer names_and_senders() {
        std::string names;
        for (int i = 0; i < servers.count(); i++) {
            names += servers.streams(i, number) ? name_of_server(i) + "\n" : "";
        }
        return row(server.setting(kStandbyNames), names);
    }
    Answer no_slow_sender() { return row("", false); }

    // ---- Promoting and restarting ----

    Answer role() { return row(server.in_recovery); }
    Answer wake() { return server.in_recovery ? reload() : no(); }
    Answer clock() { return row(std::to_string(static_cast<double>(now_us) / kSecond)); }
    // The model's recovery_command takes this time in microseconds.
    Answer time_ago() { return row(now_us - number_or_zero<int64_t>(word_after("'UTC' - "))); }
    Answer promote() {
        if (!server.in_recovery) {
            return wrong_role();
        }
        if (now_us < servers.promotions_fail_until_us) {
            return Error{"could not create file \"promote\"", "53100"};
        }
        servers.on_promotion(number);
        server.is_promoting = true;
        return row(true);
    }
    Answer promote_in_time() {
        const double deadline = std::stod(word_after(" < ")) + std::stod(word_after(" + "));
        return static_cast<double>(now_us) / kSecond < deadline ? promote() : null();
    }
    Answer has_request() { return row(server.is_promoting); }
    Answer resume_replay() { return server.in_recovery ? no_rows() : wrong_role(); }
    Answer role_and_idle() {
        return row(server.in_recovery,
                   server.receives && !server.is_promoting && server.data.replayed == server.data.wal.size());
    }
    Answer has_standby_signal() { return row(server.data.is_standby); }
    Answer remove_standby_signal() {
        servers.on_promotion(number);
        server.data.is_standby = false;
        return Rows();
    }
    Answer startup_process() { return server.in_recovery ? row(server.started_us, false, "", kVersion, "on") : Rows(); }
    Answer startup_pid() { return server.in_recovery ? row(server.started_us) : null(); }
    Answer restart_facts() { return row(server.in_recovery, kVersion, false, server.started_us); }
    Answer restart_as_standby() {
        server.data.is_standby = true;
        servers.shut_down(number);
        servers.start(number);
        return Rows();
    }

    // ---- Replication commands ----

    Answer read_only() { return row(server.in_recovery ? "on" : "off"); }
    Answer history() { return row("", server.history_file()); }
    // A standby names the timeline that it replays, and its position on that timeline.
    Answer identity() {
        const WalRecord &replayed = server.last_replayed();
        const uint64_t lsn = std::max(replayed.end_lsn, server.last().timeline == replayed.timeline ? received() : 0);
        return row(kSystemIdentifier, replayed.timeline, lsn_text(lsn), "");
    }

    static constexpr int kVersion = 170000;
};

struct StatementKind {
    std::string_view fragment;
    Statement::Answer (Statement::*run)();
    bool changes_server = false;
};

// The first row that matches counts.
inline constexpr StatementKind kStatements[] = {
    {"SELECT answers.*", &Statement::conditions},
    {"ALTER SYSTEM SET ", &Statement::alter, true},
    {"ALTER SYSTEM RESET ", &Statement::reset, true},
    {"'%/postgresql.auto.conf'", &Statement::altered},
    {"AND pg_catalog.pg_reload_conf()", &Statement::wake},
    {"pg_reload_conf()", &Statement::reload},
    {"pg_ls_waldir()", &Statement::status},
    {"THEN pg_catalog.pg_promote(false)", &Statement::promote_in_time, true},
    {"pg_promote(false)", &Statement::promote, true},
    {"pg_stat_file('promote'", &Statement::has_request},
    {"pg_wal_replay_resume()", &Statement::resume_replay},
    {"pg_stat_file('standby.signal'", &Statement::has_standby_signal},
    {"PROGRAM 'rm -f standby.signal'", &Statement::remove_standby_signal, true},
    {"PROGRAM 'rm -f promote'", &Statement::no_rows}, // the standby has read the file already
    {"PROGRAM 'kill ", &Statement::kill_receiver, true},
    {"-W restart", &Statement::no_rows},
    {"COPY (SELECT 'stop')", &Statement::restart_as_standby, true},
    {"COPY (SELECT 'stay')", &Statement::no_rows},
    {"CHECKPOINT", &Statement::write, true},
    {"pg_logical_emit_message", &Statement::write, true},
    {"SELECT w.sender_host", &Statement::last_message},
    {"SELECT sender_host", &Statement::sender},
    {"SELECT pid, last_msg_send_time", &Statement::working_receiver},
    {"SELECT status = 'streaming'", &Statement::receiver},
    {"(SELECT pid FROM pg_catalog.pg_stat_wal_receiver)", &Statement::conninfo_and_receiver},
    {"pg_stat_wal_receiver WHERE pid", &Statement::has_receiver},
    {"EXISTS (SELECT FROM pg_catalog.pg_stat_wal_receiver)", &Statement::role_and_idle},
    {"name = 'wal_receiver_timeout'", &Statement::timeout_source},
    {"string_agg(application_name, ", &Statement::names_and_senders},
    {"SELECT application_name FROM", &Statement::no_rows}, // each standby has the name of its node
    {"SHOW synchronous_standby_names", &Statement::standby_names},
    {"string_agg(pid::text", &Statement::no_slow_sender},
    {"|| r.application_name ||", &Statement::null},
    {"'RestoreCommand'", &Statement::startup_process},
    {"SELECT max(pid)", &Statement::startup_pid},
    {"'client backend'", &Statement::no_rows},
    {"WHERE pending_restart", &Statement::restart_facts},
    {"SELECT name, coming", &Statement::no_rows},
    {"'recovery_target'", &Statement::no_rows},
    {"'postmaster.opts'", &Statement::no},
    {"'BINDIR'", &Statement::directories},
    {"'archive_mode'", &Statement::archiving},
    {"current_setting('restore_command') <> ''", &Statement::source_settings},
    {"SELECT s.system_identifier", &Statement::slot_user},
    {"recovery(), pg_catalog.current_setting('primary_slot_name')", &Statement::role_and_slot},
    {"current_setting('primary_slot_name')", &Statement::null},
    {"'max_slot_wal_keep_size'", &Statement::null},
    {"SELECT slot_name", &Statement::no_rows},
    {"SELECT wal_block_size,", &Statement::wal_sizes},
    {"bytes_per_wal_segment", &Statement::wal_layout},
    {"left(pg_catalog.pg_walfile_name", &Statement::timeline},
    {"pg_read_binary_file", &Statement::end_of_wal},
    {"pg_current_wal_flush_lsn(), '0/0')", &Statement::flushed_bytes},
    {"pg_current_wal_flush_lsn()", &Statement::flushed_lsn},
    {"pg_last_wal_receive_lsn(), '0/0')", &Statement::received_bytes},
    {"pg_last_wal_receive_lsn() > ", &Statement::has_received},
    {"pg_last_wal_replay_lsn() >= ", &Statement::has_replayed},
    {"recovery(), pg_catalog.pg_last_wal_replay_lsn()", &Statement::role_and_replay},
    {"SELECT extract(epoch FROM pg_catalog.clock_timestamp())", &Statement::clock},
    {"AT TIME ZONE 'UTC'", &Statement::time_ago},
    {"current_setting('primary_conninfo')", &Statement::setting},
    {"SELECT pg_catalog.pg_is_in_recovery()", &Statement::role},
    {"SELECT 1", &Statement::null},
    {"SHOW transaction_read_only", &Statement::read_only},
    {"SHOW is_superuser", &Statement::on},
    {"IDENTIFY_SYSTEM", &Statement::identity},
    {"TIMELINE_HISTORY", &Statement::history},
};

// Returns null for an unknown statement.
inline const StatementKind *kind_of_statement(const std::string &text) {
    for (const StatementKind &kind : kStatements) {
        if (strstr(text.c_str(), kind.fragment.data()) != nullptr) {
            return &kind;
        }
    }
    return nullptr;
}

} // namespace pgbalancer::test
