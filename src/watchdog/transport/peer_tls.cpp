#include "watchdog/transport/peer_tls.h"

#include "common/result.h"
#include "common/text.h"
#include "common/unique_fd.h"

#include <fcntl.h>
#include <fmt/format.h>
#include <openssl/x509v3.h>
#include <sys/stat.h>
#include <utility>

namespace pgbalancer {

namespace {

Error credentials_error(const std::string &what) { return make_error("{} ({})", what, last_tls_error()); }

// Requires a readable regular file, because OpenSSL would block on a FIFO.
Status check_readable(const std::string &parameter, const std::string &path) {
    if (path.empty()) {
        return make_error("wd_ssl needs {}", parameter);
    }
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC | O_NONBLOCK | O_NOCTTY));
    struct stat status{};
    if (!fd || fstat(fd.get(), &status) != 0) {
        return system_error((fmt::format("{}: could not read", parameter)).c_str(), path);
    }
    return S_ISREG(status.st_mode) ? Status(Ok{}) : make_error("{}: \"{}\" is not a regular file", parameter, path);
}

Status load_certificates(SSL_CTX *context, const Config &config) {
    for (const auto &[parameter, path] :
         {std::pair{"wd_ssl_cert", &config.wd_ssl_cert}, {"wd_ssl_ca_cert", &config.wd_ssl_ca_cert}}) {
        if (Status readable = check_readable(parameter, *path); !readable) {
            return readable;
        }
    }
    if (config.wd_ssl_key.empty()) {
        return Error{"wd_ssl needs wd_ssl_key"};
    }
    if (const Status own = use_identity(*context, {.certificate = config.wd_ssl_cert, .key = config.wd_ssl_key});
        !own) {
        return make_error("wd_ssl_cert and wd_ssl_key: {}", own.error().message);
    }
    if (SSL_CTX_load_verify_file(context, config.wd_ssl_ca_cert.c_str()) != 1) {
        return credentials_error(fmt::format("wd_ssl_ca_cert: no certificates in \"{}\"", config.wd_ssl_ca_cert));
    }
    return Ok{};
}

bool certificate_names(X509 *certificate, const std::string &host) {
    const int address = X509_check_ip_asc(certificate, host.c_str(), 0); // -2 if `host` is not an IP address
    return address == 1 || (address == -2 && X509_check_host(certificate, host.data(), host.size(),
                                                             X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS, nullptr) == 1);
}

} // namespace

Result<std::unique_ptr<PeerCredentials>> PeerCredentials::create(const Config &config) {
    PeerKeys keys{config.wd_authkey, config.wd_former_authkey};
    if (keys.count() == 0 && !config.wd_ssl) {
        return Error{"the watchdog needs wd_authkey (or wd_ssl with certificates) to authenticate its peers"};
    }
    std::unique_ptr<PeerCredentials> credentials(new PeerCredentials(config.pgbalancer_node_id, std::move(keys)));
    if (const Status made = credentials->make_context(config); !made) {
        return made.error();
    }
    return credentials;
}

Status PeerCredentials::make_context(const Config &config) {
    auto context = make_keyed_tls_context();
    if (!context) {
        return context.error();
    }
    context_ = std::move(*context);
    has_certificates_ = config.wd_ssl;
    return config.wd_ssl ? load_certificates(context_.get(), config) : Ok{};
}

TlsSession PeerCredentials::call(int peer, size_t key_index) const {
    if (keys_.count() == 0) {
        return call_with_key(*context_, {}, std::nullopt);
    }
    const PeerKeyName name = keys_.name(key_index % keys_.count(), self_, peer);
    return call_with_key(*context_, name.text(), keys_.secret(name));
}

TlsSession PeerCredentials::answer() const {
    return answer_with_keys(*context_, [this](std::string_view text) -> Result<Key> {
        const auto name = PeerKeyName::from_text(text);
        if (!name) {
            return Error{"the peer is another program or an incompatible pgbalancer version"};
        }
        const auto secret = keys_.secret(*name);
        return secret ? Result<Key>(*secret) : Error{"the peer has a different wd_authkey"};
    });
}

std::string PeerCredentials::refused_text() const {
    const char *what = keys_.count() == 0  ? "certificate"
                       : has_certificates_ ? "wd_authkey or certificate"
                                           : "wd_authkey";
    return fmt::format("the peer rejects this pgbalancer's {}", what);
}

Status PeerCredentials::check(const TlsSession &session, const PeerConfig &peer) const {
    if (!session.by_key()) {
        return check_certificate(session, peer);
    }
    const auto name = PeerKeyName::from_text(session.handshake().key_name);
    if (!name || !keys_.has(name->key)) {
        return Error{"the peer has a different wd_authkey"};
    }
    // check_hello() checks earlier which peer the caller wants, because it can explain that mistake to the caller.
    const bool answers = SSL_is_server(session.raw()) == 1;
    const int other = answers ? name->from : name->to;
    if (other != peer.id || (answers ? name->to : name->from) != self_) {
        return make_error("the key presented belongs to peer {}", other);
    }
    return Ok{};
}

// Verifies the chain again, because the trusted authorities may have changed since the connection was made.
Status PeerCredentials::check_certificate(const TlsSession &session, const PeerConfig &peer) const {
    X509 *certificate = SSL_get0_peer_certificate(session.raw());
    if (certificate == nullptr) {
        return Error{"the peer sent no certificate"};
    }
    const std::unique_ptr<X509_STORE_CTX, FreeSsl> chain(X509_STORE_CTX_new());
    if (!chain || X509_STORE_CTX_init(chain.get(), SSL_CTX_get_cert_store(context_.get()), certificate,
                                      SSL_get_peer_cert_chain(session.raw())) != 1) {
        return credentials_error("could not verify the peer's certificate");
    }
    if (X509_verify_cert(chain.get()) != 1) {
        return make_error("the peer's certificate is not trusted: {}",
                          X509_verify_cert_error_string(X509_STORE_CTX_get_error(chain.get())));
    }
    if (!certificate_names(certificate, peer.hostname)) {
        return make_error("the peer's certificate does not name \"{}\" (hostname{})", peer.hostname, peer.id);
    }
    return Ok{};
}

} // namespace pgbalancer
