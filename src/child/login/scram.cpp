#include "child/login/scram.h"

#include "child/protocol/wire.h"
#include "common/passwords.h"
#include "common/text.h"

#include <algorithm>
#include <array>
#include <charconv>
#include <utility>

namespace pgbalancer {

namespace {

constexpr const char *kProtocolViolation = "08P01";

AuthError malformed(std::string detail) { return {kProtocolViolation, "malformed SCRAM message", std::move(detail)}; }

Error malformed_from_server(const std::string &what) {
    return {fmt::format("malformed SCRAM message ({})", what), kProtocolViolation};
}

bool is_printable(std::string_view text) {
    return std::all_of(text.begin(), text.end(), [](char c) { return c >= 0x21 && c <= 0x7E && c != ','; });
}

// Formats the next character for an error message, as PostgreSQL does. The end of the message is shown as 0x00.
std::string shown(std::string_view rest) {
    const unsigned char c = rest.empty() ? '\0' : static_cast<unsigned char>(rest.front());
    if (c >= 0x21 && c <= 0x7E) {
        return {'\'', static_cast<char>(c), '\''};
    }
    return fmt::format("0x{:02x}", c);
}

// Shortens text and replaces unprintable characters, like PostgreSQL's sanitize_str().
std::string printable_part(std::string_view text) {
    std::string out(text.substr(0, 30));
    std::ranges::replace_if(out, [](char c) { return c < 0x21 || c > 0x7E; }, '?');
    return out;
}

// Reads attribute "=" value [","] from a client's message. If it is missing, sets `error` and returns an empty value.
std::string_view take_attribute(std::string_view &rest, char attribute, std::optional<AuthError> &error) {
    if (error) {
        return {};
    }
    if (!rest.starts_with(attribute)) {
        error = malformed(fmt::format("Expected attribute \"{}\" but found \"{}\".", attribute, shown(rest)));
        return {};
    }
    rest.remove_prefix(1);
    if (!rest.starts_with('=')) {
        error = malformed(fmt::format("Expected character \"=\" for attribute \"{}\".", attribute));
        return {};
    }
    rest.remove_prefix(1);
    return take_until(rest, ',');
}

// Like take_attribute(), but accepts any attribute; `attribute` receives its letter.
std::string_view take_any(std::string_view &rest, char &attribute, std::optional<AuthError> &error) {
    attribute = '\0';
    if (error) {
        return {};
    }
    if (rest.empty()) {
        error = malformed("Attribute expected, but found end of string.");
        return {};
    }
    const char c = rest.front();
    if (!((c >= 'A' && c <= 'Z') || (c >= 'a' && c <= 'z'))) {
        error = malformed(fmt::format("Attribute expected, but found invalid character \"{}\".", shown(rest)));
        return {};
    }
    attribute = c;
    return take_attribute(rest, c, error);
}

std::optional<AuthError> check_shape(std::string_view message) {
    if (message.empty()) {
        return malformed("The message is empty.");
    }
    if (message.size() > kMaxSaslMessageBytes) {
        return malformed("The message is too long.");
    }
    if (message.contains('\0')) {
        return malformed("Message length does not match input length.");
    }
    return std::nullopt;
}

constexpr std::string_view kBindingType = "tls-server-end-point";

// Takes "p=tls-server-end-point,".
std::optional<AuthError> take_binding_type(std::string_view &rest) {
    std::optional<AuthError> error;
    const std::string_view type = take_attribute(rest, 'p', error);
    if (!error && type != kBindingType) {
        error = AuthError{kProtocolViolation,
                          fmt::format("unsupported SCRAM channel-binding type \"{}\"", printable_part(type))};
    }
    return error;
}

// Takes "n," or "y,".
std::optional<AuthError> take_no_binding(std::string_view &rest, ScramBinding binding) {
    if (binding == ScramBinding::chosen) {
        return malformed(
            "The client selected SCRAM-SHA-256-PLUS, but the SCRAM message does not include channel binding "
            "data.");
    }
    // The flag 'y' means that SCRAM-SHA-256-PLUS was removed from the list on its way to the client: a downgrade.
    if (binding == ScramBinding::offered && rest.front() == 'y') {
        return AuthError{"28000", "SCRAM channel binding negotiation error",
                         "The client supports SCRAM channel binding but thinks the server does not.  However, this "
                         "server does support channel binding."};
    }
    rest.remove_prefix(1);
    if (!rest.starts_with(',')) {
        return malformed(fmt::format("Comma expected, but found character \"{}\".", shown(rest)));
    }
    rest.remove_prefix(1);
    return std::nullopt;
}

// Takes gs2-header: "n,,", "y,," or "p=tls-server-end-point,,".
std::optional<AuthError> take_gs2_header(std::string_view &rest, ScramBinding binding, char &cbind_flag) {
    cbind_flag = rest.front();
    if (cbind_flag == 'p' && binding != ScramBinding::chosen) {
        return malformed("The client selected SCRAM-SHA-256 without channel binding, but the SCRAM message includes "
                         "channel binding data.");
    }
    if (cbind_flag != 'n' && cbind_flag != 'y' && cbind_flag != 'p') {
        return malformed(fmt::format("Unexpected channel-binding flag \"{}\".", shown(rest)));
    }
    if (auto error = cbind_flag == 'p' ? take_binding_type(rest) : take_no_binding(rest, binding)) {
        return error;
    }
    if (rest.starts_with('a')) {
        return AuthError{"0A000", "client uses authorization identity, but it is not supported"};
    }
    if (!rest.starts_with(',')) {
        return malformed(fmt::format("Unexpected attribute \"{}\" in client-first-message.", shown(rest)));
    }
    rest.remove_prefix(1);
    return std::nullopt;
}

// Checks the c= attribute: base64 of the first message's gs2-header, followed by the channel binding data, if any.
std::optional<AuthError> check_binding(std::string_view binding, char cbind_flag,
                                       std::string_view channel_binding_data) {
    if (cbind_flag == 'p') {
        const std::string expected =
            base64_encode("p=" + std::string(kBindingType) + ",," + std::string(channel_binding_data));
        return binding == expected ? std::nullopt
                                   : std::optional(AuthError{"28000", "SCRAM channel binding check failed"});
    }
    if (binding != (cbind_flag == 'y' ? "eSws" : "biws")) {
        return AuthError{kProtocolViolation, "unexpected SCRAM channel-binding attribute in client-final-message"};
    }
    return std::nullopt;
}

// Reads attribute "=" value from a server's message. The caller checks what follows.
std::optional<std::string_view> take_server_attribute(std::string_view &rest, char attribute) {
    if (rest.size() < 2 || rest[0] != attribute || rest[1] != '=') {
        return std::nullopt;
    }
    rest.remove_prefix(2);
    return take_until(rest, ',');
}

std::optional<Error> check_server_shape(std::string_view message) {
    if (message.empty()) {
        return malformed_from_server("empty message");
    }
    if (message.size() > kMaxSaslMessageBytes) {
        return malformed_from_server("message too long");
    }
    if (message.contains('\0')) {
        return malformed_from_server("length mismatch");
    }
    return std::nullopt;
}

} // namespace

Result<ClientFirst, AuthError> parse_client_first(std::string_view message, ScramBinding binding) {
    std::optional<AuthError> error = check_shape(message);
    ClientFirst first;
    std::string_view rest = message;
    if (!error) {
        error = take_gs2_header(rest, binding, first.cbind_flag);
    }
    if (error) {
        return *error;
    }
    first.bare = rest;
    if (rest.starts_with('m')) {
        return AuthError{"0A000", "client requires an unsupported SCRAM extension"};
    }
    take_attribute(rest, 'n', error); // ignored: the user name comes from the startup packet; libpq sends none here
    first.nonce = take_attribute(rest, 'r', error);
    if (!error && !is_printable(first.nonce)) {
        error = AuthError{kProtocolViolation, "non-printable characters in SCRAM nonce"};
    }
    while (!error && !rest.empty()) {
        char ignored;
        take_any(rest, ignored, error);
    }
    return error ? Result<ClientFirst, AuthError>(*error) : first;
}

Result<ClientFinal, AuthError> parse_client_final(std::string_view message, char cbind_flag,
                                                  std::string_view channel_binding_data) {
    std::optional<AuthError> error = check_shape(message);
    ClientFinal final;
    std::string_view rest = message;
    const std::string_view binding = take_attribute(rest, 'c', error);
    if (!error) {
        error = check_binding(binding, cbind_flag, channel_binding_data);
    }
    final.nonce = take_attribute(rest, 'r', error);
    std::string_view proof;
    char attribute = '\0';
    while (!error && attribute != 'p') {
        // The signed part of the message ends before ",p=".
        final.without_proof = message.substr(0, message.size() - rest.size());
        proof = take_any(rest, attribute, error);
    }
    if (error) {
        return *error;
    }
    final.without_proof.remove_suffix(1);
    const auto key = base64_decode_key(proof);
    if (!key) {
        return malformed("Malformed proof in client-final-message.");
    }
    if (!rest.empty()) {
        return malformed("Garbage found at the end of client-final-message.");
    }
    final.proof = *key;
    return final;
}

Result<ServerFirst> parse_server_first(std::string_view message, std::string_view client_nonce) {
    if (const auto error = check_server_shape(message)) {
        return *error;
    }
    std::string_view rest = message;
    if (rest.starts_with('m')) {
        return Error{"server requires an unsupported SCRAM extension", kProtocolViolation};
    }
    const auto nonce = take_server_attribute(rest, 'r');
    if (!nonce) {
        return malformed_from_server("attribute \"r\" expected");
    }
    if (!nonce->starts_with(client_nonce) || nonce->size() == client_nonce.size() || !is_printable(*nonce)) {
        return Error{"invalid SCRAM response (nonce mismatch)", kProtocolViolation};
    }
    ServerFirst first;
    first.nonce = *nonce;
    const auto salt = take_server_attribute(rest, 's');
    auto salt_bytes = salt ? base64_decode(*salt) : std::nullopt;
    if (!salt_bytes || salt_bytes->empty() || salt_bytes->size() > kMaxScramSaltBytes) {
        return malformed_from_server("invalid salt");
    }
    first.salt = std::move(*salt_bytes);
    const auto iterations = take_server_attribute(rest, 'i');
    if (!iterations) {
        return malformed_from_server("attribute \"i\" expected");
    }
    const char *end = iterations->data() + iterations->size();
    const auto [parsed, code] = std::from_chars(iterations->data(), end, first.iterations);
    if (code == std::errc::result_out_of_range || (code == std::errc() && first.iterations > kMaxScramIterations)) {
        return Error{fmt::format("server asks for more than {} SCRAM iterations", kMaxScramIterations),
                     kProtocolViolation};
    }
    if (code != std::errc() || parsed != end || first.iterations < 1) {
        return malformed_from_server("invalid iteration count");
    }
    if (!rest.empty() || message.ends_with(',')) {
        return malformed_from_server("garbage at end of server-first-message");
    }
    return first;
}

Result<Key> parse_server_final(std::string_view message) {
    if (const auto error = check_server_shape(message)) {
        return *error;
    }
    std::string_view rest = message;
    if (const auto refusal = take_server_attribute(rest, 'e')) {
        return Error{fmt::format("error received from server in SCRAM exchange: {}", *refusal), "28P01"};
    }
    const auto signature = take_server_attribute(rest, 'v');
    const auto key = signature ? base64_decode_key(*signature) : std::nullopt;
    if (!key) {
        return malformed_from_server("invalid server signature");
    }
    if (!rest.empty() || message.ends_with(',')) {
        return malformed_from_server("garbage at end of server-final-message");
    }
    return *key;
}

// ---- The exchanges ----

namespace {

constexpr size_t kRawNonceBytes = 18;           // as in PostgreSQL; 24 characters in base64
constexpr int kMinIterationsForPassword = 4096; // RFC 7677, section 4

std::string fresh_nonce() {
    std::array<unsigned char, kRawNonceBytes> raw{};
    random_bytes(raw);
    return base64_encode({reinterpret_cast<const char *>(raw.data()), raw.size()});
}

// Signs the AuthMessage of RFC 5802, section 3.
Key signature(const Key &key, std::string_view client_first_bare, std::string_view server_first,
              std::string_view client_final_without_proof) {
    return hmac_sha256(key.view(), {client_first_bare, ",", server_first, ",", client_final_without_proof});
}

} // namespace

ScramServer::ScramServer(std::string_view user, const Secret *secret, KeyCache &cache,
                         std::string_view channel_binding_data)
    : user_(user), cache_(cache), channel_binding_data_(channel_binding_data),
      binding_(channel_binding_data.empty() ? ScramBinding::none : ScramBinding::offered) {
    if (secret != nullptr && std::holds_alternative<PlainSecret>(*secret)) {
        verifier_ = cache.verifier_for(user, std::get<PlainSecret>(*secret));
    } else if (secret != nullptr && std::holds_alternative<ScramVerifier>(*secret)) {
        verifier_ = std::get<ScramVerifier>(*secret);
        is_verifier_ = true;
    } else {
        verifier_.salt = cache.salt_for(user);
        verifier_.iterations = kDefaultScramIterations;
        doomed_ = decide_client_auth(ClientAuthMethod::scram_sha_256, user, secret).log_detail;
    }
}

ScramServer::Reply ScramServer::refuse(AuthError error) {
    state_ = State::done;
    return {Outcome::refused, {}, std::move(error)};
}

ScramServer::Reply ScramServer::on_initial_response(std::string_view body) {
    if (state_ != State::initial) {
        return refuse({kProtocolViolation, "unexpected SASL initial response"});
    }
    // As in PostgreSQL, the body must be a string, a length and exactly that many bytes.
    const size_t end = body.find('\0');
    if (end == std::string_view::npos) {
        return refuse({kProtocolViolation, "invalid string in message"});
    }
    if (binding_ == ScramBinding::offered && body.substr(0, end) == kScramPlusMechanism) {
        binding_ = ScramBinding::chosen;
    } else if (body.substr(0, end) != kScramMechanism) {
        return refuse({kProtocolViolation, "client selected an invalid SASL authentication mechanism"});
    }
    body.remove_prefix(end + 1);
    if (body.size() < 4) {
        return refuse({kProtocolViolation, "insufficient data left in message"});
    }
    const uint32_t length = read_u32(body.data());
    body.remove_prefix(4);
    const bool no_response = length == UINT32_MAX; // -1: the client waits for an empty challenge
    if (!no_response && length > body.size()) {
        return refuse({kProtocolViolation, "insufficient data left in message"});
    }
    if (body.size() != (no_response ? 0 : length)) {
        return refuse({kProtocolViolation, "invalid message format"});
    }
    if (no_response) {
        state_ = State::awaiting_first;
        return {Outcome::challenge, {}, {}};
    }
    return on_client_first(body);
}

ScramServer::Reply ScramServer::on_response(std::string_view body) {
    switch (state_) {
    case State::awaiting_first: return on_client_first(body);
    case State::awaiting_final: return on_client_final(body);
    case State::initial:
    case State::done: break;
    }
    return refuse({kProtocolViolation, "unexpected SASL response"});
}

ScramServer::Reply ScramServer::on_client_first(std::string_view message) {
    auto parsed = parse_client_first(message, binding_);
    if (!parsed) {
        return refuse(parsed.error());
    }
    const auto &first = *parsed;
    cbind_flag_ = first.cbind_flag;
    client_first_bare_ = first.bare;
    nonce_ = std::string(first.nonce) + fresh_nonce();
    server_first_ =
        "r=" + nonce_ + ",s=" + base64_encode(verifier_.salt) + ",i=" + std::to_string(verifier_.iterations);
    state_ = State::awaiting_final;
    return {Outcome::challenge, server_first_, {}};
}

ScramServer::Reply ScramServer::on_client_final(std::string_view message) {
    auto parsed = parse_client_final(message, cbind_flag_, channel_binding_data_);
    if (!parsed) {
        return refuse(parsed.error());
    }
    const auto &final = *parsed;
    if (final.nonce != nonce_) {
        return refuse({kProtocolViolation, "invalid SCRAM response", "Nonce does not match."});
    }
    const Key client_signature =
        signature(verifier_.stored_key, client_first_bare_, server_first_, final.without_proof);
    const Key client_key = final.proof ^ client_signature;
    const bool proven = constant_time_equal(sha256(client_key.view()), verifier_.stored_key);
    if (!proven || !doomed_.empty()) {
        return refuse(password_authentication_failed(
            user_, doomed_.empty() ? fmt::format("Password does not match for user \"{}\".", user_) : doomed_));
    }
    if (is_verifier_) {
        cache_.remember_client_key(verifier_, client_key);
    }
    state_ = State::done;
    const Key server_signature =
        signature(verifier_.server_key, client_first_bare_, server_first_, final.without_proof);
    return {Outcome::accepted, "v=" + base64_encode(server_signature.view()), {}};
}

ScramClient::ScramClient(const Secret &secret, KeyCache &cache) : secret_(secret), cache_(cache) {}

Error ScramClient::fail(Error error) {
    state_ = State::failed;
    return error;
}

Result<std::string> ScramClient::on_mechanisms(std::string_view list) {
    if (state_ != State::initial) {
        return fail({"unexpected SASL authentication request", kProtocolViolation});
    }
    bool offered = false;
    while (!list.empty() && list.front() != '\0' && !offered) {
        const size_t end = list.find('\0');
        offered = end != std::string_view::npos && list.substr(0, end) == kScramMechanism;
        list.remove_prefix(end == std::string_view::npos ? list.size() : end + 1);
    }
    if (!offered) {
        return fail({"none of the server's SASL authentication mechanisms are supported", "0A000"});
    }
    nonce_ = fresh_nonce();
    client_first_bare_ = "n=,r=" + nonce_;
    const std::string message = "n,," + client_first_bare_;
    std::string body(kScramMechanism);
    body.append({'\0', '\0', '\0', '\0', static_cast<char>(message.size())});
    static_assert(3 + 5 + kRawNonceBytes / 3 * 4 < 128, "the length fits its last byte");
    state_ = State::awaiting_continue;
    return body + message;
}

Result<ScramKeys> ScramClient::keys_for(std::string_view salt, int iterations) {
    if (const auto *plain = std::get_if<PlainSecret>(&secret_)) {
        if (iterations < kMinIterationsForPassword) {
            return Error{fmt::format("the server asks for {} SCRAM iterations, but at least {} are required unless "
                                     "pool_passwd has the server's verifier",
                                     iterations, kMinIterationsForPassword),
                         kProtocolViolation};
        }
        return cache_.keys(plain->password.view(), salt, iterations);
    }
    const auto *verifier = std::get_if<ScramVerifier>(&secret_);
    if (verifier == nullptr) {
        return Error{"SCRAM authentication is not possible with an md5 hash", "28000"};
    }
    if (verifier->salt != salt || verifier->iterations != iterations) {
        return Error{"the stored SCRAM-SHA-256 verifier differs from the server's", "28000"};
    }
    const Key *client_key = cache_.client_key(*verifier);
    if (client_key == nullptr) {
        return Error{"the stored SCRAM-SHA-256 verifier is usable only after a client has logged in with its password",
                     "28000"};
    }
    return ScramKeys{*client_key, verifier->stored_key, verifier->server_key};
}

Result<std::string> ScramClient::on_continue(std::string_view data) {
    if (state_ != State::awaiting_continue) {
        return fail({"unexpected SASL challenge", kProtocolViolation});
    }
    const Result<ServerFirst> first = parse_server_first(data, nonce_);
    if (!first) {
        return fail(first.error());
    }
    const Result<ScramKeys> keys = keys_for(first->salt, first->iterations);
    if (!keys) {
        return fail(keys.error());
    }
    const std::string without_proof = "c=biws,r=" + std::string(first->nonce);
    const Key client_signature = signature(keys->stored_key, client_first_bare_, data, without_proof);
    expected_signature_ = signature(keys->server_key, client_first_bare_, data, without_proof);
    state_ = State::awaiting_final;
    return without_proof + ",p=" + base64_encode((keys->client_key ^ client_signature).view());
}

Status ScramClient::on_final(std::string_view data) {
    if (state_ != State::awaiting_final) {
        return fail({"unexpected SASL outcome", kProtocolViolation});
    }
    const Result<Key> received = parse_server_final(data);
    if (!received) {
        return fail(received.error());
    }
    if (!constant_time_equal(*received, expected_signature_)) {
        return fail({"incorrect server signature", "28000"});
    }
    state_ = State::verified;
    return Ok{};
}

} // namespace pgbalancer
