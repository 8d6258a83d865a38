#include "health/defaults_watch.h"

#include "common/clock.h"
#include "common/log.h"
#include "health/defaults_policy.h"
#include "health/position_sampler.h"
#include "pgclient/server_queries.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <utility>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kWatchPeriod = 100ms; // interval of the timer that checks for due work
constexpr auto kWatchPause = 500ms;  // least time between two checks for changes
constexpr auto kWatchReopenSpacing = 1s;
constexpr auto kWatchRefusedSpacing = 10s;

// If more names than this have changed, all connections are renewed. Less than the size of SegmentShm::last_renewals.
constexpr size_t kMostNames = 32;

// Returns true if any worker has a server connection for this role or database.
bool is_pooled(const SharedState &shared, const std::string &name) {
    for (int worker = 0; worker < shared.worker_count(); worker++) {
        for (uint32_t slot = 0; slot < shared.sizes().max_pool; slot++) {
            ConnectionInfo info;
            ConnectionLease lease;
            if (shared.connection(worker, static_cast<int>(slot)).read(info, lease) &&
                (info.user.view() == name || info.database.view() == name)) {
                return true;
            }
        }
    }
    return false;
}

void publish_closed(const DefaultsByName &all, bool Defaults::*is_closed, NameKeysShm &keys) {
    size_t used = 0;
    for (const auto &[name, defaults] : all) {
        if (defaults.*is_closed && used < keys.size()) {
            keys[used++].store(SharedState::name_key(name), std::memory_order_relaxed);
        }
    }
    for (; used < keys.size(); used++) {
        keys[used].store(0, std::memory_order_relaxed);
    }
}

} // namespace

DefaultsWatch::DefaultsWatch(EventLoop &loop, SharedState &shared, const AddressBook &addresses, const Config &config)
    : loop_(loop), shared_(shared), addresses_(addresses), config_(config),
      connection_(loop, "pgbalancer defaults", [this](const auto &failure) { on_failure(failure); }) {
    period_.arm<&DefaultsWatch::on_period>(loop_, kWatchPeriod, this, true);
    on_period();
}

// Returns the node to query, or -1. Until a primary is known, any node can give the first answer. That answer is older
// than the workers' first connections, and is later compared with the primary's.
int DefaultsWatch::whom_to_ask() const {
    const int primary = shared_.primary_node();
    const auto nodes = static_cast<int>(config_.backends.size());
    return primary >= 0 ? (primary < nodes ? primary : -1) : known_ || nodes == 0 ? -1 : attempts_ % nodes;
}

void DefaultsWatch::follow_primary() {
    const int node = whom_to_ask();
    std::optional<NodeTarget> target;
    if (node >= 0) {
        target = target_of_questions(config_, addresses_, node);
        timeout_ = config_.backends[static_cast<size_t>(node)].health_check_timeout;
    }
    if (target != target_) {
        connection_.close();
        target_ = std::move(target);
        not_before_ = 0ns;
        last_.snapshot.clear(); // a snapshot from one server means nothing on another
    }
}

void DefaultsWatch::on_period() {
    follow_primary();
    const auto now = monotonic_now();
    if (target_ && connection_.is_closed() && now >= not_before_) {
        not_before_ = now + kWatchReopenSpacing;
        connection_.open(*target_, now + timeout_, [this] { on_open(); });
    } else if (connection_.is_idle() && now >= not_before_) {
        check_for_changes();
    }
}

// Runs a query that returns rows, and passes the parsed rows to take().
template <class Value>
void DefaultsWatch::query(const std::string &text, std::optional<Value> (*parse)(const PGresult &)) {
    connection_.query(text, monotonic_now() + timeout_, [this, parse](const PGresult &result) {
        const bool has_rows = connection_.is_idle() && PQresultStatus(&result) == PGRES_TUPLES_OK;
        if (auto value = has_rows ? parse(result) : std::nullopt) {
            take(std::move(*value));
        } else {
            reject(result);
        }
    });
}

void DefaultsWatch::on_open() {
    prepared_ = false;
    // If the last connection was lost while a change was being fetched, fetch the rows again.
    if (!known_ || fetching_) {
        fetch_defaults();
    } else {
        prepare();
    }
}

void DefaultsWatch::prepare() {
    fetching_ = false;
    connection_.query(prepare_defaults_look(), monotonic_now() + timeout_, [this](const PGresult &result) {
        prepared_ = connection_.is_idle() && PQresultStatus(&result) == PGRES_COMMAND_OK;
        if (prepared_) {
            check_for_changes();
        } else {
            reject(result);
        }
    });
}

void DefaultsWatch::check_for_changes() {
    fetching_ = false;
    query(defaults_look(last_.snapshot), read_defaults_look);
}

void DefaultsWatch::fetch_defaults() {
    fetching_ = true;
    query(defaults_rows(), read_defaults_rows);
}

void DefaultsWatch::reject(const PGresult &result) {
    complain(result_error(result));
    connection_.close();
}

void DefaultsWatch::take(DefaultsLook look) {
    complaint_.clear();
    not_before_ = monotonic_now() + std::max<std::chrono::nanoseconds>(kWatchPause, pause_after(look.rows));
    if (look.configuration != last_.configuration && !std::exchange(last_.configuration, look.configuration).empty()) {
        shared_.renew(Renewal::configuration);
    }
    last_.snapshot = std::move(look.snapshot);
    if (look.digest.empty() || look.digest == last_.digest) {
        return;
    }
    last_.digest = std::move(look.digest);
    fetch_defaults();
}

void DefaultsWatch::take(DefaultsByName now) {
    const uint64_t digest = digest_of(now);
    if (!known_) {
        // Workers may already have connections. Renew them unless a previous health process saw the same defaults.
        if (shared_.primary_node() >= 0 && shared_.defaults_digest() != digest) {
            shared_.renew(Renewal::defaults);
        }
    } else {
        std::vector<ChangedDefaults> changed = changed_defaults(*known_, now);
        std::erase_if(changed, [this](const ChangedDefaults &one) {
            // Skip new names that no pool uses, because some servers get new roles constantly.
            return one.is_new && !is_pooled(shared_, one.name);
        });
        if (changed.size() > kMostNames) {
            changed = {{.name = {}, .other_role = true}};
        }
        for (const ChangedDefaults &one : changed) {
            log_at(LogLevel::info, "{}{}: the default session settings were changed on the server",
                   one.name.empty() ? "all roles" : "role or database ", one.name);
            shared_.renew(one.other_role ? Renewal::role : Renewal::defaults,
                          one.name.empty() ? SharedState::kEverybody : SharedState::name_key(one.name));
        }
        if (have_memberships_changed(*known_, now)) {
            // No role has the empty name, so this renews only connections on which a client has set a role.
            shared_.renew(Renewal::role, SharedState::name_key(""));
        }
    }
    publish_closed(now, &Defaults::role_is_closed, shared_.closed_roles());
    publish_closed(now, &Defaults::database_is_closed, shared_.closed_databases());
    known_ = std::move(now);
    shared_.note_defaults_digest(digest);
    query(kRoleMembersQuestion, read_role_members);
}

void DefaultsWatch::take(const RoleMembers &members) {
    if (!shared_.role_members().write(members)) {
        log_at(LogLevel::warning, "{}", kTooManyMembers);
    }
    if (!prepared_) {
        prepare();
    }
}

void DefaultsWatch::on_failure(const NodeConnection::Failure &failure) {
    attempts_++;
    // Log only refusals. The health check reports a server that does not answer.
    if (failure.is_refusal()) {
        complain(tidy_message(failure.message));
    }
}

void DefaultsWatch::complain(const std::string &why) {
    not_before_ = monotonic_now() + kWatchRefusedSpacing;
    if (why != complaint_) {
        log_at(LogLevel::warning, "cannot detect changes to role and database settings on the server: {}", why);
        complaint_ = why;
    }
}

} // namespace pgbalancer
