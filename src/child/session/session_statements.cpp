// session_statements.cpp: interning a client's prepared statements and finding them by name. The client's names exist
// only in the session.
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

// Makes the session wait, and returns true, while an unanswered SQL command may still remove prepared statements.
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

// Returns the client's statement of this name, or null. Sets `wait` if the result depends on outstanding replies.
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
