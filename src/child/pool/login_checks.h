// login_checks.h: whether a new client may use the pooled connections. See LoginCheck in pool_state.h.
//
// The primary decides whether the client is admitted. If a standby refuses, the pool closes its connections there, so
// that reads run elsewhere. Connections to the primary are never closed here: open sessions continue, as in PostgreSQL.
// One object per worker.
#pragma once

#include "child/pool/pool_state.h"
#include "child/pool/slots.h"

namespace pgbalancer {

class LoginChecks {
  public:
    LoginChecks(Pools &pools, Worker &worker, Slots &slots, Places &places)
        : pools_(pools), worker_(worker), slots_(slots), places_(places) {}

    enum class Admission : uint8_t {
        admitted,
        by_lease, // the client is admitted once it has leased a server connection
        waits,    // the client waits for a check, and gets retry_wait() afterwards
        refused,  // see refusal_of()
    };
    // Decides whether a new client is admitted. `leases` is true if its login needs a server connection anyway.
    Admission admit(Borrower &waiter, bool leases);
    const std::string &refusal_of(Pool &pool) const; // body of the primary's ErrorResponse
    // For a login that waits for a free connection. If the client is an administrator, a login check takes the
    // place of that connection, and this returns the parameters that the check got. Otherwise, and until then, null.
    ParameterSetRef admit_administrator(Borrower &waiter, std::string_view user);
    // Called when a session comes from another worker, which has admitted it by its own checks.
    void on_arrival(const Borrower &session, int64_t connected_us);

    // Resumes the waiting logins. end_check() cannot, because a check may fail inside the login that has started it.
    void between_turns() {
        if (has_ended_check_) {
            retry_logins();
        }
    }

    // -- For Pools.
    bool may_check(int node) const;
    // At a limit of the pool, the check only reads the catalog. With `must_log_in`, it logs in without a place instead.
    void begin_check(Subpool &subpool, bool must_log_in = false);
    void on_check_failed(Subpool &subpool, std::string_view report_body, bool unreachable);
    void read_login_rights(ServerConnection &server);
    void end_check(Subpool &subpool, LoginCheck::Result result);
    // The session gets retry_wait() from retry_logins(), at the next tick at the latest.
    void retry_later(const Borrower &waiter);
    std::vector<SessionId> &waiting() { return waiting_; }
    void retry_logins();
    void tick(int64_t now_ms);
    void close_all();

  private:
    // Starts the standbys' due login checks. Reads avoid a standby that has no recent result until its check ends.
    void check_standbys(Pool &pool);
    Admission decide_admission(Pool &pool, int64_t connected_ms, bool leases);
    Admission decide_at_primary(Subpool &subpool, int64_t connected_ms, bool leases);
    bool has_recent_result(Subpool &subpool, int64_t connected_ms);
    void close_check_connection(Subpool &subpool);
    void ask_for_login_rights(ServerConnection &server);
    void find_connection_for_check(Subpool &subpool);

    Pools &pools_;
    Worker &worker_;
    Slots &slots_;
    Places &places_;
    std::vector<Subpool *> checking_; // the subpools with a check in progress
    std::vector<SessionId> waiting_;
    bool has_ended_check_ = false;
};

} // namespace pgbalancer
