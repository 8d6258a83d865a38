#include "failover/failover_slots.h"

#include "common/log.h"
#include "failover/altered_setting.h"

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kCopyLook = 20ms;
constexpr auto kDropLook = 1ms;
constexpr auto kDropTime = 5000ms;

// The column is read through to_jsonb(), because servers before PostgreSQL 17 lack it.
constexpr const char *kFailoverSlots =
    " FROM pg_replication_slots s WHERE to_jsonb(s) ->> 'failover' = 'true' AND NOT temporary";

Status await_copy(Workbench &bench, int successor, const std::string &name, const std::string &confirmed,
                  std::chrono::milliseconds timeout) {
    // A copy is temporary until the consumer has passed the point at which the copy was made.
    const std::string question =
        "SELECT current_setting('sync_replication_slots'), count(*) > 0, bool_or(NOT temporary AND "
        "invalidation_reason IS NULL AND confirmed_flush_lsn >= " +
        sql_literal(confirmed) + ") FROM pg_replication_slots WHERE synced AND slot_name = " + sql_literal(name);
    Status answered = Ok{};
    const auto settled = [&] {
        const auto row = bench.ask_row(successor, question, 3);
        if (!row) {
            answered = row.error();
            return true;
        }
        const bool has_worker = (*row)[0] == "on";
        if ((*row)[2] == "t" || (!has_worker && (*row)[1] == "f")) {
            return true;
        }
        // The slot sync worker sleeps for up to 30 s. A reload wakes it.
        (void)(has_worker ? reload_server(bench, successor)
                          : bench.execute(successor, "SELECT pg_sync_replication_slots()"));
        return false;
    };
    if (!await(settled, timeout, kCopyLook)) {
        return Error{bench.name(successor) + " has no up-to-date copy of the failover slot \"" + name + "\""};
    }
    return answered;
}

// Ends the slot's user before the drop, because a consumer may have reconnected to the former primary.
Status drop_even_if_active(Workbench &bench, int standby, const std::string &name) {
    const std::string slot = " FROM pg_replication_slots WHERE NOT synced AND slot_name = " + sql_literal(name);
    Status dropped = Ok{};
    const auto over = [&] {
        (void)bench.execute(standby, "SELECT pg_terminate_backend(active_pid)" + slot);
        dropped = bench.execute(standby, "SELECT pg_drop_replication_slot(slot_name)" + slot);
        return dropped || dropped.error().sqlstate != "55006"; // object_in_use
    };
    (void)await(over, kDropTime, kDropLook);
    return dropped;
}

} // namespace

Status await_failover_slots(Workbench &bench, int primary, int successor, std::chrono::milliseconds timeout) {
    const auto slots = bench.server(primary).ask(
        "SELECT slot_name, confirmed_flush_lsn" + std::string(kFailoverSlots) +
            " AND confirmed_flush_lsn IS NOT NULL AND to_jsonb(s) ->> 'invalidation_reason' IS NULL",
        kStatementTime);
    if (!slots) {
        return Error{bench.name(primary) + ": " + slots.error().message};
    }
    const auto deadline = monotonic_now() + timeout;
    for (const auto &slot : *slots) {
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
        if (Status copied = await_copy(bench, successor, slot.front(), slot.back(), left); !copied) {
            return copied;
        }
    }
    return Ok{};
}

void drop_stale_failover_slots(Workbench &bench, int standby, int primary) {
    const auto originals = bench.server(standby).ask(
        "SELECT slot_name" + std::string(kFailoverSlots) + " AND to_jsonb(s) ->> 'synced' = 'false'", kStatementTime);
    for (const auto &slot : originals ? *originals : Rows()) {
        const std::string &name = slot.front();
        const auto replaced = bench.ask_row(
            primary, "SELECT count(*)" + std::string(kFailoverSlots) + " AND slot_name = " + sql_literal(name), 1);
        if (!replaced || replaced->front() == "0") {
            continue;
        }
        if (const Status dropped = drop_even_if_active(bench, standby, name); dropped) {
            log_at(LogLevel::notice, "{}: dropped the failover slot \"{}\", because the primary now has that slot",
                   bench.name(standby), name);
        } else {
            log_at(LogLevel::warning, "could not drop the outdated failover slot \"{}\" on {}", name,
                   dropped.error().message);
        }
    }
}

} // namespace pgbalancer
