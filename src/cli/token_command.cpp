// `pgbalancer token`: makes, lists and revokes the tokens for `pgbalancer join`.
#include "cli/commands.h"
#include "cli/services/join_tokens.h"
#include "cli/services/member_request.h"
#include "common/clock.h"
#include "common/options.h"
#include "common/text.h"
#include "common/text_table.h"
#include "config/value_text.h"

namespace pgbalancer {

namespace {

constexpr const char *kTokenHelp =
    R"(pgbalancer [-f FILE] token [--lifetime=TIME]
pgbalancer [-f FILE] token list
pgbalancer [-f FILE] token revoke ID

Makes a token, and prints the command with which a machine joins this site. Any number of machines can use the token
until it expires. Each of them learns the site's passwords and keys, so keep the token secret.

Only the machine that made a token accepts it, lists it and can revoke it. The ID is the part before the dot.

  --lifetime=TIME  how long the token is valid, such as 10min or 2h (default 1h, at most 7d)
)";

constexpr std::chrono::hours kMaxTokenLifetime{7 * 24};

struct TokenRequest {
    std::vector<std::string> words;
    std::optional<std::chrono::seconds> lifetime;
    bool help = false;
};

Result<TokenRequest> parse_token_request(std::span<const std::string> arguments) {
    TokenRequest request;
    const auto store_lifetime = [&](const std::string &value) -> Status {
        const auto time = parse_duration(value, DurationUnit::seconds);
        if (!time || *time < std::chrono::seconds(1) || *time > kMaxTokenLifetime) {
            return Error{"--lifetime must be a time from 1s to 7d, such as 10min"};
        }
        request.lifetime = std::chrono::ceil<std::chrono::seconds>(*time);
        return Ok{};
    };
    const OptionSpec options[] = {
        {"lifetime", 0, OptionValue::required, store_lifetime},
        {"help", 'h', OptionValue::none, store_constant(request.help, true), true},
    };
    if (const Status read = read_exact_options(arguments, options, store_operand(request.words)); !read) {
        return read.error();
    }
    const std::vector<std::string> &words = request.words;
    const bool is_known = (words.size() == 1 && words[0] == "list") || (words.size() == 2 && words[0] == "revoke");
    if (!request.help && !words.empty() && (!is_known || request.lifetime)) {
        return Error{"expected \"token [--lifetime=TIME]\", \"token list\" or \"token revoke ID\""};
    }
    return request;
}

int print_new_token(const Config &config, std::chrono::seconds lifetime) {
    if (!config.use_watchdog || config.wd_authkey.empty()) {
        return report_error(Error{"this machine is not part of a site; run \"pgbalancer init --cluster\" first"});
    }
    if (is_removed_machine(config)) {
        return report_error(Error{"this machine was removed from its site; make the token on a member"});
    }
    const auto token = create_join_token(config.work_dir, lifetime);
    if (!token) {
        return report_error(token.error());
    }
    fmt::print(stderr, "On each further machine, run this command as root within {}:\n", duration_text(lifetime));
    fmt::print("pgbalancer join {} {}\n", config.own_peer()->hostname, token->text());
    return 0;
}

int print_token_list(const Config &config) {
    const auto tokens = list_join_tokens(config.work_dir);
    if (!tokens) {
        return report_error(tokens.error());
    }
    std::vector<TableRow> rows{{"ID", "EXPIRES", "TIME LEFT"}};
    for (const JoinToken &token : *tokens) {
        const int64_t left_seconds = (token.expires_us - wall_now_us()) / 1'000'000;
        rows.push_back({token.id, utc_time(token.expires_us), seconds_text(static_cast<double>(left_seconds))});
    }
    fmt::print("{}", text_table(rows));
    return 0;
}

// Also accepts the whole token.
int revoke_token(const Config &config, std::string_view text) {
    const std::string_view id = take_until(text, '.');
    if (const Status revoked = revoke_join_token(config.work_dir, id); !revoked) {
        return report_error(revoked.error());
    }
    fmt::print("token {} is revoked\n", id);
    return 0;
}

} // namespace

int run_token(const CommandLine &line) {
    const auto request = parse_token_request(line.arguments);
    if (!request) {
        return report_usage_error(request.error(), "token --help");
    }
    if (request->help) {
        fputs(kTokenHelp, stdout);
        return 0;
    }
    const auto config = load_configuration(line).config;
    if (!config) {
        return kExitUsage;
    }
    if (request->words.empty()) {
        return print_new_token(*config, request->lifetime.value_or(kDefaultTokenLifetime));
    }
    return request->words[0] == "list" ? print_token_list(*config) : revoke_token(*config, request->words[1]);
}

} // namespace pgbalancer
