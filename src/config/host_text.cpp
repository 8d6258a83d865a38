#include "config/host_text.h"

#include <algorithm>
#include <arpa/inet.h>

namespace pgbalancer {

namespace {

constexpr std::string_view kDigits = "0123456789";

// Returns true for the characters of host names, and for "*", which means every address.
bool is_of_names(char c) {
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '.' ||
           c == '_' || c == '*';
}

// The address may be followed by % and an interface name.
bool is_ipv6_address(std::string_view host) {
    in6_addr address{};
    return inet_pton(AF_INET6, std::string(host.substr(0, host.find('%'))).c_str(), &address) == 1;
}

// Detects four numbers that are no valid address: 10.0.0.300, or 010.0.0.1, which the system reads as 8.0.0.1.
bool is_wrong_ipv4(std::string_view host) {
    in_addr address{};
    return std::ranges::count(host, '.') == 3 && host.find_first_not_of("0123456789.") == std::string_view::npos &&
           inet_pton(AF_INET, std::string(host).c_str(), &address) != 1;
}

} // namespace

std::optional<std::string> host_complaint(std::string_view host) {
    constexpr size_t kLongestHostName = 255; // RFC 1035, 2.3.4
    if (is_ipv6_address(host)) {
        return std::nullopt;
    }
    const size_t colon = host.rfind(':');
    const bool has_port = colon != std::string_view::npos && colon > 0 && colon + 1 < host.size() &&
                          host.find_first_not_of(kDigits, colon + 1) == std::string_view::npos;
    if (has_port) {
        return "includes a port: set the port in its own parameter";
    }
    if (host.starts_with('[') && host.ends_with(']')) {
        return "is an address in brackets: remove the brackets";
    }
    const bool is_name = !host.empty() && host.size() <= kLongestHostName && std::ranges::all_of(host, is_of_names);
    return is_name && !is_wrong_ipv4(host) ? std::nullopt
                                           : std::optional<std::string>("is neither a host name nor an address");
}

} // namespace pgbalancer
