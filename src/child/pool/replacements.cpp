#include "child/pool/replacements.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/connection_log.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

constexpr int64_t kAssumedBehindMs = 10000; // see lacks_defaults()

// Whether `key` is the SharedState::name_key() of the pool's database or user.
bool has_name(const Pool &pool, uint64_t key) {
    return key == SharedState::name_key(pool.database()) || key == SharedState::name_key(pool.user());
}

int64_t replacement_due_ms(ServerConnection &server) {
    const int64_t max_age_ms = server.pool().settings().connection_max_age.count();
    const int64_t aged_ms = max_age_ms == 0 || max_age_ms == kOneUse.count()
                                ? INT64_MAX
                                : server.opened_ms() + server.age_limit(max_age_ms);
    return server.keeps_locks() ? aged_ms : std::min(aged_ms, server.inspection().replace_ms);
}

} // namespace

void Replacements::postpone(ServerConnection &server) {
    server.mark_for_replacement();
    has_postponed_ = true;
}

void Replacements::on_login(ServerConnection &server) {
    if (lacks_defaults(subpool_of(server))) {
        postpone(server);
    }
}

void Replacements::expire(ServerConnection &server, const char *why) {
    if (pools_.refuses_logins(server.node()) && !server.pool().is_replaced()) {
        postpone(server); // keep the connection for now, because no replacement could log in
        return;
    }
    server.mark_stale(why);
    if (server.is_free()) {
        pools_.retire(server, why);
    }
}

void Replacements::replace(ServerConnection &server) {
    server.mark_close_needed();
    expire(server, "database configuration changed");
    if (server.stale() && server.runs_dispensable_query()) {
        log_closing(server, server.stale_reason());
        server.close();
    } else {
        replace_leased(server);
    }
}

void Replacements::replace_leased(ServerConnection &server) {
    if (server.is_shared()) {
        pools_.borrowers().evict_listeners(server, kIsToBeReplaced);
    } else if (server.session() != nullptr && !server.is_opening()) {
        server.session()->on_server_outdated();
    }
}

void Replacements::expire_former_addresses(const std::string &host) {
    for (ServerConnection *server : slots_) {
        if (server->node() == kPlainNode && !server->is_opening() && server->host() == host &&
            worker_.resolver().has_left(host, server->address().host())) {
            expire(*server, "host name has another address");
        }
    }
}

void Replacements::follow_names() {
    for (ServerConnection *server : slots_) {
        const bool may_go = server->stale() ? !server->close_needed() : !server->keeps_locks();
        if (server->node() == kPlainNode && !server->is_opening() && may_go) {
            worker_.resolver().refresh(server->host());
            if (worker_.resolver().has_left_for_good(server->host(), server->address().host())) {
                server->mark_close_needed(); // a pinned session's lease may never end by itself
                expire(*server, "host name has another address");
            }
        }
    }
}

// The limit may be the database's own, so its connections come first.
void Replacements::close_one_idle(uint64_t database) {
    const auto rank = [database](const ServerConnection &server) {
        return std::pair(SharedState::name_key(server.pool().database()) != database, server.idle_since_ms());
    };
    ServerConnection *first = nullptr;
    for (ServerConnection *server : slots_) {
        if (server->is_free() && !server->keeps_locks() && (first == nullptr || rank(*server) < rank(*first))) {
            first = server;
        }
    }
    if (first != nullptr) {
        first->mark_stale("evicted");
        pools_.retire(*first, "evicted");
    }
}

void Replacements::renew(const std::vector<SharedState::Renewed> &wanted) {
    for (const SharedState::Renewed &renewal : wanted) {
        if (renewal.why == Renewal::full_server) {
            close_one_idle(renewal.whose);
            continue;
        }
        if (renewal.why == Renewal::database) {
            pools_.auth_query().reconnect(renewal.whose);
        }
        const bool role = renewal.why == Renewal::role;
        const bool defaults = changes_defaults(renewal.why);
        const auto is_named = [&](const Pool &pool) {
            return renewal.whose == SharedState::kAllNames || has_name(pool, renewal.whose);
        };
        for (const auto &[key, pool] : table_) {
            if ((defaults && is_named(*pool)) || renewal.why == Renewal::configuration) {
                if (!pool->default_schemas().empty() && pool->database_state().facts.has_shared_names()) {
                    pool->database_state().note_unmarked_writes(); // the latest writes may have had another search_path
                }
                pool->forget_defaults();
                if (defaults) {
                    pool->note_defaults_changed(renewal.time_us);
                }
            } else if (role) {
                pool->forget_reported_with(
                    "role"); // the server must confirm again that a new client may take that role
            }
            if (defaults && renewal.whose == SharedState::name_key(pool->database())) {
                // Another database may have the name now.
                pool->database_state().version.note_unknown_change(renewal.time_us);
            }
        }
        if (renewal.why == Renewal::configuration) {
            configured_ms_ = worker_.now_ms();
            continue;
        }
        for (ServerConnection *server : slots_) {
            if (server->opened_ms() > renewal.time_us / 1000 && !server->is_inherited()) {
                continue;
            }
            if (renewal.why == Renewal::database) {
                if (renewal.whose == SharedState::kAllNames ||
                    renewal.whose == SharedState::name_key(server->pool().name())) {
                    replace(*server);
                }
                continue;
            }
            // After a change of a role, also close connections with SET ROLE: the server remembers the role's OID, and
            // the name may now belong to another role. Close pinned ones too, because their settings are not known.
            const bool concerned =
                renewal.why == Renewal::node
                    ? server->node() != kPlainNode && (renewal.whose == SharedState::kAllNames ||
                                                       renewal.whose == SharedState::node_key(server->node()))
                    : is_named(server->pool()) ||
                          (role && (server->settings()->find("role") != nullptr ||
                                    (server->session() != nullptr && server->session()->pins() != kNotPinned)));
            if (concerned && defaults && server->keeps_locks()) {
                postpone(*server);
            } else if (concerned && renewal.why == Renewal::settings) {
                outdate(*server);
            } else if (concerned) {
                expire(*server);
            }
        }
    }
}

// Replaces a server connection that has old default settings. If open sessions need that connection, waits until a new
// login has succeeded.
void Replacements::outdate(ServerConnection &server) {
    if (server.is_opening() || !is_needed(subpool_of(server))) {
        expire(server);
        return;
    }
    // Only the first change counts. Otherwise no login check would be recent enough during a series of changes.
    if (Inspection &inspection = server.inspection(); inspection.outdated_ms == 0) {
        inspection.outdated_ms = inspection.replace_ms = worker_.now_ms();
        inspection.next_ms = 0;
    }
}

bool Replacements::check_outdated(ServerConnection &server) {
    Subpool &subpool = subpool_of(server);
    const bool is_checked = subpool.check.is_newer_than(server.inspection().outdated_ms);
    if ((is_checked && subpool.check.result == LoginCheck::Result::refused) || pools_.refuses_logins(server.node()) ||
        server.keeps_locks()) {
        return true;
    }
    const bool needs_login = !keeps_a_connection(subpool);
    if ((is_checked && (subpool.check.has_tried_login || !needs_login)) ||
        !pools_.login_checks().may_check(server.node())) {
        server.mark_stale();
    } else {
        pools_.login_checks().begin_check(subpool, needs_login);
    }
    return false;
}

// Whether this standby has not yet replayed the last change of the pool's defaults, so a new connection would lack it.
// If the standby's replay position is not known, that is assumed for kAssumedBehindMs.
bool Replacements::lacks_defaults(const Subpool &subpool) const {
    const int64_t changed_us = subpool.pool->defaults_us();
    if (changed_us == 0 || pools_.is_primary(subpool)) {
        return false;
    }
    const int64_t fresh_until_us = worker_.topology()[subpool.node].fresh_until_us;
    return fresh_until_us != 0 ? fresh_until_us < changed_us : worker_.now_ms() < changed_us / 1000 + kAssumedBehindMs;
}

// Retries the connections that could not be replaced earlier. Meanwhile a standby that lacks the change gets no reads,
// unless they are forced there or its replay position is not known (router.h).
void Replacements::replace_postponed() {
    if (!std::exchange(has_postponed_, false)) {
        return;
    }
    for (ServerConnection *server : slots_) {
        if (server->awaits_replacement() && !server->stale()) {
            if (lacks_defaults(subpool_of(*server)) || server->keeps_locks()) {
                has_postponed_ = true;
            } else {
                expire(*server);
            }
        }
    }
}

bool Replacements::predates_config_reload(const ServerConnection &server) const {
    return configured_ms_ != 0 && server.opened_ms() <= configured_ms_;
}

void Replacements::expire_aged(int64_t now_ms) {
    for (ServerConnection *server : slots_) {
        if (server->stale() || server->is_opening() || pools_.is_held(server->node())) {
            continue;
        }
        const int64_t due_ms = replacement_due_ms(*server);
        if (now_ms >= due_ms && can_be_replaced(*server, due_ms)) {
            expire(*server, server->may_have_old_defaults() ? "server connection is outdated" : "server lifetime over");
        }
    }
}

// Whether sessions depend on the subpool's connections. They are disconnected if the primary refuses a pool that has no
// connection left, as it does after a password change until a client has used the new one.
bool Replacements::is_needed(const Subpool &subpool) const {
    return subpool.node == pools_.primary() && subpool.pool->has_sessions();
}

// Whether the sessions still have a connection after all due ones are closed. If not, only a real login may allow the
// closing, even at a full pool: the catalog does not show that the pool's password has become wrong.
bool Replacements::keeps_a_connection(const Subpool &subpool) const {
    return std::ranges::any_of(slots_, [&](ServerConnection *server) {
        return &subpool_of(*server) == &subpool && !server->is_opening() && !server->stale() && !server->is_shared() &&
               (server->session() == nullptr || server->session()->pins() == kNotPinned) &&
               worker_.now_ms() < replacement_due_ms(*server);
    });
}

// Whether a new connection could log in. Starts a login check if needed.
bool Replacements::can_be_replaced(const ServerConnection &server, int64_t since_ms) {
    Subpool &subpool = subpool_of(server);
    if (!is_needed(subpool)) {
        return subpool.failing_since_ms == 0 || !subpool.pool->has_sessions();
    }
    const LoginCheck &check = subpool.check;
    const int64_t recent_ms = worker_.now_ms() - kLoginRecheckMs;
    const bool needs_login = !keeps_a_connection(subpool);
    if (check.result == LoginCheck::Result::accepted && check.is_newer_than(std::max(since_ms, recent_ms)) &&
        (check.has_tried_login || !needs_login)) {
        return subpool.failing_since_ms == 0;
    }
    if (check.result != LoginCheck::Result::refused || !check.is_newer_than(recent_ms)) {
        pools_.login_checks().begin_check(subpool, needs_login);
    }
    return false;
}

} // namespace pgbalancer
