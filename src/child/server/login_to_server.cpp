#include "child/server/login_to_server.h"

#include "child/login/auth_key_cache.h"
#include "child/login/auth_md5.h"
#include "child/login/auth_policy.h"
#include "child/protocol/wire.h"

#include <algorithm>
#include <variant>

namespace pgbalancer {

namespace {

enum AuthenticationCode : uint32_t {
    kAuthOk = 0,
    kAuthCleartextPassword = 3,
    kAuthMd5Password = 5,
    kAuthSasl = 10,
    kAuthSaslContinue = 11,
    kAuthSaslFinal = 12,
};

} // namespace

LoginToServer::Outcome LoginToServer::fail(std::string message, std::string_view sqlstate) {
    failure_ = {std::move(message), std::string(sqlstate)};
    return Outcome::failed;
}

LoginToServer::Outcome LoginToServer::violate(std::string_view what) {
    failure_ = {std::string(what), "08P01"};
    return Outcome::violation;
}

LoginToServer::Outcome LoginToServer::take(char type, std::string_view body, std::string &answer) {
    switch (type) {
    case 'R': return on_authentication(body, answer);
    case 'S': {
        FieldReader fields(body);
        const std::string_view name = fields.string();
        const std::string_view value = fields.string();
        if (!fields.ok()) {
            return violate("malformed ParameterStatus");
        }
        reported_.push_back({std::string(name), std::string(value)});
        return Outcome::go_on;
    }
    case 'K':
        if (body.size() != 8) {
            return violate("malformed BackendKeyData");
        }
        process_id_ = read_u32(body.data());
        cancel_secret_ = read_u32(body.data() + 4);
        return Outcome::go_on;
    case 'E': return Outcome::refused;
    case 'N':
    case 'v': return Outcome::go_on;
    case 'Z': return lacks_proof() ? violate("login finished before the server proved its identity") : Outcome::done;
    default: return violate("unexpected message during login");
    }
}

LoginToServer::Outcome LoginToServer::on_authentication(std::string_view body, std::string &answer) {
    FieldReader fields(body);
    const uint32_t code = fields.u32();
    if (!fields.ok()) {
        return violate("malformed authentication request");
    }
    const Secret *secret = secret_ ? &*secret_ : nullptr;
    const auto *verifier = secret == nullptr ? nullptr : std::get_if<ScramVerifier>(secret);
    const bool have_key = verifier != nullptr && keys_.client_key(*verifier) != nullptr;
    const auto able = [&](ServerAuthRequest request) {
        const Status decision = decide_server_auth(request, secret, have_key);
        if (!decision) {
            (void)fail(decision.error().message, "28000");
        }
        return static_cast<bool>(decision);
    };
    MessageWriter w(answer);
    switch (code) {
    case kAuthOk:
        return lacks_proof() ? violate("AuthenticationOk received before the server proved its identity")
                             : Outcome::go_on;
    case kAuthCleartextPassword:
        if (!able(ServerAuthRequest::cleartext_password)) {
            return Outcome::failed;
        }
        w.begin('p').string(std::get<PlainSecret>(*secret).password.view()).end();
        return Outcome::go_on;
    case kAuthMd5Password: {
        if (!able(ServerAuthRequest::md5_password)) {
            return Outcome::failed;
        }
        const std::string_view given = fields.bytes(4);
        if (!fields.ok()) {
            return violate("malformed authentication request");
        }
        Md5Salt salt{};
        std::ranges::copy(given, salt.begin());
        const auto response = md5_response(*secret, user_, salt);
        if (!response) {
            return fail(response.error().message, "28000");
        }
        w.begin('p').string(response->view()).end();
        return Outcome::go_on;
    }
    case kAuthSasl:
        if (!able(ServerAuthRequest::sasl_scram)) {
            return Outcome::failed;
        }
        scram_ = std::make_unique<ScramClient>(*secret, keys_);
        [[fallthrough]];
    case kAuthSaslContinue:
    case kAuthSaslFinal: return on_sasl(code, fields.rest(), answer);
    default: return fail("the server asks for an authentication method that is not supported", "28000");
    }
}

LoginToServer::Outcome LoginToServer::on_sasl(uint32_t code, std::string_view data, std::string &answer) {
    if (scram_ == nullptr) {
        return violate("SASL message out of order");
    }
    if (code == kAuthSaslFinal) {
        const Status verified = scram_->on_final(data);
        return verified ? Outcome::go_on : fail(verified.error().message, "08P01");
    }
    const auto response = code == kAuthSasl ? scram_->on_mechanisms(data) : scram_->on_continue(data);
    if (!response) {
        return fail(response.error().message, "08P01");
    }
    MessageWriter(answer).begin('p').bytes(*response).end();
    return Outcome::go_on;
}

} // namespace pgbalancer
