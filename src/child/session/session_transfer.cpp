// session_transfer.cpp: moving a session to another worker: when it may move, and which state it takes along.
#include "child/protocol/tls_stream.h"
#include "child/session/serving_worker.h"

#include <utility>

namespace pgbalancer {

namespace {

// Tells the other worker what this one has learned about the session's application and database.
void carry_database_facts(StateArchive &archive, Database &database, const ParameterSetRef &at_start) {
    if (archive.value(!archive.is_restoring() && database.sequence_readers.is_known_reader(at_start)) &&
        archive.is_restoring()) {
        database.sequence_readers.note_reader(at_start);
    }
    const size_t count = archive.value(database.custom_settings.size());
    for (size_t i = 0; i < count && archive.ok(); i++) {
        const auto name = archive.text(archive.is_restoring() ? std::string_view() : database.custom_settings[i]);
        if (archive.is_restoring()) {
            (void)database.add_custom_setting(std::string(name)); // if the list is full, setting this name pins
        }
    }
}

} // namespace

Portable::Portable(ServingWorker &worker, uint32_t index, std::unique_ptr<Login> new_login)
    : login(std::move(new_login)), registration(worker.shared(), worker.index(), index),
      settings(worker.no_settings()) {}

bool Portable::can_move(bool in_session_mode) const {
    return buffer.can_move() && transaction.can_move(!buffer.can_proceed()) && options.can_move(!transaction.none()) &&
           errors.can_move() && node_choice.can_move() && settings.can_move(in_session_mode) && statements.can_move();
}

// A session that is being restored has no pool yet.
void Portable::carry(StateArchive &archive, Session &session) {
    ServingWorker &worker = session.worker;
    registration.carry(archive); // first, for SessionTransfer::discard()
    login.carry(archive);
    buffer.carry(archive);
    settings.carry(archive);
    PreparedStatementTable::Context context{};
    context.catalog_generation = worker.shared().ddl_generation().load(std::memory_order_acquire);
    context.now_ms = worker.now_ms();
    statements.carry(archive, worker.prepared(), context, worker.statements());
    transaction.carry(archive, session); // parses its BEGIN with the settings
    node_choice.carry(archive, worker.topology());
    options.carry(archive, session);
}

// A session can move if it has no lease, if no other object of this worker has state of it, and if every part and wait
// agrees.
bool SessionTransfer::may_leave(Session &session) {
    const bool waits = !session.buffer.can_proceed();
    if (session.server() != nullptr ||
        (session.phase() != Phase::ready && (session.phase() != Phase::login || !waits))) {
        return false;
    }
    // In session mode, a client of a pool with a size has no server connection before its first statement.
    const bool is_unused = session.pins() == kPinnedByMode && session.phase() == Phase::ready;
    const bool is_tied = (session.pins() != kNotPinned && !is_unused) || session.sequence_draws != 0 ||
                         session.has_lent_locks_ || session.shares_channels() ||
                         session.worker.schema_changes().has(session);
    const bool can_move_socket = !session.blocked() && !session.waits_to_send() && !session.broken() &&
                                 (session.tls_ == nullptr || session.tls_->kernel_description() != nullptr);
    return !is_tied && can_move_socket && session.can_move(is_unused) &&
           (!waits || session.worker.pools().unavailable_since_ms(session.wanted_node()) == 0);
}

// Carries the parts, and then the state of Session itself. Returns false if the session cannot be restored.
bool SessionTransfer::carry(StateArchive &archive, Session &session) {
    ServingWorker &worker = session.worker;
    session.carry(archive, session);
    archive.fields(session.number_, session.connected_us_, session.activity_ms_);
    const auto tls = archive.value(session.tls_ != nullptr ? *session.tls_->kernel_description() : TlsDescription());
    const PeerSocket *own_addresses = worker.proxied().find(session.index());
    const bool is_proxied = archive.value(own_addresses != nullptr);
    const PeerSocket addresses = archive.value(own_addresses != nullptr ? *own_addresses : PeerSocket());
    const int64_t waiting_since_ms = archive.value(session.waiting() ? session.waiting_since_ms() : 0);
    const auto shown =
        archive.text(session.last_statement() ? session.last_statement()->shown_text() : std::string_view());
    const std::string database_name(archive.text(session.database_name()));
    const std::string user(archive.text(session.pool() != nullptr ? session.pool()->user() : std::string_view()));
    const SessionTarget target =
        archive.value(session.pool() != nullptr ? session.pool()->target().sessions : SessionTarget::primary);
    if (archive.is_restoring()) {
        if (!tls.view().empty()) {
            session.tls_ = std::make_unique<KernelTls>(session.descriptor(), tls);
            bump(worker.counters().tls_clients);
        }
        if (!worker.config().has_database(database_name)) {
            return false;
        }
        if (is_proxied) {
            worker.proxied().add(session.index(), addresses);
        }
        session.waiting_since_ms_ = waiting_since_ms;
        if (!shown.empty()) {
            session.note_statement(worker.statements().classify(shown, {})); // the cache shares it among sessions
        }
        session.pool_ = &worker.pools().find_or_make(database_name, user, target);
        if (session.login.client_user() == nullptr && session.pool()->user() != user) { // as in Session::change_pool()
            session.login.set_client_user(user);
        }
        publish_client(session, worker.now_ms() * 1000);
        session.registration.show();
        session.pool()->session_added(false);
        worker.pools().login_checks().on_arrival(session, session.connected_us());
    }
    if (archive.ok()) {
        carry_database_facts(archive, session.database(), session.settings.at_start());
    }
    archive.fields(session.pins_, session.phase_);
    return archive.ok();
}

std::string SessionTransfer::serialize(Session &session, size_t max_bytes) {
    StateArchive archive(max_bytes);
    return carry(archive, session) ? std::string(archive.written()) : std::string();
}

// Closes the session here, since another worker has the client now. Keep the returned socket open until the event loop
// has removed it.
UniqueFd SessionTransfer::leave(Session &session) {
    session.drop_waits(session.buffer.waits());
    session.phase_ = Phase::closed;
    session.pool()->session_removed();
    session.io_.disarm();
    if (session.tls_ != nullptr) {
        session.tls_.reset();
        drop(session.worker.counters().tls_clients);
    }
    session.worker.session_closed(session);
    return std::move(session.fd_);
}

UniqueFd SessionTransfer::leave_unencrypted(Session &session) {
    session.phase_ = Phase::closed;
    session.worker.session_closed(session);
    return std::move(session.fd_);
}

void SessionTransfer::discard(ServingWorker &worker, std::string_view state) {
    StateArchive archive(state);
    Registration temporary(worker.shared(), worker.index(), 0); // temporary, and never shown: slot 0 is arbitrary
    temporary.carry(archive);
    temporary.release_limit_slots();
}

bool SessionTransfer::restore(Session &session, std::string_view state) {
    session.worker.catch_up();
    if (StateArchive archive(state); !carry(archive, session) || !archive.is_fully_read()) {
        return false;
    }
    if (session.pins() == kPinnedByMode) {
        require_startup_settings(session);
    }
    if (session.phase() == Phase::ready) {
        session.gather(session.worker.batched_sends());
    }
    session.start();
    session.repeat_server_request(session.waiting_since_ms() != 0);
    return true;
}

} // namespace pgbalancer
