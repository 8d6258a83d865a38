// replacements.h: replaces server connections that predate a change of a role's or database's settings, are too old, or
// that an operator wants renewed. One object per worker.
//
// An idle connection is closed at once, a leased one when its lease ends. The next session then gets a new connection.
#pragma once

#include "child/pool/pool_table.h"
#include "child/pool/slots.h"

namespace pgbalancer {

class Replacements {
  public:
    Replacements(Pools &pools, Worker &worker, const PoolTable &table, const Slots &slots)
        : pools_(pools), worker_(worker), table_(table), slots_(slots) {}

    void expire(ServerConnection &server, const char *why = "server connection is outdated");
    // Replaces a connection after RECONNECT or a change of its entry. Unlike expire(), these may end a session.
    void replace(ServerConnection &server);
    void replace_leased(ServerConnection &server);
    void renew(const std::vector<SharedState::Renewed> &wanted);
    // Closes connections that are past connection_max_age or their replace_ms, but only if a new one can be opened.
    void expire_aged(int64_t now_ms);
    // Returns whether a connection with old default settings may be lent, which it may only if no new one can log in.
    // Otherwise starts a login check to find out, or marks the connection as stale.
    bool check_outdated(ServerConnection &server);
    // Called after a plain server's name was looked up. Replaces the connections to addresses that have left the name.
    void expire_former_addresses(const std::string &host);
    // Does the same on each tick for all names in use, since a worker may open no connection after a name has moved.
    void follow_names();
    void on_login(ServerConnection &server); // a new connection to a standby may be outdated from its start
    void replace_postponed();                // called on each tick, and after each topology refresh
    // Whether the connection predates a server's last configuration reload, so that its reported settings may be old.
    bool predates_config_reload(const ServerConnection &server) const;
    bool is_needed(const Subpool &subpool) const; // whether open sessions depend on its connections

  private:
    void postpone(ServerConnection &server);
    void outdate(ServerConnection &server);
    void close_one_idle(uint64_t database);
    bool lacks_defaults(const Subpool &subpool) const;
    bool keeps_a_connection(const Subpool &subpool) const;
    bool can_be_replaced(const ServerConnection &server, int64_t since_ms);

    Pools &pools_;
    Worker &worker_;
    const PoolTable &table_;
    const Slots &slots_;
    int64_t configured_ms_ = 0;  // when a server last reloaded its configuration; 0 if no reload is known
    bool has_postponed_ = false; // some connection may be ServerConnection::awaits_replacement()
};

} // namespace pgbalancer
