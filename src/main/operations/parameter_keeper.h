// parameter_keeper.h: runs the tasks for PostgreSQL's parameters (failover/parameter_task.h), one process at a time:
// the requests in their order, and rounds while no request waits.
//
// Supervisor only. Changes and rounds run on the leader. No operation waits for a task.
#pragma once

#include "config/config.h"
#include "failover/parameter_task.h"
#include "main/operations/operations.h"
#include "main/process/child_process.h"
#include "main/requests/request_handler.h"
#include "shm/shared_state.h"

#include <chrono>
#include <deque>
#include <memory>
#include <optional>
#include <string>
#include <sys/types.h>

namespace pgbalancer {

class ParameterKeeper final : private ChildLink::Owner, private Requester {
  public:
    // All parts must outlive the ParameterKeeper.
    struct Parts {
        EventLoop &loop;
        ProcessTitle &title;
        const Config &config;
        SharedState &shared;
        const Operations &operations;
        RequestHandler &requests;
        ChildWatch &watch;
    };
    explicit ParameterKeeper(Parts parts) : parts_(parts) { parts_.requests.join(*this); }

    // Takes change_parameters or ask_servers. The answer comes later, unless the request is refused.
    void ask(const RequestBody &request, const UniqueFd &text, Requester &from);
    void forget(const Requester &gone);

    // Call it after each turn of the event loop.
    void check(bool is_stopping);
    // Returns true if `pid` ran a task.
    bool reap(pid_t pid, int wait_status);

  private:
    struct Job {
        ParameterTask task = {};
        Requester *requester = nullptr; // null for a round, and once the request is answered
        bool changes() const { return !task.request || task.request->kind == RequestKind::change_parameters; }
    };

    std::string why_no_change() const;
    bool is_round_due();
    void start(Job job);
    static void refuse(Job &job, AnswerCode code, std::string_view why);

    void on_message(ControlMessage message) override;
    void on_link_lost(const Error &) override {}
    bool take_answer(const AnswerBody &answer, int text) override; // to the task's request to store the values

    Parts parts_;
    std::deque<Job> waiting_;
    Job running_;
    pid_t pid_ = 0;
    std::unique_ptr<ChildLink> link_;
    bool is_stopped_ = false; // the running task was told to change no more servers
    std::string known_;       // server_parameters as the last task that may change servers knew it

    std::optional<ParameterRound> last_;
    std::chrono::nanoseconds began_{0};   // when that task began
    std::chrono::nanoseconds news_at_{0}; // when seen_event_ or the stored values last changed
    uint64_t seen_event_ = 0;
};

} // namespace pgbalancer
