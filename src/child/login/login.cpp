#include "child/login/login.h"

#include "child/protocol/wire.h"
#include "common/descriptors.h"
#include "common/passwords.h"

#include <algorithm>
#include <unistd.h>

namespace pgbalancer {

// ---- Login limits ----

namespace {

constexpr int64_t kForgetIntervalMs = 6000; // one failure is forgotten per interval, which makes ten a minute
constexpr int64_t kFreeFailures = 10;
constexpr int64_t kStepMs = 100; // added delay for each failure beyond kFreeFailures

} // namespace

LoginPermit::LoginPermit(SharedState &shared, int worker, const PeerAddress &address, int64_t now_ms)
    : shared_(shared), since_ms_(now_ms), cells_(shared.cells_of(address)), worker_(worker) {
    bump(shared_.worker(worker_).counters.logging_in);
    for (const uint32_t cell : cells_) {
        shared_.clients_logging_in(worker_)[cell].fetch_add(1, std::memory_order_relaxed);
    }
}

LoginPermit::~LoginPermit() {
    drop(shared_.worker(worker_).counters.logging_in);
    for (const uint32_t cell : cells_) {
        shared_.clients_logging_in(worker_)[cell].fetch_sub(1, std::memory_order_relaxed);
    }
}

uint64_t clients_logging_in(const SharedState &shared, const PeerAddress &address) {
    uint64_t fewest = UINT64_MAX;
    for (const uint32_t cell : shared.cells_of(address)) {
        uint64_t here = 0;
        for (int worker = 0; worker < shared.worker_count(); worker++) {
            here += shared.clients_logging_in(worker)[cell].load(std::memory_order_relaxed);
        }
        fewest = std::min(fewest, here);
    }
    return fewest;
}

int64_t note_failed_login(const SharedState &shared, const PeerAddress &address, int64_t now_ms, int64_t max_delay_ms) {
    // Cap the count where the delay reaches `max_delay_ms`, so that a long series of failures is also forgotten soon.
    const int64_t max_failures = kFreeFailures + (max_delay_ms + kStepMs - 1) / kStepMs;
    int64_t fewest = max_failures;
    for (const uint32_t cell : shared.cells_of(address)) {
        std::atomic<int64_t> &forgotten = shared.failed_logins()[cell];
        int64_t before = forgotten.load(std::memory_order_relaxed);
        int64_t after = 0;
        do {
            after = std::min(std::max(before, now_ms) + kForgetIntervalMs, now_ms + max_failures * kForgetIntervalMs);
        } while (!forgotten.compare_exchange_weak(before, after, std::memory_order_relaxed));
        fewest = std::min(fewest, (after - now_ms + kForgetIntervalMs - 1) / kForgetIntervalMs);
    }
    return std::clamp((fewest - kFreeFailures) * kStepMs, int64_t{0}, max_delay_ms);
}

// ---- The state machine ----

namespace {

constexpr int kMaxEncryptionRequests = 2; // one for TLS and one for GSSAPI, as in PostgreSQL
// The codes of the Authentication messages.
enum ClientAuthCode : uint32_t { kRequestCleartext = 3, kRequestMd5 = 5, kRequestSasl = 10, kSaslContinue, kSaslFinal };
constexpr uint32_t kMaxPasswordLength = kMaxPasswordMessageBytes + 4;

void append_authentication(std::string &out, uint32_t code, std::string_view data = {}) {
    MessageWriter(out).begin('R').u32(code).bytes(data).end();
}

void append_negotiation(std::string &out, const StartupMessage &startup) {
    MessageWriter w(out);
    w.begin('v').u32(startup.agreed_version()).u32(static_cast<uint32_t>(startup.unknown_protocol_options.size()));
    for (const auto &option : startup.unknown_protocol_options) {
        w.string(option);
    }
    w.end();
}

// True if server_user_map maps this user only through `all`. The server usually checks a user name, by refusing a login
// without a role of exactly that name. A name mapped through `all` never gets that check.
bool is_mapped_only_by_all(const Config &config, const StartupMessage &startup) {
    return server_user_of(config, startup) != startup.user &&
           !std::ranges::contains(config.server_user_map, startup.user, &ServerUserEntry::user);
}

bool has_own_account(int socket) {
    const auto peer = peer_credentials(socket);
    return peer && peer->uid == getuid();
}

// pgbouncer's error for a client that a method without a password refuses.
std::string_view pgbouncer_refusal(HbaMethod method) {
    return method == HbaMethod::cert   ? "certificate authentication failed"
           : method == HbaMethod::peer ? "unix socket login rejected"
                                       : "\"trust\" authentication failed";
}

// Like check_certificate(). pgbouncer also accepts the certificate's alternative names.
IdentityCheck check_any_name(const HbaRule &rule, HbaRequest request, const EncryptedClient &client,
                             const IdentMaps &maps) {
    for (const std::string &name : client.certificate_dns_names) {
        request.client_cert_cn = name;
        if (check_certificate(rule, request, maps).match == HbaMatch::yes) {
            return {};
        }
    }
    request.client_cert_cn = client.certificate_cn;
    return check_certificate(rule, request, maps);
}

} // namespace

const std::string &server_user_of(const Config &config, const StartupMessage &startup) {
    const DatabaseConfig *own = config.find_database(startup.database);
    if (!startup.replication || startup.replication_value == "database" || (own != nullptr && !own->user.empty())) {
        return config.server_user_for(startup.database, startup.user);
    }
    // Physical replication follows its entry, but has no database for server_user_map.
    const auto mapped = std::ranges::find_if(config.server_user_map, [&startup](const ServerUserEntry &entry) {
        return entry.database.empty() && (entry.user.empty() || entry.user == startup.user);
    });
    return mapped != config.server_user_map.end() ? mapped->server_user : startup.user;
}

Login::Outcome Login::refuse(std::string sqlstate, std::string message, std::string log_detail) {
    refusal_ = {{std::move(sqlstate), std::move(message), {}, std::move(log_detail)}};
    return Outcome::refused;
}

Login::Outcome Login::fail_authentication(AuthError why) {
    refusal_ = {{std::move(why)}, true};
    refusal_.is_guess = refusal_.sqlstate == "28P01";
    return Outcome::refused;
}

Login::Outcome Login::take(std::string_view data, const Rules &rules, size_t &taken, std::string &out) {
    if (!started_) {
        return take_first_packet(data, rules, taken, out);
    }
    if (data.size() < kHeaderBytes) {
        return Outcome::more;
    }
    const MessageHeader header = read_header(data.data());
    if (header.type != 'p') {
        return refuse("08P01", fmt::format("expected password response, got message type {}",
                                           static_cast<unsigned char>(header.type)));
    }
    if (header.length < 4 || header.length > kMaxPasswordLength) {
        return refuse("08P01", "invalid password response length");
    }
    if (data.size() < header.total()) {
        return Outcome::more;
    }
    taken = header.total();
    return take_password_message(data.substr(kHeaderBytes, header.body()), rules, out);
}

// ---- The first packet ----

Login::Outcome Login::take_first_packet(std::string_view data, const Rules &rules, size_t &taken, std::string &out) {
    if (data.size() < 4) {
        return Outcome::more;
    }
    const auto length = startup_length(data);
    if (!length) {
        const bool proxied = length.error().message == kProxyHeader;
        return refuse(length.error().sqlstate, length.error().message,
                      proxied ? " from an address that is not in proxy_protocol_networks" : "");
    }
    if (data.size() < *length) {
        return Outcome::more;
    }
    taken = *length;
    auto first = read_first_packet(data.substr(0, *length), rules.config.ignore_startup_parameters,
                                   rules.config.track_extra_parameters);
    if (!first) {
        return refuse(first.error().sqlstate, first.error().message);
    }
    if (const auto *request = std::get_if<EncryptionRequest>(&*first)) {
        return take_encryption_request(*request, data.size() > *length, rules, out);
    }
    if (const auto *request = std::get_if<CancelRequest>(&*first)) {
        cancel_request_ = *request;
        return Outcome::cancels;
    }
    startup_ = std::move(std::get<StartupMessage>(*first));
    started_ = true;
    return Outcome::started;
}

Login::Outcome Login::take_encryption_request(EncryptionRequest request, bool more, const Rules &rules,
                                              std::string &out) {
    if (std::exchange(encryption_code_, request.code) == request.code || encrypted_ != nullptr) {
        const Error why = unsupported_protocol(request.code); // the request is a repeat, or TLS is already active
        return refuse(why.sqlstate, why.message);
    }
    if (++encryption_requests_ > kMaxEncryptionRequests) {
        return refuse("08P01", "too many encryption requests");
    }
    const bool granted = request.is_ssl() && rules.offers_tls && !address_.is_local_socket();
    if (!granted) {
        out += 'N';
    }
    // Bytes that follow an encryption request are unencrypted, and an attacker may have injected them (CVE-2021-23214).
    if (more) {
        return refuse("08P01", request.is_ssl() ? "received unencrypted data after SSL request"
                                                : "received unencrypted data after GSSAPI encryption request");
    }
    return granted ? Outcome::starts_tls : Outcome::more;
}

// ---- Authentication ----

Login::Outcome Login::authenticate(const Rules &rules, std::string &out) {
    if (startup_.agreed_version() != (kProtocol30 | startup_.minor) || !startup_.unknown_protocol_options.empty()) {
        append_negotiation(out, startup_);
    }
    is_own_account_ = rules.config.is_console(startup_.database) && startup_.user == kConsoleName &&
                      address_.is_local_socket() && has_own_account(rules.socket);
    if (is_own_account_) {
        return Outcome::authenticated;
    }
    if (const std::string_view missing = missing_encryption(rules.config.ssl, address_, encrypted_.get());
        !missing.empty()) {
        return fail_authentication({"28000", std::string(missing), {}, {}, "SSL required"});
    }
    return decide(rules, out);
}

Login::Outcome Login::resume(const std::string *host_name, const Rules &rules, std::string &out) {
    if (host_name != nullptr) {
        host_name_ = *host_name;
    } else if (rules.members == nullptr) {
        // Refuse instead of skipping the rule: a later rule could admit a client that this rule would reject.
        return fail_authentication(
            {.sqlstate = "57P03",
             .message = "role memberships are not loaded yet",
             .detail = "A rule in pool_hba.conf needs the role memberships from the primary.",
             .log_detail = "a pool_hba.conf rule uses +role or samerole, and the primary has not answered yet"});
    }
    return decide(rules, out);
}

// Chooses the authentication method, from pool_hba if it is enabled and otherwise from client_auth_method.
Login::Outcome Login::decide(const Rules &rules, std::string &out) {
    method_ = rules.config.client_auth_method;
    if (uses_hba_rules(rules.config)) {
        if (const Outcome outcome = apply_hba_rules(rules); outcome != Outcome::more) {
            return outcome;
        }
    } else if ((method_ == ClientAuthMethod::trust || method_ == ClientAuthMethod::any) &&
               !trust_allowed(address_, rules.config.allow_trust_remote)) {
        return fail_authentication(
            {"28000", "trust authentication is allowed only for local clients", {}, "allow_trust_remote is off"});
    }
    const DatabaseConfig *entry =
        rules.config.is_console(startup_.database) ? nullptr : rules.config.find_database(startup_.database);
    const char *mistake = entry == nullptr ? nullptr
                          : method_ == ClientAuthMethod::any && !external_ && entry->user.empty()
                              ? "the method \"any\" needs a database entry with a user"
                          : external_ && rules.config.pgbouncer_auth && !entry->auth_user.empty()
                              ? "LDAP and PAM cannot be used for a database entry with an auth_user"
                              : nullptr;
    if (mistake != nullptr) {
        return fail_authentication({"28000", mistake, {}, mistake, kBouncerConfigError});
    }
    if (external_) {
        append_authentication(out, kRequestCleartext);
        return Outcome::more;
    }
    // pgbouncer trusts only users that it knows.
    const bool needs_user =
        method_ != ClientAuthMethod::any && (method_ != ClientAuthMethod::trust || rules.config.pgbouncer_auth);
    if (rules.uses_auth_query && needs_user && !is_listed(rules)) {
        return Outcome::needs_secret;
    }
    return request_password(rules, out);
}

bool Login::is_listed(const Rules &rules) const {
    return rules.passwords.find(startup_.user) != nullptr ||
           (rules.config.pgbouncer_auth && rules.passwords.without_secret().contains(startup_.user));
}

Login::Outcome Login::apply_hba_rules(const Rules &rules) {
    static const EncryptedClient kNone;
    const EncryptedClient &client = encrypted_ ? *encrypted_ : kNone;
    const HbaRequest request{.address = address_,
                             .database = startup_.database,
                             .user = startup_.user,
                             .replication = !startup_.replication                      ? Replication::none
                                            : startup_.replication_value == "database" ? Replication::logical
                                                                                       : Replication::physical,
                             .tls = encrypted_ != nullptr,
                             .client_cert_verified = client.certificate_verified,
                             .client_cert_cn = client.certificate_cn,
                             .client_cert_dn = client.certificate_dn,
                             .host_name = host_name_ ? &*host_name_ : nullptr,
                             .members = rules.members};
    const auto [rule, match] = rules.hba.decide(request);
    if (match == HbaMatch::no || (match == HbaMatch::yes && rule->method == HbaMethod::reject)) {
        return fail_authentication(hba_refusal(request, rule));
    }
    IdentityCheck identity{.match = match};
    if (match == HbaMatch::yes) {
        hba_method_ = rule->method;
        identity = rule->method == HbaMethod::peer
                       ? check_peer(*rule, request,
                                    address_.is_local_socket() ? peer_os_user(rules.socket)
                                                               : Error{"the client does not use a Unix-domain socket"},
                                    rules.hba.maps())
                   : rules.config.pgbouncer_auth ? check_any_name(*rule, request, client, rules.hba.maps())
                                                 : check_certificate(*rule, request, rules.hba.maps());
        identity.refusal.pgbouncer_reason = pgbouncer_refusal(rule->method);
    }
    switch (identity.match) {
    case HbaMatch::no: return fail_authentication(std::move(identity.refusal));
    case HbaMatch::needs_host_name: return Outcome::needs_host_name;
    case HbaMatch::needs_members:
        return rules.members != nullptr && rules.members->too_many()
                   ? fail_authentication({"53400", kTooManyMembers, {}, {}})
                   : Outcome::needs_members;
    case HbaMatch::yes: break;
    }
    switch (rule->method) {
    case HbaMethod::password: method_ = ClientAuthMethod::password; break;
    case HbaMethod::md5: method_ = ClientAuthMethod::md5; break;
    case HbaMethod::scram_sha_256: method_ = ClientAuthMethod::scram_sha_256; break;
    case HbaMethod::ldap:
    case HbaMethod::pam: external_ = rule->external; break;
    default: method_ = ClientAuthMethod::trust; break; // trust, peer and cert need no password
    }
    return Outcome::more;
}

Login::Outcome Login::resume(const FetchedSecret &fetched, const Rules &rules, std::string &out) {
    fetched_ = std::make_unique<FetchedSecret>(fetched);
    if (rules.config.pgbouncer_messages && !fetched.failure.empty()) {
        return fail_authentication({"08P01", fetched.failure, {}, fetched.why_not});
    }
    if (fetched.server_failed) { // with 57P03, a driver with several hosts tries the next host
        return fail_authentication({.sqlstate = "57P03",
                                    .message = "could not check the login because the server is unavailable",
                                    .log_detail = fetched.why_not});
    }
    return request_password(rules, out);
}

Login::Outcome Login::request_password(const Rules &rules, std::string &out) {
    if (method_ == ClientAuthMethod::trust && rules.config.pgbouncer_auth &&
        !(fetched_ ? fetched_->has_row : is_listed(rules))) {
        return fail_authentication({"28000",
                                    fmt::format("user \"{}\" is not known", startup_.user),
                                    {},
                                    fetched_ ? fetched_->why_not : "no such user: " + startup_.user,
                                    fetched_ ? "no such user" : pgbouncer_refusal(hba_method_)});
    }
    decision_ = decide_client_auth(method_, startup_.user, secret(rules));
    if (fetched_ && !fetched_->secret) {
        decision_.log_detail = fetched_->why_not;
    } else if (rules.config.pgbouncer_messages && secret(rules) == nullptr) {
        const bool exists = rules.config.is_console(startup_.database) || rules.config.has_database(startup_.database);
        decision_.log_detail = fmt::format("auth_file has no password for user \"{}\"{}", startup_.user,
                                           exists ? "" : ", and auth_query cannot run: no such database");
    }
    if (method_ == ClientAuthMethod::md5 && secret(rules) == nullptr) {
        const SecretKinds &listed = rules.passwords.kinds();
        if (fetched_ ? !fetched_->hashes_are_md5
                     : rules.keys.chooses_scram(startup_.user, listed.verifiers, listed.others)) {
            decision_.exchange = AuthExchange::sasl_scram;
        }
    }
    switch (decision_.exchange) {
    case AuthExchange::none: return Outcome::authenticated;
    case AuthExchange::cleartext_password: append_authentication(out, kRequestCleartext); break;
    case AuthExchange::md5_password:
        random_bytes(salt_);
        append_authentication(out, kRequestMd5, {reinterpret_cast<const char *>(salt_.data()), salt_.size()});
        break;
    case AuthExchange::sasl_scram: {
        const std::string_view channel_binding_data =
            encrypted_ ? std::string_view(encrypted_->channel_binding_data) : std::string_view();
        scram_ = std::make_unique<ScramServer>(startup_.user, secret(rules), rules.keys, channel_binding_data);
        std::string mechanisms;
        if (!channel_binding_data.empty()) {
            mechanisms.append(kScramPlusMechanism).push_back('\0');
        }
        mechanisms.append(kScramMechanism).append(2, '\0');
        append_authentication(out, kRequestSasl, mechanisms);
        break;
    }
    }
    return Outcome::more;
}

Login::Outcome Login::take_password_message(std::string_view body, const Rules &rules, std::string &out) {
    if (scram_) {
        const bool first = !std::exchange(scram_started_, true);
        auto answer = first ? scram_->on_initial_response(body) : scram_->on_response(body);
        switch (answer.outcome) {
        case ScramServer::Outcome::challenge:
            append_authentication(out, kSaslContinue, answer.data);
            return Outcome::more;
        case ScramServer::Outcome::refused:
            if (decision_.doomed && !answer.error.log_detail.empty()) {
                answer.error.log_detail = decision_.log_detail;
            }
            // The text follows the method and not the exchange, so that it is the same for unknown users.
            if (method_ == ClientAuthMethod::scram_sha_256) {
                answer.error.pgbouncer_reason = "SASL authentication failed";
            }
            return fail_authentication(std::move(answer.error));
        case ScramServer::Outcome::accepted:
            append_authentication(out, kSaslFinal, answer.data);
            return finish_authentication();
        }
    }
    const auto read = read_password_message(body);
    if (!read) {
        return fail_authentication(read.error());
    }
    const std::string_view password = *read;
    if (external_) {
        password_ = std::make_unique<const SecretText>(password);
        checks_spelling_ = is_mapped_only_by_all(rules.config, startup_);
        return Outcome::needs_external_check;
    }
    const std::string &user = startup_.user;
    const Secret *expected = secret(rules);
    const bool accepted =
        expected != nullptr && !decision_.doomed &&
        (decision_.exchange == AuthExchange::md5_password ? md5_response_matches(*expected, user, salt_, password)
                                                          : password_matches(*expected, user, password, rules.keys));
    return accepted ? finish_authentication()
                    : fail_authentication(password_authentication_failed(user, decision_.log_detail));
}

PasswordCheckRequest Login::check_request() const {
    return {.rule = *external_,
            .client = address_.is_local_socket() ? std::string() : address_.text(),
            .user = startup_.user,
            .password = *password_,
            .timeout = {},
            .checks_spelling = checks_spelling_};
}

Login::Outcome Login::resume(const PasswordCheckResult &answer) {
    const std::string method = std::holds_alternative<PamRule>(*external_) ? "PAM" : "LDAP";
    if (answer.accepted) {
        return Outcome::authenticated;
    }
    const Outcome outcome = fail_authentication(
        {.sqlstate = "28000",
         .message = fmt::format("{} authentication failed for user \"{}\"", method, startup_.user),
         .log_detail = answer.why_not,
         .pgbouncer_reason = method == "PAM" ? "PAM authentication failed" : "LDAP authentication failed"});
    refusal_.is_guess = !answer.unanswered;
    return outcome;
}

// Finishes a login whose password was correct. As in PostgreSQL, the right to log in is checked after the password.
Login::Outcome Login::finish_authentication() {
    if (fetched_ && !fetched_->may_log_in) {
        return fail_authentication({"28000", fmt::format("role \"{}\" is not permitted to log in", startup_.user)});
    }
    return Outcome::authenticated;
}

} // namespace pgbalancer
