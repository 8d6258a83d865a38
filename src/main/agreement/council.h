// council.h: Council, the interface through which requests and operations consult the other pgbalancers. It exists only
// with use_watchdog; otherwise this instance decides everything itself. Supervisor only.
#pragma once

#include "common/unique_fd.h"
#include "ipc/control_message.h"
#include "main/agreement/agreement.h"

#include <cstdint>
#include <string>

namespace pgbalancer {

class Requester;

class Council {
  public:
    virtual int self() const = 0; // number of this pgbalancer
    // Returns true if this instance is the leader and its lease is valid, so that no other can be the leader now.
    virtual bool leads() const = 0;
    // Returns true if a majority of the voting pgbalancers finds this node (an index in the node table) lost. This
    // instance counts as a vote for the loss. No majority is needed if failover_require_consensus is off.
    virtual bool finds_lost(int node) const = 0;

    // Lists the pgbalancers that have not applied the agreed configuration, with reasons. Empty if all have.
    virtual std::string gaps() const = 0;

    // Call this before holding transactions here. From then on, all_held() covers every pgbalancer.
    virtual void begin_hold() = 0;

    // note_change() numbers the local changes so far, and fate() says whether they are agreed; see Agreement.
    virtual uint64_t note_change() = 0;
    virtual Agreement::Fate fate(uint64_t change) const = 0;

    // Forwards a request to the leader. `from` may get the answer before this call returns.
    virtual void ask_leader(const RequestBody &request, const UniqueFd &text, Requester &from) = 0;
    // Drops the pending requests of a requester that has gone, so that no answer is sent to it.
    virtual void forget(const Requester &gone) = 0;

  protected:
    ~Council() = default;
};

} // namespace pgbalancer
