// session_served.cpp: forwards the calls of server connections and pools (lessee.h, waiter.h) to Session. Those lower
// layers may not include session.h.
#include "child/session/serving_worker.h"
#include "child/session/session.h"

#include <utility>

namespace pgbalancer {

namespace {

Session &session_of(Lessee &lessee) { return static_cast<Session &>(lessee); }
const Session &session_of(const Lessee &lessee) { return static_cast<const Session &>(lessee); }

} // namespace

// -- Lessee

const ParameterSetRef &Lessee::needed_birth() const { return session_of(*this).needed_birth(); }
uint32_t Lessee::told_pid() const { return static_cast<uint32_t>(session_of(*this).registration().cancel_key() >> 32); }
bool Lessee::logged_in() const { return session_of(*this).phase() == Session::Phase::ready; }
std::string Lessee::client_address() const { return session_of(*this).client_address(); }
bool Lessee::leaves_unknown_state() const { return session_of(*this).leaves_unknown_state(); }
bool Lessee::mid_message() const { return session_of(*this).mid_message(); }
bool Lessee::is_worth_finishing(const ServerConnection &server) const {
    return session_of(*this).is_worth_finishing(server);
}
bool Lessee::outlives_server() const { return session_of(*this).outlives_server(); }

bool Lessee::on_ready(char status) { return session_of(*this).on_ready(status); }
void Lessee::on_command_complete(std::string_view tag) { session_of(*this).on_command_complete(tag); }
void Lessee::on_error(const ServerReport &report) { session_of(*this).on_error(report); }
std::string_view Lessee::hint_on(const ServerReport &report) const { return session_of(*this).hint_on(report); }
bool Lessee::may_send_sync() { return session_of(*this).may_send_sync(); }
void Lessee::on_skipping() { session_of(*this).on_skipping(); }
void Lessee::on_copy_in() { session_of(*this).on_copy_in(); }
bool Lessee::on_parameter_status(std::string_view name, std::string_view value) {
    return session_of(*this).on_parameter_status(name, value);
}
void Lessee::on_exchange_done(Purpose purpose, const Error *error, std::string_view report_body) {
    session_of(*this).on_exchange_done(purpose, error, report_body);
}
void Lessee::on_ticket(const std::string *answer, const Error &error) { session_of(*this).on_ticket(answer, error); }
void Lessee::on_check(const std::string *answer, const Error &error) { session_of(*this).on_check(answer, error); }
void Lessee::on_rollback() { session_of(*this).on_rollback(); }
void Lessee::on_read_refused() { session_of(*this).on_read_refused(); }
void Lessee::on_replies_drained() { session_of(*this).on_replies_drained(); }

void Lessee::finish_lease() { session_of(*this).finish_lease(); }
void Lessee::on_server_blocked() { session_of(*this).on_server_blocked(); }
void Lessee::on_server_unblocked() { session_of(*this).on_server_unblocked(); }
void Lessee::on_server_ending() { session_of(*this).on_server_ending(); }
void Lessee::on_server_closed(ServerConnection &server, std::string_view why) {
    session_of(*this).on_server_closed(server, why);
}
void Lessee::end(const ClientError &error) { session_of(*this).end(error); }

// -- Waiter

Waiter *Waiter::at(Worker &worker, uint32_t index) { return static_cast<ServingWorker &>(worker).session(index); }
bool Waiter::waiting() const { return session_of(*this).waiting(); }
int Waiter::wanted_node() const { return session_of(*this).wanted_node(); }
size_t Waiter::buffered_bytes() const { return session_of(*this).buffered_bytes(); }

void Waiter::on_lease(ServerConnection &server) { session_of(*this).on_lease(server); }
void Waiter::look_again() { session_of(*this).look_again(); }
void Waiter::give_up_waiting(const ClientError &error) { session_of(*this).give_up_waiting(error); }
void Waiter::on_released() { session_of(*this).on_released(); }
void Waiter::on_lease_failed(std::string_view report_body) { session_of(*this).on_lease_failed(report_body); }

bool Waiter::asks_numbers() const { return session_of(*this).asks_numbers(); }
bool Waiter::needs_numbers() const { return session_of(*this).needs_numbers(); }
void Waiter::take_numbers(SequenceNumbers numbers) { session_of(*this).take_numbers(std::move(numbers)); }
void Waiter::lose_numbers() { session_of(*this).lose_numbers(); }
bool Waiter::keeps_only_sequences(bool urgent) const { return session_of(*this).keeps_only_sequences(urgent); }
void Waiter::part_from_sequences() { session_of(*this).part_from_sequences(); }

} // namespace pgbalancer
