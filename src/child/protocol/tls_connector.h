// tls_connector.h: what TLS connections to one server begin with: whom to believe, and what to show.
//
// A reload makes a new one; connections keep theirs, which is why it is shared. All that changes in it is what it has
// learnt of the server. load() reads files.
#pragma once

#include "common/result.h"
#include "common/tls_credentials.h"
#include "server/server_tls.h"

#include <memory>
#include <string>
#include <vector>

namespace pgbalancer {

class TlsConnector;
using TlsConnectorRef = std::shared_ptr<const TlsConnector>;

class TlsConnector {
  public:
    // `host`: as the server's certificate has to name it, with sslmode verify-full.
    static Result<TlsConnectorRef> load(const ServerTls &how, const std::string &host);
    // Each file that cannot be used is named in `errors` and keeps what it was in `former` (null: there is none); all
    // else is taken over.
    static TlsConnectorRef reload(const ServerTls &how, const std::string &host, const TlsConnectorRef &former,
                                  std::vector<std::string> &errors);

    SslMode mode() const { return how_.mode; }
    SSL_CTX *context() const { return context_.get(); }
    const std::string &host() const { return host_; }

    // With allow and prefer the other way is tried, too, if the server lets nobody in by the first.
    bool has_choice() const { return how_.mode == SslMode::allow || how_.mode == SslMode::prefer; }
    bool begins_encrypted() const { return how_.mode > SslMode::allow || (how_.mode == SslMode::allow && insists_); }
    // A connection has come about: others need not find out again that the server insists on it.
    void note_encrypted() const { insists_ = true; }

  private:
    TlsConnector(const ServerTls &how, const std::string &host) : how_(how), host_(host) {}

    ServerTls how_;
    std::string host_;
    TlsContext context_;
    mutable bool insists_ = false;
};

// Those to all nodes, by their index.
class TlsConnectors {
  public:
    // A file that cannot be used keeps what it had before. Returns what is wrong.
    std::vector<std::string> load(const Config &config);
    // Null: there is none, as what the configuration names cannot be used.
    TlsConnectorRef to(int node) const {
        return static_cast<size_t>(node) < connectors_.size() ? connectors_[static_cast<size_t>(node)] : nullptr;
    }

  private:
    std::vector<TlsConnectorRef> connectors_;
};

} // namespace pgbalancer
