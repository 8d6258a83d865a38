// server_text.h: reads and writes PostgreSQL's small text formats: error messages, WAL positions, versions, SQL
// constants and synchronous_standby_names. Pure.
#pragma once

#include "shm/layout.h"

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// Neon's proxy reports every failed login as XX000, with its own or the server's message. For a message that is known,
// returns the SQLSTATE that PostgreSQL has for the cause. Otherwise returns `sqlstate`.
std::string_view login_sqlstate(std::string_view sqlstate, std::string_view message);
// Returns the five-character SQLSTATE in the message, or an empty text if the error did not come from a server. libpq
// gives no SQLSTATE for an error during connection, only its text; with PQERRORS_VERBOSE that text has the SQLSTATE in
// a place that no translation changes: "FATAL:  57P03: the database system is starting up". Applies login_sqlstate().
std::string_view find_sqlstate(std::string_view libpq_message);
// Returns `failed` for an empty SQLSTATE, `starting` if the server is starting or stopping, and otherwise `alive`.
CheckOutcome classify_refusal(std::string_view sqlstate);
// Returns true if the server, the database or the role has reached its connection limit (53300).
bool has_too_many_connections(std::string_view libpq_message);
// Returns the message as one line for display, without its LOCATION line and without raw control characters.
std::string tidy_message(std::string_view libpq_message);
// Shortens the error of a refused login to the server's text and its SQLSTATE. Returns any other error unchanged.
std::string plain_refusal(std::string_view error);

// These convert a WAL position to and from the text form of pg_lsn, such as "16/B374D848".
std::string lsn_text(uint64_t lsn);
std::optional<uint64_t> parse_lsn(std::string_view text);

// Converts "16.4", "16" or "9.6.24" to a server_version_num. Returns nullopt if the text is not a valid version.
std::optional<int32_t> version_number(std::string_view text);
// Converts a server_version_num to text, such as "16.4".
std::string version_name(int32_t number);

// Quotes `text` as a string constant that is valid with any value of standard_conforming_strings.
std::string sql_literal(std::string_view text);
// Quotes `name` as an identifier.
std::string sql_identifier(std::string_view name);

// synchronous_mode ends each of its lists with this name, which no standby has. So any pgbalancer recognizes the list.
inline constexpr std::string_view kManagedListMark = "managed_by_pgbalancer";
// A list with which no commit completes. A standby gets it before its promotion, in place of whatever it has inherited.
inline constexpr std::string_view kAwaitNoStandby = "pgbalancer_awaits_a_standby";

// The value of synchronous_standby_names, as PostgreSQL reads it.
struct SynchronousNames {
    uint32_t needed = 0;            // number of standbys that a commit waits for; 0 if replication is asynchronous
    std::vector<std::string> names; // "*" stands for any name; without kManagedListMark
    bool is_operators = false;      // the list is not empty, and no pgbalancer has written it

    bool is_managed() const { return needed > 0 && !is_operators; }
    bool lists(std::string_view application_name) const;
    // Returns true if standbys with these application names are enough for commits to complete.
    bool is_met_by(std::span<const std::string> standbys) const;
};

// `value` is one that a server has accepted: "a, b", "2 (a, b)", "FIRST 2 (a, b)" or "ANY 2 (a, b)".
SynchronousNames parse_synchronous_names(std::string_view value);

} // namespace pgbalancer
