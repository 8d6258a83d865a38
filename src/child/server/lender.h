// lender.h: Lender is the interface through which a server connection calls its owner, the worker's Pools.
//
// Lender also holds the services that connections share: name lookup, cancel requests and server survival checks.
#pragma once

#include "child/server/cancel.h"
#include "child/server/resolver.h"
#include "child/server/survival.h"
#include "child/server/unannounced.h"
#include "common/result.h"
#include "common/unique_fd.h"

#include <cstdint>
#include <string>
#include <string_view>

namespace pgbalancer {

class ServerConnection;
class Worker;
struct NumbersAhead;

class Lender {
  public:
    Lender(const Lender &) = delete;
    Lender &operator=(const Lender &) = delete;

    Worker &worker() { return worker_; }
    Resolver &resolver() { return resolver_; }
    CancelCourier &cancels() { return cancels_; }
    SurvivalCheck &survival() { return survival_; }
    Unannounced &unannounced() { return unannounced_; }

    // The primary, or the last known primary. Connections to that node stay in use until a new primary is known.
    int primary() const { return primary_; }
    // Returns null if the slot is empty.
    virtual ServerConnection *at(int slot) = 0;

    // -- Calls from server connections.
    virtual void on_opened(ServerConnection &server) = 0;
    // `report_body` is an ErrorResponse body. `unreachable` means that the server was not reached; a retry may succeed.
    virtual void on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable) = 0;
    // Called when the connection becomes idle, or when the last cancel request for an idle connection has ended.
    virtual void give_back(ServerConnection &server) = 0;
    virtual void on_closed(ServerConnection &server) = 0;
    // Called before on_closed() if the server is still busy. Its work is cancelled unless `finishes` is set.
    virtual void depart(ServerConnection &server, UniqueFd fd, bool finishes) = 0;
    virtual void on_departed(int slot) = 0;
    // Called when a connection to the primary was lost while in use. The others may be broken without showing it yet,
    // so none is lent again. New connections are opened after a delay, when the server's state is clearer.
    virtual void doubt() = 0;
    // Receives the sequence values read from the connection before they are discarded, or the result of restoring such
    // values. `numbers` is null if the query failed. Returns false if another query for the values was sent.
    virtual bool on_numbers(ServerConnection &server, const std::string *numbers) = 0;
    virtual void on_numbers_lost() = 0;
    virtual void on_numbers_ahead(ServerConnection &server, const NumbersAhead &answered) = 0;
    // Receives the answer to a Purpose::rights query: whether the pool's role may still log in.
    virtual void on_login_rights(ServerConnection &server, bool may_log_in) = 0;
    // Called when a Purpose::inspection query has ended. `error` is null if the query succeeded.
    virtual void on_inspected(ServerConnection &server, const Error *error) = 0;

  protected:
    Lender(Worker &worker, int bell);
    ~Lender() = default;

    Worker &worker_;
    int primary_ = -1;

  private:
    Resolver resolver_;
    CancelCourier cancels_;
    SurvivalCheck survival_;
    Unannounced unannounced_;
};

} // namespace pgbalancer
