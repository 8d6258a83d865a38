// session_lease.cpp: requesting a server connection, waiting for it, applying the settings, and returning it.
#include "child/pool/pool.h"
#include "child/protocol/client_encoding.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "child/state/setting_names.h"
#include "common/log.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

bool Session::lease() {
    if (!std::exchange(asks_again_, false)) {
        waiting_since_ms_ = worker_.now_ms();
    }
    ServerConnection *server = worker_.pools().lease(*this, wanted_node());
    if (server == nullptr) {
        intake_.await(Wait::lease);
        return false;
    }
    attach(*server);
    return intake_.may_go_on();
}

int Session::wanted_node() const {
    if (destination_.is_chosen()) {
        return destination_.route().node;
    }
    const int standby = phase_ == Phase::login && pins_ == kNotPinned ? worker_.pools().node_for_logins() : -1;
    return standby >= 0 ? standby : worker_.pools().primary();
}

void Session::give_up_waiting(ClientError error) {
    if (phase_ != Phase::ready && phase_ != Phase::login) {
        return;
    }
    if (waiting()) {
        worker_.pools().withdraw(*this);
    }
    intake_.over(Wait::lease);
    intake_.over(Wait::hold);
    // The detail may name a database or a host. Before the login is complete, PostgreSQL converts nothing either.
    if (phase_ == Phase::ready) {
        error.detail = in_client_encoding(error.detail, settings_.client_encoding());
    }
    fail_locally(error);
}

bool Session::leaves_unknown_state() const {
    return (pins_ & (kPinnedByLoad | kPinnedByUnknown)) != 0 ||
           lease_.footprint.ever_may(kPinLoad | kPinSession | kPinTempObject);
}

void Session::attach(ServerConnection &server) {
    server_ = &server;
    server.lease_to(*this);
    bump(worker_.counters().active_connections);
    worker_.topology().lease_begins(server.node());
    if (is_replication()) {
        return;
    }
    if (server.inspection().login_probed) {
        take_login_state();
    }
    const bool deallocate = (client_user_ || !server.mapped_user().empty()) && inherits_statements();
    if (deallocate || server.settings() == settings_.now() || !send_settings_ahead()) {
        bring_in_line(deallocate);
    }
}

// Sends the session's settings without waiting for the answer (sent_ahead.h). Returns false, and sends nothing, if the
// answer is needed first: a login reports the values, a read must leave a standby that refuses a setting, and some
// settings decide how the server reads the next text.
bool Session::send_settings_ahead() {
    const ParameterSet &from = *server_->settings();
    if (phase_ != Phase::ready || destination_.is_chosen() ||
        !settings_statements(from, *settings_.now(), SettingsPart::reading).empty()) {
        return false;
    }
    server_->send_settings_ahead(settings_statements(from, *settings_.now(), SettingsPart::others));
    server_->set_settings(settings_.now());
    // Send nothing after this batch yet: if a setting fails, the server skips messages only up to the first Sync.
    lease_.barrier = lease_.settings_ahead = true;
    return true;
}

// Takes over what a login trigger has done on the server connection.
void Session::take_login_state() {
    settings_.follow_login_trigger(server_->established().login_settings());
    if (server_->inspection().login_left_state) {
        server_->mark_stale();
        set_pins(pins_ | (destination_.is_read() ? kNotPinned : kPinnedByUnknown));
    }
}

// Whether the server connection has prepared statements of another client user. A view or a function could show their
// texts, so they are closed.
bool Session::inherits_statements() {
    const std::string_view user = client_user_ ? std::string_view(*client_user_) : std::string_view();
    if (server_->mapped_user() == user) {
        return false;
    }
    server_->mapped_user() = user;
    return server_->statements().size() > 0;
}

void Session::on_lease(ServerConnection &server) {
    attach(server);
    if (phase_ == Phase::login) {
        intake_.over(Wait::lease);
        if (intake_.may_go_on()) {
            complete_login();
            worker_.to_clients().flush();
        }
        go_on();
        return;
    }
    resume(Wait::lease);
}

void Session::look_again() {
    if (!waiting()) {
        return;
    }
    asks_again_ = true;
    if (phase_ == Phase::login) {
        intake_.over(Wait::lease);
        login_with_server();
        go_on();
    } else {
        resume(Wait::lease);
    }
    asks_again_ = false;
}

void Session::on_lease_failed(std::string_view report_body) {
    intake_.over(Wait::lease);
    server_ = nullptr;
    std::string out;
    append_error_as(out, "FATAL", report_body);
    end_with(out);
}

// Applies the session's settings to the server connection. The session waits for the answer, because its statements
// must not run with a wrong value if the server refuses a setting.
void Session::bring_in_line(bool deallocate) {
    // A login may need a query just to get the server's current parameters. In session mode, the query also restarts
    // idle_session_timeout: the connection's time in the pool must not count against the client.
    const bool asks = phase_ == Phase::login &&
                      (worker_.pools().may_be_behind(*server_) || (pins_ != kNotPinned && server_->may_time_out()));
    if (server_->settings() == settings_.now() && !asks && !deallocate) {
        report_changes();
        return;
    }
    // Encoding and quoting rules decide how the server reads the other settings, so they go first, in their own Query.
    const std::string reading = settings_difference(*server_->settings(), *settings_.now(), SettingsPart::reading);
    std::string sql = settings_difference(*server_->settings(), *settings_.now(), SettingsPart::others);
    if (deallocate) {
        server_->forget_statements();
        sql.insert(0, "DEALLOCATE ALL;\n"); // first, so that it takes effect even if a setting is refused
    }
    if (asks && sql.empty()) {
        sql = "SELECT";
    }
    if (!reading.empty()) {
        server_->send_internal_query(reading, sql.empty() ? Purpose::settings : Purpose::reading);
    }
    if (sql.empty() && reading.empty()) {
        server_->set_settings(settings_.now());
        report_changes();
        return;
    }
    if (!sql.empty()) {
        server_->send_internal_query(sql, Purpose::settings);
    }
    worker_.to_servers().flush();
    intake_.await(Wait::exchange);
}

void Session::finish_lease() {
    ServerConnection *server = detach();
    if (server == nullptr) {
        return;
    }
    if (destination_.is_refused()) {
        run_on_primary(*server);
    } else {
        destination_.end();
        lease_.reset();
    }
    worker_.pools().take_back(*server);
    if (worker_.draining() && phase_ == Phase::ready && at_boundary()) {
        end("57P01", "terminating connection due to administrator command");
        return;
    }
    if (worker_.wants_offers()) {
        worker_.offer(*this);
    }
    go_on();
}

} // namespace pgbalancer
