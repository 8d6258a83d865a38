#include "config/discovery_source.h"

#include "config/list_text.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr std::string_view kPatroni = "patroni:";

Error complaint(std::string text) { return {.message = std::move(text)}; }

// Checks only the basic form. Other faults of the URL appear when a request is made.
Status check_url(std::string_view url) {
    const size_t scheme = url.starts_with("https://") ? 8 : url.starts_with("http://") ? 7 : 0;
    const std::string_view rest = url.substr(scheme);
    if (scheme == 0 || rest.empty() || rest.starts_with('/') || rest.starts_with(':')) {
        return complaint("\"" + std::string(url) +
                         "\" is not a valid URL: it must begin with http:// or https:// and a host name");
    }
    if (rest.find('@') != std::string_view::npos) {
        return complaint("a URL must not contain a login: use backend_discovery_user and backend_discovery_password");
    }
    if (std::ranges::any_of(rest, [](char c) { return c <= ' ' || c == 0x7f || c == '?' || c == '#'; })) {
        return complaint("\"" + std::string(url) + "\" must contain only a host name, a port and a path");
    }
    return Ok{};
}

} // namespace

Result<std::vector<std::string>> discovery_urls(std::string_view text) {
    if (!text.starts_with(kPatroni)) {
        return complaint("the value must begin with \"patroni:\"");
    }
    auto urls = parse_list(text.substr(kPatroni.size()));
    if (!urls || urls->empty()) {
        return complaint("a list of URLs must follow \"patroni:\"");
    }
    for (std::string &url : *urls) {
        if (Status good = check_url(url); !good) {
            return good.error();
        }
        while (url.ends_with('/')) {
            url.pop_back();
        }
    }
    return std::move(*urls);
}

} // namespace pgbalancer
