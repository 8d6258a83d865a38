#include "watchdog/watchdog.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/event_loop.h"
#include "common/files.h"
#include "common/log.h"
#include "common/result.h"
#include "config/config_loader.h"
#include "ipc/control_loop.h"
#include "watchdog/consensus/raft_engine.h"
#include "watchdog/watchdog_core.h"

#include <csignal>
#include <filesystem>
#include <fmt/core.h>
#include <optional>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kStopTimeout{1000};

Result<std::optional<MemberRecord>> read_member_record(const std::string &work_dir) {
    const std::string path = work_dir + "/watchdog/member";
    const auto text = read_file_text(path);
    const std::optional<MemberRecord> record = text && *text ? MemberRecord::from_text(**text) : std::nullopt;
    if (record || (text && !*text)) {
        return record;
    }
    return make_error("{}. This pgbalancer joins as a new member when it reaches a leader. If no pgbalancer can lead, "
                      "put a sound copy in the file's place, or move the directory \"watchdog\" away on all of them",
                      text ? fmt::format("\"{}\" is damaged, or from a newer version", path) : text.error().message);
}

class WatchdogProcess final : private ControlLoop, private Environment {
  public:
    explicit WatchdogProcess(WatchdogContext context)
        : config_(std::move(context.config)), directory_(config_.work_dir + "/watchdog"),
          control_(std::move(context.control)), listeners_(std::move(context.listeners)), shared_(*context.shared),
          wakeup_(context.wakeup), worker_wakeups_(std::move(context.worker_wakeups)) {
        if (uv_loop_init(&loop_) != 0) {
            abort();
        }
    }

    int run() {
        std::error_code failure;
        std::filesystem::create_directories(directory_ + "/log", failure);
        std::filesystem::permissions(directory_, std::filesystem::perms::owner_all, failure);
        (void)sync_entry(directory_); // the first write reports a failing disk
        if (failure) {
            log_at(LogLevel::error, "could not use directory \"{}\": {}", directory_, failure.message());
            return kExitDoNotRestart;
        }
        const Result<std::optional<MemberRecord>> record = load_member();
        core_.emplace(WatchdogCore::Start{.config = config_,
                                          .record = record ? *record : std::nullopt,
                                          .agreed = record ? read_agreed_copy() : "",
                                          .has_joined = std::filesystem::exists(joined_path(), failure),
                                          .is_unreadable = !record},
                      shared_, static_cast<Environment &>(*this));
        auto network = PeerNetwork::create(&loop_, config_, listeners_, *core_);
        if (!network) {
            log_at(LogLevel::error, "{}", network.error().message);
            return kExitDoNotRestart;
        }
        network_ = std::move(*network);
        core_->use(*network_);
        watch();
        if (!control_.send(ControlType::ready)) {
            return kExitRestart;
        }
        uv_run(&loop_, UV_RUN_DEFAULT);
        return exit_code();
    }

  private:
    // ---- The loop ----

    void watch() {
        control_event_ = open_handle(uv_poll_init, &loop_, this, control_.fd());
        uv_poll_start(control_event_.get(), UV_READABLE, [](uv_poll_t *event, int, int) noexcept {
            static_cast<WatchdogProcess *>(event->data)->on_control();
        });
        if (wakeup_ >= 0) {
            wakeup_event_ = open_handle(uv_poll_init, &loop_, this, wakeup_);
            uv_poll_start(wakeup_event_.get(), UV_READABLE, [](uv_poll_t *event, int, int) noexcept {
                static_cast<WatchdogProcess *>(event->data)->on_wakeup();
            });
        }
        // The engine's own prepare handle, which reports the engine's changes, is started later and therefore runs
        // first.
        before_waiting_ = open_handle(uv_prepare_init, &loop_, this);
        uv_prepare_start(before_waiting_.get(), [](uv_prepare_t *event) noexcept {
            static_cast<WatchdogProcess *>(event->data)->on_turn_end();
        });
        tick_.arm<&WatchdogProcess::on_tick>(&loop_, WatchdogCore::kTick, this, true);
    }

    void on_tick() {
        heartbeat();
        turn();
    }

    void on_turn_end() {
        if (core_->has_events()) {
            turn();
        }
    }

    void on_wakeup() {
        clear_wakeup(wakeup_);
        core_->on_wakeup();
    }

    void turn() {
        if (!exiting()) {
            core_->turn();
        }
    }

    // ---- The supervisor ----

    void on_control() { read_control(control_); }

    bool on_message(const ControlMessage &message) override {
        WatchdogCore &core = *core_;
        const std::string text = message.fd ? text_of(message.fd) : std::string();
        switch (message.type) {
        case ControlType::leave: core.on_leave(); return message.body.empty();
        case ControlType::in_force:
            return message.with_body<AppliedRevisionBody>(
                [&](const AppliedRevisionBody &body) { core.on_applied_revision(body); });
        case ControlType::propose:
            return message.with_body<TagBody>([&](const TagBody &body) { core.on_proposal(body.tag, text); });
        case ControlType::leader_request:
            return message.with_body<PeerRequestBody>(
                [&](const PeerRequestBody &body) { core.on_request(body, text); });
        case ControlType::leader_answer:
            return message.with_body<PeerAnswerBody>([&](const PeerAnswerBody &body) { core.on_answer(body, text); });
        case ControlType::remote_cancel:
            return message.with_body<RemoteCancelBody>([&](const RemoteCancelBody &body) { core.on_cancel(body); });
        default: return false;
        }
    }

    static std::string text_of(const UniqueFd &fd) {
        auto text = read_sealed_text(fd);
        if (!text) {
            log_at(LogLevel::error, "could not read a message from the supervisor: {}", text.error().message);
        }
        return text ? std::move(*text) : std::string();
    }

    void on_reload(ConfigLoad load) override {
        const Config config = config_after_reload(config_, *load.config);
        if (Status taken = network_->configure(config); !taken) {
            log_at(LogLevel::error, "reload: {}", taken.error().message);
            (void)control_.send(ControlType::reload_refused);
            return;
        }
        config_ = config;
        core_->configure(config_);
        reconfigure_log(config_);
        if (!control_.send(ControlType::reload_done)) {
            log_at(LogLevel::warning, "reload: finished, but could not notify the supervisor");
        }
    }

    // ---- Environment ----

    int64_t now_us() const override { return monotonic_now_us(); }
    int64_t wall_us() const override { return wall_now_us(); }

    Result<std::unique_ptr<Consensus>> open_engine(uint64_t member, Consensus::Observer &observer) override {
        auto engine = RaftEngine::create({.loop = &loop_,
                                          .transport = network_->engine_transport(),
                                          .directory = directory_ + "/log",
                                          .id = member,
                                          .address = member_address(member),
                                          .election_timeout = config_.wd_election_timeout,
                                          .heartbeat = config_.wd_election_timeout / 10},
                                         observer);
        if (!engine) {
            return engine.error();
        }
        return std::unique_ptr<Consensus>(std::move(*engine));
    }

    Status save_member(const MemberRecord &record) override {
        const BlockingCall syncing;
        return replace_file(directory_ + "/member", record.text(), 0600);
    }
    Status save_agreed(std::string_view text) override {
        return replace_scratch_file(directory_ + "/agreed", text, 0600);
    }
    Status save_joined() override { return replace_file(joined_path(), "", 0600); }

    bool send_to_supervisor(ControlType type, std::span<const std::byte> body,
                            std::optional<std::string_view> text) override {
        if (!text) {
            return control_.send(type, body);
        }
        const auto sealed = seal_text(*text);
        return sealed && control_.send(type, body, sealed->get());
    }

    void wake_workers() override {
        for (const int wakeup : worker_wakeups_) {
            send_wakeup(wakeup);
        }
    }

    void end(Exit how) override {
        forgets_ = how == Exit::reset;
        finish(how == Exit::normal ? kExitNormal : kExitRestart);
    }

    // ---- The disk ----

    // An empty file beside the directory, so that it stays when an operator deletes the directory.
    std::string joined_path() const { return joined_marker_path(config_.work_dir); }

    std::string read_agreed_copy() const {
        auto text = read_file_text(directory_ + "/agreed");
        if (!text) {
            log_at(LogLevel::error, "{}", text.error().message);
        }
        return text && *text ? std::move(**text) : std::string();
    }

    // Returns nullopt for a new member. After an error the directory stays, because its log may be the only one left.
    Result<std::optional<MemberRecord>> load_member() {
        Result<std::optional<MemberRecord>> record = read_member_record(config_.work_dir);
        if (!record) {
            log_at(LogLevel::error, "{}", record.error().message);
        } else if (!*record || peer_of((*record)->member) != config_.pgbalancer_node_id) {
            if (std::exchange(*record, std::nullopt)) {
                log_at(LogLevel::warning,
                       "\"{}/member\" is from another pgbalancer_node_id; this pgbalancer joins as a new member",
                       directory_);
            }
            forget();
        }
        return record;
    }

    // Deletes all saved state. The member record goes first: with it, an empty log would let this member vote twice.
    void forget() {
        if (const Status removed = remove_file(directory_ + "/member"); !removed) {
            log_at(LogLevel::error, "{}", removed.error().message);
            return;
        }
        std::error_code failure;
        for (const char *name : {"agreed", "log"}) {
            std::filesystem::remove_all(fmt::format("{}/{}", directory_, name), failure);
        }
        std::filesystem::create_directories(directory_ + "/log", failure);
    }

    // ---- Shutdown ----

    void finish(int code) override {
        if (exiting()) {
            return;
        }
        ControlLoop::finish(code);
        shared_.watchdog().leads_until_us = 0;
        tick_.arm<&WatchdogProcess::stop>(&loop_, kStopTimeout, this);
        if (Consensus *engine = core_->engine(); engine != nullptr) {
            engine->stop([this] { close_network(); });
        } else {
            close_network();
        }
    }

    void close_network() {
        network_->close([this] { stop(); });
    }

    void stop() {
        if (forgets_) {
            forget();
        }
        uv_stop(&loop_);
    }

    Config config_;
    const std::string directory_;
    ControlChannel control_;
    std::vector<int> listeners_;
    SharedState &shared_;
    const int wakeup_;
    const std::vector<int> worker_wakeups_;
    uv_loop_t loop_;
    std::unique_ptr<PeerNetwork> network_;
    std::optional<WatchdogCore> core_;
    UvHandle<uv_poll_t> control_event_;
    UvHandle<uv_poll_t> wakeup_event_;
    UvHandle<uv_prepare_t> before_waiting_;
    UvTimer tick_;
    bool forgets_ = false;
};

} // namespace

std::string member_record_advice(const std::string &work_dir) {
    const auto record = read_member_record(work_dir);
    return record ? "" : record.error().message;
}

int run_watchdog(WatchdogContext context) {
    signal(SIGPIPE, SIG_IGN);
    // Never destroyed: libuv's handles would outlive their loop, and the process exits anyway. The pointer is static so
    // that the object does not count as a leak.
    static auto *const process = new WatchdogProcess(std::move(context));
    return process->run();
}

} // namespace pgbalancer
