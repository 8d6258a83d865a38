// native_api.cpp: joins the route tables of the native API, and serves its OpenAPI document and the dashboard.
#include "restapi/native/native_api.h"

#include "common/text.h"
#include "common/version.h"
#include "config.h"
#include "restapi/access/credentials.h"
#include "restapi/http/http_message.h"
#include "sql/parsed_commands.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// ---- openapi.json: paths from the route table, schemas from static/openapi-schemas.json ----

constexpr std::string_view kSchemasFile = "openapi-schemas.json";

template <class Use> void for_each_word(std::string_view words, const Use &use) {
    while (!words.empty()) {
        use(take_until(words, ' '));
    }
}

// Converts "/api/v1/nodes/:id" to OpenAPI's "/api/v1/nodes/{id}", and adds each placeholder to `parameters`.
std::string path_template(std::string_view pattern, Json &parameters) {
    std::string path;
    while (!pattern.empty()) {
        const std::string_view part = pattern.substr(0, std::min(pattern.find('/', 1), pattern.size()));
        pattern.remove_prefix(part.size());
        if (!part.starts_with("/:")) {
            path += part;
            continue;
        }
        const std::string_view name = part.substr(2);
        path += "/{" + std::string(name) + "}";
        parameters.add(Json::object(
            {{"name", name}, {"in", "path"}, {"required", true}, {"schema", Json::object({{"type", "string"}})}}));
    }
    return path;
}

Json schema_named(std::string_view name) {
    return Json::object({{"$ref", "#/components/schemas/" + std::string(name)}});
}

// `types` are media types separated by blanks; "*/*" means any type.
Json content(std::string_view types, const Json &schema) {
    Json media = Json::object();
    for_each_word(types, [&](std::string_view type) {
        media.set(std::string(type).c_str(), Json::object({{"schema", schema}}));
    });
    return media;
}

Json describe_responses(const ApiRoute &route) {
    const bool is_json = !route.response.contains('/');
    Json responses = Json::object(
        {{"200", Json::object({{"description", route.summary},
                               {"content", is_json ? content("application/json", schema_named(route.response))
                                                   : content(route.response, Json::object({{"type", "string"}}))}})}});
    const auto add_error = [&](std::string_view status) {
        const std::string name(status);
        // GET health uses the Health schema for status 503, too.
        const std::string_view schema = route.response == "Health" && status == "503" ? "Health" : "Error";
        responses.set(name.c_str(), Json::object({{"description", status_text(std::stoi(name))},
                                                  {"content", content("application/json", schema_named(schema))}}));
    };
    for_each_word(route.errors, add_error);
    add_error("403"); // rest_api_allowlist can refuse any route
    if (!route.body.empty()) {
        for_each_word("400 413 415", add_error);
    }
    if (route.access != Access::anyone) {
        add_error("401");
        add_error("421"); // see is_misdirected() in access_policy.h
    }
    if (!native_api().is_health_check(route.pattern)) {
        add_error("429");
    }
    responses.set("default", Json::object({{"description", "The request is malformed, too large or too slow"},
                                           {"content", content("application/json", schema_named("Error"))}}));
    return responses;
}

Json describe_route(const ApiRoute &route, Json parameters) {
    for_each_word(route.parameters, [&](std::string_view name) {
        parameters.add(Json::object({{"name", name}, {"in", "query"}, {"schema", Json::object({{"type", "string"}})}}));
    });
    Json operation = Json::object(
        {{"summary", route.summary}, {"parameters", std::move(parameters)}, {"responses", describe_responses(route)}});
    if (!route.body.empty()) {
        operation.set("requestBody",
                      Json::object({{"content", content("application/json", schema_named(route.body))}}));
    }
    if (route.access == Access::anyone) {
        operation.set("security", Json::array());
    } else {
        operation.set("x-role", access_name(route.access));
    }
    return operation;
}

// The file has null for the schema "Node", because that follows from the table of a node's fields.
Json describe_schemas() {
    const StaticFile *file = find_static_file(kSchemasFile);
    auto parsed = file == nullptr ? JsonError{} : Json::parse(file->content);
    if (!parsed) {
        abort(); // cannot happen: the file is compiled in, and a test parses it
    }
    return parsed->set("Node", node_schema());
}

Json describe_api() {
    Json paths = Json::object();
    for (const ApiRoute &route : native_api().routes) {
        Json parameters = Json::array();
        const std::string path = path_template(route.pattern, parameters);
        if (paths.member(path.c_str()).is_missing()) {
            paths.set(path.c_str(), Json::object());
        }
        paths.member(path.c_str())
            .set(lower_case(method_text(route.method)).c_str(), describe_route(route, std::move(parameters)));
    }
    const Json bearer = Json::object({{"type", "http"}, {"scheme", "bearer"}, {"bearerFormat", "JWT"}});
    const Json key = Json::object({{"type", "apiKey"}, {"in", "header"}, {"name", "X-API-Key"}});
    Json either = Json::array();
    either.add(Json::object({{"bearer", Json::array()}})).add(Json::object({{"key", Json::array()}}));
    return Json::object(
        {{"openapi", "3.1.0"},
         {"info", Json::object({{"title", "pgbalancer"},
                                {"version", PGBALANCER_VERSION},
                                {"x-commit", build_commit()},
                                {"x-sql-grammar", fmt::format("PostgreSQL {}", grammar_version())}})},
         {"security", std::move(either)},
         {"paths", std::move(paths)},
         {"components", Json::object({{"schemas", describe_schemas()},
                                      {"securitySchemes", Json::object({{"bearer", bearer}, {"key", key}})}})}});
}

Reply get_openapi(ApiServer &, ApiCall &) { return json_response(describe_api()); }

// ---- The dashboard ----

std::string_view type_of(std::string_view name) {
    static constexpr std::pair<std::string_view, std::string_view> kTypes[] = {
        {".html", "text/html; charset=utf-8"}, {".mjs", "text/javascript; charset=utf-8"},
        {".css", "text/css; charset=utf-8"},   {".svg", "image/svg+xml"},
        {".json", "application/json"},
    };
    for (const auto &[ending, type] : kTypes) {
        if (name.ends_with(ending)) {
            return type;
        }
    }
    return "application/octet-stream";
}

Reply serve(std::string_view name) {
    const StaticFile *file = find_static_file(name);
    if (file == nullptr) {
        return error_response(404, "not_found", "there is no such file");
    }
    // These headers forbid loading from or sending to other origins, and forbid showing the page in a frame.
    return HttpResponse{.content_type = std::string(type_of(name)),
                        .body = name == kSchemasFile ? describe_schemas().dump(JsonStyle::indented)
                                                     : std::string(file->content),
                        .headers = {{"Content-Security-Policy",
                                     "default-src 'self'; img-src 'self' data:; base-uri 'none'; form-action 'none'; "
                                     "frame-ancestors 'none'"},
                                    {"Referrer-Policy", "no-referrer"}}};
}

Reply get_dashboard(ApiServer &, ApiCall &) { return serve("index.html"); }

Reply get_dashboard_file(ApiServer &, ApiCall &call) { return serve(call.arguments[0]); }

bool is_health_check_path(std::string_view path) {
    constexpr std::string_view kHealth = "/api/v1/health";
    return path.starts_with(kHealth) && (path.size() == kHealth.size() || path[kHealth.size()] == '/');
}

RouteTable document_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {get, "/api/v1/openapi.json", Access::viewer, get_openapi, "Returns this OpenAPI document", "OpenApi"},
    };
    // clang-format on
}

RouteTable dashboard_routes() {
    using enum HttpMethod;
    return {
        {get, "/", Access::anyone, get_dashboard, "The dashboard", "text/html"},
        {get, "/ui/:file", Access::anyone, get_dashboard_file, "A file of the dashboard", "*/*", {}, "404"},
    };
}

} // namespace

const StaticFile *find_static_file(std::string_view name) {
    const auto files = static_files();
    const auto found = std::ranges::find(files, name, &StaticFile::name);
    return found == files.end() ? nullptr : &*found;
}

const ApiDefinition &native_api() {
    static const ApiDefinition api{
        .name = "native",
        .routes =
            join_routes({health_routes(), node_routes(), control_routes(), why_routes(), session_routes(),
                         failover_routes(), site_routes(), config_routes(), parameter_routes(), auth_routes(),
                         event_routes(), document_routes(), statement_routes(), metrics_routes(), dashboard_routes()}),
        .format_error = error_response,
        .is_health_check = is_health_check_path,
        .unknown_path_hint = "GET /api/v1/openapi.json lists all paths",
        .challenge = "Bearer realm=\"pgbalancer\""};
    return api;
}

} // namespace pgbalancer
