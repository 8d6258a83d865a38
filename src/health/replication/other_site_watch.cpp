#include "health/replication/other_site_watch.h"

#include "common/clock.h"
#include "common/log.h"
#include "common/network.h"
#include "common/text.h"
#include "config/other_site.h"
#include "failover/history.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kSiteReopenSpacing = 500ms;
constexpr auto kSiteRefusedSpacing = 30s; // the server logs each refusal
constexpr int64_t kFirstAnswerUs = 1'000'000;
constexpr int64_t kLateSampleUs = 500'000;

// The two times are equal until the WAL receiver has got its first message.
constexpr const char *kLeaderReceiptQuery =
    "SELECT sender_host, sender_port, latest_end_lsn, received_tli, (1000000 OPERATOR(pg_catalog.*) "
    "pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) last_msg_receipt_time))"
    "::pg_catalog.int8 FROM pg_catalog.pg_stat_wal_receiver WHERE status OPERATOR(pg_catalog.=) 'streaming' "
    "AND last_msg_send_time OPERATOR(pg_catalog.<>) last_msg_receipt_time";

bool lists_server(const Config &config, std::string_view host, uint16_t port) {
    return std::ranges::count(other_site(config), SiteServer{.host = std::string(host), .port = port}) > 0;
}

} // namespace

// The connection has no options, because pgbalancer's usual ones would hide default_transaction_read_only.
OtherSiteWatch::Server::Server(OtherSiteWatch &watch, int place)
    : index(place), connection(
                        watch.loop_, "pgbalancer site",
                        [this, &watch](const NodeConnection::Failure &failure) {
                            watch.fail(*this, failure.timed_out ? "no answer in time" : tidy_message(failure.message),
                                       failure.needs_password || find_sqlstate(failure.message).starts_with("28") ||
                                           find_sqlstate(failure.message) == "42501");
                        },
                        "") {}

OtherSiteWatch::OtherSiteWatch(EventLoop &loop, SharedState &shared, const Config &config,
                               std::function<void()> on_news)
    : loop_(loop), shared_(shared), on_news_(std::move(on_news)), addresses_(loop, [](int) {}),
      state_(shared.other_site_state()), began_us_(monotonic_now_us()) {
    if (!lists_server(config, state_.host.view(), state_.port)) {
        state_ = {};
    }
    state_.contact = OtherSiteState::Contact::unknown;
    shared_.publish_other_site_state(state_);
    configure(config);
    for (int index = 0; index < std::ssize(as_nodes_.backends); index++) {
        servers_.emplace_back(*this, index);
    }
}

void OtherSiteWatch::configure(const Config &config) {
    as_nodes_ = config;
    as_nodes_.backends.clear();
    for (const SiteServer &server : other_site(config)) {
        BackendConfig &backend = as_nodes_.backends.emplace_back();
        backend.hostname = server.host;
        backend.port = server.port;
        backend.health_check_timeout = config.health_check_timeout;
        backend.tcp = config.tcp_timeouts();
    }
    addresses_.configure(as_nodes_);
    login_ = replication_login(config);
    for (Server &server : servers_) {
        server.not_before = 0ns;
    }
}

void OtherSiteWatch::on_period() {
    const auto now = monotonic_now();
    for (Server &server : servers_) {
        NodeTarget target = addresses_.target(server.index, as_nodes_.backends[server.index], login_);
        target.tls = plain_server_tls(as_nodes_);
        target.is_replication = true;
        if (target != server.target) {
            server.connection.close();
            server.target = std::move(target);
            server.not_before = 0ns;
        }
        if (server.connection.is_idle()) {
            ask(server);
        } else if (server.connection.is_closed() && now >= server.not_before &&
                   server.target.lookup != NodeTarget::Lookup::pending) {
            server.connection.open(server.target, now + as_nodes_.health_check_timeout,
                                   [this, &server] { ask(server); });
        }
    }
    conclude();
}

// ---- Asking a server ----

void OtherSiteWatch::ask(Server &server) {
    run(server, "SHOW transaction_read_only", 1, [this, &server](const std::vector<std::string> &mode) {
        run(server, "IDENTIFY_SYSTEM", 4,
            [this, &server, is_primary = mode[0] == "off", asked_us = monotonic_now_us()](const auto &row) {
                take_identity(server, {.is_primary = is_primary,
                                       .system_identifier = number_or_zero<uint64_t>(row[0]),
                                       .timeline = number_or_zero<uint32_t>(row[1]),
                                       .lsn = parse_lsn(row[2]).value_or(0),
                                       .asked_us = asked_us});
            });
    });
}

void OtherSiteWatch::run(Server &server, const std::string &command, size_t columns, OnRow on_row) {
    const auto on_result = [this, &server, columns, on_row = std::move(on_row)](const PGresult &result) {
        if (const auto row = result_single_row(result); row.size() >= columns && server.connection.is_idle()) {
            on_row(row);
        } else {
            fail(server, result_error(result), server.connection.is_idle());
        }
    };
    server.connection.query(command, monotonic_now() + as_nodes_.health_check_timeout, on_result);
}

void OtherSiteWatch::take_identity(Server &server, const Answer &answer) {
    if (const uint64_t own = shared_.system_identifier(); own != 0 && own != answer.system_identifier) {
        fail(server, "the server belongs to another cluster", true);
    } else if (answer.is_primary && answer.timeline > 1 && server.forks.timeline != answer.timeline) {
        run(server, fmt::format("TIMELINE_HISTORY {}", answer.timeline), 2, [this, &server, answer](const auto &row) {
            server.forks = parse_forks(answer.timeline, row[1]);
            server.forks.timeline = answer.timeline; // a file that cannot be parsed is not read again
            take_identity(server, answer);
        });
    } else {
        server.answer = answer;
        server.error.clear();
        conclude();
    }
}

void OtherSiteWatch::fail(Server &server, const std::string &error, bool is_refusal) {
    server.connection.close();
    server.answer = {};
    server.forks = {};
    server.error = fmt::format("{}: {}", host_and_port(server.target.host, server.target.port), error);
    server.not_before = monotonic_now() + (is_refusal ? kSiteRefusedSpacing : kSiteReopenSpacing);
    conclude();
}

// ---- Asking the standby leader ----

const char *OtherSiteWatch::receipt_query() const { return find_primary() == nullptr ? kLeaderReceiptQuery : nullptr; }

void OtherSiteWatch::take_receipt(const PGresult &answer) {
    const std::vector<std::string> row = result_single_row(answer);
    has_asked_leader_ = true;
    receipt_us_ = 0;
    if (row.size() == 5 && lists_server(as_nodes_, row[0], number_or_zero<uint16_t>(row[1]))) {
        receipt_us_ = monotonic_now_us() - std::max<int64_t>(number_or_zero<int64_t>(row[4]), 0);
    }
    // When the link is cut without a reset, the WAL receiver waits for a minute as if it were streaming.
    if (receipt_us_ > lost_us_ && find_primary() == nullptr) {
        state_.host.set(row[0]);
        state_.port = number_or_zero<uint16_t>(row[1]);
        state_.lsn = parse_lsn(row[2]).value_or(0);
        state_.timeline = number_or_zero<uint32_t>(row[3]);
        state_.forks = state_.forks.timeline == state_.timeline ? state_.forks : Forks();
        state_.answered_monotonic_us = receipt_us_;
        lag_.take_site(state_.lsn, state_.timeline, receipt_us_);
    }
    conclude();
}

// ---- The result ----

// A former primary may still run beside the new one, which has a higher timeline.
const OtherSiteWatch::Server *OtherSiteWatch::find_primary() const {
    const Server *found = nullptr;
    for (const Server &server : servers_) {
        if (server.answer.is_primary && (found == nullptr || server.answer.timeline > found->answer.timeline)) {
            found = &server;
        }
    }
    return found;
}

bool OtherSiteWatch::was_primary(const Server &server) const {
    return server.target.host == state_.host.view() && server.target.port == state_.port;
}

// Prefers the error of the server that was last seen as the primary.
std::string_view OtherSiteWatch::find_error() const {
    std::string_view error;
    for (const Server &server : servers_) {
        error =
            error.empty() || (was_primary(server) && !server.error.empty()) ? std::string_view(server.error) : error;
    }
    return error;
}

// In the middle of a planned swap, there is no WAL beyond the standbys'. A silent server changes that only if it was
// last seen as the primary.
void OtherSiteWatch::take_standbys() {
    uint64_t lsn = 0;
    int64_t time_us = INT64_MAX;
    for (const Server &server : servers_) {
        if (server.answer.lsn != 0) {
            lsn = std::max(lsn, server.answer.lsn);
            time_us = std::min(time_us, server.answer.asked_us);
        } else if (server.error.empty() || was_primary(server)) {
            return;
        }
    }
    if (lsn != 0) {
        lag_.take_site(lsn, 0, time_us);
    }
}

void OtherSiteWatch::conclude() {
    using enum OtherSiteState::Contact;
    const OtherSiteState before = shared_.other_site_state();
    const auto has_answered = [](const Server &server) { return server.answer.lsn != 0; };
    const bool is_untried = std::ranges::any_of(
        servers_, [&](const Server &server) { return !has_answered(server) && server.error.empty(); });
    const Server *primary = find_primary();
    lost_us_ = primary == nullptr && state_.contact == answers ? monotonic_now_us() : lost_us_;
    receipt_us_ = shared_.has_standby_leader() ? receipt_us_ : 0;
    state_.error.set(primary != nullptr ? "" : shortened(find_error(), state_.error.kMaxBytes));
    if (primary != nullptr) {
        const Answer &answer = primary->answer;
        state_.contact = answers;
        state_.host.set(primary->target.host);
        state_.port = primary->target.port;
        state_.system_identifier = answer.system_identifier;
        state_.timeline = answer.timeline;
        state_.lsn = answer.lsn;
        state_.forks = answer.timeline == 1 ? parse_forks(1, {}) : primary->forks;
        state_.answered_monotonic_us = answer.asked_us;
        lag_.take_site(answer.lsn, answer.timeline, answer.asked_us);
    } else if (std::ranges::all_of(servers_, has_answered)) {
        state_.contact = standbys;
        take_standbys();
    } else if (receipt_us_ > lost_us_ && !is_untried) {
        state_.contact = streams;
    } else if (state_.contact != unknown || (!is_untried && (has_asked_leader_ || !awaits_first_answer()))) {
        state_.contact = std::ranges::any_of(servers_, has_answered) ? standbys : silent;
        take_standbys();
    }
    shared_.publish_other_site_state(state_);
    log_change(before);
    on_news_();
}

void OtherSiteWatch::log_change(const OtherSiteState &before) const {
    using enum OtherSiteState::Contact;
    if (before.contact == state_.contact && before.host == state_.host && before.port == state_.port) {
        return;
    }
    const std::string primary = host_and_port(state_.host.view(), state_.port);
    const std::string reason = fmt::format("{}{}", state_.error.view().empty() ? "" : ": ", state_.error.view());
    switch (state_.contact) {
    case unknown: break;
    case answers: log_at(LogLevel::notice, "the other site's primary is {}", primary); break;
    case streams:
        log_at(LogLevel::notice, "the standby leader streams from {}, which does not answer pgbalancer{}", primary,
               reason);
        break;
    case standbys: log_at(LogLevel::warning, "the other site has no primary that answers{}", reason); break;
    case silent: log_at(LogLevel::warning, "the other site cannot be reached{}", reason); break;
    }
}

bool OtherSiteWatch::awaits_first_answer() const {
    return state_.contact == OtherSiteState::Contact::unknown && monotonic_now_us() - began_us_ < kFirstAnswerUs;
}

void OtherSiteWatch::describe(int index, NodePosition &position) const {
    using std::chrono::microseconds;
    lag_.describe(index,
                  {.now_us = monotonic_now_us(),
                   .current_us = microseconds(as_nodes_.sr_check_period).count() + kLateSampleUs,
                   .limit_us = awaits_first_answer() ? 0 : microseconds(as_nodes_.standby_cluster_max_lag).count()},
                  position);
}

} // namespace pgbalancer
