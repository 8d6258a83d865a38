#include "health/login_trial.h"

#include "pgclient/server_text.h"

namespace pgbalancer {

void LoginTrial::start(const NodeTarget &target, std::chrono::milliseconds timeout) {
    running_ = true;
    timeout_.arm<&LoginTrial::on_timeout>(loop_, timeout, this);
    connection_.open(target);
}

void LoginTrial::stop() {
    timeout_.disarm();
    connection_.close();
    running_ = false;
}

void LoginTrial::on_timeout() { finish("a test login timed out"); }

void LoginTrial::on_connection_open() { finish({}); }

void LoginTrial::on_connection_failed(const NodeConnection::Failure &failure) {
    // A server that refuses this user, or has too many connections, has still handled the new connection.
    const bool heard =
        failure.needs_password || classify_refusal(find_sqlstate(failure.message)) == ProbeOutcome::alive;
    finish(heard ? std::string() : tidy_message(failure.message), has_too_many_connections(failure.message));
}

void LoginTrial::finish(const std::string &refusal, bool is_full) {
    stop();
    owner_.on_login_tried(refusal, is_full);
}

} // namespace pgbalancer
