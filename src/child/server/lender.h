// lender.h: whoever owns the server connections of a worker and lends them out, as far as they know: Pools.
//
// What each of them needs now and then is here, too: addresses, cancel requests, news of their servers.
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

    // The node that takes writes, or did so last: what is connected to it goes on being used until another is known.
    int primary() const { return primary_; }
    // Null: the slot is empty.
    virtual ServerConnection *at(int slot) = 0;

    // -- From server connections.
    virtual void on_opened(ServerConnection &server) = 0;
    // `report_body` is an ErrorResponse body. `unreachable`: the server could not be asked; it may come back.
    virtual void on_open_failed(ServerConnection &server, std::string_view report_body, bool unreachable) = 0;
    // It is idle, or nothing is on the way to it any more.
    virtual void give_back(ServerConnection &server) = 0;
    virtual void on_closed(ServerConnection &server) = 0;
    // It is given up while the server works for it: before on_closed().
    virtual void depart(ServerConnection &server, UniqueFd fd, bool finishes) = 0;
    virtual void on_departed(int slot) = 0;
    // One to the primary was lost while in use: perhaps all are, and some only do not show it yet. None is lent out any
    // more, and new ones are made when the server has had time to know what is going on.
    virtual void doubt() = 0;
    // What the server connection has been asked for before it is made to forget; null: it could not be had. False: it
    // is asked again.
    virtual bool on_numbers(ServerConnection &server, const std::string *numbers) = 0;
    virtual void on_numbers_lost() = 0;
    virtual void on_numbers_ahead(ServerConnection &server, const NumbersAhead &answered) = 0;
    // The answer to the question with Purpose::rights.
    virtual void on_login_rights(ServerConnection &server, bool may_log_in) = 0;
    // The answer to Purpose::inspection is complete, or `error` says why there is none.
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
