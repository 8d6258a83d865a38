#include "restapi/http/http_parser.h"

#include "common/text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

// Limit for a chunk's size line: the digits, plus chunk extensions, which are ignored.
constexpr size_t kChunkLineBytes = 256;

bool is_token(std::string_view text) {
    static constexpr std::string_view kMarks = "!#$%&'*+-.^_`|~";
    return !text.empty() && std::ranges::all_of(text, [](char c) {
        return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || kMarks.contains(c);
    });
}

bool is_field_value(std::string_view text) {
    return std::ranges::none_of(text, [](char c) {
        const auto byte = static_cast<unsigned char>(c);
        return (byte < 0x20 && c != '\t') || byte == 0x7f;
    });
}

bool is_visible(std::string_view text) {
    return std::ranges::all_of(text, [](char c) { return c > 0x20 && c < 0x7f; });
}

HttpMethod method_of(std::string_view text) {
    for (const HttpMethod method : {HttpMethod::get, HttpMethod::head, HttpMethod::post, HttpMethod::put,
                                    HttpMethod::patch, HttpMethod::delete_, HttpMethod::options}) {
        if (text == method_text(method)) {
            return method;
        }
    }
    return HttpMethod::other;
}

} // namespace

size_t HttpParser::feed(std::string_view data) {
    size_t used = 0;
    while (used < data.size() && state_ != State::complete && state_ != State::failed) {
        const std::string_view rest = data.substr(used);
        used += state_ == State::body || state_ == State::chunk ? take_payload(rest) : take_line(rest);
    }
    return used;
}

bool HttpParser::take_expectation() { return state_ != State::failed && std::exchange(expectation_, false); }

void HttpParser::limit_body(size_t bytes, std::string_view advice) {
    if (bytes < max_body_bytes_) {
        max_body_bytes_ = bytes;
        advice_ = advice;
    }
    if (request_.body.size() + payload_left_ > max_body_bytes_) {
        fail_too_long();
    }
}

HttpRequest HttpParser::take() {
    HttpRequest request = std::move(request_);
    *this = HttpParser(limits_);
    return request;
}

void HttpParser::fail(int status, std::string why) {
    state_ = State::failed;
    error_status_ = status;
    error_ = std::move(why);
    request_.keep_alive = false;
}

void HttpParser::fail_too_long() {
    fail(413, fmt::format("the body is longer than {} bytes{}", max_body_bytes_, advice_));
}

// ---- Lines ----

size_t HttpParser::take_line(std::string_view data) {
    const bool of_chunk = state_ == State::chunk_size || state_ == State::chunk_end;
    const size_t left = of_chunk ? kChunkLineBytes - line_.size() : limits_.head_bytes - head_bytes_;
    const size_t end = data.find('\n');
    const size_t size = std::min(end == std::string_view::npos ? data.size() : end + 1, left + 1);
    if (size > left) {
        const bool first = state_ == State::request_line;
        fail(of_chunk ? 400
             : first  ? 414
                      : 431,
             of_chunk ? "the size line of a chunk is too long"
             : first  ? "the request line is too long"
                      : fmt::format("the header fields are longer than {} bytes", limits_.head_bytes));
        return size;
    }
    head_bytes_ += of_chunk ? 0 : size;
    line_.append(data.substr(0, size));
    if (!line_.ends_with('\n')) {
        return size;
    }
    if (!line_.ends_with("\r\n")) {
        fail(400, "a line ends without a carriage return");
        return size;
    }
    const std::string line = std::exchange(line_, {});
    on_line(std::string_view(line).substr(0, line.size() - 2));
    return size;
}

void HttpParser::on_line(std::string_view line) {
    switch (state_) {
    case State::request_line:
        // Skip one empty line, which some clients send after a body (RFC 9112, section 2.2).
        if (!line.empty() || head_bytes_ > 2) {
            on_request_line(line);
        }
        break;
    case State::header: line.empty() ? on_head_end() : on_header(line, false); break;
    case State::trailer:
        if (line.empty()) {
            state_ = State::complete;
        } else {
            on_header(line, true);
        }
        break;
    case State::chunk_size: on_chunk_size(line); break;
    case State::chunk_end:
        state_ = State::chunk_size;
        if (!line.empty()) {
            fail(400, "a chunk is longer than its declared size");
        }
        break;
    default: break;
    }
}

void HttpParser::on_request_line(std::string_view line) {
    const size_t first = line.find(' ');
    const size_t last = line.rfind(' ');
    if (first == std::string_view::npos || first == last || !is_token(line.substr(0, first))) {
        return fail(400, "malformed HTTP request line");
    }
    request_.method = method_of(line.substr(0, first));
    const std::string_view version = line.substr(last + 1);
    if (version.size() != 8 || !version.starts_with("HTTP/") || version[6] != '.' ||
        !parse_number<size_t>(version.substr(5, 1)) || !parse_number<size_t>(version.substr(7, 1))) {
        return fail(400, "the request line does not end with an HTTP version");
    }
    if (version[5] != '1') {
        return fail(505, "only HTTP/1.1 and HTTP/1.0 are supported");
    }
    http_1_0_ = version[7] == '0';
    const std::string_view target = line.substr(first + 1, last - first - 1);
    if (target.size() > limits_.target_bytes) {
        return fail(414, fmt::format("the path is longer than {} bytes", limits_.target_bytes));
    }
    if (!is_visible(target) || !read_target(target)) {
        return fail(400, "malformed path");
    }
    state_ = State::header;
}

// Accepts "/path?query", "http://host/path?query", or "*" with OPTIONS. Returns false for anything else.
bool HttpParser::read_target(std::string_view target) {
    request_.target = target;
    if (target == "*") {
        request_.path = target;
        return request_.method == HttpMethod::options;
    }
    for (const std::string_view scheme : {"http://", "https://"}) {
        if (equals_ignoring_case(target.substr(0, scheme.size()), scheme)) {
            const size_t path = target.find_first_of("/?", scheme.size());
            target = path == std::string_view::npos ? "/" : target.substr(path);
            break;
        }
    }
    if (!target.starts_with('/') || target.contains('#')) {
        return false;
    }
    const size_t question = target.find('?');
    const auto path = percent_decode(target.substr(0, question), false);
    if (!path || has_control_character(*path)) {
        return false;
    }
    request_.path = *path;
    request_.query = question == std::string_view::npos ? std::string_view() : target.substr(question + 1);
    const auto query = percent_decode(request_.query, true);
    return query && !has_control_character(*query);
}

void HttpParser::on_header(std::string_view line, bool trailer) {
    const size_t colon = line.find(':');
    if (colon == std::string_view::npos || !is_token(line.substr(0, colon))) {
        return fail(400, "malformed header field");
    }
    const std::string_view value = line.substr(colon + 1);
    if (!is_field_value(value)) {
        return fail(400, "a header field has a control character in its value");
    }
    if (trailer) {
        return; // trailer fields are validated, but not kept
    }
    if (request_.headers.size() >= limits_.header_count) {
        return fail(431, fmt::format("more than {} header fields", limits_.header_count));
    }
    request_.headers.push_back({.name = lower_case(line.substr(0, colon)), .value = std::string(trimmed(value))});
}

// ---- Interpreting the head ----

void HttpParser::on_head_end() {
    const auto count = [this](std::string_view name) {
        return std::ranges::count(request_.headers, name, &HttpHeader::name);
    };
    if (count("host") > 1 || (count("host") == 0 && !http_1_0_)) {
        return fail(400, "the request must have exactly one Host header");
    }
    const std::string *encoding = request_.header("transfer-encoding");
    const std::string *length = request_.header("content-length");
    if (count("content-length") > 1 || count("transfer-encoding") > 1 || (encoding != nullptr && length != nullptr) ||
        (encoding != nullptr && http_1_0_)) {
        return fail(400, "the length of the body is ambiguous");
    }
    if (encoding != nullptr && !equals_ignoring_case(*encoding, "chunked")) {
        return fail(501, "the only supported Transfer-Encoding is chunked");
    }
    const std::string *expectation = request_.header("expect");
    if (expectation != nullptr && !equals_ignoring_case(*expectation, "100-continue")) {
        return fail(417, "the only supported Expect value is 100-continue");
    }
    read_connection(http_1_0_);
    state_ = State::complete;
    if (encoding != nullptr) {
        state_ = State::chunk_size;
    } else if (length != nullptr) {
        const auto size = parse_number<size_t>(*length);
        const bool digits = !length->empty() && length->find_first_not_of("0123456789") == std::string::npos;
        if (!digits) {
            return fail(400, "Content-Length is not a number");
        }
        if (!size || *size > max_body_bytes_) {
            return fail_too_long();
        }
        payload_left_ = *size;
        state_ = *size > 0 ? State::body : State::complete;
    }
    head_is_new_ = true;
    expectation_ = expectation != nullptr && state_ != State::complete && !http_1_0_;
}

void HttpParser::read_connection(bool http_1_0) {
    request_.keep_alive = !http_1_0;
    for (const HttpHeader &header : request_.headers) {
        if (header.name != "connection") {
            continue;
        }
        std::string_view rest = header.value;
        while (!rest.empty()) {
            const std::string_view option = trimmed(take_until(rest, ','));
            if (equals_ignoring_case(option, "close")) {
                request_.keep_alive = false;
                return;
            }
            request_.keep_alive |= equals_ignoring_case(option, "keep-alive");
        }
    }
}

// ---- Bodies ----

void HttpParser::on_chunk_size(std::string_view line) {
    const std::string_view digits = line.substr(0, line.find(';'));
    const auto size = digits.size() <= 15 ? parse_number<size_t>(digits, 16) : std::nullopt;
    if (!size || !is_field_value(line)) {
        return fail(400, "malformed chunk");
    }
    if (*size > max_body_bytes_ - request_.body.size()) {
        return fail_too_long();
    }
    payload_left_ = *size;
    state_ = *size > 0 ? State::chunk : State::trailer;
}

size_t HttpParser::take_payload(std::string_view data) {
    const size_t size = std::min(data.size(), payload_left_);
    request_.body.append(data.substr(0, size));
    payload_left_ -= size;
    if (payload_left_ == 0) {
        state_ = state_ == State::body ? State::complete : State::chunk_end;
    }
    return size;
}

} // namespace pgbalancer
