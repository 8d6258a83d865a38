// startup.h: the first packet of a client connection (manual: Message Flow, Start-up; Cancelling Requests; SSL Session
// Encryption). Pure. The packet has no type byte. Its length is checked first, against PostgreSQL's limit
// (MAX_STARTUP_PACKET_LENGTH).
#pragma once

#include "child/protocol/pooler_settings.h"
#include "common/result.h"

#include <cstdint>
#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <utility>
#include <variant>
#include <vector>

namespace pgbalancer {

constexpr uint32_t kMaxStartupBytes = 10000; // without the length word

struct EncryptionRequest {
    uint32_t code; // SSLRequest or GSSENCRequest
    bool is_ssl() const;
};
// The eight bytes by which all processes and peers find the session that a client wants to cancel. They are the key
// itself if it is short. For a long key they are a digest, so `pid` is then no process id.
struct CancelRequest {
    uint32_t pid;
    uint32_t secret;
};
// A cancel key as BackendKeyData and CancelRequest carry it.
struct CancelKey {
    static constexpr size_t kShortBytes = 4; // the length of every secret in protocol 3.0
    static constexpr size_t kLongBytes = 32; // what PostgreSQL and pgbalancer issue in protocol 3.2
    static constexpr size_t kMaxBytes = 256;

    uint32_t pid = 0;
    std::string secret;

    // Returns nullopt if the protocol allows no key of this length.
    static std::optional<CancelKey> read(std::string_view bytes);
    static CancelKey short_key(CancelRequest request);
    std::string bytes() const;
    CancelRequest request() const;
};
struct StartupMessage {
    uint16_t minor = 0; // minor version of protocol 3
    std::string user;
    std::string database;
    bool replication = false;      // a replication connection, whose traffic is passed through
    std::string replication_value; // as the client gave it
    // All other parameters as settings: first those from `options`, then the packet's own in the order sent.
    std::vector<std::pair<std::string, std::string>> settings;
    ClientOptions client_options;
    std::string raw_options;                           // for a replication connection
    std::vector<std::string> unknown_protocol_options; // `_pq_.*`: answered with NegotiateProtocolVersion

    uint32_t agreed_version() const;
};
using FirstPacket = std::variant<EncryptionRequest, CancelRequest, StartupMessage>;

// The functions below may return an error without a SQLSTATE. The connection is then closed without a message, as in
// PostgreSQL. Such packets come from port scans, and from drivers that give up and send Terminate.

// The error message for a PROXY header where a startup packet was expected. Only trusted proxies may send one.
inline constexpr std::string_view kProxyHeader = "received a PROXY protocol header";

// Checks and returns the packet's length, which includes the length word. `bytes` must hold at least 4 bytes.
Result<uint32_t> startup_length(std::string_view bytes);
// Reads a whole packet, length word included. `ignored` is ignore_startup_parameters: these settings are dropped.
// `tracked` is track_extra_parameters.
Result<FirstPacket> read_first_packet(std::string_view packet, std::span<const std::string> ignored = {},
                                      std::span<const std::string> tracked = {});
Error unsupported_protocol(uint32_t version);
// Splits `options` as PostgreSQL does (pg_split_opts: blanks separate, a backslash escapes) and reads
// "-c name=value", "--name=value" and the switches that stand for a setting, such as "-e". Anything else is an error:
// it could not be given to a pooled connection.
Result<std::vector<std::pair<std::string, std::string>>> read_options(std::string_view options);

} // namespace pgbalancer
