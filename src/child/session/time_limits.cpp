// time_limits.cpp: time limits: how long a client may be silent, and how long a session may wait.
#include "child/pool/pool.h"
#include "child/server/server_connection.h"
#include "child/session/serving_worker.h"
#include "child/session/session.h"
#include "common/log.h"

#include <algorithm>
#include <poll.h>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kFlushAfter{500};
// An incomplete batch is handled after this time. Drivers send a batch in one piece, so this client may await a reply.
constexpr std::chrono::milliseconds kBatchIsCutAfter{100};
// When a statement has run this long without traffic, the session checks whether the client is still connected.
constexpr std::chrono::milliseconds kMissedAfter{500};
// A closing session gives up if the client reads none of the remaining output for this long.
constexpr std::chrono::milliseconds kLastMessageAwaited{10000};

// Whether `limit` has passed since `since_ms`. A limit of 0 means no limit.
bool is_over(int64_t now_ms, int64_t since_ms, std::chrono::milliseconds limit) {
    return limit.count() > 0 && now_ms - since_ms >= limit.count();
}

} // namespace

bool Session::at_boundary() const {
    return phase_ != Phase::ready ||
           (server_ == nullptr && virtual_.none() && intake_.empty() && intake_.may_go_on() && !blocked()) ||
           (server_ != nullptr && pins_ != 0 && server_->quiet() && server_->transaction_status() == 'I' &&
            intake_.empty() && intake_.may_go_on() && !is_replication());
}

bool Session::waits_in_vain() const {
    return is_kept_waiting() && worker_.pools().stays_away(server_ != nullptr ? server_->node() : wanted_node());
}

// True if the client is silent within a message, within a COPY, or after all its requests were answered.
bool Session::awaits_client() const {
    if (!intake_.may_go_on()) {
        return false;
    }
    return server_ == nullptr || mid_message() || server_->expected().empty() || server_->copying_in();
}

void Session::check_limits(int64_t now_ms) {
    const Config &config = worker_.config();
    switch (phase_) {
    case Phase::proxied:
    case Phase::startup:
    case Phase::handshake:
    case Phase::authenticating:
        if (is_over(now_ms, login_->came_ms(), config.authentication_timeout)) {
            log_at(LogLevel::info, "session {}: client {} did not authenticate in time", index_, client_address());
            close(); // like PostgreSQL, without an error message
        } else if (intake_.waits_for(Wait::exchange) && has_hung_up()) {
            close(); // the client has disconnected, so the awaited answer is not needed
        }
        break;
    case Phase::refused:
        if (now_ms >= login_->refusal_due_ms()) {
            tell_refusal();
        }
        break;
    case Phase::login:
        if (is_kept_waiting()) {
            limit_waiting(now_ms);
        } else if (server_ != nullptr && is_over(now_ms, waiting_since_ms_, config.query_wait_timeout)) {
            end({"08006", "server did not respond during login",
                 "The server did not apply the session's settings within query_wait_timeout.",
                 "Check the server's load, and connect again."});
        }
        break;
    case Phase::ready:
        if (lease_.changes) {
            mark_running_commit();
            announce_new_code();
        }
        if (is_kept_waiting()) {
            limit_waiting(now_ms);
        } else if (!is_replication()) {
            limit_silence(now_ms);
        }
        break;
    case Phase::closing:
        if (is_over(now_ms, activity_ms_, kLastMessageAwaited)) {
            close();
        }
        break;
    case Phase::closed: break;
    }
}

bool Session::has_hung_up() const {
    pollfd state{.fd = fd_.get(), .events = POLLRDHUP, .revents = 0};
    return poll(&state, 1, 0) > 0;
}

// Enforces the limits on waiting for a server connection, or for a hold on the session's own connection to end.
void Session::limit_waiting(int64_t now_ms) {
    if (server_ == nullptr && has_hung_up()) {
        close(); // the client has disconnected, so free its place in the queue
        return;
    }
    const Config &config = worker_.config();
    const Pools &pools = worker_.pools();
    const int64_t away = pools.away_since_ms(server_ != nullptr ? server_->node() : wanted_node());
    const int64_t since_ms = std::max(waiting_since_ms_, away != 0 ? away : pools.back_since_ms());
    const auto too_long = [&](std::chrono::milliseconds limit) {
        return is_over(now_ms, since_ms, limit) || now_ms - since_ms >= wishes().most_wait_ms;
    };
    const auto expired = [&](const char *limit) {
        const bool own = now_ms - since_ms >= wishes().most_wait_ms;
        return std::string("The session waited as long as ") + (own ? "pgbalancer.max_wait" : limit) + " allows.";
    };
    if (away != 0) {
        if (too_long(config.failover_hold_timeout)) {
            give_up_waiting(pools.why_away(expired("failover_hold_timeout")));
        }
    } else if (too_long(config.query_wait_timeout)) {
        give_up_waiting({"53300", "timed out waiting for a free server connection", expired("query_wait_timeout"),
                         "Look for long transactions and pinned sessions with \"bctl -F json pool processes\", or "
                         "raise max_pool."});
    }
}

// Acts on a session that has had no traffic with its client for some time.
void Session::limit_silence(int64_t now_ms) {
    const auto lasts = [&](std::chrono::milliseconds limit) { return is_over(now_ms, activity_ms_, limit); };
    if (awaits_rest_of_batch() && lasts(kBatchIsCutAfter)) {
        go_on_with_part();
    } else if (awaits_client()) {
        const bool in_transaction =
            !virtual_.none() || (server_ != nullptr && (server_->transaction_status() != 'I' || !server_->quiet()));
        if (in_transaction && lasts(worker_.config().idle_transaction_timeout)) {
            end("25P03", "terminating connection due to idle-in-transaction timeout");
        } else if (!in_transaction && lasts(worker_.config().client_idle_limit)) {
            end("57P05", "terminating connection due to idle-session timeout");
        }
    } else if (server_ != nullptr && lasts(kMissedAfter) && has_vanished()) {
        log_at(LogLevel::info, "session {}: client disconnected while a statement was running", index_);
        close();
    } else if (in_open_batch() && lasts(kFlushAfter)) {
        flush_open_batch();
    }
}

} // namespace pgbalancer
