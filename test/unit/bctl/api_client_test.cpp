// How bctl handles what a server sends: responses, refusals, events and malformed data.
#include "bctl/api_client.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer::bctl;

TEST(refusals_keep_their_text_and_have_a_code) {
    const struct {
        long status;
        const char *body;
        ExitCode code;
        const char *message;
    } cases[] = {
        {400, R"({"error": "weight: below 0"})", ExitCode::usage, "weight: below 0"},
        {401, R"({"error": "no credentials"})", ExitCode::not_allowed, "no credentials"},
        {403, R"({"error": "viewers look"})", ExitCode::not_allowed, "viewers look"},
        {404, R"({"error": "no node 9"})", ExitCode::not_found, "no node 9"},
        {409, R"({"error": "is the primary"})", ExitCode::conflict, "is the primary"},
        {429, R"({"error": "slower"})", ExitCode::failed, "slower"},
        {503, R"({"error": "stopping \u001b[2J"})", ExitCode::failed, "stopping \\x1b[2J"},
        {504, R"({"error": "not in time"})", ExitCode::no_answer, "not in time"},
        {404, "<html>", ExitCode::not_understood, nullptr},
        {500, R"({"error": 5})", ExitCode::not_understood, nullptr},
        {302, "{}", ExitCode::not_understood, nullptr},
        {200, "<html>", ExitCode::not_understood, nullptr},
        {200, "", ExitCode::not_understood, nullptr},
        {200, "5", ExitCode::not_understood, nullptr},
        {200, R"({"a": 99999999999999999999999})", ExitCode::not_understood, nullptr},
        {200, "{\"a\": \"\xff\"}", ExitCode::not_understood, nullptr},
    };
    for (const auto &[status, body, code, message] : cases) {
        const auto response = check_response({.status = status, .body = body});
        if (response || response.error().code != code || (message != nullptr && response.error().message != message)) {
            fail_msg("%ld %s", status, body);
        }
    }
}

TEST(only_pgbalancers_own_sockets_are_followed) {
    const struct {
        long status;
        const char *socket;
        const char *instance;
        bool followed;
    } cases[] = {
        {403, "/tmp/.s.PGBALANCER.8080", "17-4", true},   {200, "/tmp/.s.PGBALANCER.8080", "17-4", false},
        {403, "/run/docker.sock", "17-4", false},         {403, "/.s.PGBALANCER.1/../run/docker.sock", "17-4", false},
        {403, "/a/../.s.PGBALANCER.8080", "17-4", false}, {403, ".s.PGBALANCER.8080", "17-4", false},
        {403, "/tmp/.s.PGBALANCER.8080", "", false},      {403, "/tmp/.s.PGBALANCER.8080", "1\r\nX: y", false},
    };
    for (const auto &[status, socket, instance, followed] : cases) {
        const std::string body =
            std::string(R"({"error": "no", "socket": ")") + socket + R"(", "instance": ")" + instance + "\"}";
        const auto place = parse_local_socket({.status = status, .body = body});
        if (place.has_value() != followed || (place && place->socket != socket)) {
            fail_msg("%ld %s", status, body.c_str());
        }
    }
    const bool none = parse_local_socket({.status = 403, .body = R"({"error": "no"})"}).has_value();
    assert_false(none);
}

TEST(too_deep_nesting_is_not_understood) {
    const auto response = check_response({.status = 200, .body = std::string(1000000, '[')});
    assert_true(!response && response.error().code == ExitCode::not_understood);
}

TEST(health_accepts_status_503) {
    const HttpResponse down{.status = 503, .body = R"({"status": "down"})"};
    const auto health = check_response(down, 503), other = check_response(down);
    assert_true(health && health->member("status").string() == "down");
    assert_true(!other);
}

std::vector<std::string> events(std::string_view text, size_t cut) {
    EventStream stream;
    std::vector<std::string> all = stream.push(text.substr(0, cut));
    for (std::string &event : stream.push(text.substr(cut))) {
        all.push_back(std::move(event));
    }
    return all;
}

TEST(events_are_found_wherever_the_stream_is_cut) {
    constexpr std::string_view text =
        ": hello\n\nid: 1\nevent: node\ndata: {\"a\":\ndata:1}\n\r\ndata: two\r\n\r\ndata: x\r\rdata: unfinished";
    const std::vector<std::string> expected = {"{\"a\":\n1}", "two", "x"};
    for (size_t cut = 0; cut <= text.size(); cut++) {
        if (events(text, cut) != expected) {
            fail_msg("cut at %zu", cut);
        }
    }
}

TEST(a_stream_resumes_after_the_last_complete_event) {
    EventStream stream;
    const std::string none = stream.last_id();
    (void)stream.push("retry: 1000\nid: 7\n\n");
    const std::string beginning = stream.last_id();
    (void)stream.push("id: 8\ndata: a\n\nid: 9\ndata: unfin");
    const std::string after = stream.last_id();
    (void)stream.push("ished\n\nid: 1\x01\ndata: b\n\nid: " + std::string(1000, '1') + "\ndata: c\n\n");
    const std::string odd = stream.last_id();
    assert_true(none.empty() && beginning == "7" && after == "8" && odd == "9");
}

TEST(an_oversized_event_is_dropped) {
    EventStream stream;
    const std::string line = "data: " + std::string(600000, 'x') + "\n";
    size_t found = 0;
    for (int i = 0; i < 20; i++) {
        found += stream.push(line).size();
    }
    found += stream.push("\n").size();
    const auto next = stream.push("data: y\n\n");
    assert_int_equal(found, 0);
    assert_true(next == std::vector<std::string>{"y"});
}

TEST(path_segments_are_percent_encoded) {
    const std::string path = path_segment("a/../b?c=d e\xff");
    assert_string_equal(path.c_str(), "a%2F..%2Fb%3Fc%3Dd%20e%FF");
}
