// auth_routes.cpp: auth/*, which issues tokens, and manages the API keys and the users who may log in.
#include "common/clock.h"
#include "restapi/access/credentials.h"
#include "restapi/core/api_server.h"
#include "restapi/credential_file.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Requires a login, because a key or user created without one would stay valid after rest_api_auth is turned on.
// Reads the file anew, so that a change does not undo an edit by hand.
Result<CredentialFile, HttpResponse> file_to_edit(const ApiServer &api, const ApiCall &call, CredentialKind kind) {
    const std::string &path = credential_path(api.config(), kind);
    if (path.empty()) {
        return error_response(409, "not_configured", fmt::format("rest_api_{}s_file is not set", kind_name(kind)));
    }
    if (call.caller.name.empty()) {
        return error_response(403, "login_needed",
                              fmt::format("only a logged-in administrator can change {} (rest_api_auth = on)",
                                          kind == CredentialKind::user ? "users" : "API keys"));
    }
    auto file = read_credential_file(path);
    if (!file) {
        return error_response(503, "unavailable", file.error().message);
    }
    // With the watchdog, a member that could not get the file from the others must be able to begin one.
    if (!file->exists && kind == CredentialKind::user && !api.config().use_watchdog) {
        return error_response(503, "unavailable", fmt::format("cannot read \"{}\": {}", path, strerror(ENOENT)));
    }
    return std::move(*file);
}

HttpResponse unknown_credential_response(CredentialKind kind) {
    return kind == CredentialKind::user ? error_response(404, "unknown_user", "there is no user with this name")
                                        : error_response(404, "unknown_key", "there is no API key with this name");
}

Json changed_json(const char *message) { return Json::object({{"status", "success"}, {"message", message}}); }

// Has the supervisor make the change on all pgbalancers. Only it knows whether another one has a name to remove.
Reply share_change(ApiServer &api, ApiCall &call, const CredentialChange &change, const Json &done) {
    const auto text = seal_text(change.to_json().dump());
    if (!text) {
        return error_response(503, "unavailable", text.error().message);
    }
    const auto on_answer = [done, kind = change.kind](ApiCall &, const AnswerBody &answer) -> Reply {
        const std::string message = message_of(answer);
        switch (answer.code) {
        case AnswerCode::done: return json_response(message.empty() ? done : Json(done).set("warning", message));
        case AnswerCode::unknown:
        case AnswerCode::invalid: return unknown_credential_response(kind); // no file can have such a name
        case AnswerCode::conflict: return error_response(409, "conflict", message);
        default: return error_response(503, "unavailable", message);
        }
    };
    return api.requests().send_unchecked(call, request_for(RequestKind::change_credential), on_answer, text->get());
}

// Makes a change that was checked against `file`, and responds with `done`.
Reply make_change(ApiServer &api, ApiCall &call, const CredentialFile &file, CredentialChange change,
                  const Json &done) {
    if (api.config().use_watchdog) {
        change.based_on = file.serial;
        return share_change(api, call, change, done);
    }
    if (change.entry.empty() && !file.entries.contains(change.name)) {
        return unknown_credential_response(change.kind);
    }
    Status made = write_file(changed_credential_file(change.kind, credential_path(api.config(), change.kind), file,
                                                     change.applied_to(file.entries), file.serial));
    made = made ? api.authenticator().load(change.kind) : made;
    return made ? json_response(done) : error_response(503, "unavailable", made.error().message);
}

Reply list_credentials(const char *name, const std::vector<Credential> &credentials) {
    const Json list = array_json(credentials, [](const Credential &credential) {
        return Json::object({{"name", credential.name}, {"role", access_name(credential.access)}});
    });
    return json_response(Json::object({{name, list}, {"total", credentials.size()}}));
}

Reply post_login(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string user = body.required_text("username");
    const std::string password = body.required_text("password");
    if (auto problem = body.problem()) {
        return problem;
    }
    // Do not log an invalid user name: it could be a password, or text meant to mislead readers of the log.
    call.detail = is_credential_name(user) ? "as " + user : "with an invalid user name";
    if (!api.authenticator().issues_tokens()) {
        return error_response(409, "not_configured", "cannot issue a token: rest_api_secret_key is not set");
    }
    if (!api.allow_login_attempt(call)) {
        return error_response(429, "too_many_requests", "too many requests from your address; try again later")
            .with_header("Retry-After", "6");
    }
    const auto login = api.authenticator().log_in(user, password, wall_now_us() / 1000000);
    if (!login) {
        return error_response(401, "unauthorized", "wrong user name or password")
            .with_header("WWW-Authenticate", "Bearer realm=\"pgbalancer\"");
    }
    api.refund_login_attempt(call);
    return json_response(Json::object({{"token", login->token},
                                       {"expires_in", api.authenticator().token_seconds()},
                                       {"token_type", "Bearer"},
                                       {"role", access_name(login->access)}}));
}

Reply get_keys(ApiServer &api, ApiCall &) { return list_credentials("keys", api.authenticator().keys()); }

Reply post_key(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string name = body.required_text("name");
    const std::string role = body.required_text("role");
    if (auto problem = body.problem()) {
        return problem;
    }
    const auto access = access_named(role);
    if (!access || !is_credential_name(name)) {
        return error_response(400, "invalid_value",
                              access ? "name must have 1 to 64 characters: letters, digits and . _ @ -"
                                     : "role must be viewer, operator or admin");
    }
    call.detail = name + ", " + role;
    const auto file = file_to_edit(api, call, CredentialKind::key);
    if (!file) {
        return file.error();
    }
    const std::vector<Credential> &keys = api.authenticator().keys();
    if (std::ranges::contains(keys, name, &Credential::name)) {
        return error_response(409, "exists", "an API key with this name already exists");
    }
    if (file->entries.contains(name)) {
        return error_response(503, "unavailable",
                              "a key with this name was added to rest_api_keys_file after the last reload");
    }
    const NewApiKey made = new_api_key();
    return make_change(api, call, *file, {CredentialKind::key, name, credential_entry(*access, made.hash)},
                       Json::object({{"name", name}, {"role", role}, {"key", made.key}}));
}

Reply delete_key(ApiServer &api, ApiCall &call) {
    const auto file = file_to_edit(api, call, CredentialKind::key);
    return file ? make_change(api, call, *file, {CredentialKind::key, call.arguments[0]},
                              changed_json("The API key was revoked"))
                : file.error();
}

Access access_in(const std::string &entry) {
    return access_named(entry.substr(0, entry.find(':'))).value_or(Access::viewer);
}

CredentialChange user_change(const std::string &name, Access access, std::string_view password) {
    return {CredentialKind::user, name, credential_entry(access, format_verifier(new_verifier(password)))};
}

Reply get_users(ApiServer &api, ApiCall &) { return list_credentials("users", api.authenticator().users()); }

Reply post_user(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string name = body.required_text("name");
    const std::string role = body.required_text("role");
    const std::string password = body.required_text("password");
    const auto access = access_named(role);
    if (!access) {
        body.reject("role", "must be viewer, operator or admin");
    }
    if (!is_credential_name(name)) {
        body.reject("name", "must have 1 to 64 characters: letters, digits and . _ @ -");
    }
    if (password.empty()) {
        body.reject("password", "must not be empty");
    }
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = name + ", " + role;
    const auto file = file_to_edit(api, call, CredentialKind::user);
    if (!file) {
        return file.error();
    }
    if (file->entries.contains(name)) {
        return error_response(409, "exists", "a user with this name already exists");
    }
    return make_change(api, call, *file, user_change(name, *access, password), changed_json("The user was added"));
}

Reply post_user_password(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string password = body.text("password").value_or("");
    if (auto problem = body.problem()) {
        return problem;
    }
    const auto file = file_to_edit(api, call, CredentialKind::user);
    if (!file) {
        return file.error();
    }
    const auto user = file->entries.find(call.arguments[0]);
    if (user == file->entries.end()) {
        return unknown_credential_response(CredentialKind::user);
    }
    if (password.empty()) {
        return error_response(400, "invalid_value", "password is missing");
    }
    return make_change(api, call, *file, user_change(user->first, access_in(user->second), password),
                       changed_json("The password was changed, and the user's tokens are no longer valid"));
}

// Refuses to remove the last administrator, because only an administrator can create another one.
Reply delete_user(ApiServer &api, ApiCall &call) {
    const auto file = file_to_edit(api, call, CredentialKind::user);
    if (!file) {
        return file.error();
    }
    const auto is_admin = [](const auto &user) { return access_in(user.second) == Access::admin; };
    const auto user = file->entries.find(call.arguments[0]);
    if (user != file->entries.end() && is_admin(*user) && std::ranges::count_if(file->entries, is_admin) == 1) {
        return error_response(409, "last_administrator",
                              "cannot remove the last administrator; add another administrator first");
    }
    return make_change(api, call, *file, {CredentialKind::user, call.arguments[0]},
                       changed_json("The user was removed, and the user's tokens are no longer valid"));
}

} // namespace

RouteTable auth_routes() {
    using enum HttpMethod;
    // clang-format off
    return {
        {post, "/api/v1/auth/login", Access::anyone, post_login, "Issues a token for a user of rest_api_users_file", "Token", "Login", "401 409"},
        {get, "/api/v1/auth/keys", Access::admin, get_keys, "Lists the names and roles of the API keys", "Keys"},
        {post, "/api/v1/auth/keys", Access::admin, post_key, "Creates an API key; the key is shown only once", "CreatedKey", "NewKey", "409 503"},
        {delete_, "/api/v1/auth/keys/:name", Access::admin, delete_key, "Revokes an API key", "Done", {}, "404 409 503"},
        {get, "/api/v1/auth/users", Access::admin, get_users, "Lists the names and roles of the REST API users", "Users"},
        {post, "/api/v1/auth/users", Access::admin, post_user, "Adds a REST API user", "Done", "NewUser", "409 503"},
        {post, "/api/v1/auth/users/:name/password", Access::admin, post_user_password, "Changes the password of a REST API user", "Done", "NewPassword", "404 409 503"},
        {delete_, "/api/v1/auth/users/:name", Access::admin, delete_user, "Removes a REST API user", "Done", {}, "404 409 503"},
    };
    // clang-format on
}

} // namespace pgbalancer
