// application_name.h: converts the application_name that a client gives at login to plain ASCII, and adds the client's
// address to it (application_name_add_host).
//
// The client's address is appended as pgbouncer does it: "psql - 192.0.2.7:50123"; a missing name becomes "app". No two
// TCP clients have equal settings then (Unix-domain clients all get "[local]"). The last two functions let clients that
// differ only in the name share one cached set of ParameterStatus values. No I/O.
#pragma once

#include "child/state/parameter_set.h"
#include "common/auth_address.h"

#include <string>
#include <string_view>

namespace pgbalancer {

class SharedState;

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
// Returns `told`, the ParameterStatus values of another client, with the application_name of `settings`. Returns null
// if `told` is null, if `settings` has no name, or if the server would not report the name unchanged.
ParameterSetRef with_name_of(const ParameterSetRef &told, const ParameterSetRef &settings);

} // namespace pgbalancer
