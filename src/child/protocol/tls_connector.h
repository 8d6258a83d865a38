// tls_connector.h: the TLS configuration for connections to one server: trusted authorities and client certificate.
//
// A reload creates a new connector, while open connections share and keep the old one. Only the flag that
// note_encrypted() sets ever changes. load() reads files.
#pragma once

#include "common/result.h"
#include "common/tls_credentials.h"
#include "pgclient/server_tls.h"

#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class TlsConnector;
using TlsConnectorRef = std::shared_ptr<const TlsConnector>;

class TlsConnector {
  public:
    // With sslmode verify-full, the server's certificate must name `host`.
    static Result<TlsConnectorRef> load(const ServerTls &how, const std::string &host);
    // Builds a new connector. A file that cannot be used is reported in `errors` and keeps its contents from `former`,
    // which may be null.
    static TlsConnectorRef reload(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                                  std::vector<std::string> &errors);

    SslMode mode() const { return how_.mode; }
    SSL_CTX *context() const { return context_.get(); }
    const std::string &host() const { return host_; }

    // True for sslmode allow and prefer, where a refused login is retried with the opposite encryption.
    bool has_choice() const { return how_.mode == SslMode::allow || how_.mode == SslMode::prefer; }
    bool begins_encrypted() const { return how_.mode > SslMode::allow || (how_.mode == SslMode::allow && insists_); }
    // Records a successful encrypted login. With sslmode allow, later connections then start with TLS.
    void note_encrypted() const { insists_ = true; }

  private:
    TlsConnector(const ServerTls &how, const std::string &host) : how_(how), host_(host) {}

    ServerTls how_;
    std::string host_;
    TlsContext context_;
    mutable bool insists_ = false;
};

// The connectors of all nodes, by node index.
class TlsConnectors {
  public:
    // Loads all connectors and returns the errors. A file that cannot be used keeps its previous contents.
    std::vector<std::string> load(const Config &config);
    // Returns null if the node has no connector, because its configured TLS files cannot be used.
    TlsConnectorRef to(int node) const {
        return static_cast<size_t>(node) < connectors_.size() ? connectors_[static_cast<size_t>(node)] : nullptr;
    }

  private:
    std::vector<TlsConnectorRef> connectors_;
};

} // namespace pgbalancer
