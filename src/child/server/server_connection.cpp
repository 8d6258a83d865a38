#include "child/server/server_connection.h"

#include "child/base/worker_state.h"
#include "child/pool/pool.h"
#include "child/server/connection_log.h"
#include "child/server/statement_replay.h"
#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "common/tcp_timeouts.h"
#include "common/text.h"
#include "shm/node_report.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// A connection idle for less time is assumed safe from idle_session_timeout, unless its pool has hit that timeout.
constexpr int64_t kShortIdleMs = 10;

constexpr std::string_view kSharedByListeners = "shared listen"; // as pinned_reason

} // namespace

ServerConnection::ServerConnection(Pools &pools, Pool &pool, int slot, int node)
    : OwedReplies(static_cast<size_t>(pools.worker().config().prepared_statement_cache_size)), pools_(pools),
      worker_(pools.worker()), out_(worker_.to_servers()), pool_(pool), slot_(slot), node_(node),
      age_share_(static_cast<uint8_t>(worker_.rng().next())), opened_ms_(worker_.now_ms()),
      copies_after_ms_(pool.has_idle_timeout() ? 0 : kShortIdleMs), settings_(worker_.no_settings()),
      unlisted_(slot == kNoSlot ? std::make_unique<ConnectionSlotShm>() : nullptr),
      published_(slot == kNoSlot ? *unlisted_ : worker_.shared().new_connection(worker_.index(), slot)),
      metrics_(worker_.shared().pool_metrics(worker_.index(), pool.row())), created_us_(wall_now_us()),
      number_(worker_.shared().next_connection_number()) {
    inspection_.connect_query_due = !pool.target().connect_query.empty();
}

ServerConnection::~ServerConnection() { worker_.to_servers().forget(*this); }

void ServerConnection::on_io(short what) {
    if (state_ == State::closed ||
        (what == EV_READ && state_ == State::leased && join_read_batch(worker_.batched_receives()))) {
        return;
    }
    if (state_ == State::connecting) {
        int error = 0;
        socklen_t size = sizeof error;
        getsockopt(fd_.get(), SOL_SOCKET, SO_ERROR, &error, &size);
        if (error != 0) {
            on_connect_failed(error);
            return;
        }
        on_connected();
        return;
    }
    if (state_ == State::encrypting) {
        encrypt();
        return;
    }
    if ((what & EV_WRITE) != 0) {
        if (worker_.write_mandate().watched()) {
            worker_.write_mandate().refresh();
            if (state_ == State::closed || frozen()) {
                return; // the node may no longer be the primary
            }
        }
        if (!write_pending()) {
            on_broken();
            return;
        }
        if (!blocked()) {
            wait_for(EV_READ);
            if (session_ != nullptr) {
                session_->on_server_blocked(false);
            }
        }
    }
    if ((what & EV_READ) != 0 && state_ != State::closed) {
        read_some();
        read_more_soon();
    }
    worker_.to_clients().flush();
    worker_.to_servers().flush();
}

// Schedules a read of bytes that OpenSSL has read ahead, because the socket raises no event for them.
void ServerConnection::read_more_soon() {
    if (tls_ != nullptr && tls_->has_unread() && (io_.interest() & EV_READ) != 0) {
        unread_.arm<&ServerConnection::on_unread>(worker_.loop(), std::chrono::microseconds(0), this);
    }
}

void ServerConnection::on_unread() {
    if ((io_.interest() & EV_READ) != 0) {
        on_io(EV_READ);
    }
}

void ServerConnection::change_interest(short what) {
    if (what == 0 || frozen() || end_ == End::awaited) { // a closed socket would stay readable forever
        io_.disarm();
    } else {
        io_.arm<&ServerConnection::on_io>(worker_.loop(), fd_.get(), what, this);
        read_more_soon();
    }
}

void ServerConnection::on_blocked() {
    if (state_ == State::closed) {
        return;
    }
    // On a broken connection, only read: the server's last message may still be in the socket.
    wait_for(broken() ? EV_READ : EV_READ | EV_WRITE);
}

void ServerConnection::read_some() {
    if (session_ != nullptr && session_->blocked() && !session_->buffers_notifications()) {
        // The client is not reading its replies. Stop reading too, so that the kernel slows down the server.
        wait_for(blocked() ? EV_WRITE : short{0});
        return;
    }
    char *scratch = worker_.server_scratch();
    const ssize_t n = receive({scratch, Worker::kScratchBytes});
    if (n > 0) {
        on_input({scratch, static_cast<size_t>(n)});
    } else {
        on_nothing_read(n);
    }
}

void ServerConnection::on_received(const char *bytes, ssize_t result) {
    if (result > 0) {
        on_input({bytes, static_cast<size_t>(result)});
    } else if (result != -EINTR) {
        errno = static_cast<int>(-result);
        on_nothing_read(result);
    }
    if ((result == -EINTR || last_read_was_large()) && state_ != State::closed) {
        read_some();
    }
    read_more_soon();
    worker_.to_clients().flush();
    worker_.to_servers().flush();
}

void ServerConnection::on_nothing_read(ssize_t n) {
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR)) {
        return;
    }
    // The kernel has given up. It reports the last error of the network, if there was one.
    if (n < 0 && (errno == ETIMEDOUT || errno == EHOSTUNREACH || errno == ENETUNREACH) && !is_opening()) {
        time_out();
        return;
    }
    broken_ = broken_ || n < 0;
    on_broken();
}

void ServerConnection::time_out() {
    if (!stale()) {
        // A firewall that has forgotten this connection has probably forgotten the others too, in every worker.
        log_at(LogLevel::warning, "{}: server connection (process {}) timed out; replacing the node's connections",
               server_name(), server_pid_);
        if (node_ == kPlainNode) {
            worker_.shared().renew(Renewal::defaults, SharedState::name_key(pool_.database()));
        } else {
            worker_.shared().renew(Renewal::node, SharedState::node_key(node_));
        }
    }
    broken_ = true;
    on_broken();
}

void ServerConnection::on_input(std::string_view fresh) {
    bump(pool_.counters().server_bytes, fresh.size());
    if (doubt_.cause != CommitDoubt::Cause::none) [[unlikely]] {
        doubt_.input_us = monotonic_now_us();
    }
    if (cancel_in_flight() && state_ == State::leased) {
        // Hold the reply until cancel_finished(). Otherwise the signal could cancel the client's next statement.
        in_.append(fresh);
        wait_for(blocked() ? EV_WRITE : short{0});
        return;
    }
    if (worker_.write_mandate().watched()) {
        worker_.write_mandate().refresh();
        if (state_ == State::closed) {
            return; // the node may no longer be the primary, so its replies must not reach a client
        }
        if (frozen() || must_await_announcement()) {
            in_.append(fresh);
            return;
        }
    }
    read_buffered(fresh);
}

// Returns true if the input must be held, because it may acknowledge a write that other pgbalancers must know of first.
// resume() is called once they know.
bool ServerConnection::must_await_announcement() {
    if (session_ == nullptr || !session_->changes_data() || !worker_.announces() || worker_.announcement().is_valid()) {
        return false;
    }
    pools_.held_replies().hold(*this);
    wait_for(blocked() ? EV_WRITE : short{0});
    return true;
}

void ServerConnection::resume() {
    const bool awaits_cancel = cancel_in_flight() && state_ == State::leased; // as in on_input()
    if (state_ == State::closed || frozen() || awaits_cancel || (!in_.empty() && must_await_announcement())) {
        return;
    }
    if (!in_.empty()) { // on_input() may have handled the held bytes, together with the rest of a large reply
        read_buffered({});
    }
    resume_reading();
    worker_.to_clients().flush();
    worker_.to_servers().flush();
}

void ServerConnection::freeze() {
    if (state_ != State::leased || frozen_) {
        return;
    }
    frozen_ = true;
    worker_.batched_sends().take_back(*this);
    worker_.to_servers().flush(); // moves the gathered output to the pending buffer
    wait_for(0);
    if (session_ != nullptr) {
        session_->on_server_blocked(true);
    }
}

void ServerConnection::thaw() {
    if (!std::exchange(frozen_, false) || state_ == State::closed || end_ == End::awaited) {
        return;
    }
    if (!write_pending()) {
        on_broken();
        return;
    }
    resume_reading();
    if (session_ != nullptr && !blocked()) {
        session_->on_server_blocked(false);
    }
    resume();
}

NodeNumber ServerConnection::node_number() const {
    const std::vector<BackendConfig> &nodes = worker_.config().backends;
    const auto index = static_cast<size_t>(node_);
    return index < nodes.size() ? nodes[index].id : id_of_node(worker_.shared(), node_);
}

std::string ServerConnection::server_name() const {
    return node_ == kPlainNode ? "server " + host_and_port(node_host_, node_port_)
                               : fmt::format("node {}", node_number());
}

TlsConnectorRef ServerConnection::connector() const {
    return node_ == kPlainNode ? worker_.connectors().to_host(node_host_) : worker_.connectors().to(node_);
}

std::string ServerConnection::address_text() const {
    const bool is_local = address_.family() == AF_UNIX;
    return host_and_port(address_.size == 0 ? node_host_ : is_local ? "unix" : address_.host().text(), node_port_);
}

void ServerConnection::change_node(int node, uint32_t moves) {
    bump(worker_.node_counters(node_).closings);
    bump(worker_.shared().node_counters(worker_.index(), node).openings);
    if (session_ != nullptr) {
        worker_.topology().lease_ends(node_);
        worker_.topology().lease_begins(node);
    }
    node_ = node;
    node_moves_ = moves;
    publish_info(session_ != nullptr ? pin_reason_text(session_->pins()) : kSharedByListeners);
}

bool ServerConnection::has_undelivered() const {
    if (tls_ != nullptr && tls_->is_relayed()) {
        return !quiet(); // only the relay could tell
    }
    int bytes = 0;
    return address_.family() != AF_UNIX && ioctl(fd_.get(), SIOCOUTQ, &bytes) == 0 && bytes > 0;
}

bool ServerConnection::is_unresponsive() const {
    constexpr unsigned kAgain = 2; // two retransmissions take about 0.6 s in a local network
    tcp_info info{};
    socklen_t size = sizeof info;
    if (!fd_ || address_.family() == AF_UNIX || getsockopt(fd_.get(), IPPROTO_TCP, TCP_INFO, &info, &size) != 0) {
        return false;
    }
    return info.tcpi_retransmits >= (state_ == State::connecting ? 1 : kAgain); // a SYN is first repeated after 1 s
}

void ServerConnection::read_buffered(std::string_view fresh) {
    if (in_.empty()) {
        const size_t taken = process(fresh);
        if (state_ != State::closed && taken < fresh.size()) {
            in_.append(fresh.substr(taken)); // process() has already flushed what it forwarded from `fresh`
        }
        return;
    }
    in_.append(fresh);
    const size_t taken = process(in_.view());
    if (state_ != State::closed) {
        in_.consume(taken);
    }
}

void ServerConnection::resume_reading() {
    if (state_ != State::closed && state_ >= State::authenticating && doubt_.withheld_us == 0) {
        wait_for(blocked() ? EV_READ | EV_WRITE : EV_READ);
    }
}

void ServerConnection::on_broken() {
    send_at_once();
    if (is_opening()) {
        if (!in_.empty() || !retry_with_old_protocol()) {
            fail_login("server closed the connection unexpectedly", "08006");
        }
        return;
    }
    if (state_ != State::idle && !has_owner()) {
        log_at(LogLevel::warning, "{}: server connection (process {}) lost while in use", server_name(), server_pid_);
        if (node_ != kPlainNode) {
            worker_.report_suspect(node_);
        }
    }
    log_closing(*this, "server conn crashed?");
    if (end_ != End::fatal_reported && check_for_shutdown()) {
        return;
    }
    if (state_ != State::idle && !has_owner()) {
        pools_.suspect_connections_beside(*this);
    }
    if (end_ == End::fatal_reported) {
        close(); // the server's fatal error has already been handled
    } else {
        lose();
    }
}

void ServerConnection::lose() {
    end_ = std::max(end_, End::lost);
    // Make the kernel discard undelivered bytes. Otherwise a primary that was cut off and replaced would execute them
    // when the network recovers.
    discard_on_close(fd_.get());
    close();
}

void ServerConnection::protocol_violation(const char *what) {
    log_at(LogLevel::error, "{}: protocol violation by server process {}: {}", server_name(), server_pid_, what);
    const std::string message = fmt::format("protocol violation by server: {}", what);
    if (state_ == State::authenticating) {
        fail_login(message, "08P01");
        return;
    }
    std::string why;
    append_error(why, "FATAL", "08P01", message);
    close(why);
}

void ServerConnection::close(std::string_view why) { close_after(session_, why); }

// Closes the connection. `last` is the session for which the server may still be working, or null.
void ServerConnection::close_after(const Borrower *last, std::string_view why) {
    if (state_ == State::closed) {
        return;
    }
    worker_.to_clients().flush();
    worker_.to_servers().flush();
    worker_.batched_receives().forget(*this);
    send_at_once();
    const bool sends_terminate = state_ == State::idle && !broken();
    const bool is_working = (state_ == State::leased || state_ == State::internal) && !broken() && end_ == End::none;
    const bool finishes = is_working && last != nullptr && last->leftovers(*this).will_commit;
    if (state_ >= State::idle && has_slot()) {
        bump(worker_.node_counters(node_).closings);
    }
    state_ = State::closed;
    if (opening_ != nullptr) {
        opening_->resolving.cancel();
        opening_->patience.disarm();
    }
    if (sends_terminate) {
        static constexpr char kTerminate[] = {'X', 0, 0, 0, 4};
        out_.add(*this, {kTerminate, sizeof kTerminate});
        out_.flush();
    }
    io_.disarm();
    unread_.disarm();
    rest_timer_.disarm();
    // The place of a pool with a size is free only when the server process has ended.
    const bool is_awaited =
        has_slot() && (is_working || (sends_terminate && end_ == End::none && pools_.awaits_exit(*this)));
    if (is_awaited) {
        publish_lease();
        pools_.closing().add(*this, std::move(fd_),
                             !is_working ? ClosingConnections::Work::none
                             : finishes  ? ClosingConnections::Work::finishes
                                         : ClosingConnections::Work::cancelled);
    }
    tls_.reset();
    fd_.reset();
    worker_.to_servers().forget(*this);
    pools_.cancels().forget(*this);
    pools_.shutdown_check().forget(*this);
    pending_.clear();
    in_.clear();
    undo_all(clients());
    if (!is_awaited && has_slot()) {
        worker_.table_marks().note_lost(commit());
    }
    if (!is_awaited) {
        published_.clear();
    }
    Borrower *session = std::exchange(session_, nullptr);
    pools_.on_closed(*this);
    if (session != nullptr) {
        session->on_server_closed(*this, mid_reply() ? std::string_view() : why);
    }
    own_queries_.lose_all();
    forget_owed();
}

void ServerConnection::close_unopened() {
    session_ = nullptr;
    close();
}

// -- The lease.

int64_t ServerConnection::count_wait() {
    const int64_t waited_ms = worker_.turn_ms() - session_->waiting_since_ms();
    if (waited_ms <= 0) {
        metrics_.waited.add(0);
        return 0;
    }
    waited_until_ms_ = worker_.turn_ms();
    metrics_.waited.add(static_cast<uint64_t>(waited_ms));
    bump(pool_.counters().wait_ms, static_cast<uint64_t>(waited_ms));
    return waited_ms;
}

void ServerConnection::lease_to(Borrower &session) {
    session_ = &session;
    unanswered_ = false;
    input_.want(worker_.turn_ms() - idle_since_ms_ >= copies_after_ms_);
    state_ = State::leased;
    if (leases_++ > 0) {
        bump(worker_.counters().reuses);
    }
    if (session.logged_in() || session.pins() != kNotPinned) {
        bump(pool_.counters().assignments);
        if (!std::exchange(was_used_, true) && pool_.settings().connection_max_age == kOneUse) {
            mark_stale("server lifetime over");
        }
    }
    publish_lease();
}

void ServerConnection::begin_input_copy(const char *first, bool is_read) {
    if (expected().owes(Purpose::client) || transaction_status() != 'I') {
        input_.give_up(); // the lease began with another message, such as one that is too large to be kept
        return;
    }
    if (!is_read) {
        kept_read_.clear();
    }
    unanswered_ = true;
    input_.begin(first);
}

void ServerConnection::copy_input(std::string_view handled) {
    if (unanswered_) {
        input_.add(handled);
    } else {
        input_.give_up();
    }
}

void ServerConnection::end_lease() {
    published_session_ = 0; // the session may be pinned when it gets this connection again
    session_ = nullptr;
    if (guard_ != nullptr) {
        guard_->end();
    }
    state_ = State::idle;
    idle_since_ms_ = worker_.now_ms();
    batch_began_ms_ = block_began_ms_ = waited_until_ms_ = cancel_again_ms_ = 0;
    doubt_ = {};
    reset_lease_state();
    resume_reading();
    publish_lease();
}

void ServerConnection::end_inspection() {
    state_ = State::idle;
    reset_lease_state();
    publish_lease();
}

void ServerConnection::return_to_pool() {
    if (state_ != State::closed) {
        end_lease();
        pools_.give_back(*this);
    }
}

// The connection returns to the pool after the last of these queries.
void ServerConnection::clean_up(std::string_view sql, Purpose purpose) {
    submit({.sql = sql, .purpose = purpose, .is_verbatim = true}, [this, purpose](OwnAnswer &answer) {
        on_cleaned_up(answer.error.has_value(), purpose == Purpose::discard);
    });
}

void ServerConnection::on_cleaned_up(bool failed, bool discarded) {
    if (!failed && !expected().empty()) {
        return; // wait for the DISCARD ALL that follows the ROLLBACK
    }
    if (failed || transaction_status() != 'I') {
        close();
        return;
    }
    if (discarded) {
        settings_.discard_all();
        sequence_state_.forget();
        sequence_state_.note_temporary(false);
        forget_statements();
        if (!pool_.target().connect_query.empty()) {
            inspection_.connect_query_due = true;
            inspection_.next_ms = 0;
        }
    }
    publish_info({});
    return_to_pool();
}

// DISCARD ALL runs whatever server_reset_query is, because pgbalancer must know the connection's state afterwards.
void ServerConnection::send_reset() {
    if (keeps_locks() && !worker_.config().server_reset_query_always) {
        clean_up("CLOSE ALL; UNLISTEN *; DEALLOCATE ALL; DISCARD TEMP; DISCARD SEQUENCES", Purpose::discard);
        reset_before_next_lease();
        return;
    }
    note_lent_locks({});
    constexpr std::string_view kDiscardAll = "DISCARD ALL";
    const std::string &own = worker_.config().server_reset_query;
    if (!own.empty() && !equals_ignoring_case(own, kDiscardAll)) {
        clean_up(own);
    }
    clean_up(kDiscardAll, Purpose::discard);
}

void ServerConnection::roll_back_read() {
    end_lease();
    clean_up("ROLLBACK");
}

void ServerConnection::abandon() {
    Borrower *session = std::exchange(session_, nullptr);
    if (state_ == State::closed) {
        return;
    }
    const bool settled = quiet() && conditions_ == 0 && rest_bytes_ == 0 && in_.empty() && pending_.empty();
    const Leftovers left = session->leftovers(*this);
    if (pass_through_ || !settled || broken() || left.is_mid_message) {
        // Work is in progress, so close the connection. The server would see the same with a directly connected client.
        log_closing(*this, "client disconnected while server was not ready");
        close_after(session, {});
        return;
    }
    state_ = State::internal;
    internal_since_ms_ = worker_.now_ms();
    publish_lease();
    resume_reading();
    // DISCARD ALL also removes the settings of a login trigger. Those of connect_query are made again.
    const bool only_connect_query =
        !pool_.target().connect_query.empty() && !pool_.database_state().has_login_trigger();
    if (left.has_temp_objects) {
        note_temp_schema();
    }
    if (!keeps_locks() && (left.has_lasting_state || (left.has_temp_objects && !is_in_pgbouncer_session_mode()) ||
                           (left.has_state && settings_.has_login_settings() && !only_connect_query))) {
        close(); // no statement can undo the session's state
        return;
    }
    if (transaction_status() != 'I') {
        clean_up("ROLLBACK");
    }
    if (left.has_unprobed_code && !settings_.has_temp_schema()) { // the reset would leave such a schema in place
        submit({.sql = "SELECT pg_catalog.pg_my_temp_schema()"}, [this](OwnAnswer &answer) {
            if (!answer.is_lost && !answer.text().starts_with('0')) {
                note_temp_schema();
            }
        });
    }
    if (left.has_state) {
        send_reset();
    }
    if (quiet()) {
        return_to_pool();
    }
}

void ServerConnection::cancel_finished() {
    if (cancels_in_flight_ == 0 || --cancels_in_flight_ > 0) {
        return;
    }
    if (state_ == State::idle) {
        pools_.give_back(*this);
        return;
    }
    if (worker_.write_mandate().watched()) {
        worker_.write_mandate().refresh(); // check the write mandate before forwarding, as in on_input()
    }
    resume();
}

void ServerConnection::doubt_commits(CommitDoubt::Cause cause) {
    if (session_ != nullptr && doubt_.cause < cause) {
        doubt_.cause = cause;
        doubt_.input_us = monotonic_now_us();
    }
}

bool ServerConnection::is_pinned() const { return session_ != nullptr ? session_->pins() != kNotPinned : is_shared(); }

// -- Listeners.

void ServerConnection::begin_sharing() {
    end_lease();
    state_ = State::leased;
    listening_ = Listening::shared;
    leases_++;
    published_listeners_ = 0;
    publish_listeners(1);
    publish_lease();
}

void ServerConnection::end_sharing() {
    listening_ = Listening::no;
    end_lease();
    clean_up("UNLISTEN *");
}

void ServerConnection::publish_listeners(uint32_t count) {
    if (std::exchange(published_listeners_, count) != count) {
        publish_info(kSharedByListeners);
    }
}

// -- The connection's state.

// pgbouncer reuses such a connection after DISCARD ALL, which leaves custom settings empty and the temporary schema.
bool ServerConnection::is_in_pgbouncer_session_mode() const {
    return worker_.config().pgbouncer_pools && pool_.is_in_session_mode();
}

bool ServerConnection::fits(const Borrower &session) const {
    return settings_.fits(
        {.startup = session.required_startup(),
         .at_start = session.client_settings.at_start(),
         .now = session.client_settings.now(),
         .no_temp_schema = settings_.has_temp_schema() && session.client_settings.searches_temp_schema(),
         .accepts_empty_custom = pool_.shares_state() || keeps_locks() || is_in_pgbouncer_session_mode() ||
                                 worker_.now_ms() < subpool_of(*this).locked_out_until_ms,
         .harmless_leftovers =
             settings_.custom().empty() ? std::span<const std::string>() : session.harmless_leftovers()});
}

bool ServerConnection::is_connected(SessionId id) const {
    const Borrower *session = pools_.borrowers().find(id);
    return session != nullptr && session->is_open();
}

bool ServerConnection::has_lock_holder() const {
    const bool may_lend_locks =
        session_ != nullptr && worker_.config().lend_pinned_connections && (session_->pins() & ~kStateReasons) == 0 &&
        ((session_->pins() & kPinnedByAdvisoryLock) != 0 || session_->leftovers(*this).has_locks);
    return may_lend_locks || std::ranges::any_of(lock_holders_, [this](SessionId one) { return is_connected(one); });
}

void ServerConnection::note_lent_locks(std::string digest) {
    if (digest.empty()) {
        lock_holders_.clear();
    } else if (digest != locks_digest_ || session_->leftovers(*this).has_locks) {
        std::erase_if(lock_holders_,
                      [this](SessionId one) { return one.identity == session_->identity() || !is_connected(one); });
        lock_holders_.push_back(session_->id());
        session_->note_lent_locks();
    }
    locks_digest_ = std::move(digest);
}

bool ServerConnection::has_sequences_of(const Borrower &session) const {
    return sequence_state_.holds_latest_of(session.sequence_user());
}

void ServerConnection::note_temp_schema() {
    settings_.note_temp_schema();
    pool_.mark_not_uniform();
}

void ServerConnection::publish_session() {
    if (session_ != nullptr && session_->logged_in() && published_session_ != session_->identity()) {
        publish_info(pin_reason_text(session_->pins()));
    }
}

void ServerConnection::set_settings(ParameterSetRef settings) {
    if (settings_.set(std::move(settings))) {
        pool_.note_leftover_settings(settings_.custom());
    }
}

void ServerConnection::note_custom_setting(const std::string &name) {
    if (settings_.note_custom(name)) {
        pool_.note_leftover_settings(settings_.custom());
    }
}

// -- Shared memory.

CommitShm &ServerConnection::commit() const { return worker_.shared().commit(worker_.index(), slot_); }

void ServerConnection::publish_info(std::string_view pinned_reason) {
    ConnectionInfo info;
    info.node = node_;
    info.pool = pool_.row();
    info.protocol_minor = cancel_key_.secret.size() > CancelKey::kShortBytes ? 2 : 0;
    info.listeners = is_shared() && session_ == nullptr ? published_listeners_ : 0;
    info.server_pid = static_cast<int32_t>(server_pid_);
    info.create_time_us = created_us_;
    info.database.set(pool_.database());
    info.user.set(pool_.user());
    info.pinned_reason.set(pinned_reason);
    published_session_ = session_ != nullptr ? session_->identity() : 0;
    if (session_ != nullptr) {
        session_->describe(info);
    }
    published_.publish(info);
}

void ServerConnection::publish_lease() {
    ConnectionLease lease;
    switch (state_) {
    case State::resolving:
    case State::connecting:
    case State::encrypting:
    case State::authenticating: lease.state = ConnectionState::connecting; break;
    case State::idle: lease.state = ConnectionState::idle; break;
    case State::internal: lease.state = ConnectionState::active; break;
    case State::leased: lease.state = is_pinned() ? ConnectionState::pinned : ConnectionState::active; break;
    case State::closed: lease.state = ConnectionState::closing; break;
    }
    lease.session = session_ != nullptr ? session_->index() : 0;
    lease.lease_time_us = worker_.now_us();
    lease.uses = leases_;
    published_.publish(lease);
}

void HeldReplies::start() {
    if (wakeup_ >= 0) {
        event_.arm<&HeldReplies::on_wakeup>(pools_.worker().loop(), wakeup_, EV_READ, this);
    }
}

void HeldReplies::on_wakeup(short) {
    clear_wakeup(wakeup_);
    resume();
}

void HeldReplies::resume() {
    for (const int slot : std::exchange(held_, {})) {
        if (ServerConnection *server = pools_.at(slot)) {
            server->resume(); // harmless if another connection has taken the slot by now
        }
    }
}

bool is_pinned_and_idle(const ServerConnection &server) {
    const Borrower *session = server.session();
    return session != nullptr && session->logged_in() && session->pins() != kNotPinned &&
           (session->pins() & (kPinnedByMode | kPinnedByReplication | kPinnedByCatalog)) == 0 && !server.busy() &&
           !server.mid_reply();
}

} // namespace pgbalancer
