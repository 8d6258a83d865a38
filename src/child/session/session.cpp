#include "child/session/session.h"

#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "common/log.h"

#include <cerrno>
#include <poll.h>
#include <sys/socket.h>
#include <utility>

namespace pgbalancer {

namespace {

// The most unprocessed input allowed before login: one login message plus one recv().
constexpr size_t kMaxLoginBytes = 66000;

} // namespace

Session::Session(ServingWorker &worker, UniqueFd fd, uint32_t index, std::unique_ptr<Login> login)
    : settings_(worker.no_settings()), identity_(worker.next_session_identity()), index_(index),
      activity_ms_(worker.now_ms()), worker_(worker), login_(std::move(login)),
      registration_(worker.shared(), worker.index(), index) {
    fd_ = std::move(fd);
}

Session::~Session() { worker_.to_clients().forget(*this); }

void Session::start() {
    if (phase_ == Phase::startup && worker_.tls() != nullptr) {
        await_first_byte();
    } else {
        wait_for(EV_READ);
    }
}

// Starts a new client and reads at once. Its first packet has usually arrived already, so this saves a loop turn.
void Session::start_accepted() {
    start();
    if (worker_.tls() != nullptr) {
        on_first_byte(EV_READ);
    } else {
        on_io(EV_READ);
    }
}

void Session::change_interest(short what) {
    if (io_.interest() != what) {
        if (what == 0) {
            io_.disarm();
        } else {
            io_.arm<&Session::on_io>(worker_.loop(), fd_.get(), what, this);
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
    const short read = closing || intake_.ended() || !intake_.may_go_on() ? short{0} : short{EV_READ};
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
    if (what == EV_READ && read_with_others(worker_.turn_receives())) {
        return;
    }
    if ((what & EV_WRITE) != 0 && (blocked() || phase_ == Phase::closing)) {
        if (!write_pending(&worker_.counters().client_bytes_out)) {
            close();
            return;
        }
        activity_ms_ = worker_.now_ms();
        if (!blocked()) {
            if (phase_ == Phase::closing) {
                if (has_left()) {
                    close();
                }
                return;
            }
            update_interest();
            if (server_ != nullptr) {
                server_->resume_reading();
            }
            if (intake_.waits_for(Wait::client)) {
                resume(Wait::client);
            }
        }
    }
    if (phase_ != Phase::closed && (what & EV_READ) != 0) {
        read_some();
        read_more_soon();
    }
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

void Session::read_some() {
    if (broken()) {
        gone();
        return;
    }
    if (!intake_.may_go_on() || phase_ == Phase::closing) {
        update_interest();
        return;
    }
    char *scratch = worker_.client_scratch();
    const ssize_t n = receive({scratch, Worker::kScratchBytes});
    if (n > 0) {
        take_in({scratch, static_cast<size_t>(n)});
    } else {
        on_nothing_read(n);
    }
}

void Session::on_received(const char *bytes, ssize_t result) {
    const bool takes = is_open() && !broken();
    if (takes && result > 0) {
        take_in({bytes, static_cast<size_t>(result)}); // buffers the bytes if the session must wait by now
        if (reads_much() && is_open()) {
            read_some();
        }
    } else if (takes && result != -EINTR && intake_.may_go_on()) {
        errno = static_cast<int>(-result);
        on_nothing_read(result);
    } else {
        read_some();
    }
    read_more_soon();
    worker_.to_servers().flush();
    worker_.to_clients().flush();
}

// Schedules a read if OpenSSL has buffered data, because no socket event announces that data.
void Session::read_more_soon() {
    if (tls_ != nullptr && tls_->has_unread()) {
        worker_.tls_turns().queue_reading(*this);
    }
}

void Session::on_nothing_read(ssize_t n) {
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR)) {
        return;
    }
    if (n == 0 && must_finish_first()) {
        // The client may have closed only its sending side. Answer its requests first, as PostgreSQL would.
        intake_.end();
        wait_for(blocked() ? EV_WRITE : short{0});
        return;
    }
    if (n < 0 && tls_ != nullptr && !tls_->problem().empty()) {
        end_encryption(tls_->problem());
        return;
    }
    gone();
}

void Session::take_in(std::string_view fresh) {
    bump(worker_.counters().client_bytes_in, fresh.size());
    activity_ms_ = worker_.now_ms();
    worker_.catch_up();
    if (is_open()) {
        take(fresh);
    }
}

void Session::take(std::string_view fresh) {
    const auto handle = [this](std::string_view bytes) {
        const size_t taken = process(bytes);
        worker_.to_servers().flush();
        return is_open() ? taken : Intake::kOver;
    };
    if (intake_.take(fresh, handle)) {
        process_buffered();
    }
}

void Session::process_buffered() {
    intake_.work_off([this](std::string_view bytes) {
        const size_t taken = process(bytes);
        worker_.to_servers().flush();
        worker_.to_clients().flush();
        return is_open() ? taken : Intake::kOver;
    });
}

void Session::resume(Wait reason) {
    if (!intake_.over(reason) || !intake_.may_go_on() || !is_open()) {
        return;
    }
    intake_.go_on();
    process_buffered();
    if (phase_ != Phase::closed) {
        update_interest();
    }
}

// Whether the server has requests that will finish without more client input. False while a message is being streamed.
bool Session::must_finish_first() const {
    return server_ != nullptr && intake_.rest() == 0 && server_->ends_by_itself();
}

void Session::go_on() {
    if (intake_.ended() && !(destination_.is_retried() && server_ == nullptr)) {
        if (!must_finish_first()) {
            gone();
        }
        return;
    }
    if (phase_ == Phase::ready && intake_.may_go_on()) {
        process_buffered();
        update_interest();
    }
}

size_t Session::process(std::string_view data) {
    if (is_replication() && phase_ == Phase::ready && server_ != nullptr) {
        server_->send(data);
        worker_.to_servers().flush();
        if (server_->blocked()) {
            intake_.await(Wait::server);
        }
        return data.size();
    }
    if (phase_ != Phase::ready) {
        const size_t taken = process_login(data);
        if (phase_ != Phase::ready) {
            if (data.size() - taken > kMaxLoginBytes) {
                end("08P01", "client sent too much data before authentication");
            }
            return taken;
        }
        return taken; // the bytes after the login are processed later, from the buffer
    }
    size_t pos = 0;
    while (pos < data.size() && intake_.may_go_on() && phase_ == Phase::ready) {
        if (intake_.rest() > 0) {
            const size_t n = std::min(intake_.rest(), data.size() - pos);
            if (intake_.forwards() && server_ != nullptr) {
                if (lease_.unsettled && lease_.unsettled->large) {
                    note_settings_in_large(data.substr(pos, n), n < intake_.rest());
                }
                server_->send(data.substr(pos, n));
                if (server_->blocked()) {
                    intake_.await(Wait::server);
                }
            }
            pos += n;
            intake_.pass(n);
            on_streamed();
            continue;
        }
        if (data.size() - pos < kHeaderBytes) {
            break;
        }
        const size_t taken = handle(read_header(data.data() + pos), data.substr(pos));
        if (taken == 0) {
            break;
        }
        pos += taken;
        if (waiting_statement_) {
            waiting_statement_ = {}; // the Query that waited was skipped or refused
        }
        destination_.handled(taken);
        if (blocked()) {
            intake_.await(Wait::client); // stop reading, so that pgbalancer's own answers do not pile up
        }
    }
    // Flush before the session pauses: the output may point into `data`, so it must be sent or buffered now.
    worker_.to_servers().flush();
    if (server_ != nullptr) {
        if (server_->copies_input()) {
            server_->copy_input(data.substr(0, pos));
        }
        if (server_->blocked()) {
            intake_.await(Wait::server);
        }
    }
    return pos;
}

// The client has hung up, or the connection broke.
void Session::gone() {
    if (worker_.config().log_disconnections && registration_.shown()) {
        log_at(LogLevel::log, "session {}: client {} disconnected", index_, client_address());
    }
    worker_.to_clients().flush(); // send the answers that are already queued
    send_at_once();
    if ((blocked() || !has_left()) && !broken()) {
        end_with({}); // the client may still be reading, so close only after the output is sent
        return;
    }
    close();
}

// Whether the client of a long statement has disconnected. A closed socket looks like one that closed only its sending
// side and awaits the answer. So this function sends a ParameterStatus that the client already knows. A live client
// ignores it; a closed socket answers with a reset, which the next call sees.
bool Session::has_vanished() {
    pollfd state{.fd = fd_.get(), .events = POLLRDHUP, .revents = 0};
    if (poll(&state, 1, 0) <= 0) {
        return false;
    }
    if ((state.revents & (POLLERR | POLLHUP)) != 0) {
        return true;
    }
    static constexpr std::string_view kKnown = "server_version";
    const std::string *value = settings_.told()->find(kKnown);
    if (value != nullptr && !blocked() && !server_->mid_reply()) {
        std::string out;
        append_parameter_status(out, kKnown, *value);
        reply(out);
        worker_.to_clients().flush();
        activity_ms_ = worker_.now_ms(); // delays the next such test
    }
    return false;
}

bool Session::is_worth_finishing(const ServerConnection &server) const {
    if (wishes().cancel_abandoned || terminated_) {
        return false;
    }
    const bool in_block =
        server.transaction_status() != 'I' || lease_.footprint.has_sent(sent_kind(StatementKind::begin));
    return will_be_committed(lease_.footprint.sent(), in_block, server.ends_by_itself() && !mid_message());
}

void Session::close() {
    if (phase_ == Phase::closed) {
        return;
    }
    worker_.to_servers().flush();
    worker_.to_clients().forget(*this);
    worker_.turn_receives().forget(*this);
    send_at_once();
    if (phase_ == Phase::authenticating) {
        worker_.checks().forget(index_, identity());
    }
    phase_ = Phase::closed;
    if (waiting()) {
        worker_.pools().withdraw(*this);
    }
    if (owns_sequences_) {
        worker_.pools().disown(*this);
    }
    if (ServerConnection *server = detach()) {
        server->abandon();
    }
    registration_.hide();
    registration_.give_places_back();
    if (pool_ != nullptr) {
        pool_->session_removed();
    }
    io_.disarm();
    if (tls_ != nullptr) {
        if (!blocked()) { // with output pending, the TLS close alert would land in the middle of a record
            tls_->say_goodbye();
        }
        tls_.reset();
        drop(worker_.counters().tls_clients);
    }
    fd_.reset();
    intake_.clear();
    pending_.clear();
    worker_.session_closed(*this);
    bump(worker_.counters().disconnections);
}

void Session::end(std::string_view sqlstate, std::string_view message) {
    end({std::string(sqlstate), std::string(message)});
}

void Session::end(const ClientError &error) {
    std::string out;
    append_error(out, "FATAL", error);
    end_with(out);
}

void Session::end_with(std::string_view messages) {
    if (phase_ == Phase::closed || phase_ == Phase::closing) {
        return;
    }
    if (!messages.empty() && phase_ != Phase::handshake && (server_ == nullptr || !server_->mid_reply())) {
        worker_.to_clients().add_copy(*this, messages);
        bump(worker_.counters().errors);
    }
    worker_.to_clients().flush();
    send_at_once();
    phase_ = Phase::closing;
    if (waiting()) {
        worker_.pools().withdraw(*this);
        intake_.over(Wait::lease);
    }
    if (ServerConnection *server = detach()) {
        server->abandon();
    }
    if ((!blocked() && has_left()) || broken()) {
        // Drain the client's input. Closing with unread bytes sends a reset, which can overtake the last message.
        if (tls_ != nullptr) {
            tls_->say_goodbye();
        }
        shutdown(fd_.get(), SHUT_WR);
        char rest[4096];
        for (int i = 0; i < 16 && recv(fd_.get(), rest, sizeof rest, MSG_DONTWAIT) > 0; i++) {
        }
        close();
        return;
    }
    activity_ms_ = worker_.now_ms();
    intake_.clear();
    update_interest();
}

void Session::reply(std::string_view bytes) { worker_.to_clients().add_copy(*this, bytes); }

void Session::protocol_violation(std::string_view message) { end("08P01", message); }

bool Session::cancel(const CancelSender &sender) {
    bump(worker_.counters().cancels);
    if (is_kept_waiting() && phase_ == Phase::ready) {
        give_up_waiting({"57014", "canceling statement due to user request"});
        return false;
    }
    if (lease_.exchange.held_ready() != 0) {
        return false; // the statement has finished, so PostgreSQL would ignore the cancel too
    }
    if (intake_.waits_for(Wait::exchange)) {
        lease_.exchange.postpone_cancel(); // the cancel is for the client's statement, which is not sent yet
        return false;
    }
    // pgbalancer does not know what a replication connection runs, so its cancel requests are always forwarded.
    return server_ != nullptr && (!server_->expected().empty() || is_replication()) &&
           worker_.pools().cancels().send(*server_, sender);
}

void Session::terminate() {
    terminated_ = true;
    end("57P01", "terminating connection due to administrator command");
}

// A cancel request's connection is closed only here, after the request has taken effect. PostgreSQL does the same, and
// drivers send their next statement when that connection closes.
void Session::on_cancel_done() {
    if (phase_ == Phase::ready) {
        on_signal_done();
    } else {
        close();
    }
}

// -- Called by the leased server connection.

void Session::on_server_closed(ServerConnection &server, std::string_view why) {
    detach();
    if (lease_.drew) {
        lose_numbers();
    }
    if (phase_ == Phase::ready && read_can_go_elsewhere(server)) {
        run_on_primary(server);
        go_on();
        return;
    }
    if (server.lost() && !server.mid_reply()) {
        if (phase_ == Phase::ready) {
            on_server_lost(server);
            return;
        }
        if (phase_ == Phase::login) {
            forget_server();
            try_elsewhere();
            return;
        }
    }
    if (why.empty()) {
        if (phase_ == Phase::ready || phase_ == Phase::login) {
            end_with({}); // the server's own error has already been passed to the client
        }
        return;
    }
    end_with(why);
}

void Session::on_server_blocked() {
    intake_.await(Wait::server);
    update_interest();
}

void Session::on_server_unblocked() { resume(Wait::server); }

void Session::on_replies_drained() {
    activity_ms_ = worker_.now_ms(); // the client's idle time starts now
    if (intake_.waits_for(Wait::queue) && server_ != nullptr && !server_->queue_full()) {
        resume(Wait::queue);
    }
    resume(Wait::outcome);
    if (std::exchange(lease_.go_on_after_ready, false) || intake_.ended()) {
        go_on();
    }
}

} // namespace pgbalancer
