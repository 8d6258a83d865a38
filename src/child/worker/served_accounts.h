// served_accounts.h: checks that another worker has a server connection for a session's account (database and user),
// and asks that worker to open one.
//
// A server may refuse a login that it accepted before: the password or the rules have changed, a limit is reached, or
// the worker lacks the key for SCRAM. A client must not run into such a refusal because it was moved. Part of Handover.
//
// After a password change, only the worker where a client logs in with the new password learns it. That worker sends
// the secret to the other workers, whose open sessions need it for new server connections.
#pragma once

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

class ControlChannel;
class Pool;
class Session;
class ServingWorker;
struct ControlMessage;

class ServedAccounts {
  public:
    explicit ServedAccounts(ServingWorker &worker) : worker_(worker) {}

    // Selects the worker that can_serve() refers to, and reads which accounts that worker has connections for.
    void look(int worker);
    // Whether the selected worker has a connection for the session's account. If not, asks it now and then to open one.
    bool can_serve(const Session &session, ControlChannel &inbox);
    // After a login to `pool`, sends a changed secret to the other workers. `inboxes` is indexed by worker.
    void share_secret(Pool &pool, std::vector<ControlChannel> &inboxes);

  private:
    struct Account {
        std::string database;
        std::string user;
        bool operator==(const Account &) const = default;
    };
    struct Question {
        int worker;
        Account account;
        int64_t asked_ms;
    };
    bool send(const Account &account, bool only_secret, ControlChannel &inbox);

    ServingWorker &worker_;
    int there_ = -1;
    std::vector<Account> served_;
    std::vector<Question> asked_;
};

// Handles another worker's message: stores the account's secret, and opens a server connection if asked to.
void open_connection(ServingWorker &worker, const ControlMessage &message);

} // namespace pgbalancer
