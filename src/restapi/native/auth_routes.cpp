// auth_routes.cpp: auth/*, which issues tokens, and manages the API keys and the users who may log in.
#include "common/clock.h"
#include "restapi/access/credentials.h"
#include "restapi/core/api_server.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Requires a login, because a key or user created without one would stay valid after rest_api_auth is turned on.
Reply check_may_edit(const ApiCall &call, const std::string &file, const char *parameter, const char *what) {
    if (file.empty()) {
        return error_response(409, "not_configured", fmt::format("{} is not set", parameter));
    }
    if (call.caller.name.empty()) {
        return error_response(403, "login_needed",
                              fmt::format("only a logged-in administrator can change {} (rest_api_auth = on)", what));
    }
    return std::nullopt;
}

Reply check_may_edit_keys(const ApiServer &api, const ApiCall &call) {
    return check_may_edit(call, api.config().rest_api_keys_file, "rest_api_keys_file", "API keys");
}

Reply check_may_edit_users(const ApiServer &api, const ApiCall &call) {
    return check_may_edit(call, api.config().rest_api_users_file, "rest_api_users_file", "users");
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
    if (Reply refusal = check_may_edit_keys(api, call)) {
        return refusal;
    }
    const std::vector<Credential> &keys = api.authenticator().keys();
    if (std::ranges::find(keys, name, &Credential::name) != keys.end()) {
        return error_response(409, "exists", "an API key with this name already exists");
    }
    const auto key = api.authenticator().create_key(name, *access);
    if (!key) {
        return error_response(503, "unavailable", key.error().message);
    }
    return json_response(Json::object({{"name", name}, {"role", role}, {"key", *key}}));
}

Reply delete_key(ApiServer &api, ApiCall &call) {
    if (Reply refusal = check_may_edit_keys(api, call)) {
        return refusal;
    }
    const auto revoked = api.authenticator().revoke_key(call.arguments[0]);
    if (!revoked) {
        return error_response(503, "unavailable", revoked.error().message);
    }
    if (!*revoked) {
        return error_response(404, "unknown_key", "there is no API key with this name");
    }
    return success_response("The API key was revoked");
}

using UserChange = Authenticator::UserChange;

Reply user_change_response(const Result<UserChange> &change, const char *done) {
    if (!change) {
        return error_response(503, "unavailable", change.error().message);
    }
    switch (*change) {
    case UserChange::not_found: return error_response(404, "unknown_user", "there is no user with this name");
    case UserChange::exists: return error_response(409, "exists", "a user with this name already exists");
    case UserChange::last_administrator:
        return error_response(409, "last_administrator",
                              "cannot remove the last administrator; add another administrator first");
    case UserChange::done: break;
    }
    return success_response(done);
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
    if (Reply refusal = check_may_edit_users(api, call)) {
        return refusal;
    }
    return user_change_response(api.authenticator().add_user(name, *access, password), "The user was added");
}

Reply post_user_password(ApiServer &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string password = body.text("password").value_or("");
    if (auto problem = body.problem()) {
        return problem;
    }
    if (Reply refusal = check_may_edit_users(api, call)) {
        return refusal;
    }
    const std::vector<Credential> users = api.authenticator().users();
    if (std::ranges::find(users, call.arguments[0], &Credential::name) == users.end()) {
        return user_change_response(UserChange::not_found, "");
    }
    if (password.empty()) {
        return error_response(400, "invalid_value", "password is missing");
    }
    return user_change_response(api.authenticator().change_password(call.arguments[0], password),
                                "The password was changed, and the user's tokens are no longer valid");
}

Reply delete_user(ApiServer &api, ApiCall &call) {
    if (Reply refusal = check_may_edit_users(api, call)) {
        return refusal;
    }
    return user_change_response(api.authenticator().remove_user(call.arguments[0]),
                                "The user was removed, and the user's tokens are no longer valid");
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
