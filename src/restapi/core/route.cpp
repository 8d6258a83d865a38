#include "restapi/core/route.h"

#include <algorithm>
#include <optional>

namespace pgbalancer {

namespace {

// Returns the parts of the path that match the pattern's placeholders, or nullopt if the path does not match.
std::optional<std::vector<std::string>> match(std::string_view pattern, std::string_view path) {
    std::vector<std::string> arguments;
    while (!pattern.empty() && !path.empty()) {
        // Both `pattern` and `path` start with '/' here.
        const size_t pattern_end = std::min(pattern.find('/', 1), pattern.size());
        const size_t path_end = std::min(path.find('/', 1), path.size());
        const std::string_view wanted = pattern.substr(0, pattern_end);
        const std::string_view found = path.substr(0, path_end);
        if (wanted.starts_with("/*")) {
            const std::string_view behind = pattern.substr(pattern_end);
            if (!path.ends_with(behind) || path.size() < behind.size() + 2) {
                return std::nullopt;
            }
            arguments.emplace_back(path.substr(1, path.size() - behind.size() - 1));
            return arguments;
        }
        if (wanted.starts_with("/:") && found.size() > 1) {
            arguments.emplace_back(found.substr(1));
        } else if (wanted != found) {
            return std::nullopt;
        }
        pattern.remove_prefix(pattern_end);
        path.remove_prefix(path_end);
    }
    return pattern.empty() && path.empty() ? std::optional(std::move(arguments)) : std::nullopt;
}

} // namespace

HttpResponse ApiCall::error(int status, std::string_view code, std::string_view message) const {
    return definition->format_error(status, code, message);
}

RouteTable join_routes(std::initializer_list<RouteTable> tables) {
    RouteTable routes;
    for (const RouteTable &table : tables) {
        routes.insert(routes.end(), table.begin(), table.end());
    }
    return routes;
}

RouteMatch find_route(std::span<const ApiRoute> routes, HttpMethod method, std::string_view path) {
    RouteMatch result;
    if (!path.starts_with('/')) {
        return result;
    }
    for (const ApiRoute &route : routes) {
        auto arguments = match(route.pattern, path);
        if (!arguments) {
            continue;
        }
        if (route.method == method || (route.method == HttpMethod::get && method == HttpMethod::head)) {
            result.route = &route;
            result.arguments = std::move(*arguments);
        }
        result.allowed +=
            fmt::format("{}{}, ", method_text(route.method), route.method == HttpMethod::get ? ", HEAD" : "");
    }
    if (!result.allowed.empty()) {
        result.allowed += "OPTIONS";
    }
    return result;
}

} // namespace pgbalancer
