// application_name.h: the name that a client gives at login: in plain ASCII, and with the place where the client is
// (application_name_add_host).
//
// The client's address is appended as pgbouncer does it: "psql - 192.0.2.7:50123"; a missing name becomes "app". No two
// clients have equal settings then. The last two functions let clients that differ only in the name share what is
// known. No I/O.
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

// No longer than PostgreSQL's names, for which the application's is cut: it is the host that is wanted. In plain ASCII,
// so that PostgreSQL leaves it as it is.
std::string name_with_host(std::string_view name, const PeerSocket &client);

// To the name in a client's startup settings, or in the place of none.
void add_host(ParameterSet::Entries &settings, const PeerSocket &client);

// The same for all clients that begin with equal settings but for that name, and no settings of anybody's.
ParameterSetRef without_application_name(const ParameterSetRef &settings);
// What a client with these settings is told, where another was `told` that; null: that is null, or they have no name
// that would be told as it is.
ParameterSetRef with_name_of(const ParameterSetRef &told, const ParameterSetRef &settings);

} // namespace pgbalancer
