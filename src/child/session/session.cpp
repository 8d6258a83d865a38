// session.cpp: a session's socket, its end, cancel requests, and the events that come from its pool and its server
// connection. statement.cpp handles the client's messages.
#include "child/session/session.h"

#include "child/server/connection_log.h"
#include "child/session/serving_worker.h"
#include "common/clock.h"

#include <cerrno>
#include <optional>
#include <poll.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

Session::Session(ServingWorker &owner, UniqueFd fd, uint32_t index, std::unique_ptr<Login> new_login)
    : Portable(owner, index, std::move(new_login)),
      Borrower({index, owner.next_session_identity()}, settings, statements), worker(owner),
      number_(owner.shared().next_connection_number()), connected_us_(wall_now_us()) {
    fd_ = std::move(fd);
    note_activity();
}

Session::~Session() { worker.to_clients().forget(*this); }

// -- The socket.

void Session::start() {
    if (phase_ == Phase::startup && worker.tls() != nullptr) {
        // Peek at the first byte. A client may start TLS without asking first, and then OpenSSL must read that byte.
        io_.arm<&Session::on_login_io>(worker.loop(), fd_.get(), EV_READ, this);
    } else {
        wait_for(EV_READ);
    }
}

void Session::change_interest(short what) {
    if (io_.interest() != what) {
        if (what == 0) {
            io_.disarm();
        } else {
            io_.arm<&Session::on_io>(worker.loop(), fd_.get(), what, this);
        }
    }
    if ((what & EV_READ) != 0) {
        read_more_soon();
    }
}

// Chooses the socket events to wait for. A session that waits for something does not read its client. check_limits()
// detects a hang-up then, because epoll would also report the unread bytes again and again.
void Session::update_interest() {
    if (phase_ == Phase::closed) {
        return;
    }
    const bool closing = phase_ == Phase::closing;
    const short read = closing || buffer.ended() || !buffer.can_proceed() ? short{0} : short{EV_READ};
    wait_for(static_cast<short>(read | (blocked() || closing ? EV_WRITE : 0)));
}

void Session::on_blocked() {
    if (phase_ == Phase::closed) {
        return;
    }
    if (broken()) {
        wait_for(EV_READ); // the next read ends the session, outside of the current call chain
        return;
    }
    update_interest();
}

void Session::on_io(short what) {
    if (what == EV_READ && join_read_batch(worker.batched_receives())) {
        return;
    }
    if ((what & EV_WRITE) != 0 && (blocked() || phase_ == Phase::closing)) {
        if (!write_pending(&worker.counters().client_bytes_out)) {
            close();
            return;
        }
        activity_ms_ = worker.now_ms();
        worker.listeners().send_backlog(*this);
        if (!blocked()) {
            if (phase_ == Phase::closing) {
                if (is_flushed()) {
                    close();
                }
                return;
            }
            update_interest();
            if (server_ != nullptr) {
                server_->resume_reading();
            }
            resume(Wait::client);
        }
    }
    if (phase_ != Phase::closed && (what & EV_READ) != 0) {
        read_some();
        read_more_soon();
    }
    worker.to_servers().flush();
    worker.to_clients().flush();
}

void Session::read_some() {
    if (broken()) {
        on_client_gone();
        return;
    }
    if (!buffer.can_proceed() || phase_ == Phase::closing) {
        update_interest();
        return;
    }
    char *scratch = worker.client_scratch();
    const ssize_t n = Endpoint::receive({scratch, Worker::kScratchBytes});
    if (n > 0) {
        receive({scratch, static_cast<size_t>(n)});
    } else {
        on_nothing_read(n);
    }
}

void Session::on_received(const char *bytes, ssize_t result) {
    const bool takes = is_open() && !broken();
    if (takes && result > 0) {
        receive({bytes, static_cast<size_t>(result)}); // buffers the bytes if the session must wait by now
        if (last_read_was_large() && is_open()) {
            read_some();
        }
    } else if (takes && result != -EINTR && buffer.can_proceed()) {
        errno = static_cast<int>(-result);
        on_nothing_read(result);
    } else {
        read_some();
    }
    read_more_soon();
    worker.to_servers().flush();
    worker.to_clients().flush();
}

// Schedules a read if OpenSSL has buffered data, because no socket event announces that data.
void Session::read_more_soon() {
    if (tls_ != nullptr && tls_->has_unread()) {
        worker.tls_queue().queue_reading(*this);
    }
}

void Session::read_unread() {
    if (tls_ != nullptr && tls_->has_unread() && (io_.interest() & EV_READ) != 0) {
        on_io(EV_READ);
    }
}

void Session::on_nothing_read(ssize_t n) {
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR)) {
        return;
    }
    if (n == 0 && must_finish_first(*this)) {
        // The client may have closed only its sending side. Answer its requests first, as PostgreSQL would.
        buffer.end();
        wait_for(blocked() ? EV_WRITE : short{0});
        return;
    }
    if (n < 0 && tls_ != nullptr && !tls_->problem().empty()) {
        // The client's requests stay unanswered, but an error can still be sent.
        log_at(LogLevel::notice, "session {}: disconnecting client {} after an SSL error: {}", index_, client_address(),
               tls_->problem());
        end({"08006", "SSL error: " + tls_->problem()});
        return;
    }
    on_client_gone();
}

void Session::note_activity() { activity_ms_ = worker.now_ms(); }

void Session::reply(std::string_view bytes) { worker.to_clients().add_copy(*this, bytes); }

std::optional<PeerSocket> Session::client_socket() const {
    const PeerSocket *proxied = worker.proxied().find(index_);
    return proxied != nullptr ? *proxied : PeerSocket::of_peer(fd_.get());
}

std::string Session::client_address() const {
    const auto known = client_socket();
    return known ? known->address.text() : std::string();
}

void Session::describe(ConnectionInfo &info) const {
    info.client_address.set(client_address());
    info.client_encryption.set(encryption());
    info.client_user.set(user_name());
    if (const std::string *name = settings.application_name()) {
        info.application_name.set(*name);
    }
}

void log_client(LogLevel level, const Session &session, std::string_view text) {
    if (session.worker.config().pgbouncer_messages) {
        const std::string_view database = session.database_name();
        const std::string_view user = session.user_name();
        log_at(level, "C-{}: {}/{}@{} {}", static_cast<const void *>(&session), database.empty() ? "(nodb)" : database,
               user.empty() ? "(nouser)" : user, socket_text(session.client_socket()), text);
    }
}

void log_closing(const Session &session, std::string_view reason) {
    if (session.worker.config().pgbouncer_messages && session.worker.config().log_disconnections) {
        log_client(LogLevel::log, session, closing_text(reason, (wall_now_us() - session.connected_us()) / 1000));
    }
}

// -- Waiting, and continuing afterwards.

// Handles the buffered input and reads from the client again, unless the session still waits.
void Session::resume_input() {
    if (!buffer.can_proceed() || !is_open()) {
        return;
    }
    buffer.resume();
    process_buffered();
    if (phase_ != Phase::closed) {
        update_interest();
    }
}

// Handles the buffered input if nothing holds it up, or ends the session if its client has hung up.
void Session::handle_input() {
    if (buffer.ended() && !(node_choice.is_retried() && server_ == nullptr)) {
        if (!must_finish_first(*this)) {
            on_client_gone();
        }
        return;
    }
    if ((phase_ == Phase::ready || phase_ == Phase::console) && buffer.can_proceed()) {
        if (!buffer.empty()) {
            process_buffered();
        }
        update_interest();
    }
}

// -- Waiting for a server connection.

int Session::wanted_node() const {
    if (node_choice.is_chosen() || pool_->is_for_standbys()) {
        return node_choice.route().node;
    }
    const int standby =
        phase_ == Phase::login && pins_ == kNotPinned && !pool_->is_plain() ? worker.pools().node_for_logins() : -1;
    return standby >= 0 ? standby : primary();
}

int Session::primary() const { return worker.pools().primary_of(*pool_); }

bool Session::has_standbys() const { return worker.topology().any_standby() && pool_->routes_reads(); }

void Session::change_pool(Pool &successor) {
    if (sequence_draws != 0) {
        worker.sequences().disown(*this);
    }
    sequences.forget();
    for (const std::string &name : database().custom_settings) {
        (void)successor.database_state().add_custom_setting(name); // as in SessionTransfer::restore()
    }
    if (login.client_user() == nullptr && successor.user() != pool_->user()) {
        login.set_client_user(pool_->user());
    }
    pool_->session_removed();
    pool_ = &successor;
    pool_->session_added(false);
    if (settings.requires_startup_settings()) {
        pool_->mark_not_uniform();
    }
    node_choice.end();
    if (phase_ == Phase::ready) {
        publish_client(*this, worker.now_ms() * 1000);
    }
}

void Session::on_lease(ServerConnection &server) {
    attach(server);
    if (phase_ == Phase::login) {
        end_wait(Wait::lease);
        if (buffer.can_proceed()) {
            login.complete(*this);
            worker.to_clients().flush();
        }
        handle_input();
        return;
    }
    resume(Wait::lease);
}

void Session::retry_wait() {
    if (!waiting()) {
        return;
    }
    repeats_request_ = true;
    if (phase_ == Phase::login) {
        end_wait(Wait::lease);
        login.fetch_server_parameters(*this);
        handle_input();
    } else {
        resume(Wait::lease);
    }
    repeats_request_ = false;
}

// Repeats the step that needs a server connection. With `keeps_time`, the time waited so far still counts.
void Session::repeat_server_request(bool keeps_time) {
    repeats_request_ = keeps_time;
    if (phase_ == Phase::login) {
        login.fetch_server_parameters(*this);
    }
    handle_input();
    repeats_request_ = false;
}

void Session::on_lease_failed(std::string_view report_body) {
    end_wait(Wait::lease);
    end_with_report(*this, report_body);
}

// -- The end of the session.

// Whether the server has requests that will finish without more client input. False while a message is being streamed.
bool must_finish_first(const Session &session) {
    return session.server() != nullptr && session.buffer.rest() == 0 && session.server()->ends_by_itself();
}

// Called when the client has hung up, or the connection has broken.
void Session::on_client_gone() {
    if (worker.config().pgbouncer_messages && registration.shown()) {
        log_closing(*this, "client close request");
    } else if (worker.config().log_disconnections && registration.shown()) {
        log_at(LogLevel::log, "session {}: client {} disconnected", index_, client_address());
    }
    worker.to_clients().flush(); // send the answers that are already queued
    send_at_once();
    if ((blocked() || !is_flushed()) && !broken()) {
        end_with({}); // the client may still be reading, so close only after the output is sent
        return;
    }
    close();
}

// Whether the client of a long statement has disconnected. A closed socket looks like one that closed only its sending
// side and awaits the answer. So this function sends a ParameterStatus that the client already knows. A live client
// ignores it; a closed socket answers with a reset, which the next call sees.
bool Session::has_disconnected() {
    pollfd state{.fd = fd_.get(), .events = POLLRDHUP, .revents = 0};
    if (poll(&state, 1, 0) <= 0) {
        return false;
    }
    if ((state.revents & (POLLERR | POLLHUP)) != 0) {
        return true;
    }
    static constexpr std::string_view kKnown = "server_version";
    const std::string *value = settings.reported()->find(kKnown);
    if (value != nullptr && !blocked() && (server_ == nullptr || !server_->mid_reply())) {
        std::string out;
        append_parameter_status(out, kKnown, *value);
        reply(out);
        worker.to_clients().flush();
        activity_ms_ = worker.now_ms(); // delays the next such test
    }
    return false;
}

Leftovers Session::leftovers(const ServerConnection &server) const {
    const Traces &traces = this_lease.traces;
    const bool in_block = server.transaction_status() != 'I' || traces.has_sent(sent_kind(StatementKind::begin));
    const bool is_complete = server.expected().has_only_complete_work() && !server.copying_in() && !buffer.forwards();
    return {.is_mid_message = buffer.forwards(),
            .will_commit = !options.now().cancel_abandoned && !terminated_ &&
                           will_be_committed(traces.sent(), in_block, is_complete),
            .has_state = pins_ != kNotPinned || this_lease.may_leave_state() || server.settings() != settings.now(),
            .has_lasting_state =
                (pins_ & (kPinnedByLoad | kPinnedByUnknown)) != 0 || traces.ever_had(kPinLoad | kPinSession),
            .has_temp_objects = traces.ever_had(kPinTempObject),
            .has_locks = traces.ever_had(kPinAdvisoryLock),
            .has_unprobed_code = pins_ != kNotPinned && traces.ever_had(kOpaque)};
}

// Gives up all that a session which has ended waits for, or has at a server.
void Session::release() {
    if (shares_channels_) {
        worker.listeners().forget(*this);
    }
    worker.listeners().drop_backlog(*this);
    drop_waits(buffer.waits());
    if (std::exchange(sequence_draws, 0) != 0) {
        worker.sequences().disown(*this);
    }
    end_lease(LeaseEnd::abandoned);
}

void Session::close() {
    if (phase_ == Phase::closed) {
        return;
    }
    worker.to_servers().flush();
    worker.to_clients().forget(*this);
    worker.batched_receives().forget(*this);
    send_at_once();
    phase_ = Phase::closed;
    release();
    registration.hide();
    registration.release_limit_slots();
    if (pool_ != nullptr) {
        pool_->session_removed();
    }
    io_.disarm();
    if (tls_ != nullptr) {
        if (!blocked()) { // with output pending, the TLS close alert would land in the middle of a record
            tls_->send_close_notify();
        }
        tls_.reset();
        drop(worker.counters().tls_clients);
    }
    fd_.reset();
    buffer.clear();
    pending_.clear();
    worker.session_closed(*this);
    bump(worker.counters().disconnections);
}

void Session::end(const ClientError &error, std::string_view pgbouncer_reason) {
    std::string out;
    const bool is_replaced = worker.config().pgbouncer_messages && !pgbouncer_reason.empty();
    if (is_replaced) {
        append_error(out, "FATAL", "08P01", pgbouncer_reason);
    } else {
        append_error(out, "FATAL", error);
    }
    if (is_open()) {
        const std::string_view reason = is_replaced ? pgbouncer_reason : error.message;
        log_closing(*this, reason);
        if (worker.config().log_pooler_errors && error.sqlstate != "57P01") { // an ordered end is no error
            log_client(LogLevel::warning, *this, fmt::format("pooler error: {}", reason));
        }
    }
    end_with(out);
}

void Session::end_with(std::string_view messages) {
    if (!is_open()) {
        return;
    }
    if (!messages.empty() && phase_ != Phase::handshake && (server_ == nullptr || !server_->mid_reply())) {
        worker.to_clients().add_copy(*this, messages);
        worker.counters().count_error(read_report(messages.substr(std::min<size_t>(messages.size(), 5))).sqlstate);
    }
    worker.to_clients().flush();
    send_at_once();
    phase_ = Phase::closing;
    release();
    if ((!blocked() && is_flushed()) || broken()) {
        // Drain the client's input. Closing with unread bytes sends a reset, which can overtake the last message.
        if (tls_ != nullptr) {
            tls_->send_close_notify();
        }
        shutdown(fd_.get(), SHUT_WR);
        char rest[4096];
        for (int i = 0; i < 16 && recv(fd_.get(), rest, sizeof rest, MSG_DONTWAIT) > 0; i++) {
        }
        close();
        return;
    }
    activity_ms_ = worker.now_ms();
    buffer.clear();
    update_interest();
}

// Ends the session with the fields of a server's ErrorResponse, at severity FATAL.
void end_with_report(Session &session, std::string_view report_body) {
    log_closing(session, read_report(report_body).message);
    std::string out;
    append_error_as(out, "FATAL", report_body);
    session.end_with(out);
}

void Session::terminate(std::string_view pgbouncer_reason) {
    abort({"57P01", "terminating connection due to administrator command"}, pgbouncer_reason);
}

void Session::abort(const ClientError &error, std::string_view pgbouncer_reason) {
    terminated_ = true;
    end(error, pgbouncer_reason);
}

} // namespace pgbalancer
