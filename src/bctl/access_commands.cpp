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

ExitCode send_user(Session &session, const std::string &path, const JsonDocument &body) {
    if (!body.root().is_object()) {
        return session.fail({.code = ExitCode::usage, .message = "names and passwords must be UTF-8"});
    }
    return session.show_outcome(session.api().change("POST", path, body.root()));
}

} // namespace

ExitCode log_in(Session &session, const CommandLine &line) {
    const auto user = line.arguments.empty() ? read_line("User: ", Echo::on) : Attempt<std::string>(line.arguments[0]);
    const auto password = user ? read_line("Password: ", Echo::off) : user;
    if (!password) {
        return session.fail(password.error());
    }
    const JsonDocument body(json_pack("{s:s, s:s}", "username", user->c_str(), "password", password->c_str()));
    if (!body.root().is_object()) {
        return session.fail({.code = ExitCode::usage, .message = "user and password must be UTF-8"});
    }
    const auto answer = session.api().change("POST", "auth/login", body.root());
    if (!answer) {
        return session.fail({.code = answer.error().code, .message = answer.error().message});
    }
    const auto token = answer->root().member("token").text();
    const auto seconds = answer->root().member("expires_in").number();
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
    const JsonDocument body(json_pack("{s:s, s:s}", "name", line.arguments[0].c_str(), "role", line.role.c_str()));
    const auto answer = session.api().change("POST", "auth/keys", body.root());
    const auto key = answer ? answer->root().member("key").text() : std::nullopt;
    if (!answer || !key) {
        return session.fail(answer ? Failure{.code = ExitCode::not_understood,
                                             .message = "unexpected response from the REST API: no key"}
                                   : answer.error());
    }
    return session.print((session.prints_json() ? answer->root().dump(2) : printable(*key)) + "\n");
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
    return send_user(session, "auth/users",
                     JsonDocument(json_pack("{s:s, s:s, s:s}", "name", name.c_str(), "role", line.role.c_str(),
                                            "password", password->c_str())));
}

ExitCode change_user_password(Session &session, const CommandLine &line) {
    const std::string &name = line.arguments[0];
    const auto password = read_new_password(name);
    if (!password) {
        return session.fail(password.error());
    }
    return send_user(session, "auth/users/" + path_segment(name) + "/password",
                     JsonDocument(json_pack("{s:s}", "password", password->c_str())));
}

ExitCode remove_user(Session &session, const CommandLine &line) {
    return session.show_outcome(session.api().change("DELETE", "auth/users/" + path_segment(line.arguments[0])));
}

} // namespace pgbalancer::bctl
