#include "child/protocol/proxy_protocol.h"

#include "child/protocol/wire.h"
#include "common/text.h"

#include <algorithm>
#include <array>
#include <netinet/in.h>

namespace pgbalancer {

namespace {

using namespace std::literals;

constexpr std::string_view kTextBegin = "PROXY ";
constexpr size_t kMaxTextBytes = 107;
constexpr std::string_view kBinaryBegin = "\r\n\r\n\0\r\nQUIT\n"sv;
constexpr size_t kBinaryBytes = 16; // size of the fixed part before the addresses

Error invalid(std::string_view why) { return {fmt::format("invalid PROXY protocol header: {}", why), "08P01"}; }

// -- Version 1: "PROXY TCP4 192.0.2.1 192.0.2.9 56324 5432\r\n"

std::optional<PeerAddress> read_address(std::string_view text, bool six) {
    return (text.contains(':')) == six ? PeerAddress::from_text(text) : std::nullopt;
}

std::optional<uint16_t> read_port(std::string_view text) {
    return text.size() > 1 && text[0] == '0' ? std::nullopt : parse_number<uint16_t>(text);
}

Result<ProxyHeader> read_line(std::string_view line, size_t size) {
    std::array<std::string_view, 5> words; // family, both addresses, both ports
    size_t count = 0;
    for (std::string_view rest = line; count < words.size(); count++) {
        words[count] = count + 1 < words.size() ? take_until(rest, ' ') : rest;
    }
    if (words[0] == "UNKNOWN") {
        return ProxyHeader{.size = size, .client = {}};
    }
    if (words[0] != "TCP4" && words[0] != "TCP6") {
        return invalid("protocol is neither TCP4 nor TCP6");
    }
    const bool six = words[0] == "TCP6";
    const auto source = read_address(words[1], six);
    const auto source_port = read_port(words[3]);
    if (!source || !source_port || !read_address(words[2], six) || !read_port(words[4])) {
        return invalid("invalid address or port");
    }
    return ProxyHeader{.size = size, .client = PeerSocket{.address = *source, .port = *source_port}};
}

Result<ProxyHeader> read_text(std::string_view bytes) {
    const std::string_view seen = bytes.substr(0, kMaxTextBytes);
    const auto ends_text = [](unsigned char c) { return c < ' ' || c >= 0x80; };
    const auto end = static_cast<size_t>(std::ranges::find_if(seen, ends_text) - seen.begin());
    if (end + 2 > kMaxTextBytes) {
        return invalid("line is too long");
    }
    if (end == seen.size() || (end + 1 == seen.size() && seen[end] == '\r')) {
        return ProxyHeader{};
    }
    if (seen.substr(end, 2) != "\r\n") {
        return invalid("line does not end with CR LF");
    }
    return read_line(seen.substr(kTextBegin.size(), end - kTextBegin.size()), end + 2);
}

// -- Version 2

// Size of the address block: source and destination addresses, then their ports.
constexpr size_t kTcp4Bytes = 12;
constexpr size_t kTcp6Bytes = 36;

std::optional<PeerSocket> read_tcp4(std::string_view addresses) {
    sockaddr_in client{};
    client.sin_family = AF_INET;
    memcpy(&client.sin_addr, addresses.data(), sizeof client.sin_addr);
    memcpy(&client.sin_port, addresses.data() + 2 * sizeof client.sin_addr, sizeof client.sin_port);
    return PeerSocket::from_sockaddr(reinterpret_cast<const sockaddr *>(&client), sizeof client);
}

std::optional<PeerSocket> read_tcp6(std::string_view addresses) {
    sockaddr_in6 client{};
    client.sin6_family = AF_INET6;
    memcpy(&client.sin6_addr, addresses.data(), sizeof client.sin6_addr);
    memcpy(&client.sin6_port, addresses.data() + 2 * sizeof client.sin6_addr, sizeof client.sin6_port);
    return PeerSocket::from_sockaddr(reinterpret_cast<const sockaddr *>(&client), sizeof client);
}

Result<ProxyHeader> read_binary(std::string_view bytes) {
    if (bytes.size() < kBinaryBytes) {
        return ProxyHeader{};
    }
    const auto command = static_cast<unsigned char>(bytes[12]);
    const auto protocol = static_cast<unsigned char>(bytes[13]);
    const size_t size = kBinaryBytes + read_u16(bytes.data() + 14);
    constexpr unsigned char kLocal = 0x20;
    constexpr unsigned char kProxy = 0x21;
    if (command != kLocal && command != kProxy) {
        return invalid("unknown version or command");
    }
    if (command == kProxy && (protocol >> 4 > 3 || (protocol & 15) > 2)) {
        return invalid("unknown protocol or address family");
    }
    if (size > kMaxProxyHeaderBytes) {
        return invalid(fmt::format("longer than {} bytes", kMaxProxyHeaderBytes));
    }
    if (bytes.size() < size) {
        return ProxyHeader{};
    }
    ProxyHeader header{.size = size, .client = {}};
    constexpr unsigned char kTcp4 = 0x11;
    constexpr unsigned char kTcp6 = 0x21;
    if (command == kLocal || (protocol != kTcp4 && protocol != kTcp6)) {
        return header;
    }
    const std::string_view addresses = bytes.substr(kBinaryBytes, size - kBinaryBytes);
    if (addresses.size() < (protocol == kTcp4 ? kTcp4Bytes : kTcp6Bytes)) {
        return invalid("too short for its addresses");
    }
    header.client = protocol == kTcp4 ? read_tcp4(addresses) : read_tcp6(addresses);
    return header;
}

} // namespace

Result<ProxyHeader> read_proxy_header(std::string_view bytes) {
    const auto begins_with = [&](std::string_view begin) {
        return bytes.substr(0, begin.size()) == begin.substr(0, bytes.size());
    };
    if (begins_with(kBinaryBegin)) {
        return read_binary(bytes);
    }
    if (begins_with(kTextBegin)) {
        return bytes.size() < kTextBegin.size() ? ProxyHeader{} : read_text(bytes);
    }
    return Error{"a PROXY protocol header was expected", "08P01"};
}

const PeerSocket *client_behind(const PeerAddress &proxy, const ProxyHeader &header) {
    const bool here = proxy.is_loopback() || proxy.is_local_socket();
    return header.client && (here || !header.client->address.is_loopback()) ? &*header.client : nullptr;
}

void ProxiedClients::trust(const std::vector<std::string> &networks) {
    trusted_.clear();
    for (const std::string &network : networks) {
        if (const auto range = AddressRange::from_text(network)) { // always succeeds: the configuration was checked
            trusted_.push_back(*range);
        }
    }
}

bool ProxiedClients::trusts(const PeerAddress &address) const {
    return std::ranges::any_of(trusted_, [&](const AddressRange &range) { return range.contains(address); });
}

void ProxiedClients::warn(const PeerAddress &address, const std::string &why) {
    if (warnings_.allow()) {
        const uint64_t others = warnings_.suppressed();
        log_at(LogLevel::warning, "client {} (listed in proxy_protocol_networks): {}{}", address.text(), why,
               others == 0 ? "" : fmt::format(" ({} earlier errors were not logged)", others));
    }
}

} // namespace pgbalancer
