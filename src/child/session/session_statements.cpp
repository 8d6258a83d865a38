// session_statements.cpp: a client's prepared statements, which exist nowhere but in its session: finding them by name,
// preparing them on the server connection that needs them, and what became of them there.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "sql/parameter_count.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

PreparedStatementRef Session::intern(std::string_view text, std::string_view types) {
    const PreparedStatementTable::Context context{.settings = lease_.statements.meaning(*settings_.now()),
                                                  .rules = lex_rules(),
                                                  .catalog_generation =
                                                      worker_.shared().ddl_generation().load(std::memory_order_acquire),
                                                  .now_ms = worker_.now_ms(),
                                                  .likely = ahead_ ? ahead_ : statements_.unnamed().statement};
    return worker_.prepared().intern(text, types, context, worker_.statements());
}

// Something that ends statements by SQL is under way: which there are is known once all so far is answered.
bool Session::deallocation_under_way() {
    return (lease_.footprint.may(kDeallocatesAll) || lease_.statements.deallocating) && awaits_answers();
}

bool Session::awaits_answers() {
    if (server_ == nullptr) {
        return false;
    }
    server_->deliver_local_replies();
    if (server_->expected().empty() || server_->copying_in()) {
        return false;
    }
    server_->send_flush();
    intake_.await(Wait::outcome);
    return true;
}

// The client's statement of this name; null if there is none. `wait`: that depends on what has not been answered yet.
ClientStatement *Session::statement_named(std::string_view name, bool &wait) {
    if (deallocation_under_way()) {
        wait = true;
        return nullptr;
    }
    if (server_ == nullptr) {
        return statements_.find(name);
    }
    ClientStatement *known = preparing().find(name, wait);
    if (wait) {
        intake_.await(Wait::outcome);
    }
    return known;
}

} // namespace pgbalancer
