#include "restapi/access/credentials.h"

#include "common/files.h"
#include "common/json.h"
#include "common/passwords.h"
#include "common/text.h"

#include <algorithm>
#include <cerrno>
#include <cmath>
#include <unistd.h>

namespace pgbalancer {

std::string_view access_name(Access access) {
    switch (access) {
    case Access::anyone: return "anyone";
    case Access::viewer: return "viewer";
    case Access::operate: return "operator";
    case Access::admin: return "admin";
    }
    return "";
}

std::optional<Access> access_named(std::string_view name) {
    for (const Access access : {Access::viewer, Access::operate, Access::admin}) {
        if (name == access_name(access)) {
            return access;
        }
    }
    return std::nullopt;
}

// ---- The files of users and API keys ----

namespace {

constexpr size_t kMaxCredentialName = 64;

} // namespace

bool is_credential_name(std::string_view name) {
    return !name.empty() && name.size() <= kMaxCredentialName && std::ranges::all_of(name, [](char c) {
        return (c >= '0' && c <= '9') || (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || c == '.' || c == '_' ||
               c == '@' || c == '-';
    });
}

Result<std::vector<Credential>> parse_credentials(std::string_view text, const std::string &path) {
    std::vector<Credential> credentials;
    for (int line = 1; !text.empty(); line++) {
        const std::string_view row = without_outer_blanks(take_until(text, '\n'));
        if (row.empty() || row.starts_with('#')) {
            continue;
        }
        const auto wrong = [&](const char *why) { return make_error("{}:{}: {}", path, line, why); };
        const size_t first = row.find(':');
        const size_t second = first == std::string_view::npos ? first : row.find(':', first + 1);
        if (second == std::string_view::npos) {
            return wrong("expected name:role:secret");
        }
        const auto access = access_named(row.substr(first + 1, second - first - 1));
        if (!access) {
            return wrong("the role must be viewer, operator or admin");
        }
        const std::string_view name = row.substr(0, first);
        if (!is_credential_name(name)) {
            return wrong("a name may contain only letters, digits and the characters . _ @ -");
        }
        if (std::ranges::contains(credentials, name, &Credential::name)) {
            return wrong("duplicate name");
        }
        credentials.push_back({.name = std::string(name),
                               .access = *access,
                               .secret = std::string(row.substr(second + 1)),
                               .line = line});
    }
    return credentials;
}

Result<std::vector<Credential>> load_credentials(const std::string &path, MissingFile missing) {
    if (missing == MissingFile::is_empty && access(path.c_str(), F_OK) != 0 && errno == ENOENT) {
        return std::vector<Credential>();
    }
    const auto file = read_edited_file(path, kMaxCredentialFileBytes);
    return file ? parse_credentials(file->text.view(), path)
                : make_error("cannot read \"{}\": {}", path, file.error().message);
}

std::string credential_entry(Access access, std::string_view secret) {
    return fmt::format("{}:{}", access_name(access), secret);
}

std::optional<ScramVerifier> login_verifier(const Credential &user) {
    const auto secret = parse_secret(user.secret);
    const auto *verifier = secret ? std::get_if<ScramVerifier>(&*secret) : nullptr;
    return verifier != nullptr && verifier->iterations <= kMaxLoginIterations ? std::optional(*verifier) : std::nullopt;
}

// ---- Tokens ----

namespace {

constexpr size_t kMaxTokenBytes = 4096;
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
bool has_valid_audience(const Json &payload) {
    const Json audience = payload.member("aud");
    const auto is_pgbalancer = [](const Json &name) { return name.string() == kTokenAudience; };
    return audience.is_missing() || is_pgbalancer(audience) || std::ranges::any_of(audience.elements(), is_pgbalancer);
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
    if (key.empty() || token.size() > kMaxTokenBytes || first == last || token.find('.', first + 1) != last) {
        return std::nullopt;
    }
    const auto signature = base64url_decode(token.substr(last + 1));
    if (!signature || !constant_time_equal(*signature, hmac_sha256(key, {token.substr(0, last)}).view())) {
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
    const bool too_early = !payload->member("nbf").is_missing() &&
                           time_member(*payload, "nbf").value_or(INT64_MAX) > now + kClockSkewSeconds;
    if (too_early || !has_valid_audience(*payload) || subject.empty() || !access || !issued || !expires ||
        *expires <= now || *issued > now + kClockSkewSeconds) {
        return std::nullopt;
    }
    return TokenClaims{.subject = std::string(subject),
                       .access = *access,
                       .issued_at = *issued,
                       .expires_at = *expires,
                       .login = std::string(string_member(*payload, "login"))};
}

} // namespace pgbalancer
