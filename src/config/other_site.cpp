#include "config/other_site.h"

#include "common/text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// A host becomes part of a primary_conninfo, so it has no character that needs quoting.
bool is_site_host(std::string_view host, bool is_bracketed) {
    return !host.empty() && host.front() != '-' && std::ranges::all_of(host, [is_bracketed](char c) {
        return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '.' || c == '-' ||
               c == '_' || (c == ':' && is_bracketed);
    });
}

Result<SiteServer> parse_site_server(std::string_view item) {
    const bool is_bracketed = item.starts_with('[') && item.contains(']');
    const size_t end = std::min(item.find(is_bracketed ? ']' : ':'), item.size());
    const std::string_view host = is_bracketed ? item.substr(1, end - 1) : item.substr(0, end);
    const std::string_view rest = item.substr(is_bracketed ? end + 1 : end);
    const uint16_t port = rest.empty() ? 5432 : rest.front() == ':' ? number_or_zero<uint16_t>(rest.substr(1)) : 0;
    if (item.find_first_of("=@") != std::string_view::npos) { // not quoted, because it may contain a password
        return Error{"write HOST or HOST:PORT for each server, not a connection string"};
    }
    if (!is_site_host(host, is_bracketed) || port == 0) {
        return make_error("\"{}\" is not HOST, HOST:PORT or [ADDRESS]:PORT", printable(item));
    }
    return SiteServer{.host = std::string(host), .port = port};
}

} // namespace

Result<std::vector<SiteServer>> parse_site_servers(std::string_view text) {
    std::vector<SiteServer> servers;
    while (!text.empty()) {
        const auto server = parse_site_server(trimmed(take_until(text, ',')));
        if (!server) {
            return server.error();
        }
        servers.push_back(*server);
    }
    return servers;
}

std::vector<SiteServer> other_site(const Config &config) {
    const auto servers = parse_site_servers(config.standby_cluster);
    return servers ? *servers : std::vector<SiteServer>();
}

} // namespace pgbalancer
