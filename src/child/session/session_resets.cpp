// session_resets.cpp: Session where settings go back to what the client started with.
//
// A server connection logs in without settings, so RESET gives the server's default there. After a RESET of its own the
// session sets the client's value again before the client hears that it is done. Where more follows within the same
// text, function or batch, it would see the default: that needs a connection whose startup packet carried the session's
// settings (ServerConnection::born_with), and from then on the session takes no other.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/reset_names.h"

#include <algorithm>
#include <strings.h>

namespace pgbalancer {

namespace {

// Further ahead nobody looks whether a RESET is alone in its batch.
constexpr size_t kMaxLookAhead = 8192;

} // namespace

const ParameterSetRef &Session::needed_birth() const {
    return settings_.needs_birth() ? settings_.at_start() : worker_.no_settings();
}

void Session::need_birth() {
    if (settings_.need_birth()) {
        pool_->not_plain();
    }
}

bool Session::resets_by_itself() const { return server_->born_with() == settings_.at_start(); }

// What the server has set to its own defaults where PostgreSQL would have restored what the client started with.
void Session::restore_startup(const std::vector<std::string> &names, char status) {
    if (resets_by_itself()) {
        return;
    }
    const std::string sql = settings_.to_restore(names);
    if (sql.empty()) {
        return;
    }
    lease_.exchange.hold(status);
    lease_.exchange.set_aim(Exchange::Aim::restore);
    server_->send_internal_query(sql, Purpose::settings);
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

// A tied session is not asked what its statements have set. But a setting that it started with and that falls back to
// the server's own value looks as if a function had reset it.
bool Session::may_be_hidden_reset(std::string_view name, std::string_view value) const {
    if (pins_ == kNotPinned || (pins_ & kPinnedBySetting) != 0 || resets_by_itself()) {
        return false; // under another role not all can be asked for, nor set
    }
    const std::string *own = server_->reported_at_login(name);
    if (own == nullptr || *own != value) {
        return false;
    }
    const PendingSetting *setting = lease_.setting();
    const bool only_set = setting != nullptr && setting->alone && setting->resets.empty();
    return !only_set && settings_.started_with(name);
}

// Whether a statement resets what the client started with, as far as its text and the catalog say.
bool Session::resets_startup(const Classification &what, std::string_view text) const {
    const CatalogFacts &facts = pool_->known().facts;
    const bool unread = what.kind == StatementKind::do_block || what.kind == StatementKind::multiple ||
                        what.kind == StatementKind::unknown;
    if (((facts.effects_of(what) & kResetsInside) != 0 || (unread && facts.names_resetting_function(text))) &&
        settings_.started_with_one_of(facts.reset_settings())) {
        return true;
    }
    return (what.effects & (kResets | kResetsInside)) != 0 &&
           settings_.started_with_one_of(settings_reset_in(what, text));
}

// Before a statement runs, and before a connection is leased for it.
Session::Birth Session::birth_for(const StatementRef &statement, uint32_t effects, std::string_view text) {
    if ((effects & kResetsInside) == 0 || settings_.at_start()->empty() || (server_ != nullptr && resets_by_itself()) ||
        !resets_startup(statement->what(), text)) {
        return Birth::right;
    }
    need_birth();
    if (server_ == nullptr) {
        return Birth::right;
    }
    if (!server_->quiet() && server_->ends_by_itself()) {
        intake_.await(Wait::ready); // perhaps the lease ends with it
        return Birth::wait;
    }
    return server_->transaction_status() == 'E' ? Birth::right : Birth::wrong;
}

// The same in the extended protocol, where a RESET cannot be told from its text to be the last: `data` is what the
// client has sent, and the statement's Parse or Bind ends at `end`.
Session::Birth Session::birth_in_batch(const StatementRef &statement, uint32_t effects, std::string_view text,
                                       std::string_view data, size_t end) {
    if ((effects & kResets) != 0 && !settings_.at_start()->empty() && !(server_ != nullptr && resets_by_itself())) {
        switch (rest_of_batch(data, end)) {
        case Rest::unknown:
            if (!intake_.is_cut()) {
                return Birth::wait;
            }
            [[fallthrough]];
        case Rest::others: effects |= kResetsInside; break;
        case Rest::its_own: break;
        }
    }
    return birth_for(statement, effects, text);
}

// Whether all from `pos` up to Sync is about one statement.
Session::Rest Session::rest_of_batch(std::string_view data, size_t pos) {
    bool bound = false;
    for (;;) {
        if (pos > kMaxLookAhead) {
            return Rest::others;
        }
        if (data.size() < pos + kHeaderBytes) {
            return Rest::unknown;
        }
        const MessageHeader header = read_header(data.data() + pos);
        if (check_frontend_header(header) != FrontendCheck::ok || header.total() > kMaxLookAhead) {
            return Rest::others;
        }
        switch (header.type) {
        case 'S': return Rest::its_own;
        case 'B':
            if (bound) {
                return Rest::others;
            }
            bound = true;
            break;
        case 'D':
        case 'E':
        case 'C': break;
        default: return Rest::others; // also Flush: who sends it may wait for the answer before he goes on
        }
        pos += header.total();
    }
}

// The server is made to fail in the statement's place.
void Session::refuse_reset() {
    if (pins_ != kNotPinned) {
        force_error(*server_, "0A000", "cannot reset settings inside a statement while the session is pinned",
                    "The session is pinned (" + std::string(pin_reason_text(pins_)) +
                        ") to a server connection that was opened with other settings. The reset would restore the "
                        "wrong values.",
                    "Send RESET as a separate statement.");
        return;
    }
    force_error(
        *server_, "40001", "the transaction must be retried on another server connection",
        "The transaction resets settings, but its server connection was not opened with the session's startup "
        "settings.",
        "Retry the transaction. From now on, the session uses server connections that are opened with its settings.");
}

} // namespace pgbalancer
