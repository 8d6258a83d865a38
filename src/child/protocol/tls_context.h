// tls_context.h: the TLS configuration: certificates, keys, trusted authorities and handshake options. A TlsAcceptor is
// for client connections, and a TlsConnector for the connections to one server.
//
// A reload creates new objects, while open connections share and keep the old ones. Loading reads files.
#pragma once

#include "common/result.h"
#include "common/tls_credentials.h"
#include "config/config.h"
#include "pgclient/connection.h"

#include <cstdint>
#include <memory>
#include <openssl/x509.h>
#include <optional>
#include <string>
#include <unordered_map>
#include <vector>

namespace pgbalancer {

class TlsAcceptor;
using TlsAcceptorRef = std::shared_ptr<const TlsAcceptor>;

// The TLS configuration for client connections. Immutable.
class TlsAcceptor {
  public:
    // Builds a new acceptor. A file or value that cannot be used is reported in `errors` and keeps its value from
    // `former`, which may be null. An expired certificate does not replace a valid one. Returns null if ssl is off or
    // there is no certificate at all. `warnings` receives problems that are likely to lock clients out or slow them
    // down.
    static TlsAcceptorRef reload(const Config &config, const TlsAcceptorRef &former, std::vector<std::string> &warnings,
                                 std::vector<std::string> &errors);

    SSL_CTX *context() const { return context_.get(); }
    // The certificate's hash for SCRAM-SHA-256-PLUS (RFC 5929, tls-server-end-point). Empty if no hash is defined for
    // the certificate's signature algorithm.
    const std::string &channel_binding_data() const { return channel_binding_data_; }
    // The certificate's validity period, in seconds since the Unix epoch.
    int64_t begins_s() const { return begins_s_; }
    int64_t expires_s() const { return expires_s_; }

  private:
    TlsAcceptor() = default;
    void set_options(const Config &config);
    void set_algorithms(const Config &config, const TlsAcceptor &former, std::vector<std::string> &errors);
    void set_dh_parameters(const std::string &path, const TlsAcceptor &former, std::vector<std::string> &errors);
    void set_client_certificates(const Config &config);
    void check_own_certificate(const std::string &path, std::vector<std::string> &warnings);

    TlsContext context_;
    // The values in force. The next reload falls back to them if its own are invalid.
    std::string ciphers_;
    std::string tls13_ciphers_;
    std::string groups_;
    CHandle<EVP_PKEY, EVP_PKEY_free> dh_parameters_;

    std::string channel_binding_data_;
    int64_t begins_s_ = 0;
    int64_t expires_s_ = 0;
};

// Returns true if a server's certificate names `host`, which is a host name or an IP address. For sslmode verify-full.
// The rules are libpq's (PostgreSQL manual, "Client Verification of Server Certificates"). Health checks connect by
// libpq and sessions do not; with other rules a server could be up while no session can use it.
bool certificate_names_host(const X509 &certificate, const std::string &host);

// Returns the certificate's alternative names of type DNS.
std::vector<std::string> dns_names_in(const X509 &certificate);

class TlsConnector;
using TlsConnectorRef = std::shared_ptr<const TlsConnector>;

// The TLS configuration for the connections to one node. Immutable, except for the flag that note_encrypted() sets.
class TlsConnector {
  public:
    // Builds a new connector. A file that cannot be used is reported in `errors` and keeps its contents from `former`,
    // which may be null. With sslmode verify-full, the server's certificate must name `host`.
    static TlsConnectorRef reload(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                                  std::vector<std::string> &errors, bool checks_key_mode = true);

    const ServerTls &parameters() const { return how_; }
    SslMode mode() const { return how_.mode; }
    SSL_CTX *context() const { return context_.get(); }
    const std::string &host() const { return host_; }

    // True for sslmode allow and prefer, where a refused login is retried with the opposite encryption.
    bool may_fall_back() const { return how_.mode == SslMode::allow || how_.mode == SslMode::prefer; }
    bool begins_encrypted() const { return how_.mode > SslMode::allow || (how_.mode == SslMode::allow && needs_tls_); }
    // Records a successful encrypted login. With sslmode allow, later connections then start with TLS.
    void note_encrypted() const { needs_tls_ = true; }

  private:
    TlsConnector(const ServerTls &how, const std::string &host) : how_(how), host_(host) {}

    ServerTls how_;
    std::string host_;
    TlsContext context_;
    mutable bool needs_tls_ = false;
};

// The connectors of all nodes, by node index, and of the plain servers, by host.
class TlsConnectors {
  public:
    // Loads all connectors and returns the errors. A file that cannot be used keeps its previous contents.
    std::vector<std::string> load(const Config &config);
    // Returns null if the node has no connector, because its configured TLS files cannot be used.
    TlsConnectorRef to(int node) const {
        return static_cast<size_t>(node) < connectors_.size() ? connectors_[static_cast<size_t>(node)] : nullptr;
    }
    // Likewise for a plain server, to which the general backend_ssl* parameters apply. The first call for a host after
    // load() reads the files.
    TlsConnectorRef to_host(const std::string &host) const;
    // Adds the files in ~/.postgresql that libpq would use where `configured` names none. Reads them at each call.
    TlsConnectorRef with_home_files(const TlsConnectorRef &configured) const;
    // Changes when load() finds other TLS parameters for the plain servers.
    uint32_t plain_version() const { return plain_version_; }

  private:
    TlsConnectorRef make(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                         std::vector<std::string> &errors) const;

    std::optional<TlsVersion> min_version_, max_version_; // these four are the same for all servers
    std::string ciphers_;
    std::string tls13_ciphers_;
    bool checks_key_mode_ = true;
    uint32_t plain_version_ = 0;
    std::vector<TlsConnectorRef> connectors_;
    ServerTls plain_tls_;
    TlsConnectorRef plain_; // for no host; it supplies the contents of files that have become unusable
    mutable std::unordered_map<std::string, TlsConnectorRef> by_host_;
};

} // namespace pgbalancer
