// parameter_policy.h: decides which entry a server's postgresql.auto.conf needs for a stored parameter, and how that
// entry is written. Pure.
#pragma once

#include "common/result.h"
#include "config/server_parameters.h"

#include <array>
#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// A standby needs these *limits* at least as high as its primary has them. They are in the order of pg_control.
inline constexpr std::array<std::string_view, 5> kStandbyLimits = {"max_connections", "max_worker_processes",
                                                                   "max_wal_senders", "max_prepared_transactions",
                                                                   "max_locks_per_transaction"};

// One parameter on one server.
struct ParameterOnServer {
    std::string value = {};         // in force, as SHOW prints it
    std::string source = {};        // of that value, as in pg_settings; empty if the server does not know the name
    bool is_from_entry = false;     // that value was read from postgresql.auto.conf
    bool needs_restart = false;     // for any change
    bool pending = false;           // pg_settings.pending_restart
    bool is_unapplied = false;      // the value in the files is invalid, or needs a restart
    ServerValue entry = {};         // in postgresql.auto.conf
    ServerValue other_entry = {};   // in the other configuration files
    std::string default_value = {}; // built in
    int64_t needed = 0;             // for a limit on a standby: the lowest value with which it replays the WAL

    std::string without_entry() const { return other_entry.value_or(default_value); }
    std::string in_files() const { return entry.value_or(without_entry()); }
    bool is_from_files() const { return source == "configuration file"; }
    bool is_from_command_line() const { return source == "command line"; }
    // PostgreSQL also sets pending_restart for a line that the command line overrides, and leaves the flag set if a
    // parameter's only line is removed before the restart.
    bool waits_for_restart() const {
        return pending && !is_from_command_line() && (entry || other_entry || is_from_files());
    }
};

struct EntryDecision {
    enum class Reason : uint8_t {
        stored,
        held,     // the standby could not start with the stored value yet, because its primary has a higher one
        clearing, // the value in force precedes a reset, because only that clears pending_restart
    };
    ServerValue entry;
    Reason reason = Reason::stored;
    bool operator==(const EntryDecision &) const = default;
};

// `was_just_reloaded` means that some of the server's sessions may not have read the files yet.
EntryDecision decide_entry(const ServerValue &stored, const ParameterOnServer &setting, bool was_just_reloaded);

// Returns the items if ALTER SYSTEM would quote this parameter's value as one item of a list, and else only the value.
Result<std::vector<std::string>> value_items(std::string_view name, std::string_view value);
bool is_same_entry(std::string_view name, const ServerValue &a, const ServerValue &b);

// Returns the statement that writes or removes the entry. `name` has passed why_not_settable().
Result<std::string> entry_statement(const std::string &name, const ServerValue &entry);

} // namespace pgbalancer
