// shared_credentials.h: keeps the API users and keys of a watchdog's members in step. Supervisor only.
//
// A member sends the leader two things, both as RequestKind::share_credentials: a change that its REST API has asked
// for, and a report of its files whenever the agreed one is outdated. The leader proposes both. Each member then writes
// its own files (credential_policy.h), and the change is answered when the reports show it.
//
// If the leader cannot be asked, the change is made in this member's file only, like an edit by hand. So a password can
// be reset, and a key revoked, without a quorum. The answer says so.
#pragma once

#include "common/event_loop.h"
#include "config/config.h"
#include "main/requests/credential_policy.h"
#include "main/requests/leader_requests.h"
#include "main/requests/request_handler.h"
#include "main/storage/disk.h"
#include "shm/shared_state.h"

#include <array>
#include <chrono>
#include <map>
#include <optional>
#include <string>

namespace pgbalancer {

class SharedCredentials final : private Requester {
  public:
    // All arguments must outlive this object.
    SharedCredentials(EventLoop &loop, Disk &disk, SharedState &shared, const Config &config, LeaderRequests &leader)
        : loop_(loop), disk_(disk), shared_(shared), config_(config), leader_(leader) {}

    // Applies the agreed part to the files. An established leader passes `keeps_proposal`.
    void adopt(const std::string &agreed, bool keeps_proposal);
    // Reads the files again, which may have been edited.
    void on_configured();
    // Returns true while a file is on its way to the disk. No file is read or reported meanwhile.
    bool is_writing() const { return writes_ > 0; }

    // Takes RequestKind::change_credential. `from` may get the answer before this call returns.
    void ask(const RequestBody &request, const UniqueFd &text, Requester &from);
    void forget(const Requester &gone);

    // -- For the leader
    struct Taken {
        AnswerCode code = AnswerCode::done;
        std::string message = {};
        int64_t serial = 0; // of a change; it travels as AnswerBody::operation
    };
    // Takes RequestKind::share_credentials.
    Taken take(const UniqueFd &text);
    // Returns the part to propose; empty if there is none yet.
    const std::string &proposal() const { return proposal_; }

  private:
    struct Asked {
        Requester *requester; // null if it has gone
        uint64_t tag;
        CredentialChange change;
        int64_t serial = 0; // 0 until the leader has answered
        std::chrono::nanoseconds deadline{0};
        std::string why_only_here = {}; // set if the leader cannot be asked
    };

    MemberNumbers members() const;
    void update_files();
    void update_file(CredentialKind kind);
    void note_file(CredentialKind kind, CredentialReport now);
    void write(FileWrite write, Disk::Done done);
    void continue_when_written();
    void report();
    void on_tick();
    void publish_differences();

    bool send_to_leader(Json message, uint64_t tag);
    bool take_answer(const AnswerBody &answer, int text) override;
    void change_only_here(uint64_t tag);
    void answer_applied();
    std::optional<std::string> members_without(const Asked &asked) const;
    static void reply(const Asked &asked, AnswerCode code, std::string_view message);

    EventLoop &loop_;
    Disk &disk_;
    SharedState &shared_;
    const Config &config_;
    LeaderRequests &leader_;

    std::optional<std::string> agreed_text_; // nullopt until the watchdog has sent a state
    AgreedCredentials agreed_;
    std::string proposal_;
    std::array<CredentialReport, 2> own_; // by CredentialKind
    std::string sent_report_;             // since the last tick
    std::string differences_;             // at the last tick
    std::string logged_differences_;
    std::map<uint64_t, Asked> asked_; // by the tag of the request to the leader
    uint64_t last_tag_ = 0;           // reports have tag 0
    int writes_ = 0;                  // that have not finished
    bool must_update_ = false;        // update_files() was called meanwhile
    TimerEvent tick_;
};

} // namespace pgbalancer
