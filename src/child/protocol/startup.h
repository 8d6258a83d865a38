// startup.h: the first packet of a client connection (manual: Message Flow, Start-up; Cancelling
// Requests; SSL Session Encryption). Pure. The packet has no type byte; its length is bounded as
// PostgreSQL bounds it (MAX_STARTUP_PACKET_LENGTH), before anything else is believed.
#pragma once

#include "child/protocol/pooler_settings.h"
#include "common/result.h"

#include <cstdint>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

namespace pgbalancer {

constexpr uint32_t kMaxStartupBytes = 10000; // without the length word

struct EncryptionRequest {
    uint32_t code; // SSLRequest or GSSENCRequest
    bool of_ssl() const;
};
struct CancelRequest {
    uint32_t pid;
    uint32_t secret;
};
struct StartupMessage {
    uint16_t minor = 0; // of protocol 3
    std::string user;
    std::string database;
    bool replication = false;      // the connection is a walsender: passed through
    std::string replication_value; // as the client gave it
    // Everything else in the order sent: settings, and what `options` said as settings.
    std::vector<std::pair<std::string, std::string>> settings;
    ClientWishes wishes;
    std::string raw_options;                           // for a replication connection
    std::vector<std::string> unknown_protocol_options; // `_pq_.*`: answered with NegotiateProtocolVersion
};
using FirstPacket = std::variant<EncryptionRequest, CancelRequest, StartupMessage>;

// An error without SQLSTATE is one that PostgreSQL tells nobody: it closes without a word. Services that look whether
// somebody is there send such things, and drivers that have changed their mind a Terminate.

// The message where somebody begins as only trusted proxies may.
inline constexpr std::string_view kProxyHeader = "received a PROXY protocol header";

// Length of the packet beginning at `bytes` (at least 4 of them), checked; includes itself.
Result<uint32_t> startup_length(std::string_view bytes);
// Reads a whole packet, length word included.
Result<FirstPacket> read_first_packet(std::string_view packet);
Error unsupported_protocol(uint32_t version);
// Splits `options` as PostgreSQL does (pg_split_opts: blanks separate, a backslash escapes) and reads
// "-c name=value", "--name=value" and the switches that stand for a setting, such as "-e". Anything else is an error:
// it could not be given to a pooled connection.
Result<std::vector<std::pair<std::string, std::string>>> read_options(std::string_view options);

} // namespace pgbalancer
