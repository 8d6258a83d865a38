#include "bctl/commands.h"
#include "bctl/password.h"
#include "bctl/printable.h"
#include "bctl/settings.h"

#include <unistd.h>

namespace pgbalancer::bctl {

namespace {

// On a terminal, asks for the password twice, because a typing error would lock the user out.
Attempt<std::string> read_new_password(const std::string &user) {
    auto password = read_line(("New password for " + user + ": ").c_str(), Echo::off);
    if (!password || isatty(STDIN_FILENO) == 0) {
        return password;
    }
    const auto again = read_line("Enter it again: ", Echo::off);
    return again && *again == *password
               ? password
               : Attempt<std::string>(
                     Failure{.code = ExitCode::usage, .message = "the passwords do not match; nothing was changed"});
}

constexpr const char *kNotUtf8 = "names and passwords must be UTF-8";

} // namespace

ExitCode log_in(Session &session, const CommandLine &line) {
    const auto user = line.arguments.empty() ? read_line("User: ", Echo::on) : Attempt<std::string>(line.arguments[0]);
    const auto password = user ? read_line("Password: ", Echo::off) : user;
    if (!password) {
        return session.fail(password.error());
    }
    if (!is_valid_utf8(*user) || !is_valid_utf8(*password)) {
        return session.fail({.code = ExitCode::usage, .message = "user and password must be UTF-8"});
    }
    const Json body = Json::object({{"username", user->c_str()}, {"password", password->c_str()}});
    const auto answer = session.api().change("POST", "auth/login", body);
    if (!answer) {
        return session.fail({.code = answer.error().code, .message = answer.error().message});
    }
    const auto token = answer->member("token").string();
    const auto seconds = answer->member("expires_in").number();
    if (!token || !seconds) {
        return session.fail(
            {.code = ExitCode::not_understood, .message = "unexpected response from the REST API: no token"});
    }
    const auto saved = save_login(session.api().settings(), std::string(*token));
    if (!saved) {
        return session.fail(saved.error());
    }
    return session.print("logged in for " + seconds_text(*seconds) + "\n");
}

ExitCode list_keys(Session &session, const CommandLine &) {
    constexpr Field fields[] = {{"NAME", "name"}, {"ROLE", "role"}};
    return session.show_rows(session.api().get("auth/keys"), "keys", fields);
}

ExitCode create_key(Session &session, const CommandLine &line) {
    const Json body = Json::object({{"name", line.arguments[0]}, {"role", line.role}});
    const auto answer = session.api().change("POST", "auth/keys", body);
    const auto key = answer ? answer->member("key").string() : std::nullopt;
    if (!answer || !key) {
        return session.fail(answer ? Failure{.code = ExitCode::not_understood,
                                             .message = "unexpected response from the REST API: no key"}
                                   : answer.error());
    }
    return session.print((session.prints_json() ? answer->dump(JsonStyle::indented) : printable(*key)) + "\n");
}

ExitCode revoke_key(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "auth/keys/" + path_segment(line.arguments[0])));
}

ExitCode list_users(Session &session, const CommandLine &) {
    constexpr Field fields[] = {{"NAME", "name"}, {"ROLE", "role"}};
    return session.show_rows(session.api().get("auth/users"), "users", fields);
}

ExitCode add_user(Session &session, const CommandLine &line) {
    const std::string &name = line.arguments[0];
    const auto password = read_new_password(name);
    if (!password) {
        return session.fail(password.error());
    }
    if (!is_valid_utf8(name) || !is_valid_utf8(line.role) || !is_valid_utf8(*password)) {
        return session.fail(usage_failure(kNotUtf8));
    }
    const Json body = Json::object({{"name", name}, {"role", line.role}, {"password", password->c_str()}});
    return session.show_outcome(session.api().change("POST", "auth/users", body));
}

ExitCode change_user_password(Session &session, const CommandLine &line) {
    const std::string &name = line.arguments[0];
    const auto password = read_new_password(name);
    if (!password) {
        return session.fail(password.error());
    }
    if (!is_valid_utf8(*password)) {
        return session.fail(usage_failure(kNotUtf8));
    }
    const Json body = Json::object({{"password", password->c_str()}});
    return session.show_outcome(session.api().change("POST", "auth/users/" + path_segment(name) + "/password", body));
}

ExitCode remove_user(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "auth/users/" + path_segment(line.arguments[0])));
}

} // namespace pgbalancer::bctl
