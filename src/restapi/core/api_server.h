// api_server.h: takes a request to its response: checks the caller's rights, calls the handler, and logs the request.
//
// Api owns the HTTP server. It gives handlers what they need: shared memory, the configuration, the authenticator, and
// the query rates of the last seconds. Runs in the single thread of the REST API process; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/tcp_listener.h"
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

class Api final : public HttpServer::Owner,
                  private SupervisorRequests::Owner,
                  private SqlRequests::Owner,
                  private EventStream::Owner {
  public:
    // All arguments but `config` must outlive the Api. `face` serves the listeners passed to listen() (door 0).
    Api(EventLoop &loop, SharedState &shared, ControlChannel &control, const Config &config, const Face &face);

    // Applies `config` to new connections and requests, and reloads the certificate, users and keys. An unusable file
    // keeps its previous contents and is reported as "PATH:LINE: why". Without a usable certificate, an Api that was
    // started with TLS refuses all connections, and one that has served plain HTTP continues to do so.
    std::vector<std::string> configure(const Config &config);
    HttpServer &server() { return server_; }
    // Accepts connections on `fd`, which must be bound, listening and non-blocking, and must stay open.
    void listen(int fd);
    // Opens a door: further listeners that serve `face`. `node` is the N of backend_*N if the door is for one node
    // only, else -1. Closing a door closes its listeners and their connections.
    uint32_t open_door(std::vector<TcpListener> listeners, const Face &face, int node);
    void close_door(uint32_t door);

    const SharedState &shared() const { return shared_; }
    const Config &config() const { return config_; }
    // The configuration as last read, including values that wait for a restart. Its `config` is always set.
    const ConfigLoad &config_file() const { return config_file_; }
    void set_config_file(ConfigLoad load) { config_file_ = std::move(load); }
    // A message that says which part of the configuration the API could not apply yet; empty if all is applied.
    const std::string &gap() const { return gap_; }
    void set_gap(std::string gap) { gap_ = std::move(gap); }
    Authenticator &authenticator() { return authenticator_; }
    EventStream &events() { return events_; }
    SupervisorRequests &requests() { return requests_; }
    SqlRequests &sql() { return sql_; }
    LoadRates rates() const { return total_rates_.rates(); }
    LoadRates rates_of(int node) const { return node_rates_[static_cast<size_t>(node)].rates(); }

    // Whether the caller has logged in as an administrator. Checks its credentials also where the route needs none.
    bool is_administrator(ApiCall &call);

    // Counts a password attempt from the caller's address. Returns false if that address has failed too often.
    bool allows_login(const ApiCall &call) { return login_limiter_.allow(call.peer, call.began_us); }
    void forgive_login(const ApiCall &call) { login_limiter_.forgive(call.peer); }

  private:
    void on_request(HttpTicket ticket, HttpRequest request, const HttpPeer &peer) override;
    HeadVerdict on_head(const HttpRequest &request, const HttpPeer &peer) override;
    HttpResponse on_bad_request(const HttpRequest &request, const HttpPeer &peer, int status,
                                const std::string &why) override;
    void on_reply(const ApiCall &call, HttpResponse response) override { finish(call, std::move(response)); }

    bool is_still_waiting(const ApiCall &call) override { return server_.is_still_waiting(call.ticket); }
    bool has_primary() const override;
    bool may_go_on(ApiCall &call) override { return !refuse_address(call) && !refuse_caller(call); }

    struct Door {
        const Face *face;
        int node = -1;
        std::vector<TcpListener> listeners = {};
    };

    ApiCall call_of(HttpRequest request, const HttpPeer &peer) const;
    HeadVerdict limits_of_stranger(const ApiCall &call) const;
    Reply answer(ApiCall &call);
    Reply judge(ApiCall &call);
    Reply refuse_address(const ApiCall &call) const;
    Reply refuse_haste(const ApiCall &call);
    Reply refuse_caller(ApiCall &call);
    Reply refuse_credentials(ApiCall &call);
    Reply refuse_without_certificate(const ApiCall &call) const;
    Reply refuse_stranger(ApiCall &call) const;
    Reply refuse_password(ApiCall &call, const PasswordShown &shown);
    HttpResponse refuse_unknown(const ApiCall &call) const;
    HttpResponse refuse_other_accounts(const ApiCall &call) const;
    std::string instance() const;
    void complete(const ApiCall &call, HttpResponse &response);
    void finish(const ApiCall &call, HttpResponse response);
    void sample();

    EventLoop &loop_;
    SharedState &shared_;
    Config config_;
    const std::string machine_; // this machine's host name
    const uid_t account_;       // the account that runs this process
    std::string socket_;        // path of the Unix-domain socket, which reveals a caller's account; empty if none
    ConfigLoad config_file_;
    std::string gap_;
    std::vector<AddressRange> allowlist_; // empty allows every address
    Authenticator authenticator_;
    RequestLimiter limiter_{0, 0};
    RequestLimiter login_limiter_;
    std::map<uint32_t, Door> doors_;
    HttpServer server_;
    EventStream events_;
    SupervisorRequests requests_;
    SqlRequests sql_;
    RateSampler total_rates_;
    std::vector<RateSampler> node_rates_;
    TimerEvent sample_timer_;
};

// PART
// the ports of the faces other than the native one. The REST API process opens and closes them at run
// time, because nodes are added and removed, and some faces have a port for each node.

class FacePorts {
  public:
    struct Wanted {
        uint16_t port;
        const Face *face;
        int node = -1; // N of backend_*N if the port is for one node only, else -1
        bool operator==(const Wanted &) const = default;
    };

    explicit FacePorts(Api &api) : api_(api) {}

    // Opens these ports and closes all others. A port that fails to open is logged once, and retried at the next call.
    void want(const std::string &address, const std::vector<Wanted> &ports);
    // Returns the error of the lowest port that could not be opened, or an empty string if all are open.
    std::string problem() const { return missing_.empty() ? "" : missing_.begin()->second; }

  private:
    struct Open {
        std::string address;
        Wanted what;
        uint32_t door;
    };

    Api &api_;
    std::vector<Open> open_;
    std::map<uint16_t, std::string> missing_; // port → the error that was logged for it
};

// PART
// logging of requests: an optional line for each request, and always an audit line for each change. Runs
// in the REST API process.

// Logs the request if rest_api_log_requests and rest_api_log_level ask for it.
void log_request(const Config &config, const ApiCall &call, const HttpResponse &response, int64_t now_us);

// Returns the audit line: caller, address, request and outcome. It holds no secrets: it does not quote the body, only
// the `detail` that the handler has chosen.
std::string audit_text(const ApiCall &call, int status);

} // namespace pgbalancer
