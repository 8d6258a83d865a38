// external_checks.h: logins that wait for an external service (LDAP or PAM) to check their password.
//
// One per worker. The authenticator (main/authenticator.h) runs each check in a separate process. Only a limited number
// of checks run at once for the same servers, and the rest wait here. So servers that hang delay only the logins that
// need them.
#pragma once

#include "authenticator/login_question.h"
#include "common/event_loop.h"
#include "common/unique_fd.h"
#include "config/config.h"

#include <cstddef>
#include <cstdint>
#include <list>
#include <string>

namespace pgbalancer {

class Worker;

class ExternalChecks {
  public:
    static constexpr size_t kMostAtOnce = 16;   // running checks of one Check::kind()
    static constexpr size_t kMostWaiting = 256; // waiting checks of one kind, in addition to the running ones

    ExternalChecks(Worker &worker, int authenticator) : worker_(worker), authenticator_(authenticator) {}

    // Queues a check. A later callback calls Worker::on_checked() for the session, before authentication_timeout.
    // Returns false if too many checks already wait for the same servers.
    [[nodiscard]] bool ask(LoginQuestion question, uint32_t session, uint64_t identity);
    // Cancels the session's check. A process that is running the check stops.
    void forget(uint32_t session, uint64_t identity);

  private:
    class Check {
      public:
        Check(ExternalChecks &owner, const LoginQuestion &question, uint32_t session, uint64_t identity);
        // Passes the check to the authenticator. Returns false if that is not possible now.
        bool begin();
        bool under_way() const { return static_cast<bool>(socket_); }
        // Names the LDAP servers or the PAM service. Checks of one kind share the limits.
        const std::string &kind() const { return kind_; }
        bool is_for(uint32_t session, uint64_t identity) const { return session_ == session && identity_ == identity; }

      private:
        void on_answer(short);
        void on_time_over();

        ExternalChecks &owner_;
        std::string kind_;
        uint32_t session_;
        uint64_t identity_;
        SecretText question_; // cleared when the question has been sent
        UniqueFd socket_;
        IoEvent event_;
        TimerEvent limit_;
        friend class ExternalChecks;
    };
    void end(const Check &check, const LoginAnswer &answer);
    void begin_next();

    Worker &worker_;
    UniqueFd authenticator_;  // each check is passed here as a socket that holds the question
    std::list<Check> checks_; // in arrival order
    std::list<Check> ended_;  // keeps the last finished check alive, because it ends inside its own callback
    TimerEvent again_;
};

} // namespace pgbalancer
