#include "child/protocol/tls_context.h"

#include "child/credentials.h"
#include "common/files.h"
#include "common/log.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <algorithm>
#include <arpa/inet.h>
#include <ctime>
#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>
#include <string_view>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

// ---- Connections from clients ----

namespace {

constexpr unsigned char kAlpnProtocols[] = "\x0apostgresql";
constexpr size_t kMaxDhFileBytes = 65536;
constexpr int kSlowRsaBits = 3072;

using SetList = int (*)(SSL_CTX *, const char *);
int set_groups(SSL_CTX *context, const char *list) { return static_cast<int>(SSL_CTX_set1_groups_list(context, list)); }

// Sets a list of algorithms, or the former list if OpenSSL refuses the new one; an empty list is not set. Returns the
// list in force.
std::string set_list(SSL_CTX *context, SetList set, const char *name, const std::string &list,
                     const std::string &former, std::vector<std::string> &errors) {
    // A refused list leaves the context without algorithms, so try the list on a scratch context first.
    const auto trial = make_tls_context();
    const bool usable = list.empty() || (trial && set(trial->get(), list.c_str()) == 1);
    if (!usable) {
        errors.push_back(fmt::format("{}: \"{}\" is not a valid value ({})", name, list, last_tls_error()));
    }
    const std::string &chosen = usable ? list : former;
    if (!chosen.empty()) {
        set(context, chosen.c_str());
    }
    return chosen;
}

// In FIPS mode OpenSSL may lack X25519, and then refuses a whole list that names it. The default list must still work.
std::string wanted_groups(const Config &config) {
    const auto trial = make_tls_context();
    const bool lacks_x25519 = trial && set_groups(trial->get(), "X25519") != 1;
    ERR_clear_error();
    return lacks_x25519 && config.ssl_ecdh_curve == Config().ssl_ecdh_curve ? "prime256v1" : config.ssl_ecdh_curve;
}

Result<CHandle<EVP_PKEY, EVP_PKEY_free>> read_dh_parameters(const std::string &path) {
    const auto file = read_edited_file(path, kMaxDhFileBytes);
    if (!file) {
        return make_error("{}: {}", path, file.error().message);
    }
    const std::string_view text = file->text.view();
    ERR_clear_error();
    const CHandle<BIO, BIO_free_all> reader(BIO_new_mem_buf(text.data(), static_cast<int>(text.size())));
    CHandle<EVP_PKEY, EVP_PKEY_free> parameters(PEM_read_bio_Parameters(reader.get(), nullptr));
    if (!parameters) {
        return make_error("{}: could not load DH parameters ({})", path, last_tls_error());
    }
    return parameters;
}

// Returns false if OpenSSL refuses the parameters.
bool use_dh_parameters(SSL_CTX *context, EVP_PKEY *parameters) {
    EVP_PKEY_up_ref(parameters);
    const bool taken = SSL_CTX_set0_tmp_dh_pkey(context, parameters) == 1;
    if (!taken) {
        EVP_PKEY_free(parameters); // the context takes over the reference only on success
    }
    return taken;
}

// ALPN callback. As in PostgreSQL, a client that offers only protocols other than "postgresql" is refused: it reached
// the wrong server. OpenSSL does not call this function for a client without ALPN.
int choose_protocol(SSL *, const unsigned char **chosen, unsigned char *size, const unsigned char *offered,
                    unsigned offered_size, void *) noexcept {
    unsigned char *found = nullptr;
    const int outcome =
        SSL_select_next_proto(&found, size, kAlpnProtocols, sizeof kAlpnProtocols - 1, offered, offered_size);
    *chosen = found;
    return outcome == OPENSSL_NPN_NEGOTIATED ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_ALERT_FATAL;
}

// Verifies the client's certificate but never fails the handshake. The login checks SSL_get_verify_result() later.
int verify_without_failing(X509_STORE_CTX *chain, void *) noexcept {
    (void)X509_verify_cert(chain);
    return 1;
}

std::string channel_binding_data_of(X509 *certificate) {
    int digest_id = NID_undef;
    if (X509_get_signature_info(certificate, &digest_id, nullptr, nullptr, nullptr) != 1 || digest_id == NID_undef) {
        return {}; // the signature has no separate digest, as with Ed25519
    }
    const EVP_MD *digest =
        digest_id == NID_md5 || digest_id == NID_sha1 ? EVP_sha256() : EVP_get_digestbynid(digest_id);
    unsigned char hash[EVP_MAX_MD_SIZE];
    unsigned size = 0;
    if (digest == nullptr || X509_digest(certificate, digest, hash, &size) != 1) {
        return {};
    }
    return {reinterpret_cast<const char *>(hash), size};
}

int64_t seconds_of(const ASN1_TIME *time) {
    tm parts{};
    return ASN1_TIME_to_tm(time, &parts) == 1 ? timegm(&parts) : 0;
}

// The curve of an elliptic key; with TLS 1.2, clients are refused if it is not among the groups.
std::string curve_of(const EVP_PKEY *key) {
    char name[80];
    size_t size = 0;
    return EVP_PKEY_is_a(key, "EC") == 1 && EVP_PKEY_get_group_name(key, name, sizeof name, &size) == 1
               ? std::string(name, size)
               : std::string();
}

// Returns null if neither the files nor `former` provide a usable certificate.
TlsContext context_with_certificate(const Config &config, const TlsAcceptor &former, std::vector<std::string> &errors) {
    auto context = make_tls_context();
    if (!context) {
        errors.push_back(context.error().message);
        return nullptr;
    }
    const TlsIdentity identity{.certificate = config.ssl_cert,
                               .key = config.ssl_key,
                               .passphrase = config.ssl_passphrase,
                               .check_permissions = !config.pgbouncer_files};
    if (!use_identity_or_previous(**context, identity, former.context(), errors)) {
        return nullptr;
    }
    const int64_t now_s = time(nullptr);
    const int64_t expires_s = seconds_of(X509_get0_notAfter(SSL_CTX_get0_certificate(context->get())));
    if (expires_s > now_s || former.expires_s() <= now_s) {
        return std::move(*context);
    }
    errors.push_back(
        fmt::format("{}: the new certificate has expired; the previous certificate stays in use", config.ssl_cert));
    auto kept = make_tls_context();
    return kept && copy_identity(**kept, *former.context()) ? std::move(*kept) : nullptr;
}

} // namespace

TlsAcceptorRef TlsAcceptor::reload(const Config &config, const TlsAcceptorRef &former,
                                   std::vector<std::string> &warnings, std::vector<std::string> &errors) {
    if (config.ssl == ClientEncryption::off) {
        return nullptr;
    }
    const TlsAcceptor none;
    const TlsAcceptor &before = former ? *former : none;
    const std::shared_ptr<TlsAcceptor> made(new TlsAcceptor());
    made->context_ = context_with_certificate(config, before, errors);
    if (!made->context_) {
        return former;
    }
    if (!config.ssl_ca_cert.empty()) {
        trust_authorities(*made->context_, config.ssl_ca_cert, config.ssl_crl_file, before.context(), errors);
        made->set_client_certificates(config);
    }
    made->set_options(config);
    made->set_algorithms(config, before, errors);
    if (!config.ssl_dh_params_file.empty()) {
        made->set_dh_parameters(config.ssl_dh_params_file, before, errors);
    }
    made->check_own_certificate(config.ssl_cert, warnings);
    return made;
}

void TlsAcceptor::set_client_certificates(const Config &config) {
    const bool required = config.ssl == ClientEncryption::verified;
    // If the certificate came without a chain, build the chain once now. OpenSSL would otherwise do so per handshake.
    STACK_OF(X509) *chain = nullptr;
    if (SSL_CTX_get0_chain_certs(context_.get(), &chain) == 1 && sk_X509_num(chain) <= 0) {
        (void)SSL_CTX_build_cert_chain(context_.get(), SSL_BUILD_CHAIN_FLAG_NO_ROOT |
                                                           SSL_BUILD_CHAIN_FLAG_IGNORE_ERROR |
                                                           SSL_BUILD_CHAIN_FLAG_CLEAR_ERROR);
    }
    SSL_CTX_set_verify(context_.get(), SSL_VERIFY_PEER | (required ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT : 0), nullptr);
    if (!required && !config.pgbouncer_auth) { // pgbouncer refuses a bad certificate even if it needs none
        SSL_CTX_set_cert_verify_callback(context_.get(), verify_without_failing, nullptr);
    }
}

void TlsAcceptor::set_options(const Config &config) {
    SSL_CTX *context = context_.get();
    // Read-ahead saves a system call per record, but kernel TLS would miss the bytes read ahead. Buffers are freed
    // while a client is idle. Session resumption is off, because drivers do not use it.
    const bool by_kernel = config.ssl_ktls && why_no_kernel_tls(config).empty();
    SSL_CTX_set_read_ahead(context, by_kernel ? 0 : 1);
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE |
                                  SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER | SSL_MODE_NO_AUTO_CHAIN);
    SSL_CTX_set_options(context, SSL_OP_NO_TICKET | SSL_OP_IGNORE_UNEXPECTED_EOF |
                                     (by_kernel ? SSL_OP_ENABLE_KTLS : 0) |
                                     (config.ssl_prefer_server_ciphers ? SSL_OP_CIPHER_SERVER_PREFERENCE : 0));
    SSL_CTX_set_num_tickets(context, 0);
    SSL_CTX_set_session_cache_mode(context, SSL_SESS_CACHE_OFF);
    SSL_CTX_set_alpn_select_cb(context, choose_protocol, nullptr);
    if (config.ssl_min_protocol_version == TlsVersion::v1_3) {
        SSL_CTX_set_min_proto_version(context, TLS1_3_VERSION); // fails only for a version that OpenSSL does not know
    }
    if (config.ssl_max_protocol_version == TlsVersion::v1_2) {
        SSL_CTX_set_max_proto_version(context, TLS1_2_VERSION);
    }
}

void TlsAcceptor::set_algorithms(const Config &config, const TlsAcceptor &former, std::vector<std::string> &errors) {
    SSL_CTX *context = context_.get();
    ciphers_ = set_list(context, SSL_CTX_set_cipher_list, "ssl_ciphers", config.ssl_ciphers, former.ciphers_, errors);
    tls13_ciphers_ =
        set_list(context, SSL_CTX_set_ciphersuites,
                 config.pgbouncer_messages ? "failed to set the TLSv1.3 cipher suites" : "ssl_tls13_ciphers",
                 config.ssl_tls13_ciphers, former.tls13_ciphers_, errors);
    groups_ = set_list(context, set_groups, "ssl_ecdh_curve", wanted_groups(config), former.groups_, errors);
    if (const std::string own = curve_of(SSL_CTX_get0_privatekey(context)); !groups_.empty() && !own.empty()) {
        // Add the key's own curve. The call fails harmlessly if the curve is already in the list.
        (void)set_groups(context, (groups_ + ":" + own).c_str());
        ERR_clear_error();
    }
}

void TlsAcceptor::set_dh_parameters(const std::string &path, const TlsAcceptor &former,
                                    std::vector<std::string> &errors) {
    auto read = read_dh_parameters(path);
    if (read && use_dh_parameters(context_.get(), read->get())) {
        dh_parameters_ = std::move(*read);
        return;
    }
    errors.push_back(read ? fmt::format("{}: could not load DH parameters ({})", path, last_tls_error())
                          : read.error().message);
    if (former.dh_parameters_ && use_dh_parameters(context_.get(), former.dh_parameters_.get())) {
        dh_parameters_.reset(EVP_PKEY_dup(former.dh_parameters_.get()));
    }
}

void TlsAcceptor::check_own_certificate(const std::string &path, std::vector<std::string> &warnings) {
    X509 *certificate = SSL_CTX_get0_certificate(context_.get());
    channel_binding_data_ = channel_binding_data_of(certificate);
    begins_s_ = seconds_of(X509_get0_notBefore(certificate));
    expires_s_ = seconds_of(X509_get0_notAfter(certificate));
    const int64_t now_s = time(nullptr);
    if (expires_s_ <= now_s) {
        warnings.push_back(fmt::format("{}: the certificate expired on {}", path, utc_time(expires_s_ * 1000000)));
    } else if (begins_s_ > now_s) {
        warnings.push_back(fmt::format("{}: the certificate is not valid yet", path));
    }
    const EVP_PKEY *key = SSL_CTX_get0_privatekey(context_.get());
    if (EVP_PKEY_is_a(key, "RSA") == 1 && EVP_PKEY_get_bits(key) > kSlowRsaBits) {
        warnings.push_back(fmt::format("{}: an RSA key of {} bits costs milliseconds of CPU time per login; an ECDSA "
                                       "P-256 key is about 20 times faster",
                                       path, EVP_PKEY_get_bits(key)));
    }
}

// ---- Connections to servers ----

namespace {

std::string_view bytes_in(const ASN1_STRING *text) {
    return {reinterpret_cast<const char *>(ASN1_STRING_get0_data(text)), static_cast<size_t>(ASN1_STRING_length(text))};
}

// The 4 or 16 bytes of an IP address; empty for a host name. Like libpq, this takes short forms such as 127.1.
std::string address_bytes(const std::string &host) {
    if (in_addr four{}; inet_aton(host.c_str(), &four) != 0) {
        return {reinterpret_cast<const char *>(&four), sizeof four};
    }
    if (in6_addr six{}; inet_pton(AF_INET6, host.c_str(), &six) == 1) {
        return {reinterpret_cast<const char *>(&six), sizeof six};
    }
    return {};
}

// Case does not matter. A name that begins with "*." fits any one label in that place.
bool name_fits_host(std::string_view name, std::string_view host) {
    if (equals_ignoring_case(name, host)) {
        return true;
    }
    const size_t dot = host.find('.');
    return name.size() > 2 && name.starts_with("*.") && dot != 0 && dot != std::string_view::npos &&
           equals_ignoring_case(name.substr(1), host.substr(dot));
}

// Verifies a server's certificate chain, and its name by libpq's rules. OpenSSL's own rules for names differ.
int verify_chain_and_name(X509_STORE_CTX *chain, void *host) noexcept {
    if (X509_verify_cert(chain) != 1) {
        return 0;
    }
    if (!certificate_names_host(*X509_STORE_CTX_get0_cert(chain), *static_cast<const std::string *>(host))) {
        X509_STORE_CTX_set_error(chain, X509_V_ERR_HOSTNAME_MISMATCH);
        return 0;
    }
    return 1;
}

} // namespace

std::vector<std::string> dns_names_in(const X509 &certificate) {
    const CHandle<GENERAL_NAMES, GENERAL_NAMES_free> alternatives(
        static_cast<GENERAL_NAMES *>(X509_get_ext_d2i(&certificate, NID_subject_alt_name, nullptr, nullptr)));
    std::vector<std::string> names;
    for (int i = 0; i < sk_GENERAL_NAME_num(alternatives.get()); i++) {
        int kind = 0;
        const void *value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(alternatives.get(), i), &kind);
        if (kind == GEN_DNS) {
            names.emplace_back(bytes_in(static_cast<const ASN1_STRING *>(value)));
        }
    }
    return names;
}

bool certificate_names_host(const X509 &certificate, const std::string &host) {
    const std::string address = address_bytes(host);
    const int kind_of_host = address.empty() ? GEN_DNS : GEN_IPADD;
    const CHandle<GENERAL_NAMES, GENERAL_NAMES_free> alternatives(
        static_cast<GENERAL_NAMES *>(X509_get_ext_d2i(&certificate, NID_subject_alt_name, nullptr, nullptr)));
    bool has_kind_of_host = false;
    for (int i = 0; i < sk_GENERAL_NAME_num(alternatives.get()); i++) {
        int kind = 0;
        const void *value = GENERAL_NAME_get0_value(sk_GENERAL_NAME_value(alternatives.get(), i), &kind);
        if (kind != GEN_DNS && kind != GEN_IPADD) {
            continue;
        }
        const std::string_view name = bytes_in(static_cast<const ASN1_STRING *>(value));
        const bool malformed = kind == GEN_DNS ? name.find('\0') != std::string_view::npos
                                               : name.size() != sizeof(in_addr) && name.size() != sizeof(in6_addr);
        if (malformed) {
            return false;
        }
        if (kind == GEN_DNS ? name_fits_host(name, host) : name == address) {
            return true;
        }
        has_kind_of_host = has_kind_of_host || kind == kind_of_host;
    }
    // The first common name is checked only if no alternative name has the host's type (DNS name or IP address).
    const X509_NAME *subject = X509_get_subject_name(&certificate);
    const int place = has_kind_of_host ? -1 : X509_NAME_get_index_by_NID(subject, NID_commonName, -1);
    return place >= 0 && name_fits_host(bytes_in(X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, place))), host);
}

TlsConnectorRef TlsConnector::reload(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                                     std::vector<std::string> &errors, bool checks_key_mode) {
    const std::shared_ptr<TlsConnector> made(new TlsConnector(how, how.name_of(host)));
    if (how.mode == SslMode::disable) {
        return made;
    }
    auto context = make_tls_context();
    if (!context) {
        errors.push_back(context.error().message);
        return former;
    }
    made->context_ = std::move(*context);
    SSL_CTX &ctx = *made->context_;
    SSL_CTX_set_read_ahead(&ctx, 1);
    SSL_CTX_set_mode(&ctx,
                     SSL_MODE_RELEASE_BUFFERS | SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER);
    SSL_CTX_set_options(&ctx, SSL_OP_IGNORE_UNEXPECTED_EOF); // a killed server sends no close_notify
    const size_t known_errors = errors.size();
    SSL_CTX *before = former ? former->context() : nullptr;
    const bool has_authorities =
        !how.ca_cert.empty() && trust_authorities(ctx, how.ca_cert, how.crl_file, before, errors);
    // As in libpq, the server's certificate is verified in every mode if certificate authorities are configured.
    if (has_authorities || how.mode == SslMode::verify_ca || how.mode == SslMode::verify_full) {
        SSL_CTX_set_verify(&ctx, SSL_VERIFY_PEER, nullptr);
    }
    if (how.mode == SslMode::verify_full) {
        SSL_CTX_set_cert_verify_callback(&ctx, verify_chain_and_name, &made->host_);
    }
    if (!how.cert.empty()) {
        use_identity_or_previous(ctx, {.certificate = how.cert, .key = how.key, .check_permissions = checks_key_mode},
                                 before, errors);
    }
    return former || errors.size() == known_errors ? made : nullptr;
}

TlsConnectorRef TlsConnectors::make(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                                    std::vector<std::string> &errors) const {
    TlsConnectorRef made = TlsConnector::reload(how, host, former, errors, checks_key_mode_);
    if (SSL_CTX *context = made && made != former ? made->context() : nullptr) {
        set_list(context, SSL_CTX_set_cipher_list, "backend_ssl_ciphers", ciphers_, "", errors);
        set_list(context, SSL_CTX_set_ciphersuites, "backend_ssl_tls13_ciphers", tls13_ciphers_, "", errors);
        if (max_version_ == TlsVersion::v1_2) {
            SSL_CTX_set_max_proto_version(context, TLS1_2_VERSION);
        }
        if (min_version_) {
            SSL_CTX_set_min_proto_version(context, min_version_ == TlsVersion::v1_3 ? TLS1_3_VERSION : TLS1_2_VERSION);
        }
    }
    return made;
}

std::vector<std::string> TlsConnectors::load(const Config &config) {
    if (plain_tls_ != plain_server_tls(config) || min_version_ != config.backend_ssl_min_protocol_version ||
        max_version_ != config.backend_ssl_max_protocol_version || ciphers_ != config.backend_ssl_ciphers ||
        tls13_ciphers_ != config.backend_ssl_tls13_ciphers) {
        plain_version_++;
    }
    checks_key_mode_ = !config.pgbouncer_files;
    min_version_ = config.backend_ssl_min_protocol_version;
    max_version_ = config.backend_ssl_max_protocol_version;
    ciphers_ = config.backend_ssl_ciphers;
    tls13_ciphers_ = config.backend_ssl_tls13_ciphers;
    std::vector<std::string> errors;
    connectors_.resize(std::max(connectors_.size(), config.backends.size()));
    for (size_t i = 0; i < config.backends.size(); i++) {
        if (const BackendConfig &backend = config.backends[i]; !backend.removed) {
            connectors_[i] = make(server_tls_of(backend), backend.hostname, connectors_[i], errors);
        }
    }
    by_host_.clear();
    plain_tls_ = plain_server_tls(config);
    if (!config.databases.empty()) {
        plain_ = make(plain_tls_, "", plain_, errors);
    }
    std::vector<std::string> problems;
    for (std::string &error : errors) {
        if (!std::ranges::contains(problems, error)) {
            problems.push_back(std::move(error)); // report an error only once if several servers share the file
        }
    }
    return problems;
}

TlsConnectorRef TlsConnectors::to_host(const std::string &host) const {
    TlsConnectorRef &connector = by_host_[host];
    if (!connector && plain_) {
        std::vector<std::string> errors; // load() has reported them
        connector = make(plain_tls_, host, plain_, errors);
    }
    return connector;
}

TlsConnectorRef TlsConnectors::with_home_files(const TlsConnectorRef &configured) const {
    const char *home = getenv("HOME");
    if (!configured || home == nullptr) {
        return configured;
    }
    ServerTls how = configured->parameters();
    for (const auto &[path, name] : {std::pair{&how.ca_cert, "root.crt"},
                                     {&how.crl_file, "root.crl"},
                                     {&how.cert, "postgresql.crt"},
                                     {&how.key, "postgresql.key"}}) {
        if (const auto file = fmt::format("{}/.postgresql/{}", home, name);
            path->empty() && access(file.c_str(), F_OK) == 0) {
            *path = file;
        }
    }
    if (how == configured->parameters()) {
        return configured;
    }
    std::vector<std::string> errors;
    const TlsConnectorRef made = make(how, configured->host(), nullptr, errors);
    for (const std::string &error : errors) {
        log_at(LogLevel::warning, "{}", error);
    }
    return made || !configured->may_fall_back() ? made : configured; // libpq would then connect without TLS
}

} // namespace pgbalancer
