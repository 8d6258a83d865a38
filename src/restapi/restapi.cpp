#include "restapi/restapi.h"

#include "common/clock.h"
#include "common/event_loop.h"
#include "common/heartbeat.h"
#include "common/log.h"
#include "config/config_loader.h"
#include "config/log_options.h"
#include "ipc/control_channel.h"
#include "ipc/handed_configuration.h"
#include "pgclient/environment.h"
#include "restapi/core/api.h"
#include "restapi/core/face_ports.h"
#include "restapi/helios/helios_face.h"
#include "restapi/native/native_face.h"
#include "restapi/patroni/patroni_face.h"

#include <algorithm>
#include <csignal>
#include <iterator>
#include <optional>
#include <span>

namespace pgbalancer {

namespace {

constexpr int kExitOrdered = 0;
constexpr int kExitRestart = 1;
constexpr std::chrono::milliseconds kLastAnswers{1000};
constexpr std::chrono::milliseconds kPortsPeriod{1000};
constexpr std::chrono::milliseconds kFirstRetry{1000};
constexpr std::chrono::milliseconds kLongestRetry{60000};

class RestApi {
  public:
    explicit RestApi(RestApiContext context)
        : config_(std::move(context.config)), control_(std::move(context.control)),
          api_(loop_, *context.shared, control_, config_, native_face()) {
        for (const int listener : context.listeners) {
            api_.listen(listener);
        }
        if (ConfigLoad load = load_config_text(context.config_text, config_.source_path); load.config) {
            api_.set_config_file(std::move(load));
        }
    }

    int run() {
        configure();
        ports_timer_.arm<&RestApi::open_ports>(loop_, kPortsPeriod, this, true);
        control_event_.arm<&RestApi::on_control>(loop_, control_.fd(), EV_READ, this);
        if (!control_.send(ControlType::ready)) {
            return kExitRestart;
        }
        HeartbeatTimer heart(loop_);
        while (!exit_code_ && loop_.turn()) {
            api_.server().reap();
        }
        if (exit_code_ == kExitOrdered) {
            send_last_answers();
        }
        return exit_code_.value_or(kExitRestart);
    }

  private:
    // Applies the configuration. While a file is unusable, retries with a growing delay, since it may be corrected.
    void configure() {
        const std::vector<std::string> problems = api_.configure(config_);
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
        retry_delay_ = std::min(2 * retry_delay_, kLongestRetry);
    }

    void open_ports() {
        std::vector<FacePorts::Wanted> ports;
        if (config_.rest_api_helios_port != 0) {
            ports.push_back({.port = static_cast<uint16_t>(config_.rest_api_helios_port), .face = &helios_face()});
        }
        std::ranges::copy(patroni_ports(api_), std::back_inserter(ports));
        ports_.want(config_.rest_api_hostname, ports);
        api_.set_gap(ports_.problem());
    }

    // Sends pending responses before the process exits, above all the response to the stop request.
    void send_last_answers() {
        const auto deadline = monotonic_now() + kLastAnswers;
        while (api_.server().has_unsent() && monotonic_now() < deadline && loop_.turn()) {
            api_.server().reap();
        }
    }

    void on_control(short) {
        while (!exit_code_) {
            auto received = control_.receive();
            if (!received) {
                log_at(LogLevel::info, "{}: the supervisor has exited", received.error().message);
                exit_code_ = kExitRestart;
            } else if (!*received) {
                return;
            } else if (!handle(**received)) {
                log_at(LogLevel::error, "unexpected control message of type {} from the supervisor",
                       static_cast<int>((*received)->type));
                exit_code_ = kExitRestart;
            }
        }
    }

    bool handle(const ControlMessage &message) {
        switch (message.type) {
        case ControlType::shut_down: exit_code_ = kExitOrdered; return message.body_as<ShutDownBody>().has_value();
        case ControlType::reload: reload(message.fd); return message.body.empty();
        case ControlType::answer: return api_.requests().on_answer(message);
        case ControlType::reopen_logs:
            if (!log_reopen()) {
                log_at(LogLevel::error, "could not reopen the log file");
            }
            return message.body.empty();
        default: return false;
        }
    }

    void reload(const UniqueFd &fd) {
        auto load = receive_configuration(fd, config_.source_path, control_);
        if (!load) {
            return;
        }
        config_ = reloadable_part(config_, *load->config);
        api_.set_config_file(std::move(*load));
        if (!log_configure(log_options(config_))) {
            log_at(LogLevel::error, "reload: could not open the log file");
        }
        retry_delay_ = kFirstRetry;
        configure();
        if (!control_.send(ControlType::reload_done, std::as_bytes(std::span(api_.gap())))) {
            log_at(LogLevel::warning, "reload: could not report completion to the supervisor");
        }
    }

    Config config_;
    EventLoop loop_;
    ControlChannel control_;
    IoEvent control_event_;
    Api api_;
    FacePorts ports_{api_};
    TimerEvent ports_timer_;
    TimerEvent retry_timer_;
    std::chrono::milliseconds retry_delay_ = kFirstRetry;
    std::optional<int> exit_code_;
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
    (void)forget_libpq_environment();
    return RestApi(std::move(context)).run();
}

} // namespace pgbalancer
