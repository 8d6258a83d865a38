// http_parser.h: an incremental parser for HTTP/1.1 requests (RFC 9110, RFC 9112).
//
// The parser is strict, to prevent request smuggling. It refuses what proxies are known to read differently: bare line
// feeds, folded lines, blanks before the colon, and Content-Length given twice or with Transfer-Encoding. HttpLimits
// bounds its memory. Pure; used in the REST API process.
#pragma once

#include "restapi/http/http_message.h"

#include <cstddef>
#include <string>
#include <string_view>
#include <utility>

namespace pgbalancer {

struct HttpLimits {
    size_t target_bytes = 8192;
    size_t head_bytes = 16384; // request line, header fields and trailer fields together
    size_t header_count = 100;
    size_t body_bytes = 1 << 20;
};

class HttpParser {
  public:
    explicit HttpParser(const HttpLimits &limits) : limits_(limits) {}

    // Consumes the bytes that belong to the current request, and returns their number. Consumes nothing once the
    // request is complete or has failed.
    size_t feed(std::string_view data);

    bool complete() const { return state_ == State::complete; }
    bool failed() const { return state_ == State::failed; }
    // Whether any byte of the request has arrived.
    bool started() const { return state_ != State::request_line || head_bytes_ > 0; }
    // Returns true once per request, when the head is complete but the body is not. request() then has the headers.
    bool take_head() { return std::exchange(head_is_new_, false) && !complete() && !failed(); }
    // Lowers the body limit for the current request. `advice`, a string literal, is appended to the error message for a
    // longer body.
    void limit_body(size_t bytes, std::string_view advice = {});
    // Returns true once if the client waits for "100 Continue" before it sends the body.
    bool take_expectation();

    // Status and message after a failure. The connection cannot be used for another request.
    int error_status() const { return error_status_; }
    const std::string &error() const { return error_; }
    // The request as parsed so far. After a failure it has at least the method, if that was readable.
    const HttpRequest &request() const { return request_; }

    // Returns the complete request, and resets the parser for the next one.
    HttpRequest take();

  private:
    enum class State : uint8_t { request_line, header, body, chunk_size, chunk, chunk_end, trailer, complete, failed };

    size_t take_line(std::string_view data);
    size_t take_payload(std::string_view data);
    void on_line(std::string_view line);
    void on_request_line(std::string_view line);
    bool read_target(std::string_view target);
    void on_header(std::string_view line, bool trailer);
    void on_head_end();
    void read_connection(bool http_1_0);
    void on_chunk_size(std::string_view line);
    void fail(int status, std::string why);
    void fail_too_long();

    HttpLimits limits_;
    size_t max_body_bytes_ = limits_.body_bytes;
    std::string_view advice_;
    State state_ = State::request_line;
    HttpRequest request_;
    std::string line_;
    size_t head_bytes_ = 0;
    size_t payload_left_ = 0; // bytes still expected of the body or the current chunk
    bool http_1_0_ = false;
    bool expectation_ = false;
    bool head_is_new_ = false;
    int error_status_ = 0;
    std::string error_;
};

} // namespace pgbalancer
