// Handlers for auth/login, which issues tokens, and auth/keys, which manages API keys.
#include "common/clock.h"
#include "restapi/access/credentials.h"
#include "restapi/core/api_server.h"
#include "restapi/http/http_message.h"
#include "restapi/native/native_api.h"

#include <algorithm>

namespace pgbalancer {

namespace {

// Requires a login, because a key created without one would stay valid after rest_api_auth is turned on.
Reply refuse_to_change_keys(const Api &api, const ApiCall &call) {
    if (api.config().rest_api_keys_file.empty()) {
        return error_response(409, "not_configured", "rest_api_keys_file is not set");
    }
    if (call.caller.name.empty()) {
        return error_response(403, "login_needed",
                              "only a logged-in administrator can change API keys (rest_api_auth = on)");
    }
    return std::nullopt;
}

} // namespace

Reply post_login(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string user = body.required_text("username");
    const std::string password = body.required_text("password");
    if (auto problem = body.problem()) {
        return problem;
    }
    // Do not log an invalid user name: it could be a password, or text meant to mislead readers of the log.
    call.detail = is_credential_name(user) ? "as " + user : "with an invalid user name";
    if (!api.authenticator().gives_tokens()) {
        return error_response(409, "not_configured", "cannot issue a token: rest_api_secret_key is not set");
    }
    if (!api.allows_login(call)) {
        return too_many_requests(6);
    }
    const auto login = api.authenticator().log_in(user, password, wall_now_us() / 1000000);
    if (!login) {
        HttpResponse response = error_response(401, "unauthorized", "wrong user name or password");
        response.headers.emplace_back("WWW-Authenticate", "Bearer realm=\"pgbalancer\"");
        return response;
    }
    api.forgive_login(call);
    return json_response(Json::object({{"token", login->token},
                                       {"expires_in", api.authenticator().token_seconds()},
                                       {"token_type", "Bearer"},
                                       {"role", access_name(login->access)}}));
}

Reply get_keys(Api &api, ApiCall &) {
    Json keys = Json::array();
    for (const Credential &key : api.authenticator().keys()) {
        keys.add(Json::object({{"name", key.name}, {"role", access_name(key.access)}}));
    }
    return json_response(Json::object({{"keys", std::move(keys)}, {"total", api.authenticator().keys().size()}}));
}

Reply post_key(Api &api, ApiCall &call) {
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
    if (Reply refusal = refuse_to_change_keys(api, call)) {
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

Reply delete_key(Api &api, ApiCall &call) {
    if (Reply refusal = refuse_to_change_keys(api, call)) {
        return refusal;
    }
    const auto revoked = api.authenticator().revoke_key(call.arguments[0]);
    if (!revoked) {
        return error_response(503, "unavailable", revoked.error().message);
    }
    if (!*revoked) {
        return error_response(404, "unknown_key", "there is no API key with this name");
    }
    return json_response(Json::object({{"status", "success"}, {"message", "The API key was revoked"}}));
}

// PART
// Handlers for auth/users, which manage the users who may log in to the API.

namespace {

using UserChange = Authenticator::UserChange;

// Requires a login, because a user created without one would still exist after rest_api_auth is turned on.
Reply refuse_to_change_users(const Api &api, const ApiCall &call) {
    if (api.config().rest_api_users_file.empty()) {
        return error_response(409, "not_configured", "rest_api_users_file is not set");
    }
    if (call.caller.name.empty()) {
        return error_response(403, "login_needed",
                              "only a logged-in administrator can change users (rest_api_auth = on)");
    }
    return std::nullopt;
}

Reply answer_to(const Result<UserChange> &change, const char *done) {
    if (!change) {
        return error_response(503, "unavailable", change.error().message);
    }
    switch (*change) {
    case UserChange::unknown: return error_response(404, "unknown_user", "there is no user with this name");
    case UserChange::known: return error_response(409, "exists", "a user with this name already exists");
    case UserChange::last_administrator:
        return error_response(409, "last_administrator",
                              "cannot remove the last administrator; add another administrator first");
    case UserChange::done: break;
    }
    return json_response(Json::object({{"status", "success"}, {"message", done}}));
}

} // namespace

Reply get_users(Api &api, ApiCall &) {
    Json users = Json::array();
    const std::vector<Credential> all = api.authenticator().users();
    for (const Credential &user : all) {
        users.add(Json::object({{"name", user.name}, {"role", access_name(user.access)}}));
    }
    return json_response(Json::object({{"users", std::move(users)}, {"total", all.size()}}));
}

Reply post_user(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string name = body.required_text("name");
    const std::string role = body.required_text("role");
    const std::string password = body.required_text("password");
    const auto access = access_named(role);
    if (!access) {
        body.complain("role", "must be viewer, operator or admin");
    }
    if (!is_credential_name(name)) {
        body.complain("name", "must have 1 to 64 characters: letters, digits and . _ @ -");
    }
    if (password.empty()) {
        body.complain("password", "must not be empty");
    }
    if (auto problem = body.problem()) {
        return problem;
    }
    call.detail = name + ", " + role;
    if (Reply refusal = refuse_to_change_users(api, call)) {
        return refusal;
    }
    return answer_to(api.authenticator().add_user(name, *access, password), "The user was added");
}

Reply post_user_password(Api &api, ApiCall &call) {
    BodyFields body(call.request);
    const std::string password = body.text("password").value_or("");
    if (auto problem = body.problem()) {
        return problem;
    }
    if (Reply refusal = refuse_to_change_users(api, call)) {
        return refusal;
    }
    const std::vector<Credential> users = api.authenticator().users();
    if (std::ranges::find(users, call.arguments[0], &Credential::name) == users.end()) {
        return answer_to(UserChange::unknown, "");
    }
    if (password.empty()) {
        return error_response(400, "invalid_value", "password is missing");
    }
    return answer_to(api.authenticator().change_password(call.arguments[0], password),
                     "The password was changed, and the user's tokens are no longer valid");
}

Reply delete_user(Api &api, ApiCall &call) {
    if (Reply refusal = refuse_to_change_users(api, call)) {
        return refusal;
    }
    return answer_to(api.authenticator().remove_user(call.arguments[0]),
                     "The user was removed, and the user's tokens are no longer valid");
}

} // namespace pgbalancer
