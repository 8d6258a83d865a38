// Where bctl finds pgbalancer, and to which address it sends a token.
#include "bctl/settings.h"
#include <cstring>

#include "unit/test.h"

using namespace pgbalancer::bctl;

constexpr char kFile[] = "# mine\nurl: https://db:8443/\ntoken: \"a.b.c\"\ncacert: /ca.pem\n";

CommandResult<Settings> choose(const CommandLine &line, const char *file = kFile, const char *token = "") {
    const auto settings = read_settings_text(file);
    return settings ? choose_settings(line, *settings, token) : settings.error();
}

CommandLine with(std::optional<std::string> CommandLine::*option, const char *value) {
    CommandLine line;
    line.*option = value;
    return line;
}

TEST(the_file_overrides_the_defaults) {
    const auto defaults = choose({}, ""), settings = choose({});
    assert_true(defaults && defaults->url == "http://127.0.0.1:8080" && defaults->token.empty());
    assert_true(settings && settings->url == "https://db:8443" && settings->token == "a.b.c");
    assert_string_equal(settings->ca_file.c_str(), "/ca.pem");
}

TEST(the_command_line_wins) {
    CommandLine line = with(&CommandLine::host, "::1");
    line.port = 9090;
    const auto plain = choose(line);
    line.ca_file = "/other.pem";
    const auto tls = choose(line);
    assert_true(plain && plain->url == "http://[::1]:9090");
    assert_true(tls && tls->url == "https://[::1]:9090" && tls->ca_file == "/other.pem");
}

TEST(a_token_goes_to_its_own_address_only) {
    const CommandLine elsewhere = with(&CommandLine::url, "https://evil:8443"),
                      same = with(&CommandLine::url, "https://db:8443/");
    const auto from_file = choose(elsewhere), given = choose(elsewhere, kFile, "key"), home = choose(same);
    assert_true(from_file && from_file->token.empty());
    assert_true(given && given->token == "key");
    assert_true(home && home->token == "a.b.c");
}

TEST(invalid_settings_are_refused) {
    const char *const files[] = {"url: [1]\n", "- url\n", "urll: x\n", "url: 'x\n", "url: ftp://x\n", "{a: {b: c}}"};
    for (const char *file : files) {
        const auto settings = choose({}, file);
        if (settings || settings.error().code != ExitCode::usage) {
            fail_msg("%s", file);
        }
    }
    CommandLine both = with(&CommandLine::url, "http://a");
    both.host = "b";
    const auto twice = choose(both), header = choose({}, "", "a\r\nX-Other: b");
    assert_true(!twice && !header);
    assert_null(strstr(header.error().message.c_str(), "Other"));
}

TEST(saving_a_token_keeps_the_other_lines) {
    const std::string text = with_settings(kFile, {{"url", "http://new:1"}, {"token", "d.e.f"}});
    const std::string first = with_settings("", {{"token", "d.e.f"}});
    const std::string no_end = with_settings("cert: x", {{"token", "q\"\\"}});
    const auto read = read_settings_text(no_end);
    assert_string_equal(text.c_str(), "# mine\ncacert: /ca.pem\ntoken: \"d.e.f\"\nurl: \"http://new:1\"\n");
    assert_string_equal(first.c_str(), "token: \"d.e.f\"\n");
    assert_true(read && read->at("token") == "q\"\\" && read->at("cert") == "x");
}
