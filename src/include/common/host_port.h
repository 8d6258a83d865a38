// host_port.h: "db1:5432", "[::1]:5432": a host with its port, as URLs have them (RFC 3986). Pure.
#pragma once

#include <algorithm>
#include <string>
#include <string_view>

namespace pgbalancer {

// `host`: a name, an address with brackets or without, or the directory of a Unix-domain socket.
inline std::string host_and_port(std::string_view host, unsigned port) {
    const bool is_ipv6 = !host.starts_with('/') && !host.starts_with('[') && host.find(':') != std::string_view::npos;
    const std::string name(host);
    return (is_ipv6 ? "[" + name + "]" : name) + ":" + std::to_string(port);
}

// Returns the host part, without brackets. The port is optional.
inline std::string_view host_of(std::string_view text) {
    if (text.starts_with('[')) {
        return text.substr(1, std::min(text.find(']'), text.size()) - 1);
    }
    return text.substr(0, text.rfind(':'));
}

} // namespace pgbalancer
