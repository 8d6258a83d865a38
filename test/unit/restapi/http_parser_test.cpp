// Parsing requests that arrive in any pieces, and refusing all that a proxy might read differently.
#include "restapi/http/http_parser.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

constexpr HttpLimits kSmall{.target_bytes = 100, .head_bytes = 300, .header_count = 5, .body_bytes = 20};

// "GET /path?query [header=value ...] body" of a complete request, or "400 why".
std::string outcome(HttpParser &parser) {
    if (parser.failed()) {
        return std::to_string(parser.error_status()) + " " + parser.error();
    }
    if (!parser.complete()) {
        return "incomplete";
    }
    const HttpRequest request = parser.take();
    std::string text = std::string(method_text(request.method)) + " " + request.path;
    text += request.query.empty() ? "" : "?" + request.query;
    for (const HttpHeader &header : request.headers) {
        text += " " + header.name + "=" + header.value;
    }
    return text + (request.body.empty() ? "" : " [" + request.body + "]") + (request.keep_alive ? "" : " close");
}

std::string read_whole(std::string_view text) {
    HttpParser parser(kSmall);
    parser.feed(text);
    return outcome(parser);
}

// The result must be the same if the bytes arrive in two pieces, cut at any place, or one by one.
std::string read_in_pieces(std::string_view text) {
    const std::string whole = read_whole(text);
    for (size_t cut = 0; cut <= text.size(); cut++) {
        HttpParser parser(kSmall);
        if (parser.feed(text.substr(0, cut)) == cut) {
            parser.feed(text.substr(cut));
        }
        const std::string cut_in_two = outcome(parser);
        if (cut_in_two != whole) {
            return "cut at " + std::to_string(cut) + ": " + cut_in_two;
        }
    }
    HttpParser parser(kSmall);
    for (const char c : text) {
        parser.feed({&c, 1});
    }
    const std::string by_bytes = outcome(parser);
    return by_bytes == whole ? whole : "by bytes: " + by_bytes;
}

TEST(requests_are_read) {
    struct {
        const char *text;
        const char *outcome;
    } const cases[] = {
        {"GET / HTTP/1.1\r\nHost: a\r\n\r\n", "GET / host=a"},
        {"\r\nGET /x?y=1 HTTP/1.1\r\nHOST:a  \r\n\r\n", "GET /x?y=1 host=a"},
        {"GET /a%20b%2Fc HTTP/1.0\r\n\r\n", "GET /a b/c close"},
        {"GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n", "GET / connection=Keep-Alive"},
        {"GET / HTTP/1.1\r\nHost: a\r\nConnection: x, Close\r\n\r\n", "GET / host=a connection=x, Close close"},
        {"GET http://a:1/x?y HTTP/1.1\r\nHost: a\r\n\r\n", "GET /x?y host=a"},
        {"GET http://a HTTP/1.1\r\nHost: a\r\n\r\n", "GET / host=a"},
        {"OPTIONS * HTTP/1.1\r\nHost: a\r\n\r\n", "OPTIONS * host=a"},
        {"BREW / HTTP/1.1\r\nHost: a\r\n\r\n", "? / host=a"},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nabc", "POST / host=a content-length=3 [abc]"},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 3\r\n\r\nab", "incomplete"},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n3\r\nabc\r\nA;x=y\r\n0123456789\r\n0\r\nX: "
         "y\r\n\r\n",
         "POST / host=a transfer-encoding=chunked [abc0123456789]"},
    };
    for (const auto &[text, expected] : cases) {
        const std::string got = read_in_pieces(text);
        assert_string_equal(got.c_str(), expected);
    }
}

TEST(ambiguous_or_invalid_requests_are_refused) {
    const std::string long_target = "GET /" + std::string(120, 'x') + " HTTP/1.1\r\nHost: a\r\n\r\n";
    const std::string long_line = "GET /" + std::string(400, 'x');
    const std::string long_head = "GET / HTTP/1.1\r\nHost: " + std::string(400, 'x');
    struct {
        std::string text;
        int status;
    } const cases[] = {
        {"GET / HTTP/1.1\nHost: a\n\n", 400},
        {"GET  / HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET /\r\n\r\n", 400},
        {"GET / HTTP/1.1 \r\nHost: a\r\n\r\n", 400},
        {"GET / http/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET x HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET * HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET /%0a HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET /%00 HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET /%4 HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET /?%zz HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET /\xc3\xa4 HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"\r\n\r\nGET / HTTP/1.1\r\nHost: a\r\n\r\n", 400},
        {"GET / HTTP/2.0\r\nHost: a\r\n\r\n", 505},
        {"GET / HTTP/1.1\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nHost: a\r\nHost: a\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nHost : a\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nHost: a\r\n b\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\n: a\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nHost: a\x01\r\n\r\n", 400},
        {"GET / HTTP/1.1\r\nHost: a\rb\r\n\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nContent-Length: 1\r\n\r\nx", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: +1\r\n\r\nx", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1, 1\r\n\r\nx", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length:\r\n\r\nx", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 21\r\n\r\nx", 413},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 99999999999999999999999\r\n\r\nx", 413},
        {"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n", 400},
        {"POST / HTTP/1.0\r\nTransfer-Encoding: chunked\r\n\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: gzip, chunked\r\n\r\n", 501},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n-1\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1 \r\nx\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nxy\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n15\r\n", 413},
        {"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffffffff\r\n", 400},
        {"POST / HTTP/1.1\r\nHost: a\r\nExpect: more\r\nContent-Length: 1\r\n\r\n", 417},
        {"GET / HTTP/1.1\r\nHost: a\r\na:\r\nb:\r\nc:\r\nd:\r\ne:\r\n\r\n", 431},
        {long_target, 414},
        {long_line, 414},
        {long_head, 431},
    };
    for (const auto &[text, status] : cases) {
        const std::string got = read_in_pieces(text);
        if (!got.starts_with(std::to_string(status) + " ")) {
            fail_msg("%s\n-> %s, not %d", text.c_str(), got.c_str(), status);
        }
    }
}

TEST(one_request_follows_the_other) {
    const std::string_view text =
        "POST /1 HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nxyGET /2 HTTP/1.1\r\nHost: a\r\n\r\n";
    HttpParser parser(kSmall);
    const size_t first = parser.feed(text);
    const std::string one = outcome(parser);
    const bool fresh = !parser.started();
    parser.feed(text.substr(first));
    const std::string two = outcome(parser);
    assert_string_equal(one.c_str(), "POST /1 host=a content-length=2 [xy]");
    assert_true(fresh);
    assert_string_equal(two.c_str(), "GET /2 host=a");
}

TEST(a_client_may_expect_100_continue) {
    HttpParser parser(kSmall);
    parser.feed("POST / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 1\r\n\r\n");
    const bool first = parser.take_expectation();
    const bool second = parser.take_expectation();
    assert_true(first);
    assert_false(second);
}

TEST(parameters_are_decoded) {
    HttpRequest request;
    request.query = "a=1&b=x+y%26z&&c&a=2&=3";
    const auto a = request.parameter("a");
    const auto b = request.parameter("b");
    const auto c = request.parameter("c");
    const auto d = request.parameter("d");
    assert_true(a == "1" && b == "x y&z" && c == "" && !d);
}

// The server's owner sees the head before the body arrives, and may lower the body limit.
TEST(the_head_is_available_before_the_body) {
    HttpParser parser(kSmall);
    parser.feed("POST /x HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r");
    const bool early = parser.take_head();
    parser.feed("\nab");
    const bool there = parser.take_head();
    const std::string path = parser.request().path;
    const bool again = parser.take_head();
    parser.limit_body(9);
    const bool fits = !parser.failed();
    parser.limit_body(8);
    assert_false(early);
    assert_true(there);
    assert_string_equal(path.c_str(), "/x");
    assert_false(again);
    assert_true(fits);
    assert_string_equal(outcome(parser).c_str(), "413 the body is longer than 8 bytes");

    HttpParser chunked(kSmall);
    chunked.feed("POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\n");
    chunked.limit_body(4);
    chunked.feed("3\r\nabc\r\n2\r\n");
    assert_string_equal(outcome(chunked).c_str(), "413 the body is longer than 4 bytes");

    HttpParser whole(kSmall);
    whole.feed("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\na");
    assert_false(whole.take_head());
}
