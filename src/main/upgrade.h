// upgrade.h: the steps of an upgrade, up to the moment when all sessions are saved. Supervisor only; nothing blocks.
//
// An upgrade is a restart that keeps the sockets, so two programs never serve at once:
//   1. The next program checks the configuration, and whether it can read the manifest (process/inheritance.h).
//   2. The workers get the orders `watch`, `hold` and `save` (UpgradeStep). If one meets an obstacle, they start over.
//   3. The supervisor executes the next program, whose workers restore the sessions (supervisor_upgrade.cpp).
// Before the third step, a failure changes nothing.
#pragma once

#include "common/descriptors.h"
#include "common/event_loop.h"
#include "ipc/control_channel.h"
#include "main/process/child_process.h"
#include "main/process/inheritance.h"

#include <chrono>
#include <memory>
#include <optional>
#include <string>
#include <utility>
#include <vector>

namespace pgbalancer {

class ProcessTable;

// The command with which the next program does the first step. On success it prints this word and its version.
inline constexpr const char *kCheckUpgradeCommand = "check-upgrade";
inline constexpr std::string_view kReadyForUpgrade = "ready: ";
// Begins the answer to show_upgrade while an obstacle delays the upgrade.
inline constexpr std::string_view kUpgradeWaits = "the upgrade waits: ";

class Upgrade {
  public:
    class Host {
      public:
        virtual std::string why_no_upgrade() const = 0; // empty if nothing forbids one now
        virtual Inheritance bequest() const = 0;        // without any descriptor
        virtual uint64_t defaults_digest() const = 0;
        // Tells the other pgbalancers of a watchdog. Returns how long that takes.
        virtual std::chrono::milliseconds announce_upgrade(bool is_coming) = 0;
        // Gives up this pgbalancer's vote if its leader cannot do without it. Returns true when that is done.
        virtual bool give_up_vote() = 0;
        virtual void take_back_vote() = 0;

      protected:
        ~Host() = default;
    };
    using Answer = std::pair<AnswerCode, std::string>;

    // All arguments must outlive this object.
    Upgrade(EventLoop &loop, ProcessTitle &title, const ProcessTable &children, Host &host);
    ~Upgrade();

    Answer on_request(const RequestBody &request);
    // Sets what show_upgrade answers, in the next program.
    void set_outcome(AnswerCode code, std::string message) { outcome_ = {code, std::move(message)}; }
    // Returns true if `pid` was the process of the check.
    bool reap(pid_t pid, int wait_status);
    // Takes the next step if one is due. Call it after each turn of the loop.
    void advance();
    void fail(const std::string &why);

    // -- The third step. The workers do nothing meanwhile.
    bool is_saved() const { return stage_ == Stage::saved; }
    int program() const { return program_.get(); }
    void add_to(Inheritance &next) const;
    void dismiss_workers();

  private:
    enum class Stage : uint8_t { none, checking, ordered, pausing, saved };
    class WorkerLink;

    Status begin(const RequestBody &request);
    Status start_check();
    Status connect_workers();
    void order(UpgradeStep step, bool force = false);
    UpgradeReportBody sum_of_reports() const;
    void on_watched(const UpgradeReportBody &report);
    void on_held(const UpgradeReportBody &report);
    std::string forecast(const UpgradeReportBody &report) const;
    void on_timer();
    void end(AnswerCode code, std::string message);

    EventLoop &loop_;
    ProcessTitle &title_;
    const ProcessTable &children_;
    Host &host_;
    Answer outcome_{AnswerCode::unknown, "no upgrade has been requested since pgbalancer started"};
    RequestBody request_{};
    Stage stage_ = Stage::none;
    UpgradeOrderBody order_{};
    UniqueFd program_;
    UniqueFd former_program_;
    std::string next_version_;
    pid_t check_ = 0;
    UniqueFd check_output_;
    std::vector<std::unique_ptr<WorkerLink>> workers_;
    TimerEvent timer_;
    std::chrono::nanoseconds deadline_{0};
    std::chrono::nanoseconds next_hold_{0};
    int64_t held_since_us_ = 0;
    // From before the order to save. The workers do not act on a change that the health process finds later.
    uint64_t defaults_digest_ = 0;
    uint32_t ended_ = 0;   // sessions, by force
    std::string obstacle_; // the last one that was reported
};

} // namespace pgbalancer
