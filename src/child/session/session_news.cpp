// session_news.cpp: reporting to a client where its statements ran, and the tickets of its commits. A client that asks
// for these reports gets them as ParameterStatus messages before ReadyForQuery.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "shm/names.h"

namespace pgbalancer {

// Records whether a statement writes or controls a transaction. Only the text counts: the catalog may not be known yet.
void Session::note_kind(const Classification &what) {
    if (News *news = this->news()) {
        news->note_statement((what.effects & kTransactionControl) != 0 ||
                             routing_need(what, what.effects, true).changes);
    }
}

// Records the node and the routing reason for the report. Called when the server sends ReadyForQuery.
void Session::note_where_it_ran() {
    News *news = this->news();
    if (news == nullptr || !news->of_route()) {
        return;
    }
    NodeSnapshot node;
    // The entry is rarely being written. Limit the retries, because a killed writer would never finish.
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

// Whether the session is in the same state as after its login, as far as statements can observe.
bool Session::is_unchanged() {
    return pins_ == kNotPinned && virtual_.none() && settings_.now() == settings_.at_start() && !owns_sequences_ &&
           !drawn_ && !statements_.real_names() && !settings_.chose_role() && statements_.named().empty() &&
           (!own_ || own_->settings.now() == own_->settings.at_start());
}

} // namespace pgbalancer
