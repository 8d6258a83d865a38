#include "health/peers/peer_channel.h"

#include "common/clock.h"
#include "pgclient/server_text.h"
#include "sql/catalog_facts.h"

#include <algorithm>
#include <arpa/inet.h>
#include <cstring>
#include <fmt/core.h>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr auto kChannelPeriod = 100ms;
constexpr auto kChannelReopenSpacing = 500ms;
constexpr auto kChannelRefusedSpacing = 10s;
// Transactions with NOTIFY commit one at a time in the whole server, so news is collected in between.
constexpr auto kNotifySpacing = 20ms;
// The list of peers is read again after this time, which also tests the connection.
constexpr auto kPeersPeriod = 5s;
// Any database user can cause a reading of the list, but not more often than this.
constexpr auto kPeersSpacing = 100ms;
// A client needs no login to send wrong keys. These allow 200 requests a second, and 500 at once.
constexpr auto kCancelCost = 5ms;
constexpr auto kCancelCredit = 500 * kCancelCost;
// A request that is much later could hit the client's next statement.
constexpr auto kCancelLifetime = 1s;
// Any commit with NOTIFY blocks ours while it waits for a synchronous standby. The server must give up first: a process
// that waits for a lock outlives its connection, and would deliver its cancel requests at any later time.
constexpr auto kNotifyLockTimeout = 1000ms;
// DROP DATABASE waits this long for other sessions to end.
constexpr auto kReleaseLifetime = 5s;

std::string key_bytes_of(const RemoteCancelBody &request) {
    const uint32_t words[] = {htonl(request.key_pid), htonl(request.key_secret)};
    return {reinterpret_cast<const char *>(words), sizeof words};
}

std::optional<RemoteCancelBody> cancel_request_of(std::string_view key) {
    uint32_t words[2];
    if (key.size() != sizeof words) {
        return std::nullopt;
    }
    memcpy(words, key.data(), sizeof words);
    return RemoteCancelBody{.key_pid = ntohl(words[0]), .key_secret = ntohl(words[1])};
}

std::optional<BackendConfig> plain_server_of(const Config &config) {
    auto entry = std::ranges::find(config.databases, kOtherDatabases, &DatabaseConfig::name);
    entry = entry != config.databases.end() ? entry : config.databases.begin();
    if (!config.backends.empty() || entry == config.databases.end() || entry->hostnames.empty()) {
        return std::nullopt;
    }
    BackendConfig server;
    server.hostname = entry->hostnames.front();
    server.port = entry->port;
    server.health_check_user = config.health_check_user;
    server.health_check_password = config.health_check_password;
    server.tcp = config.tcp_timeouts();
    return server;
}

// The news names no objects, so it counts as unbounded DDL. Code with session state may have run here before the news
// came, as after DDL that has bypassed pgbalancer.
void note_ddl_of_peer(CatalogVersionShm &catalog, bool brings_state, int64_t now_us) {
    if (brings_state) {
        raise_time(catalog.bypassed_us, now_us);
        catalog.note_unknown_change(now_us);
    } else {
        catalog.note_unbounded_change(now_us);
    }
}

} // namespace

PeerChannel::PeerChannel(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config,
                         OnCancel on_cancel)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config), on_cancel_(std::move(on_cancel)),
      connection_(loop, "pgbalancer peer", [this](const NodeConnection::Failure &failure) {
          on_error(failure.timed_out ? "the server does not answer" : tidy_message(failure.message),
                   failure.during == NodeConnection::Stage::connecting && failure.is_refusal());
      }) {
    connection_.on_notification([this](int pid, std::string_view payload) {
        if (exchange_) {
            apply(exchange_->receive(pid, payload));
        }
    });
    configure();
}

void PeerChannel::configure() {
    plain_server_ = plain_server_of(config_);
    if (plain_server_) {
        if (!plain_addresses_) {
            plain_addresses_.emplace(loop_, [](int) {});
        }
        Config as_node = config_;
        as_node.backends = {*plain_server_};
        plain_addresses_->configure(as_node);
    }
    not_before_ = 0ns;
    advance();
}

void PeerChannel::send_cancel(const RemoteCancelBody &request) {
    const auto now = monotonic_now();
    if (cancel_budget_used_until_ - now >= kCancelCredit) {
        if (drop_warnings_.allow()) {
            log_at(LogLevel::warning,
                   "too many cancel requests with unknown keys; {} not passed to the other pgbalancers",
                   drop_warnings_.suppressed() + 1);
        }
        return;
    }
    cancel_budget_used_until_ = std::max(cancel_budget_used_until_, now) + kCancelCost;
    cancels_.push_back({.key = key_bytes_of(request), .expires = now + kCancelLifetime});
    advance();
}

void PeerChannel::send_ddl(const PeerDdlBody &news) {
    if (!news.needs_idle) {
        unsent_.add_ddl(news.database.view(), news.brings_state);
    } else if (exchange_) {
        unsent_.releases.emplace(news.database.view(), news.name.view());
    }
    advance();
}

std::optional<NodeTarget> PeerChannel::find_target() const {
    if (plain_server_ && plain_addresses_) {
        NodeTarget target =
            plain_addresses_->target(0, *plain_server_, login_for(LoginPurpose::positions, config_, *plain_server_));
        target.tls = plain_server_tls(config_);
        return target.lookup == NodeTarget::Lookup::pending ? std::nullopt : std::optional(target);
    }
    const int primary = shared_.has_standby_leader() ? -1 : shared_.primary_node(); // a standby refuses LISTEN
    return primary >= 0 && primary < static_cast<int>(config_.backends.size())
               ? addresses_.monitoring_target(primary, config_)
               : std::nullopt;
}

// Takes the next step that is due, and sets the timer for the one after it.
void PeerChannel::advance() {
    if (std::optional<NodeTarget> target = find_target(); target != target_) {
        disconnect();
        target_ = std::move(target);
        not_before_ = 0ns;
    }
    const auto now = monotonic_now();
    while (!cancels_.empty() && cancels_.front().expires < now) {
        cancels_.pop_front();
    }
    release_databases();
    std::chrono::nanoseconds pause = kChannelPeriod;
    if (target_ && connection_.is_closed() && now >= not_before_) {
        connection_.open(*target_, now + config_.health_check_timeout, [this] { listen(); });
    } else if (exchange_ && connection_.is_idle()) {
        if (now - peers_read_at_ >= (exchange_->wants_peers() ? kPeersSpacing : kPeersPeriod)) {
            read_peers();
        } else if (now < not_before_) {
            pause = not_before_ - now;
        } else {
            send_news();
        }
    }
    timer_.arm<&PeerChannel::advance>(loop_, std::chrono::ceil<std::chrono::microseconds>(pause), this);
}

void PeerChannel::listen() {
    std::optional<PeerCipher> cipher = PeerCipher::create();
    if (!cipher) {
        on_error("OpenSSL does not offer P-256", true);
        return;
    }
    const PeerExchange &exchange = exchange_.emplace(std::move(*cipher));
    const auto lock_timeout = std::min(kNotifyLockTimeout, config_.health_check_timeout / 2);
    const std::string setup = fmt::format("SET lock_timeout = {}", lock_timeout.count());
    run(exchange.listen_statement() + "; " + setup, [this, hello = exchange.hello_statement()](const PGresult &) {
        run(hello, [this](const PGresult &) { read_peers(); });
    });
}

void PeerChannel::read_peers() {
    run(exchange_->begin_peers_query(), [this](const PGresult &result) {
        peers_read_at_ = monotonic_now();
        const bool has_warned = exchange_->has_peer_without_link();
        PeerNews news = exchange_->take_peers(result_rows(result));
        if (!has_warned && exchange_->has_peer_without_link()) {
            log_at(LogLevel::warning,
                   "peers_via_database: cannot exchange cancel requests with a peer: OpenSSL offers no "
                   "X25519 here, and the peer is an earlier release or the server's track_activities is off");
        }
        const int32_t before = shared_.instances().peers.load();
        if (before < 0) {
            news.add_unknown_ddl();
        }
        apply(news);
        last_error_.clear();
        if (const auto count = static_cast<int32_t>(exchange_->peer_count()); count != before) {
            shared_.instances().peers.store(count);
            log_at(LogLevel::notice, "peers_via_database: the number of peers is now {}", count);
        }
        advance();
    });
}

void PeerChannel::send_news() {
    under_way_ = std::exchange(unsent_, {});
    for (; !cancels_.empty() && under_way_.cancel_keys.size() < PeerNews::kMaxKeys; cancels_.pop_front()) {
        under_way_.cancel_keys.push_back(std::move(cancels_.front().key));
    }
    if (const PeerExchange::Notifications notifications = exchange_->encode(under_way_); !notifications.empty()) {
        not_before_ = monotonic_now() + kNotifySpacing;
        run(PeerExchange::notify_statement(notifications), [this](const PGresult &) {
            under_way_ = {};
            advance();
        });
    }
}

void PeerChannel::run(const std::string &statement, NodeConnection::OnResult on_success) {
    const auto on_result = [this, on_success = std::move(on_success)](const PGresult &result) {
        const ExecStatusType status = PQresultStatus(&result);
        if (connection_.is_idle() && (status == PGRES_TUPLES_OK || status == PGRES_COMMAND_OK)) {
            on_success(result);
        } else {
            const bool is_lock_timeout = result_sqlstate(result) == "55P03";
            on_error(result_error(result), connection_.is_idle() && !is_lock_timeout);
        }
    };
    connection_.query(exchange_->key_comment() + statement, monotonic_now() + config_.health_check_timeout, on_result);
}

void PeerChannel::apply(const PeerNews &news) {
    for (const std::string &key : news.cancel_keys) {
        if (const auto request = cancel_request_of(key)) {
            on_cancel_(*request);
        }
    }
    for (const auto &[database, name] : news.releases) {
        releases_[database] = {.name = name, .expires = monotonic_now() + kReleaseLifetime};
    }
    for (const auto &[database, brings_state] : news.ddl) {
        // The marks keep reads away from standbys that lack the DDL, or the writes that its triggers have made.
        const int64_t now_us = monotonic_now_us();
        if (database.empty()) {
            for (uint64_t key = 0; key < kCatalogVersions; key++) {
                note_ddl_of_peer(shared_.catalog_version(key), brings_state, now_us);
            }
            shared_.table_marks().raise(kAllDatabases, monotonic_now_us());
        } else {
            note_ddl_of_peer(shared_.catalog_version(database), brings_state, now_us);
            const CatalogFacts facts(0, database);
            shared_.table_marks().raise(facts.unknown_change_key(), monotonic_now_us());
            shared_.table_marks().raise(facts.any_change_key(), monotonic_now_us());
        }
        shared_.ddl_generation().fetch_add(1, std::memory_order_acq_rel);
    }
}

// The connections stay while the database has clients here. The server then refuses the peer's statement, as it should.
void PeerChannel::release_databases() {
    std::erase_if(releases_, [this](const auto &entry) {
        const auto &[database, release] = entry;
        if (shared_.count_clients(database, 0) > 0) {
            return monotonic_now() > release.expires;
        }
        shared_.renew(Renewal::role,
                      release.name.empty() ? SharedState::kAllNames : SharedState::name_key(release.name));
        return true;
    });
}

// News of DDL is sent again, because it may not have been committed. A cancel request must not arrive twice.
void PeerChannel::disconnect() {
    connection_.close();
    exchange_.reset();
    shared_.instances().peers.store(-1);
    for (const auto &[database, brings_state] : under_way_.ddl) {
        unsent_.add_ddl(database, brings_state);
    }
    under_way_ = {};
}

void PeerChannel::on_error(const std::string &why, bool is_lasting) {
    disconnect();
    // The first refusal may come from a server that is just being promoted.
    const bool is_repeated = std::exchange(last_error_, why) == why;
    not_before_ = monotonic_now() + (is_lasting && is_repeated ? kChannelRefusedSpacing : kChannelReopenSpacing);
    if (!is_repeated) {
        log_at(LogLevel::warning, "peers_via_database: cannot reach the other pgbalancers: {}", why);
    }
}

} // namespace pgbalancer
