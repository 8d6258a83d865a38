#include "restapi/http/http_message.h"

#include "common/text.h"

#include <algorithm>
#include <cmath>
#include <ctime>
#include <numeric>

namespace pgbalancer {

namespace {

constexpr std::string_view kMethods[] = {"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "?"};

int hex_value(char c) {
    if (c >= '0' && c <= '9') {
        return c - '0';
    }
    const char lower = static_cast<char>(c | 0x20);
    return lower >= 'a' && lower <= 'f' ? lower - 'a' + 10 : -1;
}

// RFC 9110, section 5.6.7; independent of any locale.
std::string http_date(int64_t now) {
    static constexpr const char *kDays[] = {"Sun", "Mon", "Tue", "Wed", "Thu", "Fri", "Sat"};
    static constexpr const char *kMonths[] = {"Jan", "Feb", "Mar", "Apr", "May", "Jun",
                                              "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"};
    const time_t seconds = now;
    tm parts{};
    gmtime_r(&seconds, &parts);
    return fmt::format("{}, {:02} {} {:04} {:02}:{:02}:{:02} GMT", kDays[parts.tm_wday], parts.tm_mday,
                       kMonths[parts.tm_mon], parts.tm_year + 1900, parts.tm_hour, parts.tm_min, parts.tm_sec);
}

// RFC 8259 defines only this media type for JSON. A charset parameter has no effect and is ignored.
bool is_json(const std::string *type) {
    return type != nullptr &&
           lower_case(trimmed(std::string_view(*type).substr(0, type->find(';')))) == "application/json";
}

} // namespace

std::string_view method_text(HttpMethod method) { return kMethods[static_cast<size_t>(method)]; }

const std::string *HttpRequest::header(std::string_view name) const {
    const auto found = std::ranges::find(headers, name, &HttpHeader::name);
    return found == headers.end() ? nullptr : &found->value;
}

std::vector<std::pair<std::string, std::string>> HttpRequest::parameters() const {
    std::vector<std::pair<std::string, std::string>> found;
    std::string_view rest = query;
    while (!rest.empty()) {
        std::string_view value = take_until(rest, '&');
        auto name = percent_decode(take_until(value, '='), true);
        if (name) {
            found.emplace_back(std::move(*name), percent_decode(value, true).value_or(std::string(value)));
        }
    }
    return found;
}

std::optional<std::string> HttpRequest::parameter(std::string_view name) const {
    for (auto &[known, value] : parameters()) {
        if (known == name) {
            return std::move(value);
        }
    }
    return std::nullopt;
}

size_t HttpResponse::length() const {
    return std::accumulate(more.begin(), more.end(), body.size(),
                           [](size_t sum, const std::string &piece) { return sum + piece.size(); });
}

std::string_view status_text(int status) {
    switch (status) {
    case 100: return "Continue";
    case 200: return "OK";
    case 202: return "Accepted";
    case 204: return "No Content";
    case 400: return "Bad Request";
    case 401: return "Unauthorized";
    case 403: return "Forbidden";
    case 404: return "Not Found";
    case 405: return "Method Not Allowed";
    case 408: return "Request Timeout";
    case 409: return "Conflict";
    case 411: return "Length Required";
    case 412: return "Precondition Failed";
    case 413: return "Content Too Large";
    case 414: return "URI Too Long";
    case 415: return "Unsupported Media Type";
    case 417: return "Expectation Failed";
    case 421: return "Misdirected Request";
    case 422: return "Unprocessable Content";
    case 429: return "Too Many Requests";
    case 431: return "Request Header Fields Too Large";
    case 501: return "Not Implemented";
    case 502: return "Bad Gateway";
    case 503: return "Service Unavailable";
    case 504: return "Gateway Timeout";
    case 505: return "HTTP Version Not Supported";
    default: return status < 400 ? "OK" : status < 500 ? "Bad Request" : "Internal Server Error";
    }
}

std::string format_head(const HttpResponse &response, bool keep_alive, int64_t now) {
    std::string head =
        fmt::format("HTTP/1.1 {} {}\r\nDate: {}", response.status, status_text(response.status), http_date(now));
    if (response.status != 204) {
        head += "\r\nContent-Type: " + response.content_type;
        if (!response.stream) {
            head += "\r\nContent-Length: " + std::to_string(response.length());
        }
    }
    for (const auto &[name, value] : response.headers) {
        head += "\r\n" + name + ": " + value;
    }
    head += keep_alive ? "\r\nConnection: keep-alive\r\n\r\n" : "\r\nConnection: close\r\n\r\n";
    return head;
}

std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space) {
    std::string out;
    out.reserve(text.size());
    for (size_t i = 0; i < text.size(); i++) {
        if (text[i] != '%') {
            out += plus_is_space && text[i] == '+' ? ' ' : text[i];
            continue;
        }
        if (text.size() - i < 3 || hex_value(text[i + 1]) < 0 || hex_value(text[i + 2]) < 0) {
            return std::nullopt;
        }
        out += static_cast<char>(hex_value(text[i + 1]) * 16 + hex_value(text[i + 2]));
        i += 2;
    }
    return out;
}

// ---- JSON ----

Json number_json(double value) {
    constexpr double kExact = 9007199254740992; // 2^53
    return value == std::floor(value) && std::abs(value) < kExact ? Json(static_cast<int64_t>(value)) : Json(value);
}

Result<Json> parse_body(std::string_view body) {
    const auto parsed = Json::parse(body);
    if (!parsed) {
        const JsonError &error = parsed.error();
        return make_error("the body is not JSON: line {}, column {}: {}", error.line, error.column,
                          valid_utf8(error.message));
    }
    return *parsed;
}

BodyFields::BodyFields(const HttpRequest &request) : object_(Json::object()) {
    if (request.body.empty()) {
        return;
    }
    if (!is_json(request.header("content-type"))) {
        problem_ = error_response(415, "unsupported_media_type",
                                  "the body must be JSON, with the header Content-Type: application/json");
        return;
    }
    auto parsed = parse_body(request.body);
    if (!parsed) {
        problem_ = error_response(400, "malformed_json", parsed.error().message);
    } else if (!parsed->is_object()) {
        problem_ = error_response(400, "malformed_json", "the body must be a JSON object");
    } else {
        object_ = std::move(*parsed);
    }
}

Json BodyFields::take(const char *name) {
    read_members_.insert(name);
    return object_.member(name);
}

void BodyFields::reject(const char *name, std::string_view what) {
    if (!problem_) {
        problem_ = error_response(400, "invalid_value", fmt::format("{} {}", name, what));
    }
}

std::optional<double> BodyFields::number(const char *name, double min, double max) {
    const Json value = take(name);
    if (value.is_null()) {
        return std::nullopt;
    }
    const double number = value.number().value_or(0);
    if (!value.number() || number < min || number > max) {
        reject(name, fmt::format("must be a number from {} to {}", number_json(min).dump(), number_json(max).dump()));
        return std::nullopt;
    }
    return number;
}

std::optional<int> BodyFields::integer(const char *name, int min, int max) {
    const auto value = number(name, min, max);
    if (value && *value != std::floor(*value)) {
        reject(name, "must be a whole number");
        return std::nullopt;
    }
    return value ? std::optional(static_cast<int>(*value)) : std::nullopt;
}

bool BodyFields::flag(const char *name) {
    const Json value = take(name);
    if (!value.is_null() && !value.boolean()) {
        reject(name, "must be true or false");
    }
    return value.boolean() == true;
}

std::optional<std::string> BodyFields::text(const char *name) {
    const Json value = take(name);
    if (!value.is_null() && !value.string()) {
        reject(name, "must be a string");
    }
    return std::optional<std::string>(value.string());
}

std::optional<int64_t> BodyFields::time(const char *name) {
    const auto written = text(name);
    if (!written) {
        return std::nullopt;
    }
    const auto time = parse_timestamp(*written);
    if (!time) {
        reject(name, fmt::format("is invalid: {}", explain(time.error(), *written)));
        return std::nullopt;
    }
    return *time;
}

double BodyFields::required_number(const char *name, double min, double max) {
    require(name);
    return number(name, min, max).value_or(min);
}

std::string BodyFields::required_text(const char *name) {
    require(name);
    return text(name).value_or("");
}

bool BodyFields::required_flag(const char *name) {
    require(name);
    return flag(name);
}

std::vector<uint32_t> BodyFields::required_ids(const char *name, size_t max_count) {
    std::vector<uint32_t> ids;
    const Json array = take(name);
    for (const Json &element : array.elements()) {
        if (const int64_t id = element.integer().value_or(-1); id >= 0 && id <= UINT32_MAX) {
            ids.push_back(static_cast<uint32_t>(id));
        }
    }
    if (ids.empty() || ids.size() != array.size() || ids.size() > max_count) {
        reject(name, fmt::format("must be a list of 1 to {} IDs", max_count));
    }
    return ids;
}

void BodyFields::require(const char *name) {
    if (take(name).is_null()) {
        reject(name, "is missing");
    }
}

std::optional<HttpResponse> BodyFields::problem() {
    for (const char *name : object_.names()) {
        if (!problem_ && !read_members_.contains(std::string_view(name))) {
            problem_ =
                error_response(400, "unknown_field", fmt::format("unknown field \"{}\" in the request body", name));
        }
    }
    return std::move(problem_);
}

} // namespace pgbalancer
