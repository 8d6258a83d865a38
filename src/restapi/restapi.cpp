#include "restapi/restapi.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/log.h"
#include "common/privileges.h"
#include "config/config_loader.h"
#include "ipc/control_loop.h"
#include "pgclient/connection.h"
#include "restapi/core/api_server.h"
#include "restapi/patroni/dynamic_config.h"
#include "restapi/patroni/patroni_api.h"

#include <algorithm>
#include <csignal>
#include <iterator>
#include <span>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kFlushTimeout{1000};
constexpr std::chrono::milliseconds kUpkeepPeriod{1000};
constexpr std::chrono::milliseconds kFirstRetryDelay{1000};
constexpr std::chrono::milliseconds kMaxRetryDelay{60000};

class RestApi final : private ControlLoop {
  public:
    explicit RestApi(RestApiContext context)
        : config_(std::move(context.config)), control_(std::move(context.control)),
          api_(loop_, *context.shared, control_, config_, native_api()) {
        control_.queue_when_full(loop_);
        for (const int listener : context.listeners) {
            api_.listen(listener);
        }
        if (context.private_listener >= 0) {
            api_.http().listen_privately(context.private_listener);
        }
        if (ConfigLoad load = load_config_layers(std::move(context.config_layers), config_.source_path); load.config) {
            api_.set_config_file(std::move(load));
        }
    }

    int run() {
        configure();
        log_keys_not_in_force(config_);
        upkeep_timer_.arm<&RestApi::on_upkeep>(loop_, kUpkeepPeriod, this, true);
        if (!control_.send(ControlType::ready)) {
            return kExitRestart;
        }
        if (run_loop(loop_, control_) == kExitNormal) {
            flush_responses();
        }
        return exit_code();
    }

  private:
    // Applies the configuration. While a file is unusable, retries with a growing delay, since it may be corrected.
    void configure() {
        const std::vector<std::string> problems = api_.configure(config_);
        if (!config_.enable_rest_api) {
            return; // the private socket needs none of the files
        }
        for (const std::string &problem : problems) {
            log_at(LogLevel::error, "{}; the REST API keeps the file's previous contents, if it had loaded any",
                   problem);
        }
        open_ports();
        if (problems.empty()) {
            retry_timer_.disarm();
            return;
        }
        retry_timer_.arm<&RestApi::configure>(loop_, retry_delay_, this);
        retry_delay_ = std::min(2 * retry_delay_, kMaxRetryDelay);
    }

    void on_upkeep() {
        open_ports();
        release_free_memory(); // a list of all sessions or parameters can take many megabytes
    }

    void open_ports() {
        if (!config_.enable_rest_api) {
            return;
        }
        std::vector<ApiPort> ports;
        if (config_.rest_api_helios_port != 0) {
            ports.push_back({.port = static_cast<uint16_t>(config_.rest_api_helios_port), .definition = &helios_api()});
        }
        std::ranges::copy(patroni_ports(api_), std::back_inserter(ports));
        api_.set_ports(ports);
    }

    // Sends pending responses before the process exits, above all the response to the stop request.
    void flush_responses() {
        const auto deadline = monotonic_now() + kFlushTimeout;
        while (api_.http().has_unsent() && monotonic_now() < deadline && loop_.turn()) {
            api_.http().reap();
        }
    }

    void after_turn() override { api_.http().reap(); }

    bool on_message(const ControlMessage &message) override { return api_.requests().on_answer(message); }

    void log_invalid_message(ControlType type) const override {
        log_at(LogLevel::error, "unexpected control message of type {} from the supervisor", static_cast<int>(type));
    }

    void on_reload(ConfigLoad load) override {
        config_ = config_after_reload(config_, *load.config);
        api_.set_config_file(std::move(load));
        reconfigure_log(config_);
        retry_delay_ = kFirstRetryDelay;
        configure();
        const std::string unapplied = api_.port_error();
        if (!control_.send(ControlType::reload_done, std::as_bytes(std::span(unapplied)))) {
            log_at(LogLevel::warning, "reload: could not report completion to the supervisor");
        }
    }

    Config config_;
    EventLoop loop_;
    ControlChannel control_;
    ApiServer api_;
    TimerEvent upkeep_timer_;
    TimerEvent retry_timer_;
    std::chrono::milliseconds retry_delay_ = kFirstRetryDelay;
};

} // namespace

std::vector<std::string> check_rest_api_files(const Config &config) {
    if (!config.enable_rest_api) {
        return {};
    }
    std::vector<std::string> problems = Authenticator().configure(config);
    if (const auto tls = make_tls_context(config); !tls) {
        problems.push_back(tls.error().message);
    }
    return problems;
}

int run_restapi(RestApiContext context) {
    signal(SIGPIPE, SIG_IGN);
    (void)clear_libpq_environment();
    return RestApi(std::move(context)).run();
}

} // namespace pgbalancer
