// api.h: from a request to its answer: may this caller do that, who handles it, what is written about it.
//
// The owner of the HTTP server. What handlers need they get from here: shared memory, the configuration, who may do
// what, the rates of the last seconds. REST API process, single-threaded; nothing blocks.
#pragma once

#include "common/event_loop.h"
#include "common/tcp_listener.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "restapi/access/authenticator.h"
#include "restapi/access/request_limits.h"
#include "restapi/core/api_call.h"
#include "restapi/core/event_stream.h"
#include "restapi/core/face.h"
#include "restapi/core/rate_sampler.h"
#include "restapi/core/sql_requests.h"
#include "restapi/core/supervisor_requests.h"
#include "restapi/http/http_server.h"
#include "shm/shared_state.h"

#include <map>
#include <string>
#include <vector>

namespace pgbalancer {

class Api final : public HttpServer::Owner,
                  private SupervisorRequests::Owner,
                  private SqlRequests::Owner,
                  private EventStream::Owner {
  public:
    // All but the configuration must outlive the API. `face`: what is spoken at the first door.
    Api(EventLoop &loop, SharedState &shared, ControlChannel &control, const Config &config, const Face &face);

    // For connections and requests from now on; reads certificate, users and keys anew. Where one of these files cannot
    // be used, what it had before stays, and there is a "PATH:LINE: why" here. Without a certificate that was wanted,
    // nobody is served.
    std::vector<std::string> configure(const Config &config);
    HttpServer &server() { return server_; }
    // Bound, listening and non-blocking; must stay open.
    void listen(int fd);
    // At one more door another face is spoken, and perhaps of one node alone (N of backend_*N; else -1). Nothing that
    // came in there stays when it is closed.
    uint32_t open_door(std::vector<TcpListener> listeners, const Face &face, int node);
    void close_door(uint32_t door);

    const SharedState &shared() const { return shared_; }
    const Config &config() const { return config_; }
    // The configuration as it was read last, whether it is in force already or waits for a restart; it has a config.
    const ConfigLoad &config_file() const { return config_file_; }
    void set_config_file(ConfigLoad load) { config_file_ = std::move(load); }
    // What of it the API lacks for now, for people; empty: nothing.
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

    // Whether one more wrong password may be tried from there.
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
    const std::string machine_; // its name
    const uid_t account_;       // that this runs as
    std::string socket_;        // the Unix-domain socket where others can be told from it; empty: there is none
    ConfigLoad config_file_;
    std::string gap_;
    std::vector<AddressRange> allowlist_; // empty: everybody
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

} // namespace pgbalancer
