// session_transfer.cpp: moving a session to another process: when it may move, and which state it takes along.
#include "child/session/serving_worker.h"

#include <utility>

namespace pgbalancer {

CarriedPool::CarriedPool(StateArchive &archive, StateArchive::Field number, const Pool *own) {
    if (own != nullptr) {
        database = own->name();
        user = own->user();
        sessions = own->target().sessions;
    }
    archive.record(number, [&] {
        archive.field(1, database);
        archive.field(2, user);
        archive.choice(3, sessions, {SessionTarget::primary, SessionTarget::standby, SessionTarget::prefer_standby});
    });
    archive.require(!database.empty() && !user.empty());
}

void carry_pool_facts(StateArchive &archive, Pool &pool) {
    Database &database = pool.database_state();
    std::vector<std::string> names;
    archive.field(1, archive.is_restoring() ? names : database.custom_settings);
    for (std::string &name : names) {
        (void)database.add_custom_setting(std::move(name)); // if the list is full, setting this name pins
    }
    if (archive.is_upgrade()) { // shared memory has these
        SequenceReads reads = database.sequence_reads();
        uint16_t unpinned = pool.shares_state() ? uint16_t{kNotPinned} : pool.unpinned();
        if (archive.value(2, pool.asks_for_sequences()) && archive.is_restoring()) {
            pool.note_asking_for_sequences();
        }
        archive.choice(3, reads, {SequenceReads::nothing, SequenceReads::last, SequenceReads::any});
        archive.flags(4, unpinned, kCarriedPins);
        if (archive.is_restoring()) {
            database.note_sequence_reads(reads);
            (void)pool.do_without_pins(unpinned & kStateReasons);
        }
    }
}

// -- What a lease keeps between transactions.

void Traces::carry(StateArchive &archive) {
    static constexpr uint32_t kLasting[] = {
        kPinListen,    kPinTempObject,     kPinHoldCursor, kPinAdvisoryLock, kPinPrepare,
        kPinLoad,      kPinSequence,       kPinSetting,    kSetsSetting,     kResets,
        kMayUnpin,     kDeallocatesAll,    kDdl,           kOpaque,          kSetsRole,
        kSerialInsert, kPinSession,        kResetsInside,  kRunsCode,        kNamesPrepared,
        kSetsLocally,  kReadsSequenceState};
    archive.flags(1, earlier_effects_, kLasting);
}

void TableChanges::carry(StateArchive &archive) {
    archive.field(1, has_code_with_ddl_);
    archive.field(2, may_have_defined_code_);
}

void Lease::carry(StateArchive &archive) {
    archive.record(1, [&] { statements.carry(archive); });
    archive.record(2, [&] { traces.carry(archive); });
    archive.record(3, [&] { changes.carry(archive); });
    archive.field(4, hidden_reset);
    archive.record(5, pending != nullptr, [&] {
        PendingWork &work = make_pending();
        archive.record(1, [&] { work.opaque_names.carry(archive); });
        archive.field(2, work.needs_snapshot);
        archive.field(3, work.keeps_channels);
        archive.field(4, work.is_released);
        archive.field(5, work.harmless_leftovers);
        archive.field(6, work.new_custom_names);
        if (archive.is_restoring()) {
            work.code_statements.add_unknown();
        }
    });
}

// -- The session.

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
    PreparedStatementTable::Context context{};
    context.catalog_generation = worker.shared().ddl_generation().load(std::memory_order_acquire);
    context.now_ms = worker.now_ms();
    archive.record(1, [&] { registration.carry(archive); }); // SessionTransfer::discard() reads this too
    archive.record(2, [&] { login.carry(archive); });
    archive.record(3, [&] { buffer.carry(archive); });
    archive.record(4, [&] { settings.carry(archive); });
    archive.record(5, [&] { statements.carry(archive, worker.prepared(), context, worker.statements()); });
    archive.record(6, [&] { transaction.carry(archive, session); }); // parses its BEGIN with the settings
    archive.record(7, [&] { node_choice.carry(archive, worker.topology()); });
    archive.record(8, options.in_use(), [&] { options.carry(archive, session); });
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
    const bool can_move_socket =
        !session.blocked() && !session.waits_to_send() && !session.broken() && !session.needs_relay();
    return !is_tied && can_move_socket && session.can_move(is_unused) &&
           (!waits || session.worker.pools().unavailable_since_ms(session.wanted_node()) == 0);
}

// The kernel does not tell the address of a client behind a proxy or a relay.
void SessionTransfer::carry_address(StateArchive &archive, Session &session) {
    using enum PeerAddress::Family;
    PeerSocket client = archive.is_restoring() ? PeerSocket() : session.client_socket().value_or(PeerSocket());
    char *const bytes = reinterpret_cast<char *>(client.address.bytes.data());
    archive.choice(1, client.address.family, {local, ipv4, ipv6});
    std::string(archive.text(2, {bytes, client.address.bytes.size()})).copy(bytes, client.address.bytes.size());
    archive.field(3, client.port);
    if (archive.is_restoring()) {
        session.worker.proxied().add(session.index(), client);
    }
}

void SessionTransfer::join_pool(Session &session, const CarriedPool &pool) {
    session.pool_ = &pool.find_or_make(session.worker.pools());
    if (session.login.client_user() == nullptr && session.pool()->user() != pool.user) { // as in Session::change_pool()
        session.login.set_client_user(pool.user);
    }
    if (session.settings.requires_startup_settings() || session.sequence_draws != 0) {
        session.pool()->mark_not_uniform();
    }
    publish_client(session, session.worker.now_ms() * 1000);
    session.registration.show();
    session.pool()->session_added(false);
    session.worker.pools().login_checks().on_arrival(session, session.connected_us());
}

// Carries the parts, and then the state of Session itself.
void SessionTransfer::carry(StateArchive &archive, Session &session) {
    ServingWorker &worker = session.worker;
    archive.record(1, [&] { session.carry(archive, session); });
    archive.field(2, session.number_);
    archive.field(3, session.connected_us_);
    archive.field(4, session.activity_ms_);
    archive.record(5, [&] { session.carry_socket(archive, &worker.counters().relayed_clients); });
    archive.record(6, session.needs_relay() || worker.proxied().find(session.index()) != nullptr,
                   [&] { carry_address(archive, session); });
    const int64_t waiting_since_ms = archive.value(7, session.waiting() ? session.waiting_since_ms() : 0);
    const auto shown =
        archive.text(8, session.last_statement() ? session.last_statement()->shown_text() : std::string_view());
    archive.record(9, archive.is_upgrade(), [&] { session.sequences.carry(archive); });
    archive.field(10, session.sequence_draws);
    const CarriedPool pool(archive, 11, session.pool());
    if (archive.is_restoring()) {
        bump(worker.counters().tls_clients, session.tls_ != nullptr ? 1 : 0);
        archive.require(archive.is_upgrade() || worker.config().has_database(pool.database));
        if (!archive.ok()) {
            return;
        }
        session.waiting_since_ms_ = waiting_since_ms;
        if (!shown.empty()) {
            session.note_statement(worker.statements().classify(shown, {})); // the cache shares it among sessions
        }
        join_pool(session, pool);
    }
    SequenceReaders &readers = session.database().sequence_readers;
    if (archive.value(12, readers.is_known_reader(session.settings.at_start())) && archive.is_restoring()) {
        readers.note_reader(session.settings.at_start());
    }
    archive.record(13, !archive.is_upgrade(), [&] { carry_pool_facts(archive, *session.pool()); });
    archive.flags(14, session.pins_, kCarriedPins);
    archive.choice(15, session.phase_, {Phase::login, Phase::ready, Phase::console});
}

std::string SessionTransfer::serialize(Session &session, size_t max_bytes) {
    StateArchive archive(StateArchive::Scope::same_run, max_bytes);
    carry(archive, session);
    return archive.ok() && archive.written().size() <= max_bytes ? std::move(archive.written()) : std::string();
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
    StateArchive archive(StateArchive::Scope::same_run, state);
    Registration temporary(worker.shared(), worker.index(), 0); // temporary, and never shown: slot 0 is arbitrary
    archive.record(1, [&] { archive.record(1, [&] { temporary.carry(archive); }); });
    temporary.release_limit_slots();
}

bool SessionTransfer::restore(Session &session, std::string_view state) {
    session.worker.catch_up();
    StateArchive archive(StateArchive::Scope::same_run, state);
    carry(archive, session);
    if (archive.ok()) {
        resume(session);
    }
    return archive.ok();
}

void SessionTransfer::resume(Session &session) {
    if (session.phase() != Phase::login) {
        session.gather(session.worker.batched_sends());
    }
    session.start();
    session.repeat_server_request(session.waiting_since_ms() != 0);
}

} // namespace pgbalancer
