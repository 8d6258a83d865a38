// api_server.h: takes a request to its response: checks the caller's rights, calls the handler, and logs the request.
//
// ApiServer owns the HTTP server and the ports of all three APIs. It gives handlers what they need: shared memory, the
// configuration, the authenticator, and the load of the last hour. Runs in the single thread of the REST API
// process; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/network.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "restapi/access/access_policy.h"
#include "restapi/access/authenticator.h"
#include "restapi/core/reports.h"
#include "restapi/core/route.h"
#include "restapi/core/sql_requests.h"
#include "restapi/core/supervisor_requests.h"
#include "restapi/http/http_server.h"
#include "shm/shared_state.h"

#include <cstdint>
#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

class ApiServer final : public HttpServer::Owner {
  public:
    // All arguments but `config` must outlive the ApiServer. `definition` serves the listeners passed to listen().
    ApiServer(EventLoop &loop, SharedState &shared, ControlChannel &control, const Config &config,
              const ApiDefinition &definition);

    // Applies `config` to new connections and requests, and reloads the certificate, users and keys. An unusable file
    // keeps its previous contents and is reported as "PATH:LINE: why". Without a usable certificate, an ApiServer that
    // was started with TLS refuses all connections, and one that has served plain HTTP continues to do so.
    std::vector<std::string> configure(const Config &config);
    HttpServer &http() { return http_; }
    // Accepts connections on `fd`, which must be bound, listening and non-blocking, and must stay open.
    void listen(int fd);
    // Opens these further ports and closes all others, with their connections. Ports change at run time, because the
    // Patroni API has one for each node. A port that fails to open is logged once, and retried at the next call.
    void set_ports(const std::vector<ApiPort> &wanted);
    // Returns the error of the lowest port that could not be opened, or an empty string if all are open.
    std::string port_error() const { return port_errors_.empty() ? "" : port_errors_.begin()->second; }

    const SharedState &shared() const { return shared_; }
    const Config &config() const { return config_; }
    // The configuration as last read, including values that wait for a restart. Its `config` is always set.
    const ConfigLoad &config_file() const { return config_file_; }
    void set_config_file(ConfigLoad load) { config_file_ = std::move(load); }
    Authenticator &authenticator() { return authenticator_; }
    EventStream &events() { return events_; }
    SupervisorRequests &requests() { return requests_; }
    SqlRequests &sql() { return sql_; }
    LoadRates rates() const { return total_rates_.rates(); }
    LoadRates rates_of(int node) const { return node_rates_[static_cast<size_t>(node)].rates(); }
    const LoadHistory &history() const { return history_; }

    // Sends the response to a call. A handler that returns its response need not call this.
    void respond(const ApiCall &call, HttpResponse response);

    // Decides which values a response masks: a caller that has logged in as an administrator sees more. Checks the
    // credentials also where the route needs none.
    Viewer viewer_of(ApiCall &call);
    bool is_still_authorized(ApiCall &call) { return !check_address(call) && !check_caller(call); }

    // Counts a password attempt from the caller's address. Returns false if that address has failed too often.
    bool allow_login_attempt(const ApiCall &call) { return login_limiter_.allow(call.peer, call.began_us); }
    void refund_login_attempt(const ApiCall &call) { login_limiter_.refund(call.peer); }

  private:
    void on_request(HttpTicket ticket, HttpRequest request, const HttpPeer &peer) override;
    HeadDecision on_head(const HttpRequest &request, const HttpPeer &peer) override;
    HttpResponse on_bad_request(const HttpRequest &request, const HttpPeer &peer, int status,
                                const std::string &why) override;

    struct OpenPort {
        ApiPort port;
        std::string address = {};
        std::vector<TcpListener> listeners = {};
    };

    ApiCall make_call(HttpRequest request, const HttpPeer &peer) const;
    HeadDecision unauthenticated_limits(const ApiCall &call) const;
    Reply dispatch(ApiCall &call);
    Reply route_and_authorize(ApiCall &call);
    // Each check returns an error response, or nullopt if the request may proceed.
    Reply check_address(const ApiCall &call) const;
    Reply check_rate_limit(const ApiCall &call);
    Reply check_caller(ApiCall &call);
    Reply check_credentials(ApiCall &call);
    Reply check_certificate(const ApiCall &call) const;
    Reply check_unauthenticated(ApiCall &call) const;
    Reply check_password(ApiCall &call, const BasicCredentials &basic);
    void load_changed_credentials();
    HttpResponse owner_only_response(const ApiCall &call) const;
    std::string instance() const;
    void complete(const ApiCall &call, HttpResponse &response);
    void sample();

    EventLoop &loop_;
    SharedState &shared_;
    Config config_;
    const std::string machine_; // this machine's host name
    const uid_t account_;       // the account that runs this process
    const std::string account_name_;
    std::string socket_; // path of the Unix-domain socket, which reveals a caller's account; empty if none
    ConfigLoad config_file_;
    std::vector<AddressRange> allowlist_; // empty allows every address
    Authenticator authenticator_;
    uint64_t credential_changes_ = 0; // WatchdogShm::credential_changes when the files were last loaded
    RequestLimiter limiter_{0, 0};
    RequestLimiter login_limiter_;
    std::map<uint32_t, OpenPort> ports_;          // by HttpPeer::port_id; 0 stands for the listeners passed to listen()
    std::map<uint16_t, std::string> port_errors_; // port → the error that was logged for it
    HttpServer http_;
    EventStream events_;
    SupervisorRequests requests_;
    SqlRequests sql_;
    RateSampler total_rates_;
    std::vector<RateSampler> node_rates_;
    std::array<RateSampler, kErrorClasses.size()> error_rates_; // each counts the failed queries of one class
    LoadHistory history_;
    TimerEvent sample_timer_;
};

} // namespace pgbalancer
