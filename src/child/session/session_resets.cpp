// session_resets.cpp: making RESET restore the settings from the client's startup packet.
//
// A server connection logs in without settings, so RESET restores the server's default there. After a lone RESET, the
// session sets the client's startup value again before it passes on ReadyForQuery. Later statements in the same text,
// function or batch would still see the default. They need a connection whose startup packet had the session's settings
// (ServerConnection::born_with), and from then on the session uses only such connections.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/reset_names.h"

#include <algorithm>
#include <strings.h>

namespace pgbalancer {

namespace {

// How many bytes the session looks ahead to see whether a RESET is alone in its batch.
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

// Sets the client's startup values again for the settings in `names`, which the server has reset to its own defaults.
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

// Whether a ParameterStatus suggests that a function has reset a startup setting: the value is the server's default
// again. This matters for a pinned session, whose settings are not probed.
bool Session::may_be_hidden_reset(std::string_view name, std::string_view value) const {
    if (pins_ == kNotPinned || (pins_ & kPinnedBySetting) != 0 || resets_by_itself()) {
        return false; // under another role (kPinnedBySetting), some settings cannot be read or set
    }
    const std::string *own = server_->reported_at_login(name);
    if (own == nullptr || *own != value) {
        return false;
    }
    const PendingSetting *setting = lease_.setting();
    const bool only_set = setting != nullptr && setting->alone && setting->resets.empty();
    return !only_set && settings_.started_with(name);
}

// Whether a statement resets one of the client's startup settings, as far as its text and the catalog show.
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

// Checks whether a statement needs a connection opened with the session's startup settings. Call before leasing one.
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
        intake_.await(Wait::ready); // the lease may end with the running statement
        return Birth::wait;
    }
    return server_->transaction_status() == 'E' ? Birth::right : Birth::wrong;
}

// birth_for() for the extended protocol, where only the rest of the batch shows whether a RESET is the last statement.
// `data` is the client's input, and the statement's Parse or Bind ends at offset `end`.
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

// Finds out whether all messages from `pos` up to Sync belong to one statement.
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
        default: return Rest::others; // includes Flush, after which the client may wait before it sends more
        }
        pos += header.total();
    }
}

// Refuses a reset that this connection would get wrong. The server is made to fail, so that its transaction fails too.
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
