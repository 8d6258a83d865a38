#include "child/worker/saved_sessions.h"

#include "child/console/admin_console.h"
#include "child/session/serving_worker.h"
#include "child/worker/handover.h"

#include <algorithm>
#include <set>

namespace pgbalancer {

namespace {

// Raise this only for a change that an earlier program must not skip. Later programs still read earlier versions.
constexpr uint32_t kSavedSessionsVersion = 1;

constexpr const char *kConnectionNotKept = "its server connection could not be kept in the upgrade of pgbalancer";

bool are_notifications(std::string_view messages) {
    while (messages.size() >= kHeaderBytes && messages.front() == 'A' && read_header(messages.data()).length >= 4 &&
           read_header(messages.data()).total() <= messages.size()) {
        messages.remove_prefix(read_header(messages.data()).total());
    }
    return messages.empty();
}

// Whether no byte has been taken from the socket, as with a load balancer's check. It can then be accepted anew.
bool is_untouched(Session &session) {
    return session.phase() == Phase::proxied ||
           (session.phase() == Phase::startup && session.buffer.empty() && session.encryption().empty() &&
            !session.login.has_asked_for_tls() && session.worker.proxied().find(session.index()) == nullptr);
}

} // namespace

bool stays_in_upgrade(const Session &session) {
    return session.is_open() && !session.broken() && !session.is_replication() && session.phase() != Phase::refused;
}

// A deferred transaction is no obstacle. Its next statement is held, so it would never end.
const char *upgrade_obstacle(Session &session) {
    constexpr Waits kSaved = bit_of(Wait::lease) | bit_of(Wait::hold) | bit_of(Wait::client);
    const ServerConnection *server = session.server();
    if (!stays_in_upgrade(session) || is_untouched(session)) {
        return nullptr;
    }
    if (session.phase() < Phase::login) {
        return "is logging in";
    }
    if (server != nullptr && server->transaction_status() != 'I') {
        return "is in a transaction";
    }
    const bool uses_server = server != nullptr && (session.pins() == kNotPinned || !session.logged_in() ||
                                                   (session.pins() & kPinnedByCatalog) != 0 || !server->is_at_rest() ||
                                                   session.this_lease.may_leave_state());
    const bool is_in_request = (session.buffer.waits() & ~kSaved) != 0 || session.buffer.rest() != 0 ||
                               session.buffer.ended() || !session.errors.can_move() ||
                               session.transaction.is_resent() || session.worker.schema_changes().has(session);
    return uses_server || is_in_request ? "runs a statement" : nullptr;
}

Result<std::string> SavedSessions::save() {
    std::set<Pool *> pools;
    std::vector<Session *> sessions;
    std::vector<Session *> untouched;
    worker_.for_each_session([&](Session &session) {
        if (stays_in_upgrade(session) && is_untouched(session)) {
            untouched.push_back(&session);
        } else if (stays_in_upgrade(session)) {
            pools.insert(session.pool());
            sessions.push_back(&session);
        }
    });
    std::ranges::copy_if(worker_.pools().slots(), std::back_inserter(shared_), &ServerConnection::is_shared);
    StateArchive archive(StateArchive::Scope::upgrade);
    carry(archive, {pools.begin(), pools.end()}, std::move(sessions), std::move(untouched));
    if (!archive.ok()) {
        return Error{"the sessions of one worker need more than 1 GiB"};
    }
    return std::move(archive.written());
}

Status SavedSessions::restore(std::string_view state, std::vector<UniqueFd> sockets) {
    shared_.clear();
    arriving_ = std::move(sockets);
    StateArchive archive(StateArchive::Scope::upgrade, state);
    carry(archive, {}, {}, {});
    arriving_.clear();
    if (archive.ok()) {
        return Ok{};
    }
    // The former program gets the sockets back, so no peer may hear of the failure.
    worker_.for_each_session([](Session &session) { (void)session.give_away(); });
    for (ServerConnection *server : worker_.pools().slots()) {
        (void)server->give_away();
    }
    return Error{"the saved sessions have an unknown format, or are more than max_client_conn allows for"};
}

void SavedSessions::resume() {
    worker_.catch_up();
    for (ServerConnection *server : worker_.pools().slots()) {
        if (server->is_idle()) {
            server->resume();
        }
    }
    for (Restored &each : restored_) {
        if (each.session->is_open()) { // catch_up() may have found that the primary has changed
            worker_.listeners().notify(*each.session, each.notifications);
        }
    }
    for (const Restored &each : std::exchange(restored_, {})) {
        if (each.loss != nullptr) {
            each.session->end({"57P01", fmt::format("terminating connection because {}", each.loss)});
        } else if (each.session->is_open()) {
            SessionTransfer::resume(*each.session);
        }
    }
    for (ServerConnection *server : worker_.pools().slots()) {
        if (server->is_pinned()) {
            worker_.pools().isolated() && server->node() == worker_.pools().primary() ? server->freeze()
                                                                                      : server->resume();
        }
    }
    for (UniqueFd &socket : std::exchange(new_clients_, {})) {
        worker_.take_client(std::move(socket));
    }
}

// -- The format.

void SavedSessions::carry(StateArchive &archive, std::vector<Pool *> pools, std::vector<Session *> sessions,
                          std::vector<Session *> untouched) {
    archive.require(archive.value(1, archive.is_restoring() ? 0 : kSavedSessionsVersion) == kSavedSessionsVersion);
    archive.list(2, pools, [&](Pool *pool) { carry_pool(archive, pool); });
    archive.list(3, shared_, [&](ServerConnection *&server) { carry_shared_connection(archive, server); });
    archive.list(4, sessions, [&](Session *session) { carry_session(archive, session); });
    archive.list(5, untouched, [&](Session *session) {
        if (UniqueFd socket = carry_descriptor(archive, session, false)) {
            new_clients_.push_back(std::move(socket));
        }
    });
    std::vector<ServerConnection *> idle;
    std::ranges::copy_if(worker_.pools().slots(), std::back_inserter(idle), [&](const ServerConnection *server) {
        return !archive.is_restoring() && server->is_free() && worker_.pools().is_irreplaceable(*server);
    });
    archive.list(6, idle, [&](ServerConnection *server) {
        if (server = carry_with_pool(archive, server); server != nullptr && archive.is_restoring()) {
            archive.require(!server->stale());
            subpool_of(*server).idle.push_back(server);
        }
    });
}

void SavedSessions::carry_pool(StateArchive &archive, Pool *pool) {
    const CarriedPool name(archive, 1, pool);
    if (!archive.ok()) {
        return;
    }
    AccountBody account{};
    if (pool != nullptr) {
        (void)copy_secret(worker_, name.database, name.user, account);
    }
    const std::string_view secret = archive.text(2, account.secret);
    const std::string_view key = archive.text(3, {reinterpret_cast<const char *>(account.client_key),
                                                  account.has_client_key ? sizeof account.client_key : 0});
    if (archive.is_restoring()) {
        pool = &name.find_or_make(worker_.pools());
        secret.copy(account.secret, sizeof account.secret - 1);
        account.has_client_key = key.copy(reinterpret_cast<char *>(account.client_key), sizeof account.client_key) != 0;
        take_secret(worker_, name.database, name.user, account);
    }
    wipe(&account, sizeof account);
    archive.record(4, [&] { carry_pool_facts(archive, *pool); });
    archive.record(
        5, [&] { pool->carry_logins(archive, worker_.shared(), worker_.no_settings(), worker_.pools().primary()); });
}

// Carries a connection that has no session, as fields 1 and 2. Returns the same as carry_connection().
ServerConnection *SavedSessions::carry_with_pool(StateArchive &archive, ServerConnection *server) {
    const CarriedPool name(archive, 1, server != nullptr ? &server->pool() : nullptr);
    archive.record(2, [&] {
        server = carry_connection(archive, server,
                                  server != nullptr ? server->pool() : name.find_or_make(worker_.pools()), {});
    });
    return server;
}

void SavedSessions::carry_shared_connection(StateArchive &archive, ServerConnection *&server) {
    server = carry_with_pool(archive, server);
    if (server != nullptr) {
        archive.require(archive.record(3, true, [&] { worker_.listeners().carry_shared(archive, *server); }));
    }
}

void SavedSessions::carry_session(StateArchive &archive, Session *session) {
    UniqueFd socket = carry_descriptor(archive, session, false);
    if (archive.is_restoring() && archive.ok()) {
        session = worker_.add_empty_session(std::move(socket));
    }
    archive.require(session != nullptr);
    archive.require(archive.record(2, true, [&] { SessionTransfer::carry(archive, *session); }));
    if (!archive.ok()) {
        return;
    }
    Restored restored{.session = session};
    const bool is_pinned = archive.record(3, session->server() != nullptr, [&] {
        ServerConnection *server =
            carry_connection(archive, session->server(), *session->pool(), session->sequence_user());
        restored.loss = server == nullptr ? kConnectionNotKept : nullptr;
        if (archive.is_restoring() && server != nullptr) {
            session->continue_lease(*server);
        }
    });
    archive.record(4, [&] { session->this_lease.carry(archive); });
    const bool listens = archive.record(5, session->shares_channels(), [&] {
        const auto own = archive.is_restoring()
                             ? shared_.end()
                             : std::ranges::find(shared_, worker_.listeners().connection_of(*session));
        const size_t place = archive.value(1, static_cast<size_t>(own - shared_.begin()));
        archive.require(place < shared_.size() && !is_pinned);
        if (archive.ok() && shared_[place] != nullptr) {
            worker_.listeners().carry_listener(archive, *session, *shared_[place]);
        } else {
            restored.loss = kConnectionNotKept;
        }
    });
    restored.notifications = worker_.listeners().undelivered(*session);
    archive.field(6, restored.notifications);
    archive.record(7, session->phase() == Phase::console, [&] { console_.carry(archive, *session); });
    if (!archive.is_restoring()) {
        return;
    }
    archive.require(is_pinned ? session->pins() != kNotPinned && session->transaction.none()
                              : (session->pins() & ~kPinnedByMode) == 0);
    archive.require((session->logged_in() || (!is_pinned && !listens)) && are_notifications(restored.notifications));
    const Config &config = worker_.config();
    const std::string &database = session->pool()->name();
    if (config.is_console(database) != (session->phase() == Phase::console) ||
        (!config.is_console(database) && !config.has_database(database))) {
        restored.loss = "the database was removed from the configuration";
    }
    count_restored_client(*session);
    restored_.push_back(std::move(restored));
}

// The socket is field 1 of its record. When reading, returns that socket.
UniqueFd SavedSessions::carry_descriptor(StateArchive &archive, Endpoint *own, bool is_server) {
    if (!archive.is_restoring()) {
        archive.value(1, leaving_.size());
        leaving_.push_back({own, is_server});
        return {};
    }
    const size_t place = archive.value(1, SIZE_MAX);
    archive.require(place < arriving_.size() && arriving_[place]);
    return archive.ok() ? std::move(arriving_[place]) : UniqueFd();
}

// When reading, returns null if the new configuration or the nodes no longer allow the connection.
ServerConnection *SavedSessions::carry_connection(StateArchive &archive, ServerConnection *own, Pool &pool,
                                                  const SequenceUser &user) {
    UniqueFd socket = carry_descriptor(archive, own, true);
    const std::string database = pool.target().qualified(pool.database());
    const bool is_same_database = archive.text(2, database) == database;
    NodeSnapshot node;
    if (own != nullptr && own->node() != kPlainNode) {
        (void)worker_.shared().read_node(own->node(), node);
    }
    const std::string_view host = archive.text(3, node.hostname.view());
    const uint16_t port = archive.value(4, node.port);
    if (archive.is_restoring() && archive.ok() && is_same_database) {
        const std::optional<int> index = find_node(pool, host, port);
        own = index ? worker_.pools().adopt(pool, *index, std::move(socket)) : nullptr;
    }
    if (own != nullptr) {
        archive.require(archive.record(5, true, [&] { own->carry(archive, user); }));
    }
    return own;
}

// Only standby sessions keep a connection to another node than the primary.
std::optional<int> SavedSessions::find_node(const Pool &pool, std::string_view host, uint16_t port) const {
    if (pool.is_plain()) {
        return kPlainNode;
    }
    for (int index = 0; index < worker_.topology().size(); index++) {
        if (NodeSnapshot node; worker_.shared().read_node(index, node) && node.hostname.view() == host &&
                               node.port == port && (pool.is_for_standbys() || index == worker_.pools().primary())) {
            return index;
        }
    }
    return std::nullopt;
}

} // namespace pgbalancer
