// http_message.h: requests and responses as values. REST API process; no I/O.
#pragma once

#include <cstdint>
#include <optional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

enum class HttpMethod : uint8_t { get, head, post, put, patch, delete_, options, other };
std::string_view method_text(HttpMethod method);

struct HttpHeader {
    std::string name; // in lower case
    std::string value;
};

// A complete, well-formed HTTP request. Its path and body may still be invalid for the API.
struct HttpRequest {
    HttpMethod method = HttpMethod::other;
    std::string target; // as received; visible ASCII only
    std::string path;   // percent-decoded, without control characters; "*" for the server as a whole
    std::string query;  // not decoded
    std::vector<HttpHeader> headers;
    std::string body;
    bool keep_alive = true;

    // Returns the value of the first header with this lower-case name, or null.
    const std::string *header(std::string_view name) const;
    // Returns the decoded value of a query parameter: "1" for "x=1", empty for "x", nullopt if it is absent.
    std::optional<std::string> parameter(std::string_view name) const;
    // Returns all query parameters. A value that cannot be decoded is returned as received.
    std::vector<std::pair<std::string, std::string>> parameters() const;
};

struct HttpResponse {
    int status = 200;
    std::string content_type = "application/json";
    std::string body = {};
    // Further pieces of a large body. Each piece is queued only after the previous one has been sent.
    std::vector<std::string> more = {};
    std::vector<std::pair<std::string, std::string>> headers = {};
    bool close = false;  // close the connection after this response
    bool stream = false; // no Content-Length: data follows until the connection ends

    size_t length() const; // size of `body` plus `more`
};

// Returns the reason phrase, such as "Not Found". An unlisted status gets the phrase of its class.
std::string_view status_text(int status);

// Returns the status line and headers, including the final empty line. `now` is in seconds since the epoch.
std::string format_head(const HttpResponse &response, bool keep_alive, int64_t now);

// Returns nullopt if a '%' is not followed by two hexadecimal digits.
std::optional<std::string> percent_decode(std::string_view text, bool plus_is_space);

} // namespace pgbalancer
