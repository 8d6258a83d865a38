// served_accounts.h: whose sessions another worker can serve, because it has a server connection for their database and
// user; and asking it to open one.
//
// A server may refuse whom it let in before: the password or the rules have changed, a limit is reached, or the worker
// lacks the key for SCRAM. That must not become known by a client that is handed over. Part of Handover.
//
// After a change of a password, only the worker where a client logs in with the new one learns it. That worker tells
// the others, whose open sessions need it for new server connections.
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

    // From now on that other worker is meant.
    void look(int worker);
    // If it has no connection for it yet, it is asked to open one, once in a while.
    bool can_serve(const Session &session, ControlChannel &inbox);
    // A client has logged in to that pool. `inboxes`: by worker.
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

// What the other worker does when it is asked.
void open_connection(ServingWorker &worker, const ControlMessage &message);

} // namespace pgbalancer
