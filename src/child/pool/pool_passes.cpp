// pool_passes.cpp: how single sessions pass a hold that has stalled. ../worker/stall_watch.h chooses them.
//
// A *pass* lasts for one statement or transaction. The worker confirms no hold while a session has a pass.
#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/server_connection.h"

#include <algorithm>

namespace pgbalancer {

void Pools::set_stalled(bool is_stalled) {
    if (std::exchange(is_stalled_, is_stalled) == is_stalled || is_stalled) {
        return;
    }
    for_each_subpool([](Subpool &subpool) { subpool.passing = 0; });
    end_used_passes();
    if (hold_.has(kHoldsToStop)) {
        close_idle_on_primary();
    }
}

bool Pools::give_pass(Borrower &session) {
    // The confirmation is withdrawn first, so that an operation sees either that, or the pass as counted.
    hold_.reopen();
    worker_.shared().worker(worker_.index()).held = 0;
    if (!is_stalled_ || (hold_.has(kHoldsToStop) && !worker_.shared().count_pass())) {
        return false;
    }
    passes_.emplace(session.identity(), session.id());
    if (session.server() != nullptr) {
        session.on_hold_ended();
    }
    return true;
}

void Pools::serve_passes() {
    for_each_subpool([this](Subpool &subpool) {
        count_passing(subpool);
        if (subpool.passing > 0) {
            serve_from_idle(subpool);
            open_for(subpool);
        }
    });
    flush_output();
}

void Pools::count_passing(Subpool &subpool) const {
    subpool.passing = static_cast<int>(
        std::ranges::count_if(subpool.waiters, [&](const Borrower *waiter) { return has_pass(waiter->identity()); }));
}

void Pools::end_used_passes() {
    std::erase_if(passes_, [this](const auto &pass) {
        const Borrower *session = borrowers_.find(pass.second);
        if (session == nullptr || !session->is_open() || !hold_.lets_pass()) {
            return true;
        }
        return session->server() != nullptr ? !session->server()->busy() : !is_stalled_ || !session->is_kept_waiting();
    });
}

} // namespace pgbalancer
