#include "child/pool/pool_state.h"

#include "child/base/worker_state.h"
#include "common/state_archive.h"
#include "common/text.h"

namespace pgbalancer {

std::string PoolTarget::qualified(std::string_view name) const {
    std::string text(name);
    for (const std::string &host : hosts) {
        text.append("@").append(host_and_port(host, port));
    }
    return text;
}

Pool::Pool(std::string name, std::string user, PoolTarget target, Database &known, SharedState &shared, int worker,
           int row)
    : name_(std::move(name)), user_(std::move(user)), target_(std::move(target)), known_(known), row_(row),
      shared_row_(shared.pool_row(row)), counters_(shared.pool_counters(worker, row)),
      is_plain_(!target_.hosts.empty()), routes_reads_(!is_plain_ && !is_for_standbys()),
      subpools_(is_plain_ ? 1 : static_cast<size_t>(shared.node_capacity()) + 1) {
    for (size_t i = 0; i < subpools_.size(); i++) {
        subpools_[i].pool = this;
        subpools_[i].taker.subpool = subpools_[i].replication_taker.subpool = subpools_[i].check.taker.subpool =
            &subpools_[i];
        subpools_[i].node = i + 1 < subpools_.size() ? static_cast<int>(i) : is_plain_ ? kPlainNode : -1;
    }
}

void Pool::configure(const Config &config) {
    const DatabaseConfig *entry = config.find_database(name_);
    settings_ = config.pool_settings(name_, user_);
    limits_ = {.pool = static_cast<uint32_t>(settings_.pool_size),
               .database = static_cast<uint32_t>(settings_.max_db_connections),
               .user = static_cast<uint32_t>(settings_.max_user_connections)};
    if (config.is_console(name_)) {
        limits_ = {};
    }
    if (config.is_console(name_) || is_for_standbys()) { // the minimum is kept at the primary
        settings_.min_pool_size = 0;
    }
    shared_row_.size = limits_.lowest();
    shared_row_.database_size = limits_.database;
    is_in_session_mode_ = config.pool_mode_for(name_, user_) == PoolMode::session;
    refuses_blocks_ = config.pool_mode_for(name_, user_) == PoolMode::statement;
    shares_state_ = config.session_state_for(name_, user_) == SessionState::share;
    shares_if_refused_ = config.lend_pinned_connections;
    saves_unasked_sequences_ = config.sequence_pin == SequencePin::on;
    counts_prepared_ = config.counts_prepared_statements;
    has_forced_user_ = entry != nullptr && entry->user == user_;
    rotates_hosts_ = entry == nullptr || entry->load_balance_hosts == HostOrder::round_robin;
}

bool Pool::is_at_limit(const SharedState &shared) const {
    const auto is_reached = [&](PlaceLimit limit) {
        return limits_.of(limit) != 0 && shared.places_under(row_, limit) >= limits_.of(limit);
    };
    return is_reached(PlaceLimit::pool) || is_reached(PlaceLimit::database) || is_reached(PlaceLimit::user);
}

PlaceKeys Pool::place_keys(int worker, int node) const {
    const uint64_t user = SharedState::name_key(user_);
    const uint64_t server = is_plain_ ? SharedState::name_key(target_.qualified({})) : static_cast<uint64_t>(node);
    return {0,
            static_cast<uint64_t>(row_),
            SharedState::name_key(name_),
            user,
            static_cast<uint64_t>(worker),
            server,
            server ^ SharedState::name_key(database()),
            server ^ user};
}

// CONNECTION LIMIT 0 is a refusal. The server's error does not show the limit, so the health process publishes it.
PlaceLimit Pool::server_limit_in(const ServerReport &error, SharedState &shared) const {
    const auto lists = [this](const NameKeysShm &keys, const std::string &name) {
        return !is_plain_ && std::find(keys.begin(), keys.end(), SharedState::name_key(name)) != keys.end();
    };
    if (error.sqlstate != "53300") {
        return PlaceLimit::none;
    }
    if (error.routine == "InitializeSessionUserId") {
        return lists(shared.closed_roles(), user_) ? PlaceLimit::none : PlaceLimit::server_role;
    }
    if (error.routine == "CheckMyDatabase") {
        return lists(shared.closed_databases(), database()) ? PlaceLimit::none : PlaceLimit::server_database;
    }
    return PlaceLimit::server;
}

// Without rotation, all workers use the same host until it fails. The mark in shared memory includes the host's name,
// so that a changed list begins at its first host.
uint64_t Pool::host_mark(size_t index) const { return SharedState::name_key(target_.hosts[index]) + index; }

size_t Pool::working_host(const SharedState &shared) const {
    size_t index = target_.hosts.size() - 1;
    while (index > 0 && host_mark(index) != shared.pool_row(row_).working_host) {
        index--;
    }
    return index;
}

const std::string &Pool::next_host(SharedState &shared) {
    return target_
        .hosts[rotates_hosts_ ? shared.pool_row(row_).next_host++ % target_.hosts.size() : working_host(shared)];
}

// Adding the row spreads the pools that have a single connection.
std::optional<size_t> Pool::address_turn(SharedState &shared) const {
    if (!is_plain() || !rotates_hosts_) {
        return std::nullopt;
    }
    return shared.pool_row(row_).next_host / target_.hosts.size() + static_cast<size_t>(row_);
}

void Pool::note_host_failed(SharedState &shared, const std::string &host) {
    if (const size_t index = working_host(shared); !rotates_hosts_ && !is_replaced_ && host == target_.hosts[index]) {
        shared.pool_row(row_).working_host = host_mark((index + 1) % target_.hosts.size());
    }
}

bool Pool::seeks_first_host(const SharedState &shared) const {
    return !rotates_hosts_ && target_.hosts.size() > 1 && shared.pool_total(row_, &PoolCountersShm::server_bytes) == 0;
}

bool Pool::unused() const {
    return sessions_ == 0 && std::ranges::all_of(subpools_, [](const Subpool &subpool) {
               return subpool.open == 0 && subpool.waiters.empty() && subpool.check.stage == LoginCheck::Stage::none &&
                      subpool.taker.shared == nullptr && subpool.replication_taker.shared == nullptr &&
                      subpool.check.taker.shared == nullptr && subpool.lookups.empty();
           });
}

ParameterSetRef Pool::reported_for(const ParameterSetRef &startup) const {
    const auto known = std::ranges::find(reported_, startup, &Reported::startup);
    return known != reported_.end() ? known->reported : ParameterSetRef();
}

void Pool::remember_reported(const ParameterSetRef &startup, const ParameterSetRef &reported) {
    if (const auto known = std::ranges::find(reported_, startup, &Reported::startup); known != reported_.end()) {
        known->reported = reported;
        return;
    }
    if (reported_.size() == kMaxReported) {
        reported_.erase(reported_.begin());
    }
    reported_.push_back({startup, reported});
}

void Pool::note_leftover_settings(const std::vector<std::string> &names) {
    constexpr size_t kMaxNames = 64; // bounds the work for each request
    mark_not_uniform();
    for (const std::string &name : names) {
        if (leftover_settings_.size() < kMaxNames && std::ranges::count(leftover_settings_, name) == 0) {
            leftover_settings_.push_back(name);
        }
    }
}

void Pool::note_accepted_setting(std::string_view statement) {
    constexpr size_t kMaxStatements = 4096;
    if (accepted_settings_.size() == kMaxStatements) {
        accepted_settings_.clear();
    }
    accepted_settings_.insert(std::hash<std::string_view>{}(statement));
}

bool Pool::has_accepted_setting(std::string_view statement) const {
    return accepted_settings_.contains(std::hash<std::string_view>{}(statement));
}

void Pool::forget_reported_with(std::string_view startup_setting) {
    std::erase_if(reported_, [&](const Reported &known) { return known.startup->find(startup_setting) != nullptr; });
}

void Pool::carry_logins(StateArchive &archive, SharedState &shared, const ParameterSetRef &empty, int primary) {
    std::string login = fmt::format("{}\n{}\n{}", target_.qualified(database()), user_, target_.connect_query);
    for (const auto &[name, value] : target_.settings) {
        login += fmt::format("\n{}={}", name, value);
    }
    if (archive.text(1, login) != login) {
        return; // the new configuration logs in differently
    }
    const auto carry_set = [&](StateArchive::Field number, ParameterSetRef set) {
        set = set ? set : empty;
        carry_parameters(archive, number, set);
        return set;
    };
    std::vector<Reported> reported = archive.is_restoring() ? std::vector<Reported>() : reported_;
    archive.list(2, reported, [&](Reported &known) {
        known = {carry_set(1, known.startup), carry_set(2, known.reported)};
        if (archive.is_restoring()) {
            remember_reported(known.startup, known.reported);
        }
    });
    for (const uint64_t own_key : {shared.last_greeting_key(row_), kDefaultGreeting}) {
        const std::string own = archive.is_restoring() ? "" : shared.greeting(row_, own_key);
        archive.record(3, !own.empty(), [&] {
            const uint64_t key = archive.value(1, own_key);
            if (const std::string_view text = archive.text(2, own); archive.is_restoring()) {
                shared.publish_greeting(row_, key, text);
            }
        });
    }
    LoginCheck &check = subpool(primary).check;
    archive.record(4, check.result == LoginCheck::Result::accepted, [&] {
        const int64_t as_of_ms = archive.value(1, check.as_of_ms);
        const ParameterSetRef defaults = carry_set(2, check.reported);
        if (archive.is_restoring()) {
            check.note(LoginCheck::Result::accepted, as_of_ms, false);
            check.reported = defaults->empty() ? check.reported : defaults;
        }
    });
}

void Pool::take_defaults(const ServerConnection &from, std::string_view values) {
    if (defaults_reader_ != &from) {
        return;
    }
    defaults_reader_ = nullptr;
    default_isolation_ = isolation_named(take_until(values, kNextColumn));
    const auto is_overridden = [&from](const char *name) { return from.settings()->find(name) != nullptr; };
    if (take_until(values, kNextColumn) == "none" && target().connect_query.empty() && unpinned() == kNotPinned &&
        !from.connection_settings().has_login_settings() &&
        std::ranges::none_of(std::array{"role", "search_path", "session_authorization"}, is_overridden)) {
        default_schemas_ = schemas_in_path(values.substr(0, values.rfind(kNextColumn)));
    }
}

void Pool::forget_defaults() {
    reported_.clear();
    accepted_settings_.clear();
    default_isolation_ = TransactionIsolation::unspecified;
    default_schemas_.clear();
    defaults_reader_ = nullptr;
}

} // namespace pgbalancer
