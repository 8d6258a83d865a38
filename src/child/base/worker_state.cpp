#include "child/base/worker_state.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/log.h"
#include "common/passwords.h"
#include "common/privileges.h"
#include "common/text.h"
#include "config/config_loader.h"
#include "ipc/control_channel.h"
#include "sql/parsed_commands.h"

#include <set>
#include <utility>

namespace pgbalancer {

namespace {

Key key_of(const std::array<unsigned char, Key::kSize> &bytes) {
    Key key;
    key.bytes = bytes;
    return key;
}

} // namespace

Worker::Worker(WorkerContext context)
    : context_(std::move(context)), counters_(context_.shared->worker(context_.index).counters),
      table_marks_(context_.shared->table_marks()), control_(std::move(context_.control)),
      client_scratch_(new char[kScratchBytes]), server_scratch_(new char[kScratchBytes]),
      to_clients_(&counters_.client_bytes_out),
      statements_(static_cast<size_t>(std::max(context_.config.statement_cache_size, 8))),
      no_settings_(parameters_.empty()), keys_(key_of(context_.login_key)), lookups_(*this),
      checks_(*this, context_.authenticator), write_mandate_(*this),
      announcement_(*context_.shared, context_.watchdog_wakeup), routing_(context_.config, rules_made_),
      preferences_(context_.config), rng_(random_u64()) {
    read_clocks();
    proxied_.trust(context_.config.proxy_protocol_networks);
}

void Worker::read_clocks() {
    forget_turn_time();
    // Both coarse clocks advance at the same tick of the kernel, and most turns fall between two ticks.
    if (const auto now = coarse_monotonic_now(); std::exchange(clocks_read_at_, now) != now) {
        now_ms_ = std::chrono::duration_cast<std::chrono::milliseconds>(now).count();
        now_us_ = coarse_wall_now_us();
    }
}

bool Worker::load_credentials() {
    const Config &config = context_.config;
    FileProblems problems;
    if (!config.pool_passwd.empty()) {
        const auto accepted =
            config.reload_changed_secrets && !config.pgbouncer_auth ? kept_text(config.pool_passwd) : "";
        if (auto loaded = accepted.empty() ? PasswordFile::load(config, problems)
                                           : PasswordFile::parse(accepted, config.pool_passwd, problems)) {
            passwords_ = std::move(*loaded);
            keys_.precompute(passwords_);
        }
    } else {
        passwords_ = {};
    }
    entry_passwords_.clear();
    for (const DatabaseConfig &entry : config.databases) {
        if (entry.password.empty()) {
            continue;
        }
        if (auto secret = parse_secret(entry.password)) {
            entry_passwords_.emplace(entry.name, std::move(*secret));
        }
    }
    if (uses_hba_rules(config)) {
        hba_.reload(config, problems);
    }
    load_certificate(problems);
    std::ranges::move(connectors_.load(config), std::back_inserter(problems.errors));
    if (config.pgbouncer_files) {
        return problems.errors.empty(); // the supervisor logs each problem once
    }
    for (const auto &text : problems.warnings) {
        log_at(LogLevel::warning, "{}", text);
    }
    for (const auto &text : problems.errors) {
        log_at(LogLevel::error, "{}", text);
    }
    return problems.errors.empty();
}

const Secret *Worker::secret_of(std::string_view database, std::string_view user) const {
    if (const DatabaseConfig *entry = entry_passwords_.empty() ? nullptr : config().find_database(database)) {
        const auto own = entry_passwords_.find(entry->name);
        if (own != entry_passwords_.end() && entry->user == user) {
            return &own->second;
        }
    }
    const Secret *listed = passwords_.find(user);
    const Secret *proven = listed != nullptr ? listed : verified_passwords_.find(database, user);
    const Secret *fetched = proven != nullptr ? proven : fetched_.find(database, user);
    return fetched != nullptr ? fetched : fetched_.find("", user);
}

std::vector<std::string> Worker::known_users() const {
    std::set<std::string> names(passwords_.without_secret().begin(), passwords_.without_secret().end());
    for (const auto &[name, secret] : passwords_) {
        names.insert(name);
    }
    for (const UserConfig &user : config().users) {
        names.insert(user.name);
    }
    for (const DatabaseConfig &entry : config().databases) {
        names.insert({entry.user, entry.auth_user});
    }
    names.insert({std::string(kConsoleName), config().auth_user});
    names.erase("");
    return {names.begin(), names.end()};
}

void Worker::load_certificate(FileProblems &problems) {
    tls_ = TlsAcceptor::reload(context_.config, tls_, problems.warnings, problems.errors);
    counters_.certificate_expires.store(tls_ ? static_cast<uint64_t>(tls_->expires_s()) : 0, std::memory_order_relaxed);
}

void Worker::watch_certificate() {
    if (tls_ && certificate_watch_.must_warn(tls_->begins_s(), tls_->expires_s(), now_us_ / 1000000)) {
        log_at(LogLevel::warning, "{}: the certificate expires on {}; replace the file and reload pgbalancer",
               context_.config.ssl_cert, utc_time(tls_->expires_s() * 1000000));
    }
}

const RoleMembers *Worker::members() {
    const RoleMembersShm &published = shared().role_members();
    const uint64_t version = published.version();
    const bool is_written = (version & 1) != 0; // an update is in progress, so keep using the old copy
    if (version != members_version_ && !is_written && !published.read(members_, members_version_)) {
        members_version_ = 0;
    }
    return members_version_ == 0 ? nullptr : &members_;
}

void Worker::apply_configuration(Config config) {
    const Config before = std::exchange(context_.config, config_after_reload(context_.config, std::move(config)));
    routing_ = RoutingRules(context_.config, ++rules_made_);
    preferences_ = RedirectPreferences(context_.config);
    const auto scope = [](const Config &of) { return std::pair(of.auth_user.empty(), of.auth_database.empty()); };
    if (scope(context_.config) != scope(before) && context_.config.databases.empty()) {
        fetched_.clear();
    }
    proxied_.trust(context_.config.proxy_protocol_networks);
}

uint64_t Worker::required_lsn(const WalTicket &ticket) const {
    if (!ticket || ticket.timeline == topology_.timeline()) {
        return ticket.lsn;
    }
    TimelineHistory history;
    if (!context_.shared->read_timelines(history)) {
        history = {};
    }
    return pgbalancer::required_lsn(ticket, topology_.timeline(), history);
}

// Returns the WAL position of the hint's ticket. An invalid or foreign ticket gives kNoLsn, which no standby reaches.
uint64_t Worker::hinted_lsn(std::string_view text) const {
    const auto ticket = read_ticket(hinted_ticket(text), context_.shared->system_identifier());
    return ticket ? required_lsn(*ticket) : kNoLsn;
}

void Worker::wake_sampler() {
    wants_sample_ = false;
    if (routing_.balancing().enabled && routing_.balancing().fresh && !table_marks_.sample_wanted.exchange(true)) {
        send_wakeup(context_.position_wakeups.to_health);
    }
}

void Worker::demand_sample() {
    if (!table_marks_.sample_awaited.exchange(true)) {
        send_wakeup(context_.position_wakeups.to_health);
    }
}

void Worker::demand_commit_waits() {
    if (!shared().synchronous().commit_waits_wanted.exchange(true)) {
        send_wakeup(context_.position_wakeups.to_health);
    }
}

void Worker::note_missed_standby() {
    if (!table_marks_.read_missed_standby.load() && !table_marks_.read_missed_standby.exchange(true)) {
        send_wakeup(context_.position_wakeups.to_health);
    }
}

bool Worker::need_servers() {
    shared().note_use(monotonic_now_us());
    if (shared().lets_servers_sleep()) {
        (void)control_.send(ControlType::server_needed); // if this fails, the supervisor's next tick sees the use
    }
    return (shared().hold() & kHoldSleep) != 0;
}

void Worker::report_suspect(int node) {
    const NodeBody body{.node = node};
    (void)control_.send_body(ControlType::node_suspect, body); // fails only if the supervisor has exited or hangs
}

} // namespace pgbalancer
