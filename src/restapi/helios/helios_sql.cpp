// POST /api/sql: runs one statement on the node that pgbalancer routes it to.
#include "common/words.h"
#include "restapi/core/api.h"
#include "restapi/core/body_fields.h"
#include "restapi/helios/helios_handlers.h"
#include "restapi/helios/sql_parameters.h"
#include "restapi/http/responses.h"

namespace pgbalancer {

namespace {

constexpr size_t kMostParameters = 65535; // limit of the PostgreSQL protocol

HttpResponse sql_response(const ApiCall &call, SqlAnswer answer) {
    if (answer.end == SqlAnswer::End::done) {
        std::string body =
            Json::object({{"query_type", answer.kind}, {"routed_to", answer.node}, {"node_role", answer.node_role}})
                .dump();
        body.back() = ',';
        body += "\"result\":";
        answer.result.back() += "}\n";
        return {.body = std::move(body), .more = std::move(answer.result)};
    }
    HttpResponse response = answer.end == SqlAnswer::End::refused ? call.face->refuse(400, "sql_error", answer.error)
                                                                  : call.face->refuse(503, "unavailable", answer.error);
    if (auto body = Json::parse(response.body); body && !answer.sqlstate.empty()) {
        body->set("sqlstate", answer.sqlstate);
        for (const auto &[name, text] : {std::pair("detail", answer.detail), std::pair("hint", answer.hint)}) {
            if (!text.empty()) {
                body->set(name, text);
            }
        }
        response.body = body->dump() + "\n";
    }
    return response;
}

} // namespace

Reply post_helios_sql(Api &api, ApiCall &call) {
    if (api.config().rest_api_sql_user.empty()) {
        return call.face->refuse(404, "not_configured", "SQL over HTTP is off: rest_api_sql_user is not set");
    }
    // Scripts written for HeliosProxy send no Content-Type, so JSON is assumed. Unknown members are ignored, as
    // HeliosProxy ignores them.
    HttpRequest request;
    request.headers = {{"content-type", "application/json"}};
    const std::string written = std::exchange(call.request.body, {});
    SqlParameters values(written);
    request.body = values.take_indexed_body();
    BodyFields body(request);
    SqlQuestion question{.text = body.required_text("query")};
    if (auto problem = body.syntax_problem()) {
        request.body = written; // parse the original, so the message quotes what the client wrote
        return BodyFields(request).syntax_problem().value_or(*problem);
    }
    if (trimmed(question.text).empty()) {
        return call.face->refuse(400, "invalid_value", "Empty query");
    }
    const Json parameters = body.object().member("params");
    const size_t count = parameters.size(); // 0 if `params` is missing or not an array
    if (!parameters.is_null() && (!parameters.is_array() || count > kMostParameters)) {
        return call.face->refuse(400, "invalid_value",
                                 "params must be an array of at most " + std::to_string(kMostParameters) + " values");
    }
    for (size_t i = 0; i < count; i++) {
        question.values.push_back(values.text_of(parameters.element(i)));
    }
    api.sql().run(call, std::move(question), sql_response);
    return std::nullopt;
}

} // namespace pgbalancer
