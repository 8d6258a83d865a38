// saved_sessions.h: all that one worker passes to the next program in an upgrade.
//
// That is its sessions, the server connections that are pinned or irreplaceable, and what their pools need for
// logins. SessionTransfer carries what a session also takes to another worker. The format is a StateArchive, and
// later versions must read it; doc/dev/UPGRADE.md has the rules.
#pragma once

#include "child/protocol/endpoint.h"
#include "common/result.h"
#include "common/state_archive.h"

#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

class AdminConsole;
class Pool;
class ServerConnection;
class ServingWorker;
class Session;
struct SequenceUser;

// Whether an upgrade keeps the session, once it is no obstacle. The others end.
bool stays_in_upgrade(const Session &session);
// Says why the session cannot be saved now, as in "is logging in". Returns null if it can, or if it does not stay.
const char *upgrade_obstacle(Session &session);

// One object either saves, or restores.
class SavedSessions {
  public:
    SavedSessions(ServingWorker &worker, AdminConsole &console) : worker_(worker), console_(console) {}

    // Changes nothing. The state refers to leaving() by position, and has secrets.
    Result<std::string> save();
    struct Leaving {
        Endpoint *endpoint;
        bool is_server;
    };
    const std::vector<Leaving> &leaving() const { return leaving_; }

    // Adds the sessions of one former worker, and neither reads nor writes their sockets. After a failure, the worker
    // has given up all its sockets, and must exit.
    Status restore(std::string_view state, std::vector<UniqueFd> sockets);
    // Lets the restored sessions go on. Those that have lost their database or their server connection end.
    void resume();

  private:
    struct Restored {
        Session *session = nullptr;
        std::string notifications = {};
        const char *loss = nullptr; // why the session must end
    };

    void carry(StateArchive &archive, std::vector<Pool *> pools, std::vector<Session *> sessions,
               std::vector<Session *> untouched);
    void carry_pool(StateArchive &archive, Pool *pool);
    ServerConnection *carry_with_pool(StateArchive &archive, ServerConnection *server);
    void carry_shared_connection(StateArchive &archive, ServerConnection *&server);
    void carry_session(StateArchive &archive, Session *session);
    UniqueFd carry_descriptor(StateArchive &archive, Endpoint *own, bool is_server);
    ServerConnection *carry_connection(StateArchive &archive, ServerConnection *own, Pool &pool,
                                       const SequenceUser &user);
    std::optional<int> find_node(const Pool &pool, std::string_view host, uint16_t port) const;

    ServingWorker &worker_;
    AdminConsole &console_;
    std::vector<ServerConnection *> shared_; // of listeners; null if a connection could not be restored
    std::vector<Leaving> leaving_;
    std::vector<UniqueFd> arriving_;
    std::vector<Restored> restored_;
    std::vector<UniqueFd> new_clients_; // have sent nothing to the former worker
};

} // namespace pgbalancer
