// conninfo.h: parses a standby's primary_conninfo, and rewrites it for another primary. Pure.
//
// The parser follows libpq's rules but accepts any keyword, because the server may be newer than the libpq that
// pgbalancer is linked with.
#pragma once

#include "common/result.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

struct ServerAddress {
    std::string host;
    uint16_t port = 0;
    bool operator==(const ServerAddress &) const = default;
};

struct ConninfoOption {
    std::string keyword;
    std::string value;
    bool operator==(const ConninfoOption &) const = default;
};

// Parses a connection string in either form: "keyword = 'value' …" or a postgresql:// URI. The result has each keyword
// once, with the last value given.
Result<std::vector<ConninfoOption>> parse_conninfo(const std::string &conninfo);

// Formats options as a connection string in the keyword form.
std::string format_conninfo(const std::vector<ConninfoOption> &options);

// Returns `conninfo` with the host and port of `primary`. It loses hostaddr, and target_session_attrs=read-write,
// because the new server may be a standby. A non-empty `application_name` replaces the one in `conninfo`.
Result<std::string> redirect_conninfo(const std::string &conninfo, const ServerAddress &primary,
                                      const std::string &application_name = {});

// Returns the host and port in `conninfo`. The host is empty, or the port is 0, if the string does not specify it.
Result<ServerAddress> conninfo_address(const std::string &conninfo);

} // namespace pgbalancer
