#include "restapi/access/jwt.h"

#include "common/auth_crypto.h"
#include "common/json.h"

#include <algorithm>
#include <cmath>

namespace pgbalancer {

namespace {

constexpr size_t kLongestToken = 4096;
constexpr int64_t kClockSkewSeconds = 60;

std::optional<std::string> base64url_decode(std::string_view text) {
    if (text.find_first_of("+/=") != std::string_view::npos) {
        return std::nullopt;
    }
    std::string plain(text);
    std::ranges::replace(plain, '-', '+');
    std::ranges::replace(plain, '_', '/');
    plain.append((4 - plain.size() % 4) % 4, '=');
    return base64_decode(plain);
}

std::string_view string_member(const Json &object, const char *name) {
    return object.member(name).string().value_or("");
}

// Reads a NumericDate (RFC 7519, section 2), which may have a fraction. The fraction is rounded up; this does not
// change the result of a comparison with whole seconds.
std::optional<int64_t> time_member(const Json &object, const char *name) {
    constexpr double kLatest = 1e15;
    const Json value = object.member(name);
    if (value.integer() || !value.number()) {
        return value.integer();
    }
    return static_cast<int64_t>(std::clamp(std::ceil(*value.number()), -kLatest, kLatest));
}

// RFC 7519, section 4.1.3: a token that has an audience claim is valid only if the claim names pgbalancer.
bool is_for_us(const Json &payload) {
    const Json audience = payload.member("aud");
    const auto names_us = [](const Json &name) { return name.string() == kTokenAudience; };
    return audience.is_missing() || names_us(audience) || std::ranges::any_of(audience.elements(), names_us);
}

std::optional<Json> decode_object(std::string_view part) {
    const auto text = base64url_decode(part);
    auto object = text ? Json::parse(*text) : JsonError{};
    return object && object->is_object() ? std::optional(std::move(*object)) : std::nullopt;
}

} // namespace

std::string base64url_encode(std::string_view data) {
    std::string text = base64_encode(data);
    text.erase(std::min(text.find('='), text.size()));
    std::ranges::replace(text, '+', '-');
    std::ranges::replace(text, '/', '_');
    return text;
}

std::string sign_token(const TokenClaims &claims, std::string_view key) {
    const Json header = Json::object({{"alg", "HS256"}, {"typ", "JWT"}});
    Json payload = Json::object({{"sub", claims.subject},
                                 {"role", access_name(claims.access)},
                                 {"iat", claims.issued_at},
                                 {"exp", claims.expires_at}});
    if (!claims.login.empty()) {
        payload.set("login", claims.login);
    }
    const std::string text = base64url_encode(header.dump()) + "." + base64url_encode(payload.dump());
    return text + "." + base64url_encode(hmac_sha256(key, {text}).view());
}

std::optional<TokenClaims> verify_token(std::string_view token, std::string_view key, int64_t now) {
    const size_t first = token.find('.');
    const size_t last = token.rfind('.');
    if (key.empty() || token.size() > kLongestToken || first == last || token.find('.', first + 1) != last) {
        return std::nullopt;
    }
    const auto signature = base64url_decode(token.substr(last + 1));
    if (!signature || !same_bytes(*signature, hmac_sha256(key, {token.substr(0, last)}).view())) {
        return std::nullopt;
    }
    const auto header = decode_object(token.substr(0, first));
    const auto payload = decode_object(token.substr(first + 1, last - first - 1));
    if (!header || !payload || string_member(*header, "alg") != "HS256" || !header->member("crit").is_missing()) {
        return std::nullopt;
    }
    const auto access = access_named(string_member(*payload, "role"));
    const auto issued = time_member(*payload, "iat");
    const auto expires = time_member(*payload, "exp");
    const std::string_view subject = string_member(*payload, "sub");
    const bool waits = !payload->member("nbf").is_missing() &&
                       time_member(*payload, "nbf").value_or(INT64_MAX) > now + kClockSkewSeconds;
    if (waits || !is_for_us(*payload) || subject.empty() || !access || !issued || !expires || *expires <= now ||
        *issued > now + kClockSkewSeconds) {
        return std::nullopt;
    }
    return TokenClaims{.subject = std::string(subject),
                       .access = *access,
                       .issued_at = *issued,
                       .expires_at = *expires,
                       .login = std::string(string_member(*payload, "login"))};
}

} // namespace pgbalancer
