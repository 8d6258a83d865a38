#include "bctl/api_client.h"

#include "bctl/printable.h"

#include <algorithm>

namespace pgbalancer::bctl {

namespace {

const std::string kRoot = "/api/v1/";

// Longer than any request that pgbalancer answers only after completing it.
constexpr std::chrono::seconds kChangeTimeout{120};

constexpr long kUnauthorized = 401;
constexpr long kMisdirected = 421;

ExitCode exit_code(long status) {
    switch (status) {
    case 400: return ExitCode::usage;
    case 401:
    case 403: return ExitCode::not_allowed;
    case 404: return ExitCode::not_found;
    case 409: return ExitCode::conflict;
    case 504: return ExitCode::no_answer;
    default: return ExitCode::failed;
    }
}

} // namespace

Attempt<Json> parse_response(std::string_view text) {
    const auto document = Json::parse(text, DuplicateKeys::last_wins);
    if (!document) {
        return Failure{.code = ExitCode::not_understood,
                       .message = "the response is not JSON: " + document.error().message};
    }
    return *document;
}

Attempt<Json> read_answer(const HttpAnswer &answer, long also_good) {
    auto document = parse_response(answer.body);
    if ((answer.status >= 200 && answer.status < 300) || answer.status == also_good) {
        return document;
    }
    const auto text = document ? document->member("error").string() : std::nullopt;
    if (!text) {
        return Failure{.code = ExitCode::not_understood,
                       .message = "HTTP status " + std::to_string(answer.status) +
                                  " without an error message; check that the URL points to pgbalancer's REST API"};
    }
    return Failure{
        .code = exit_code(answer.status), .message = printable(*text), .needs_login = answer.status == kUnauthorized};
}

std::optional<OwnersPlace> read_place(const HttpAnswer &refusal) {
    const auto document = refusal.status == 403 ? parse_response(refusal.body) : Attempt<Json>(Failure{});
    const auto socket = document ? document->member("socket").string() : std::nullopt;
    const std::string_view instance = document ? document->member("instance").string().value_or("") : "";
    // Accept only pgbalancer's socket names, so that a response cannot direct bctl to another program's socket.
    const bool ours = socket && socket->starts_with('/') &&
                      socket->substr(socket->rfind('/')).starts_with("/.s.PGBALANCER.") &&
                      socket->find("/../") == std::string_view::npos;
    const bool plain =
        !instance.empty() && std::ranges::all_of(instance, [](char c) { return c == '-' || (c >= '0' && c <= '9'); });
    return ours && plain ? std::optional(OwnersPlace{std::string(*socket), std::string(instance)}) : std::nullopt;
}

Attempt<Json> ApiClient::get(const std::string &path, long also_good) {
    const auto answer = http_.send({.path = kRoot + path});
    return answer ? read_answer(*answer, also_good) : answer.error();
}

Attempt<Json> ApiClient::change(const char *method, const std::string &path, const Json &body) {
    HttpRequest request{.method = method,
                        .path = kRoot + path,
                        .body = body.is_object() ? body.dump(JsonStyle::spaced) : "",
                        .timeout = kChangeTimeout};
    const auto answer = http_.send(request);
    if (!answer) {
        return answer.error();
    }
    if (const auto place = read_place(*answer)) {
        // Retry on the socket, without the token. The instance makes a different pgbalancer refuse the request: the
        // first response may have come from another machine, through ssh or a container's port.
        request.instance = place->instance;
        const auto by_owner = HttpClient({.url = "unix:" + place->socket}).send(request);
        if (by_owner && by_owner->status != kMisdirected) {
            return read_answer(*by_owner);
        }
    }
    return read_answer(*answer);
}

Attempt<Ok> ApiClient::stream(const std::string &path, HttpClient::Reader &reader, const std::string &last_event_id) {
    const auto answer = http_.stream(
        {.path = kRoot + path, .timeout = std::chrono::milliseconds(0), .last_event_id = last_event_id}, reader);
    if (!answer) {
        return answer.error();
    }
    if (answer->status != 200) {
        const auto refusal = read_answer(*answer);
        return refusal ? Failure{.code = ExitCode::not_understood,
                                 .message = "unexpected response from the REST API: no event stream"}
                       : refusal.error();
    }
    return Ok{};
}

} // namespace pgbalancer::bctl
