// supervisor.h: the parent process. It forks, reaps and decides, and serves no clients.
//
// It has one event loop, never blocks and takes no lock; a thread writes its files. Its decisions are in the *_policy
// files, and its knowledge is in its own tables. Children only report: a message can prompt a check, but cannot make
// the supervisor fail.
#pragma once

#include "common/event_loop.h"
#include "common/log.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "main/address/virtual_address.h"
#include "main/event_command.h"
#include "main/nodes/node_table.h"
#include "main/operations/cluster_operations.h"
#include "main/operations/parameter_keeper.h"
#include "main/operations/scheduler.h"
#include "main/operations/slot_keeper.h"
#include "main/process/child_policy.h"
#include "main/process/child_process.h"
#include "main/process/daemon.h"
#include "main/process/listeners.h"
#include "main/process/password_service.h"
#include "main/process_table.h"
#include "main/requests/control_socket.h"
#include "main/requests/group_of_one.h"
#include "main/requests/request_handler.h"
#include "main/requests/watchdog_client.h"
#include "main/secret_watch.h"
#include "main/server_guard.h"
#include "main/storage/disk.h"
#include "main/storage/state_file.h"
#include "main/storage/stored_files.h"
#include "main/upgrade.h"
#include "shm/shared_state.h"

#include <array>
#include <deque>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

struct ReloadResult;

class Supervisor final : private RequestHandler::Service, private WatchdogClient::Host, private Upgrade::Host {
  public:
    // The referenced parts must outlive the supervisor.
    struct Parts {
        SharedState &shared;
        Listeners &listeners;
        ControlSocket &control_socket;
        Listeners &rest_listeners;
        Listeners &peer_listeners;
        ConfigLayers config_layers; // what the configuration was loaded from
        StatusFile &status_file;
        ProcessTitle &title;
        StartNotice &notice;
        std::vector<LeftoverFile> leftover_files;
        const LockFile *pid_file; // null if there is none
        Inheritance &inheritance;
    };

    Supervisor(Config config, Parts parts);

    // Runs until a shutdown is complete and every child has exited. Returns the exit code.
    int run();
    // Returns why the supervisor stopped by itself, or an empty string if it was told to stop.
    const std::string &failure() const { return failure_; }

  private:
    // Signals
    void arm_signals();
    void on_stop_signal(int signal);
    void on_reload_signal(int signal);
    void on_reopen_signal(int signal);
    void on_child_signal(int signal);
    void on_pgbouncer_signal(int signal);

    // Children
    void make_inboxes();
    void make_wakeups();
    PositionWakeups position_wakeups() const { return {wakeup_to_health_.get(), wakeup_to_workers_.get()}; }
    void make_auth_channel();
    void start_authenticator_if_needed();
    Inbox *inbox_of(const ChildRecord &child);
    void spawn(ChildRecord &child);
    // The kinds of children
    ChildSpec role_of(const ChildRecord &child, UniqueFd &control);
    ChildSpec worker_role(const ChildRecord &child, UniqueFd &control);
    ChildSpec restapi_role(UniqueFd &control);
    ChildSpec authenticator_role(UniqueFd &control);
    ChildSpec watchdog_role(UniqueFd &control);
    void reap(pid_t pid, int wait_status);
    void on_child_ended(ChildRecord &child, int wait_status);
    void replace(ChildRecord &child, const SpawnDecision &decision);
    void restart_abandoned();
    void kill_child(const ChildRecord &child);
    void on_tick();
    void publish_unresponsive();
    void check_secrets(const BackendConfig *primary);
    bool admits_clients(const BackendConfig &primary);
    friend class ChildRecord; // calls the next three, which must not destroy the record or its link
    void on_child_message(ChildRecord &child, ControlMessage message);
    void on_child_lost(ChildRecord &child, const Error &why);
    void on_child_timer(ChildRecord &child);

    // Messages
    bool handle(ChildRecord &child, ControlMessage &message);
    void on_ready(ChildRecord &child);
    bool take_request(ChildRecord &child, const ControlMessage &message);
    bool forward_node_suspect(const ControlMessage &message);
    void suspect(int node) override;
    bool relay(const ChildRecord &from, const ControlMessage &message);
    ChildRecord *running_child_at(ProcessAddress address) const;
    void on_reload_answer(ChildRecord &child, bool done);
    void report_reload();
    void free_node_slots();
    bool take_members(const ControlMessage &message);
    std::vector<DiscoveredNode> dns_members_that_fit(const std::vector<DiscoveredNode> &listed);
    void store_members(const Config &config);
    void wake_workers_after_change();

    // With other pgbalancers
    Agreement &group() const { return watchdog_ ? static_cast<Agreement &>(*watchdog_) : *alone_; }
    bool handle_peer_message(const ChildRecord &child, ControlMessage &message);
    void cancel_for_peer(const RemoteCancelBody &request);
    bool send_to_watchdog(ControlType type, std::span<const std::byte> body, int text) override;
    bool is_reloading() const override;
    std::string outdated() const override;
    bool is_fencing() const override { return guard_.owes_fence(); }

    // Nodes
    void check_nodes() override;
    void check_sleep();
    void set_sleep(bool on);
    void check_storage();
    void on_nodes_changed() override;
    std::string stop_warnings(int node) const override;

    // Operators' requests
    void stop(ShutDownMode mode) override;
    Status reload(const std::string &changes) override;
    Status set(const std::string &change) override;
    void apply_configuration(ReloadResult reloaded, std::optional<EventType> event);
    Status reopen_logs() override;
    bool stopping() const override { return stopping_.has_value(); }

    // Upgrades
    Upgrade::Answer on_upgrade_request(const RequestBody &request) override { return upgrade_.on_request(request); }
    std::string why_no_upgrade() const override;
    bool can_renew() const;
    std::chrono::milliseconds announce_upgrade(bool is_coming) override;
    bool give_up_vote() override;
    void take_back_vote() override;
    Inheritance bequest() const override;
    uint64_t defaults_digest() const override { return shared_.defaults_digest(); }
    void replace_program();
    void take_inheritance();
    std::vector<SavedWorker> saved_for(int worker) const;
    void check_gate();
    void open_gate();
    void give_back_sessions(const std::string &why);

    // Shutdown
    void stop_service(int exit_code, const std::string &why);
    void begin_waiting(ShutDownMode mode);
    void check_drained();
    void pass_to_workers(std::vector<UniqueFd> clients);
    void begin_leaving();
    void end_leaving() { begin_shutdown(ShutDownMode::smart); }
    void begin_shutdown(ShutDownMode mode);
    void continue_shutdown();
    void stop_workers(ShutDownMode mode);
    void stop_others(ShutDownMode mode);
    void send_shutdown(ChildRecord &child, ShutDownMode mode);

    void update_status();
    void report_waits();

    EventLoop loop_{{.forks = true}};
    Config config_;
    Parts parts_;
    SharedState &shared_;
    std::array<unsigned char, 32> login_key_{}; // see WorkerContext
    std::vector<UniqueFd> wakeups_; // eventfds, with use_watchdog: the watchdog's first, then one per worker
    UniqueFd wakeup_to_health_;     // see PositionWakeups
    UniqueFd wakeup_to_workers_;
    std::deque<Inbox> inboxes_;         // one per worker; empty if there is only one worker
    ControlChannel::Pair auth_channel_; // login requests: workers use supervisor_end, the authenticator child_end
    ChildWatch watch_;
    BackgroundDisk disk_{loop_};
    StoredFiles files_{disk_, shared_};
    NodeTable nodes_{shared_, config_, restore_state(files_, shared_, config_)};
    StateFile state_{loop_, files_, shared_, nodes_, config_.work_dir};
    ClusterOperations operations_;
    Scheduler scheduler_;
    RequestHandler requests_;
    std::unique_ptr<WatchdogClient> watchdog_; // exactly one of these two exists
    std::unique_ptr<GroupOfOne> alone_;
    VirtualAddress address_;
    PasswordService passwords_;
    SecretWatch secrets_{parts_.title, config_, parts_.config_layers};
    EventCommand event_command_{parts_.title, config_, shared_};
    SlotKeeper slots_{parts_.title, config_, shared_, nodes_, watch_};
    ParameterKeeper parameters_{{loop_, parts_.title, config_, shared_, operations_, requests_, watch_}};
    ServerGuard guard_{{.loop = loop_, .title = parts_.title, .config = config_, .shared = shared_, .nodes = nodes_}};
    ProcessTable children_; // declared after the members that answer the children, so destroyed first
    Upgrade upgrade_{loop_, parts_.title, children_, *this};
    ControlServer control_;
    Pipe gate_; // open while the inheritance is pending; see supervisor_upgrade.cpp
    std::chrono::nanoseconds gate_closed_at_{0};
    TimerEvent gate_timer_;
    SignalEvent stop_smart_, stop_fast_, stop_immediate_, reload_, reopen_, child_;
    std::array<SignalEvent, 6> pgbouncer_signals_;
    TimerEvent tick_;
    TimerEvent shutdown_timer_;
    TimerEvent leaving_timer_;
    TimerEvent waits_timer_;
    TimerEvent node_timer_; // fires when a decision about nodes is due

    bool service_ready_ = false;
    bool storage_failed_ = false;         // saving the state was failing at the last tick
    bool status_outdated_ = false;        // the status file could not be written
    std::optional<ShutDownMode> waiting_; // a mode with is_waiting(); the service runs as usual until stopping_ is set
    std::optional<ShutDownMode> stopping_;
    bool left_ = false; // the watchdog has been told to leave the other pgbalancers
    bool others_stopping_ = false;
    std::chrono::nanoseconds shutdown_phase_began_{0};
    struct Reload {
        std::optional<EventType> event; // for the history; nullopt if backend_discovery caused the reload
        std::string changes;
    };
    std::vector<Reload> reloads_; // reloads that some process has not answered yet
    std::string missing_;         // see RequestHandler::ReloadProblems
    std::string unusable_;        // for this field and the next, see Reloaded
    std::vector<std::string> pending_;
    bool lacks_slots_ = false; // some addresses from backend_discovery are waiting for a slot
    uint64_t nodes_seen_ = 0;  // SharedState::nodes_generation() and hold() when the workers were last woken
    uint64_t hold_seen_ = 0;
    int64_t woken_us_ = 0;          // when the servers' sleep last ended (monotonic)
    uint64_t checks_at_waking_ = 0; // the primary's NodeObservation::checks at that time
    LogThrottle relay_warnings_{60000};
    LogThrottle wait_warnings_{60000};
    struct WaitEvents {
        LogThrottle throttle{60000};
        bool is_reported = false; // the cause has had an event since it last began
    };
    std::map<std::pair<WaitCause, int32_t>, WaitEvents> wait_events_; // by cause and subject
    int exit_code_ = 0;
    std::string failure_;
    bool finished_ = false;
};

} // namespace pgbalancer
