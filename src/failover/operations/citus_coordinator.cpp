#include "failover/operations/citus_coordinator.h"

#include "common/log.h"
#include "common/text.h"
#include "failover/citus.h"

#include <optional>
#include <vector>

namespace pgbalancer {

namespace {

using namespace std::chrono_literals;

constexpr auto kCitusTimeInOperation = 3s;
// The server enforces this limit, because clients queue behind a statement that waits for Citus's locks.
constexpr std::string_view kCitusTimeout = "SET LOCAL statement_timeout = '1s'; ";
constexpr std::string_view kAsCitusOwner =
    "SELECT set_config('role', pg_get_userbyid(extowner), true) FROM pg_extension "
    "WHERE extname = 'citus' AND pg_has_role(extowner, 'member'); ";

// Rewrites the outdated entries in all databases of the primary.
class CoordinatorUpdate {
  public:
    CoordinatorUpdate(RunningOperation &op, int primary, std::chrono::nanoseconds deadline, LogLevel error_level)
        : op_(op), primary_(primary), deadline_(deadline), error_level_(error_level) {
        for (int node = 0; node < op.node_count(); node++) {
            addresses_.emplace_back(op.snapshot(node).address.view());
        }
    }

    // Returns true if no entry is left to rewrite.
    bool run() {
        const Result<Rows> databases = query({}, kCitusDatabasesQuery);
        if (!databases) {
            log_at(error_level_, "could not list the databases that may have Citus: {}", databases.error().message);
            return false;
        }
        bool is_done = true;
        for (const std::vector<std::string> &row : *databases) {
            if (must_end()) {
                return false;
            }
            is_done = update(row.front()) && is_done;
        }
        return is_done;
    }

    // The former coordinator's prepared transactions hold locks. Citus ends them by itself only once a minute, and
    // cannot end those on the coordinator while the entry is outdated. This may wait for a synchronous standby.
    void recover_transactions() {
        for (const std::string &database : with_entry_) {
            (void)query_workers(database, "SELECT recover_prepared_transactions()");
        }
    }

  private:
    bool must_end() { return monotonic_now() >= deadline_ || op_.reporter.must_stop() || !op_.leads(); }

    Result<Rows> query(const std::string &database, std::string statement) {
        if (must_end()) {
            return Error{"no time was left"};
        }
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(
            std::min<std::chrono::nanoseconds>(deadline_ - monotonic_now(), kStatementTime));
        ServerQuery asked{.node = primary_, .statement = std::move(statement), .database = database};
        op_.surroundings.query(std::span(&asked, 1), left);
        return std::move(asked.answer);
    }

    // Citus logs in to the workers as the current role. They may lack cluster_admin_user, or refuse the extension's
    // owner.
    Result<Rows> query_workers(const std::string &database, const std::string &statement) {
        const Result<Rows> as_owner = query(database, std::string(kAsCitusOwner) + statement);
        return as_owner ? as_owner : query(database, statement);
    }

    bool update(const std::string &database) {
        const BackendConfig &primary = op_.backend(primary_);
        const auto read = read_coordinator_entry([&](const char *statement) { return query(database, statement); });
        if (!read) {
            log_at(error_level_, "{}", describe_unread_entry(read.error(), database, primary));
            return false;
        }
        const std::optional<CoordinatorEntry> &entry = *read;
        if (!entry) {
            return true;
        }
        with_entry_.push_back(database);
        const EntryState state = classify_entry(*entry, op_.config, addresses_, primary_);
        if (state == EntryState::foreign) {
            log_at(error_level_ == LogLevel::warning ? LogLevel::notice : error_level_, "{}",
                   describe_entry(*entry, state, database, primary));
        }
        if (state != EntryState::outdated) {
            return true;
        }
        if (const Status done = rewrite(database, *entry); !done) {
            log_at(error_level_, "{}; pgbalancer could not change it: {}",
                   describe_entry(*entry, state, database, primary), done.error().message);
            return false;
        }
        return true;
    }

    // citus_set_coordinator_host() changes all workers in one transaction, and fails if one is down.
    // citus_update_node() changes only the coordinator. Citus then updates the workers in the background, and refuses
    // DDL until it has reached them all.
    Status rewrite(const std::string &database, const CoordinatorEntry &entry) {
        const Result<ServerAddress> address = coordinator_address(entry, op_.backend(primary_));
        if (!address) {
            return address.error();
        }
        std::string remark;
        const std::string preamble(kCitusTimeout);
        if (const auto all = query_workers(database, preamble + set_coordinator_statement(*address)); !all) {
            const auto own = query_workers(database, fmt::format("{}SELECT citus_update_node({}, {}, {})", preamble,
                                                                 entry.id, sql_literal(address->host), address->port));
            if (!own) {
                return own.error();
            }
            remark = fmt::format("; Citus tells its workers later ({})", all.error().message);
        }
        log_at(LogLevel::notice, "in database \"{}\", Citus now has {} as its coordinator{}", visible(database),
               op_.name(primary_), remark);
        return Ok{};
    }

    RunningOperation &op_;
    const int primary_;
    const std::chrono::nanoseconds deadline_;
    const LogLevel error_level_;
    std::vector<std::string> addresses_;  // by node; see classify_entry()
    std::vector<std::string> with_entry_; // the databases in which run() has found an entry
};

// Shortly after pgbalancer's start, the health process has no answers yet.
bool runs_citus(RunningOperation &op, int node) {
    if (const Answers known = last_answers(op.shared, node); !known.empty()) {
        return has_citus(known);
    }
    const auto rows = op.query(node, conditions_query(op.backend(node), std::span(&kCitusCondition, 1)), 500ms);
    return rows && has_citus(read_answers(*rows));
}

} // namespace

std::string update_citus_coordinator(RunningOperation &op, int primary) {
    // The round that follows logs the errors that last.
    if (!runs_citus(op, primary) ||
        CoordinatorUpdate(op, primary, monotonic_now() + kCitusTimeInOperation, LogLevel::info).run()) {
        return {};
    }
    return "; Citus may still have the former coordinator in some databases: run pgbalancer check --online";
}

bool run_citus_round(OperationContext context, bool has_failed) {
    const auto surroundings = real_surroundings(context);
    RunningOperation op(context, *surroundings);
    const LogLevel error_level = has_failed ? LogLevel::debug : LogLevel::warning;
    CoordinatorUpdate update(op, op.operation.node, std::chrono::nanoseconds::max(), error_level);
    const bool is_done = update.run();
    update.recover_transactions();
    return is_done;
}

} // namespace pgbalancer
