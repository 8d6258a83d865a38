// session_news.cpp: Session telling a client where its statements ran and the tickets of its commits, if it wants to
// know: ParameterStatus messages before ReadyForQuery.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "shm/names.h"

namespace pgbalancer {

// By its text alone: what the catalog adds to that is not always known yet.
void Session::note_kind(const Classification &what) {
    if (News *news = this->news()) {
        news->note_statement((what.effects & kTransactionControl) != 0 ||
                             routing_need(what, what.effects, true).changes);
    }
}

// The server says that it is done.
void Session::note_where_it_ran() {
    News *news = this->news();
    if (news == nullptr || !news->of_route()) {
        return;
    }
    NodeSnapshot node;
    // It is hardly ever just being written; one that was killed amid that must not be waited for.
    for (int tries = 10000; tries > 0 && !worker_.shared().read_node(server_->node(), node); tries--) {
    }
    news->note_place(address_of(node), name_of(destination_.is_read() ? NodeRole::standby : NodeRole::primary),
                     route_reason());
}

void Session::append_news(std::string &out) {
    if (News *news = this->news()) {
        news->append(out, present_ticket(), is_unchanged());
    }
}

// As it was when the client had logged in, as far as statements can tell.
bool Session::is_unchanged() {
    return pins_ == kNotPinned && virtual_.none() && settings_.now() == settings_.at_start() && !owns_sequences_ &&
           !drawn_ && !statements_.real_names() && !settings_.chose_role() && statements_.named().empty() &&
           (!own_ || own_->settings.now() == own_->settings.at_start());
}

} // namespace pgbalancer
