#include "restapi/native/openapi.h"

#include "common/words.h"
#include "config.h"
#include "restapi/access/jwt.h"
#include "restapi/dashboard/static_files.h"
#include "restapi/http/http_message.h"
#include "restapi/http/responses.h"
#include "restapi/native/handlers.h"
#include "restapi/native/native_face.h"

#include <algorithm>

namespace pgbalancer {

namespace {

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

Json describe_answers(const ApiRoute &route) {
    const bool is_json = route.answer.find('/') == std::string_view::npos;
    Json answers = Json::object(
        {{"200", Json::object({{"description", route.summary},
                               {"content", is_json ? content("application/json", schema_named(route.answer))
                                                   : content(route.answer, Json::object({{"type", "string"}}))}})}});
    const auto add_error = [&](std::string_view status) {
        const std::string name(status);
        // GET health uses the Health schema for status 503, too.
        const std::string_view schema = route.answer == "Health" && status == "503" ? "Health" : "Error";
        answers.set(name.c_str(), Json::object({{"description", status_text(std::stoi(name))},
                                                {"content", content("application/json", schema_named(schema))}}));
    };
    for_each_word(route.errors, add_error);
    add_error("403"); // rest_api_allowlist can refuse any route
    if (!route.body.empty()) {
        for_each_word("400 413 415", add_error);
    }
    if (route.access != Access::anyone) {
        add_error("401");
        add_error("421"); // see is_misdirected() in stranger_policy.h
    }
    if (!native_face().is_probe(route.pattern)) {
        add_error("429");
    }
    answers.set("default", Json::object({{"description", "The request is malformed, too large or too slow"},
                                         {"content", content("application/json", schema_named("Error"))}}));
    return answers;
}

Json describe_route(const ApiRoute &route, Json parameters) {
    for_each_word(route.parameters, [&](std::string_view name) {
        parameters.add(Json::object({{"name", name}, {"in", "query"}, {"schema", Json::object({{"type", "string"}})}}));
    });
    Json operation = Json::object(
        {{"summary", route.summary}, {"parameters", std::move(parameters)}, {"responses", describe_answers(route)}});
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

Json describe_schemas() {
    const StaticFile *file = find_static_file("openapi-schemas.json");
    auto parsed = file == nullptr ? JsonError{} : Json::parse(file->content);
    if (!parsed) {
        abort(); // cannot happen: the file is compiled in, and a test parses it
    }
    return std::move(*parsed);
}

} // namespace

Json describe_api() {
    Json paths = Json::object();
    for (const ApiRoute &route : native_face().routes) {
        Json parameters = Json::array();
        const std::string path = path_template(route.pattern, parameters);
        const Json known = paths.member(path.c_str());
        Json methods = Json::object();
        if (!known.is_missing()) {
            methods.merge(known);
        }
        methods.set(lower_case(method_text(route.method)).c_str(), describe_route(route, std::move(parameters)));
        paths.set(path.c_str(), std::move(methods));
    }
    const Json bearer = Json::object({{"type", "http"}, {"scheme", "bearer"}, {"bearerFormat", "JWT"}});
    const Json key = Json::object({{"type", "apiKey"}, {"in", "header"}, {"name", "X-API-Key"}});
    Json either = Json::array();
    either.add(Json::object({{"bearer", Json::array()}})).add(Json::object({{"key", Json::array()}}));
    return Json::object(
        {{"openapi", "3.1.0"},
         {"info", Json::object({{"title", "pgbalancer"}, {"version", PGBALANCER_VERSION}})},
         {"security", std::move(either)},
         {"paths", std::move(paths)},
         {"components", Json::object({{"schemas", describe_schemas()},
                                      {"securitySchemes", Json::object({{"bearer", bearer}, {"key", key}})}})}});
}

Reply get_openapi(Api &, ApiCall &) { return json_response(describe_api()); }

} // namespace pgbalancer
