// time_limits.cpp: how long a client may be silent, and how long a session may wait.
#include "child/server/connection_log.h"
#include "child/session/serving_worker.h"

#include <algorithm>
#include <chrono>
#include <fmt/core.h>
#include <poll.h>

namespace pgbalancer {

namespace {

constexpr std::chrono::milliseconds kFlushAfter{500};
// An incomplete batch is handled after this time. Drivers send a batch in one piece, so this client may await a reply.
constexpr std::chrono::milliseconds kPartialBatchTimeout{100};
// After this time, a client that has only prepared statements gives up its connection. Most send their Bind at once.
constexpr std::chrono::milliseconds kKeptForBind{50};
// When a statement has run this long without traffic, the session checks whether the client is still connected.
constexpr std::chrono::milliseconds kCheckClientAfter{500};
// A closing session gives up if the client reads none of the remaining output for this long.
constexpr std::chrono::milliseconds kClosingTimeout{10000};

// Whether `limit` has passed since `since_ms`. A limit of 0 means no limit.
bool is_over(int64_t now_ms, int64_t since_ms, std::chrono::milliseconds limit) {
    return limit.count() > 0 && now_ms - since_ms >= limit.count();
}

void count_timeout(Session &session, Timeout timeout) {
    PoolMetricsShm &metrics = session.worker.shared().pool_metrics(session.worker.index(), session.pool()->row());
    bump(metrics.timeouts[static_cast<size_t>(timeout)]);
    PoolWaitShm &published = session.worker.shared().pool_wait(session.pool()->row());
    if (session.waiting()) {
        published.gave_up_ms = session.worker.now_ms();
    } else if (timeout == Timeout::query || timeout == Timeout::transaction || timeout == Timeout::idle_transaction) {
        published.count_error(timeout == Timeout::query         ? "57014"
                              : timeout == Timeout::transaction ? "25P04"
                                                                : "25P03",
                              kPlainNode);
    }
}

// True if the client is silent within a message, within a COPY, or after all its requests were answered.
bool awaits_client(const Session &session) {
    if (!session.buffer.can_proceed()) {
        return false;
    }
    return session.server() == nullptr || session.buffer.forwards() || session.server()->expected().empty() ||
           session.server()->copying_in();
}

bool has_hung_up(const Session &session) {
    pollfd state{.fd = session.descriptor(), .events = POLLRDHUP, .revents = 0};
    return poll(&state, 1, 0) > 0;
}

std::string hint_after_waiting(const Session &session) {
    if (session.pool()->is_paused()) {
        return "The database is paused. RESUME in the console ends the pause.";
    }
    const auto cause = session.worker.shared().wait_explanation_of(session.pool()->row());
    return cause ? fmt::format("{} An administrator sees more with \"bctl why\".", cause->hint.view())
                 : "An administrator can see what holds the server connections with \"bctl sessions\".";
}

// Publishes since when the session runs a statement or is idle, so that the health process can tell why others wait.
void publish_use(const Session &session, int64_t now_ms) {
    const ServerConnection &server = *session.server();
    const StatementMeter &meter = memory_of(server).meter;
    const bool is_running = server.batch_began_ms() != 0;
    // The server reports a BEGIN only at the end of its batch.
    const bool in_transaction = server.transaction_status() != 'I' ||
                                (is_running && session.this_lease.traces.has_sent(sent_kind(StatementKind::begin)));
    session.worker.shared()
        .connection(session.worker.index(), server.slot())
        .publish(ConnectionUse{.session = session.number(),
                               .is_running = is_running,
                               .in_transaction = in_transaction,
                               .since_ms = is_running ? server.batch_began_ms() : session.activity_ms(),
                               .block_ms = server.block_began_ms(),
                               .seen_ms = now_ms,
                               .statement = meter.has_statements() ? meter.running_subject(session) : 0});
}

// Enforces the limits on waiting for a server connection, or for a hold on the session's own connection to end.
void limit_waiting(Session &session, int64_t now_ms) {
    if (session.waiting() &&
        is_over(now_ms, session.waiting_since_ms(), std::chrono::milliseconds(session.this_lease.parse_wait_ms)) &&
        session.worker.pools().is_full(*session.pool())) {
        session.stop_waiting();
        session.repeat_server_request(true);
        return;
    }
    const Config &config = session.worker.config();
    const Pools &pools = session.worker.pools();
    const int64_t away =
        pools.unavailable_since_ms(session.server() != nullptr ? session.server()->node() : session.wanted_node());
    const int64_t since_ms = std::max(session.waiting_since_ms(), away != 0 ? away : pools.available_since_ms());
    const auto too_long = [&](std::chrono::milliseconds limit) {
        return is_over(now_ms, since_ms, limit) || now_ms - since_ms >= session.options.now().max_wait_ms;
    };
    const auto expired = [&](const char *limit) {
        const bool own = now_ms - since_ms >= session.options.now().max_wait_ms;
        return fmt::format("The session waited as long as {} allows.", own ? "pgbalancer.max_wait" : limit);
    };
    const PoolSettings limits = limits_of(session);
    if (is_over(now_ms, session.waiting_since_ms(), limits.query_timeout)) {
        count_timeout(session, Timeout::query);
        session.end({"57014", "terminating connection due to query_timeout"}, "query_timeout");
    } else if (away != 0) {
        if (too_long(config.failover_hold_timeout)) {
            count_timeout(session, Timeout::failover_hold);
            session.give_up_waiting(pools.unavailable_error(expired("failover_hold_timeout")));
        }
    } else if (config.pgbouncer_pools && is_over(now_ms, since_ms, limits.query_wait_timeout)) {
        count_timeout(session, Timeout::query_wait);
        session.end({"08P01", "query_wait_timeout"});
    } else if (too_long(limits.query_wait_timeout)) {
        count_timeout(session, Timeout::query_wait);
        session.give_up_waiting({"53300", "timed out waiting for a free server connection",
                                 expired("query_wait_timeout"), hint_after_waiting(session)});
    }
    if (session.logged_in() && session.waiting() &&
        is_over(now_ms, session.waiting_since_ms(), config.query_wait_notify) &&
        session.activity_ms() <= session.waiting_since_ms()) {
        std::string out;
        append_notice(out, "NOTICE", "00000",
                      "No server connection available in postgres backend, client being queued");
        session.reply(out);
        session.note_activity(); // so the notice is sent once
    }
}

// pgbouncer counts query_timeout from the client's last message, so a COPY or a pipeline may last while data arrives.
// Output to a slow or half-closed client also counts as activity, but must not extend the limit.
bool is_still_sending(const Session &session, int64_t now_ms, std::chrono::milliseconds limit) {
    return session.worker.config().pgbouncer_pools && !is_over(now_ms, session.activity_ms(), limit) &&
           !session.blocked() && !has_hung_up(session);
}

// pgbouncer has no idle limit during a COPY, or between the transactions of a client in session mode.
bool may_stay_idle(const Session &session, bool in_transaction) {
    return session.worker.config().pgbouncer_pools && session.server() != nullptr &&
           (in_transaction ? session.server()->copying_in() : (session.pins() & kPinnedByMode) != 0);
}

// Whether the client awaits an answer that pgbalancer holds up, or the answer to a batch that runs no statement.
bool is_stalled(const Session &session) {
    const ServerConnection *server = session.server();
    return session.this_lease.own_query.held_ready() != 0 ||
           (session.waits_with<&WaitRules::limit, WaitRules::Limit::statement>() && !session.buffer.empty()) ||
           (server != nullptr && server->ends_by_itself() && server->expected().owes(Purpose::client));
}

// Enforces query_timeout and transaction_timeout. Returns true if the session has ended.
bool limit_running_time(Session &session, int64_t now_ms) {
    const ServerConnection *server = session.server();
    const int64_t stalled_ms = session.note_stall(is_stalled(session), now_ms);
    if (server == nullptr && stalled_ms == 0) {
        return false;
    }
    const PoolSettings limits = limits_of(session);
    const int64_t batch_ms = server != nullptr ? server->batch_began_ms() : 0;
    const int64_t query_ms = batch_ms != 0 ? batch_ms : stalled_ms;
    const int64_t transaction_ms =
        server != nullptr && server->block_began_ms() != 0 ? server->block_began_ms() : batch_ms;
    if (query_ms != 0 && is_over(now_ms, query_ms, limits.query_timeout) &&
        !is_still_sending(session, now_ms, limits.query_timeout)) {
        count_timeout(session, Timeout::query);
        session.abort({"57014", "terminating connection due to query_timeout"}, "query timeout");
    } else if (transaction_ms != 0 && is_over(now_ms, transaction_ms, limits.transaction_timeout)) {
        count_timeout(session, Timeout::transaction);
        session.abort({"25P04", "terminating connection due to transaction timeout"}, "transaction timeout");
    }
    return !session.is_open();
}

// Whether replies are outstanding that the server may keep back until a Sync comes.
bool in_open_batch(const Session &session) {
    return session.buffer.can_proceed() && session.server() != nullptr && !session.buffer.forwards() &&
           !session.server()->expected().empty() && !session.server()->ends_by_itself() &&
           !session.server()->copying_in();
}

// Sends Flush once. The replies show whether the server is still working on the batch, or waits for the client.
void flush_open_batch(Session &session) {
    if (!session.server()->asked_to_flush()) {
        session.server()->note_flush();
        (void)on_flush(session, {kFlush, sizeof kFlush});
        session.worker.to_servers().flush();
        session.worker.to_clients().flush();
    }
}

// Whether complete messages are buffered because the first of them cannot be handled without the end of the batch.
bool awaits_rest_of_batch(const Session &session) {
    return session.buffer.can_proceed() && !session.buffer.is_cut() && session.buffer.rest() == 0 &&
           session.buffer.size() >= kHeaderBytes &&
           session.buffer.size() >= read_header(session.buffer.kept().data()).total();
}

// Closes the session if its client has disconnected. The socket is not read while the session waits.
void check_client(Session &session, int64_t now_ms) {
    using enum WaitRules::Disconnect;
    if (session.waits_with<&WaitRules::disconnect, at_once>() && has_hung_up(session)) {
        if (session.waiting()) {
            session.worker.shared().pool_wait(session.pool()->row()).gave_up_ms = now_ms;
        }
        session.close();
        return;
    }
    const bool is_busy =
        session.buffer.can_proceed() ? !awaits_client(session) : session.waits_with<&WaitRules::disconnect, later>();
    // A pipelined COPY needs its session until the data is forwarded.
    if (is_busy && !session.is_replication() && is_over(now_ms, session.activity_ms(), kCheckClientAfter) &&
        (!session.logged_in() ? has_hung_up(session)
                              : (session.options.now().cancel_abandoned || !has_pipelined_copy_data(session)) &&
                                    session.has_disconnected())) {
        log_at(LogLevel::info, "session {}: client disconnected while a statement was running", session.index());
        session.close();
    }
}

// Acts on a session that has had no traffic with its client for some time.
void limit_idle_time(Session &session, int64_t now_ms) {
    const auto lasts = [&](std::chrono::milliseconds limit) { return is_over(now_ms, session.activity_ms(), limit); };
    if (awaits_rest_of_batch(session) && lasts(kPartialBatchTimeout)) {
        // Handle the incomplete batch without looking ahead. PostgreSQL sends an error, a notice or CopyInResponse
        // without a Sync or Flush, and the client may be waiting for that.
        session.buffer.cut();
        session.process_buffered();
        session.update_interest();
    } else if (has_only_prepared(session) && lasts(kKeptForBind)) {
        end_preparing_batch(session);
        session.update_interest();
    } else if (awaits_client(session)) {
        const bool in_transaction = !session.transaction.none() ||
                                    (session.server() != nullptr &&
                                     (session.server()->transaction_status() != 'I' || !session.server()->quiet()));
        if (may_stay_idle(session, in_transaction)) {
            return;
        }
        const PoolSettings limits = limits_of(session);
        if (in_transaction && lasts(limits.idle_transaction_timeout)) {
            count_timeout(session, Timeout::idle_transaction);
            session.end({"25P03", "terminating connection due to idle-in-transaction timeout"},
                        "idle transaction timeout");
        } else if (!in_transaction && lasts(limits.client_idle_limit)) {
            count_timeout(session, Timeout::client_idle);
            session.end({"57P05", "terminating connection due to idle-session timeout"}, "client_idle_timeout");
        }
    } else if (in_open_batch(session) && lasts(kFlushAfter)) {
        flush_open_batch(session);
    }
}

} // namespace

PoolSettings limits_of(const Session &session) {
    const std::string *user = session.login.client_user();
    const Config &config = session.worker.config();
    return user == nullptr || config.users.empty() ? session.pool()->settings()
                                                   : config.pool_settings(session.pool()->name(), *user);
}

// Whether the session had traffic since time `ms`, waits for a server connection, or has one.
bool is_active_since(const Session &session, int64_t ms) {
    return session.activity_ms() >= ms || session.waiting() || session.server() != nullptr;
}

// For shutdown: whether the session can end now without interrupting a transaction.
bool at_boundary(const Session &session) {
    return session.phase() != Phase::ready ||
           (session.server() == nullptr && session.transaction.none() && session.buffer.empty() &&
            session.buffer.can_proceed() && !session.blocked()) ||
           (session.server() != nullptr && session.pins() != 0 && session.server()->quiet() &&
            session.server()->transaction_status() == 'I' && session.buffer.empty() && session.buffer.can_proceed() &&
            !session.is_replication());
}

// For shutdown: whether the session waits for a pause to end, or for a node that no running operation brings back.
bool waits_for_unavailable_node(const Session &session) {
    return session.is_kept_waiting() &&
           session.worker.pools().stays_unavailable(session.server() != nullptr ? session.server()->node()
                                                                                : session.wanted_node());
}

// Enforces the time limits. The worker calls this at every tick.
void check_limits(Session &session, int64_t now_ms) {
    const Config &config = session.worker.config();
    check_client(session, now_ms);
    switch (session.phase()) {
    case Phase::proxied:
    case Phase::startup:
    case Phase::handshake:
    case Phase::authenticating:
        if (is_over(now_ms, session.login.connected_ms(), config.authentication_timeout)) {
            log_at(LogLevel::info, "session {}: client {} did not authenticate in time", session.index(),
                   session.client_address());
            log_closing(session, "client_login_timeout");
            session.close(); // like PostgreSQL, without an error message
        }
        break;
    case Phase::refused:
        if (now_ms >= session.login.refusal_due_ms()) {
            session.login.send_refusal(session);
        }
        break;
    case Phase::login:
        if (session.is_kept_waiting()) {
            limit_waiting(session, now_ms);
        } else if (session.server() != nullptr &&
                   is_over(now_ms, session.waiting_since_ms(), config.query_wait_timeout)) {
            session.end({"08006", "server did not respond during login",
                         "The server did not apply the session's settings within query_wait_timeout.",
                         "Check the server's load, and connect again."});
        }
        break;
    case Phase::ready:
        if (session.server() != nullptr) {
            publish_use(session, now_ms);
            repeat_cancel(session);
        }
        if (session.this_lease.changes.any()) {
            session.this_lease.changes.update_commit(session);
            session.this_lease.changes.announce_ddl(session);
        }
        if (session.is_kept_waiting()) {
            limit_waiting(session, now_ms);
        } else if (!session.is_replication() && !limit_running_time(session, now_ms)) {
            limit_idle_time(session, now_ms);
        }
        if (session.is_open()) {
            leave_blocked_standby(session, now_ms);
        }
        break;
    case Phase::closing:
        if (is_over(now_ms, session.activity_ms(), kClosingTimeout)) {
            session.close();
        }
        break;
    case Phase::console:
    case Phase::closed: break;
    }
}

} // namespace pgbalancer
