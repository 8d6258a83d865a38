// settings.h: how a session replays its settings (ClientSettings) on a server connection, and follows their changes.
#pragma once

#include "child/session/statement.h"
#include "child/state/client_settings.h"
#include "child/state/named_settings.h"
#include "common/network.h"
#include "sql/catalog_facts.h"
#include "sql/classification.h"
#include "sql/fingerprint.h"
#include "sql/setting_calls.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class Session;
class SharedState;

// -- application_name. These functions convert the name that a client gives at login to plain ASCII, and add
// the client's address to it (application_name_add_host).
//
// The client's address is appended as pgbouncer does it: "psql - 192.0.2.7:50123"; a missing name becomes "app". No two
// TCP clients have equal settings then (Unix-domain clients all get "[local]"). The last two functions let clients that
// differ only in the name share one cached set of ParameterStatus values. No I/O.

// PostgreSQL takes any bytes as the name at login, and replaces those that are not ASCII: by '?', and since version 16
// by \xNN. A pooled connection gets the name in SQL, which must be valid in the client's encoding. So the bytes are
// replaced here, as the servers' version would do it.
void clean_application_name(ParameterSet::Entries &settings, const SharedState &shared);

// Returns the name with the client's address appended. The name is shortened so that the address always fits into
// PostgreSQL's limit of 63 bytes. The result is plain ASCII, so that PostgreSQL leaves it unchanged.
std::string name_with_host(std::string_view name, const PeerSocket &client);

// Appends the client's address to the application_name in its startup settings, or to "app" if there is no name.
void add_host(ParameterSet::Entries &settings, const PeerSocket &client);

// Returns `settings` with a placeholder as application_name: a key for all clients that differ only in that name.
ParameterSetRef without_application_name(const ParameterSetRef &settings);
// Returns `reported`, the ParameterStatus values of another client, with the application_name of `settings`. Returns
// null if `reported` is null, if `settings` has no name, or if the server would not report the name unchanged.
ParameterSetRef with_name_of(const ParameterSetRef &reported, const ParameterSetRef &settings);

// Whether a statement of this kind can change settings that its text does not show.
inline bool may_set_indirectly(StatementKind kind) {
    return kind == StatementKind::do_block || kind == StatementKind::unknown;
}

// -- Between a session and its server connection (settings.cpp).
// Whether the session's settings have its search_path and role, because nothing in the lease may have changed these.
bool settings_show_path(const Session &session);
// Returns the path under which the session's next statement runs, if that is certain.
SearchPath search_path_of(const Session &session);
// Returns ParameterSet::literal_settings() for the next message. Empty if an unanswered statement may change them.
std::string_view literal_settings_of(const Session &session);
void replay_settings(Session &session);
void apply_settings(Session &session, bool deallocate = false);
bool drop_library_setting(Session &session, const Error &error, std::string_view report_body);
void note_session_state(Session &session, const Classification &what, uint32_t effects, std::string_view text,
                        std::string_view bound);
void note_settings_in_arguments(Session &session, std::string_view text, std::string_view bound);
bool is_replayable(const Session &session, const NamedSettings::Changes &changes);
void adopt_setting(Session &session, std::string_view name, std::string_view statement);
void settle_reported_changes(Session &session, bool on_standby);
void adopt_reported_settings(Session &session);
void note_settings_in_large(Session &session, std::string_view text, bool more);
void on_ready_in_pipeline(Session &session, char status);
void on_ready_in_block(Session &session, char status);
bool note_parameter_status(Session &session, std::string_view name, std::string_view value);
void report_settings(Session &session);

// -- RESET of startup settings (resets.cpp).
enum class ResetCheck : uint8_t {
    ok,     // the server connection, or the one that will be leased, may run the statement
    wait,   // wait for the running statement to end, or for more of the batch
    refuse, // the connection was opened with other settings, and cannot be exchanged now
};
void require_startup_settings(Session &session);
bool server_has_startup_settings(const Session &session);
bool awaits_startup_values(const Session &session);
void restore_startup(Session &session, const std::vector<std::string> &names, char status);
bool may_be_hidden_reset(const Session &session, std::string_view name, std::string_view value);
Step check_reset_in_query(Session &session, const StatementRef &statement, uint32_t effects, std::string_view text);
ResetCheck check_reset_in_batch(Session &session, const StatementRef &statement, uint32_t effects,
                                std::string_view text, std::string_view data, size_t end);
void refuse_reset(Session &session);

} // namespace pgbalancer
