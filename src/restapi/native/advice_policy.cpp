#include "restapi/native/advice_policy.h"

#include "common/network.h"
#include "common/text.h"
#include "config/pool_capacity.h"

#include <algorithm>
#include <cctype>
#include <cmath>
#include <fmt/format.h>
#include <functional>
#include <map>
#include <optional>
#include <set>
#include <tuple>

namespace pgbalancer {

namespace {

// What is rarer than this is not worth a change. Changing the application takes more work than running a command.
constexpr uint64_t kLeastCount = 10;
constexpr double kLeastPercentForCommand = 1;
constexpr double kLeastPercentForRewrite = 10;

double percent_of(uint64_t part, uint64_t whole) {
    return 100 * static_cast<double>(part) / static_cast<double>(std::max({whole, part, uint64_t{1}}));
}

// The like tallies of one database's statements, added up.
struct TallySum {
    const StatementTally *largest = nullptr;
    const StatementReport *statement = nullptr; // that of the largest tally
    uint64_t count = 0;
};

struct DatabaseTraffic {
    uint64_t calls = 0, reads = 0, standby_reads = 0, probes = 0;
    std::map<std::tuple<Occurrence, std::string_view, std::string_view, std::string_view>, TallySum> sums;
    std::string writes;                  // the texts of the statements that may write, in lower case
    std::set<std::string_view> stateful; // the probed functions of statements that have pinned a session
    bool asks_for_sequences = false;     // a statement calls currval or lastval

    void add(const StatementReport &statement);
    void note_dependencies(const StatementReport &statement);
    bool calls_in_write(std::string_view signatures) const;
};

// Whether the statement has been balanced since its functions last kept it on the primary.
bool is_cured(const StatementReport &statement, const StatementTally &tally) {
    return tally.name == "volatile function" &&
           std::ranges::any_of(statement.tallies, [&](const StatementTally &later) {
               return later.last_ns > tally.last_ns &&
                      (later.kind == Occurrence::on_standby || later.name == "balanced");
           });
}

// Notes what the statement relies on, so that no advice takes it away.
void DatabaseTraffic::note_dependencies(const StatementReport &statement) {
    const std::string text = lower_case(statement.text);
    asks_for_sequences |= text.contains("currval") || text.contains("lastval");
    bool may_write = !statement.is_query;
    for (const StatementTally &tally : statement.tallies) {
        // Only a user's function has a schema here. Builtins such as random() write no rows.
        const bool only_builtins = !tally.detail.empty() && !tally.detail.contains('.');
        may_write |= tally.name == "write" || tally.name == "locks" ||
                     (tally.name == "volatile function" && tally.cure.empty() && !only_builtins);
        if (tally.kind == Occurrence::probe && statement.count(Occurrence::pin) > 0) {
            stateful.insert(tally.detail);
        }
    }
    if (may_write && !text.starts_with("create") && !text.starts_with("alter") && !text.starts_with("explain")) {
        writes.append(text).append("\n");
    }
}

bool has_word(std::string_view text, std::string_view word) {
    const auto is_in_word = [text](size_t at) {
        return at < text.size() && (std::isalnum(static_cast<unsigned char>(text[at])) || text[at] == '_');
    };
    for (size_t at = text.find(word); at != std::string_view::npos; at = text.find(word, at + 1)) {
        if ((at == 0 || !is_in_word(at - 1)) && !is_in_word(at + word.size())) {
            return true;
        }
    }
    return false;
}

// `signatures` is such as: public.f(integer, text) (used by a_view, a_function), public."G"()
bool DatabaseTraffic::calls_in_write(std::string_view signatures) const {
    while (signatures.contains('(')) {
        const std::string_view qualified = take_until(signatures, '(');
        if (constexpr std::string_view kUsedBy = "used by "; signatures.starts_with(kUsedBy)) {
            for (auto callers = take_until(signatures, ')').substr(kUsedBy.size()); !callers.empty();) {
                if (has_word(writes, lower_case(trimmed(take_until(callers, ','))))) {
                    return true;
                }
            }
            continue;
        }
        std::string name = lower_case(qualified.substr(qualified.rfind('.') + 1));
        std::erase(name, '"');
        for (const char *opening : {"(", " (", "\"(", "\" ("}) {
            if (writes.contains(name + opening)) {
                return true;
            }
        }
    }
    return false;
}

void DatabaseTraffic::add(const StatementReport &statement) {
    note_dependencies(statement);
    calls += statement.calls();
    reads += statement.is_query ? statement.calls() : 0;
    standby_reads += statement.is_query ? statement.count(Occurrence::on_standby) : 0;
    probes += statement.count(Occurrence::probe);
    for (const StatementTally &tally : statement.tallies) {
        if (tally.kind == Occurrence::probe || tally.kind == Occurrence::pin ||
            (tally.kind == Occurrence::on_primary && statement.is_query && !is_cured(statement, tally))) {
            TallySum &sum = sums[{tally.kind, tally.name, tally.detail, tally.cure}];
            sum.count += tally.count;
            if (sum.largest == nullptr || tally.count > sum.largest->count) {
                sum.largest = &tally;
                sum.statement = &statement;
            }
        }
    }
}

// Gives the advice its command, or a sentence where the REST API cannot change the configuration.
void advise_setting(Advice &advice, const Config &config, std::string_view parameter, const std::string &value) {
    const bool is_word = value.find_first_not_of("abcdefghijklmnopqrstuvwxyz0123456789") == std::string::npos;
    if (!config.advises_config_set() || value.find_first_of("'\\") != std::string::npos) {
        advice.change += fmt::format(" In the configuration file, set {} to {}, and reload.", parameter, value);
    } else {
        advice.command = fmt::format("bctl config set {0} {2}{1}{2}", parameter, value, is_word ? "" : "'");
    }
}

Advice advice_from(const char *topic, const TallySum &sum, const Remedy &remedy) {
    return {.topic = topic,
            .database = sum.statement->database,
            .gain = sum.count,
            .statement = sum.statement->text,
            .change = std::string(remedy.change),
            .risk = std::string(remedy.risk)};
}

// ---- Reads on the primary, probes and pins ----

// Whether the configuration, or one of its entries for a database or a user, passes the test.
bool is_set_anywhere(const Config &config, auto test) {
    return test(config) || std::ranges::any_of(config.databases, test) || std::ranges::any_of(config.users, test);
}

// Returns false if the change is already made, or would alter the result of the read. EXPLAIN ROUTE shows the remedies
// of that kind, with their risks.
bool advise_routing_change(Advice &advice, const Config &config, const TallySum &sum) {
    const std::string &reason = sum.largest->name;
    if (reason == "load balancing off") {
        advise_setting(advice, config, "load_balance_mode", "on");
        return !config.load_balance_mode;
    }
    if (reason == "wrote before") {
        advise_setting(advice, config, "disable_load_balance_on_write", "transaction");
        return config.disable_load_balance_on_write != DisableOnWrite::transaction;
    }
    if (reason == "session mode") {
        if (config.pool_mode == PoolMode::session) {
            advise_setting(advice, config, "pool_mode", "transaction");
        }
        return config.pool_mode_for(advice.database, sum.statement->user) == PoolMode::session &&
               !is_set_anywhere(config, [](const auto &entry) { return entry.session_state == SessionState::share; });
    }
    if (reason == "in transaction" && !config.lazy_begin) {
        advice.change = "Turn lazy_begin on.";
        advice.risk = "A read directly after BEGIN then takes no lock on the primary.";
        advise_setting(advice, config, "lazy_begin", "on");
        return true;
    }
    if (reason == "delayed") {
        advice.change = "Reduce the standbys' lag.";
        advice.risk.clear();
        return true;
    }
    constexpr std::string_view kSameResult[] = {"unreadable",       "volatile function", "batch",   "pinned",
                                                "read your writes", "none eligible",     "retried", "ticket"};
    return std::ranges::count(kSameResult, reason) > 0;
}

// Whether the reads that the advice moves to a standby could miss commits that they see now.
bool makes_reads_stale(const AdviceFacts &facts, const Advice &advice, const TallySum &sum) {
    const Config &config = facts.config;
    const std::string &reason = sum.largest->name;
    if (reason == "delayed" || reason == "ticket" || reason == "retried" || reason == "read your writes") {
        return false; // the change only repairs a standby
    }
    const auto is_off = [](const auto &entry) { return entry.read_your_writes == ReadYourWrites::off; };
    const std::string &user = config.server_user_for(advice.database, sum.statement->user);
    return !facts.stale_reads.empty() || config.pool_settings(advice.database, user).stale_reads ||
           (!advice.command.empty() && is_set_anywhere(config, is_off));
}

std::optional<Advice> advise_reads(const AdviceFacts &facts, const DatabaseTraffic &traffic, const TallySum &sum) {
    const StatementTally &tally = *sum.largest;
    const bool is_pin = tally.name == "pinned" && !tally.detail.empty();
    Advice advice = advice_from(
        "reads", sum, is_pin ? remedy_for(Occurrence::pin, tally.detail) : remedy_for(tally.kind, tally.name));
    // Without a cure, the function writes or is volatile for another good reason.
    if (facts.standby_weight == 0 ||
        (tally.name == "volatile function" && (tally.cure.empty() || traffic.calls_in_write(tally.detail))) ||
        !advise_routing_change(advice, facts.config, sum) || makes_reads_stale(facts, advice, sum)) {
        return std::nullopt;
    }
    advice.sql = tally.cure;
    const std::string why = !tally.cure.empty() ? fmt::format("because they call {}, declared VOLATILE", tally.detail)
                                                : fmt::format("for the reason \"{}{}{}\"", tally.name,
                                                              tally.detail.empty() ? "" : ": ", tally.detail);
    advice.finding = fmt::format("{:.0f} % of {}'s reads ({} of {}) stay on the primary {}.",
                                 percent_of(sum.count, traffic.reads), advice.database, sum.count, traffic.reads, why);
    // For these reasons, the weights had already chosen a standby.
    const bool was_weighted = tally.name == "read your writes" || tally.name == "delayed" || tally.name == "ticket" ||
                              tally.name == "retried";
    advice.gain =
        static_cast<uint64_t>(std::llround(static_cast<double>(sum.count) * (was_weighted ? 1 : facts.standby_weight)));
    advice.effect = fmt::format(
        "The standbys' share of the reads rises from {:.0f} % to about {:.0f} %, unless another reason applies too.",
        percent_of(traffic.standby_reads, traffic.reads),
        percent_of(traffic.standby_reads + advice.gain, traffic.reads));
    if (!advice.risk.contains("bypass")) {
        advice.risk.append(advice.risk.empty() ? "" : " ")
            .append("A read on a standby can miss writes that bypass pgbalancer.");
    }
    return advice;
}

// `stateless` has the list's entries, and those of all advice so far. So a later command keeps an earlier one's entry.
void advise_stateless(Advice &advice, const Config &config, std::string function, std::vector<std::string> &stateless) {
    constexpr std::string_view kPlain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.";
    if (function.find_first_not_of(kPlain) != std::string::npos || std::ranges::count(function, '.') != 1) {
        return; // the name would be read as a pattern
    }
    function.replace(function.find('.'), 1, "[.]");
    if (std::ranges::count(stateless, function) == 0) {
        stateless.push_back(std::move(function));
    }
    if (stateless.size() > config.stateless_function_list.size() + 1) {
        advice.change += " The list includes the functions advised above; leave out those that you have rejected.";
    }
    advise_setting(advice, config, "stateless_function_list", fmt::format("{}", fmt::join(stateless, ",")));
}

std::optional<Advice> advise_probes(const Config &config, const DatabaseTraffic &traffic, const TallySum &sum,
                                    std::vector<std::string> &stateless) {
    const StatementTally &tally = *sum.largest;
    Advice advice = advice_from("probes", sum, remedy_for(tally.kind, tally.name));
    if (!tally.cure.empty()) {
        if (traffic.stateful.contains(tally.cure) || traffic.asks_for_sequences ||
            PatternList(config.stateless_function_list, Pattern::Case::matters).matches(tally.cure)) {
            return std::nullopt;
        }
        advise_stateless(advice, config, tally.cure, stateless);
    } else if (tally.name == "function") {
        advice.change =
            "If the function needs a setting or a lock for only one transaction, rewrite it with SET LOCAL, "
            "set_config(..., true) or pg_advisory_xact_lock.";
        advice.risk = "That state then ends with its transaction.";
    }
    advice.finding = fmt::format(
        "{:.0f} % of {}'s statements ({} of {}) need a probe, which is an extra query, for the cause \"{}{}{}\".",
        percent_of(sum.count, traffic.calls), advice.database, sum.count, traffic.calls, tally.name,
        tally.detail.empty() ? "" : " ", tally.detail);
    advice.effect = fmt::format("The probes fall from {} to {}, unless these transactions have a second cause.",
                                traffic.probes, traffic.probes - sum.count);
    return advice;
}

Advice advise_pins(const TallySum &sum) {
    Advice advice = advice_from("pins", sum, remedy_for(Occurrence::pin, sum.largest->name));
    advice.finding = fmt::format("Sessions of {} were pinned {} times for the reason \"{}\".", advice.database,
                                 sum.count, sum.largest->name);
    advice.effect = "These sessions share their server connections between transactions.";
    return advice;
}

void advise_databases(const AdviceFacts &facts, std::vector<Advice> &all) {
    std::map<std::string_view, DatabaseTraffic> databases;
    for (const StatementReport &statement : facts.statements) {
        if (statement.key != StatementReport::kOthers) {
            databases[statement.database].add(statement);
        }
    }
    std::vector<TallySum> sums;
    for (const auto &[name, traffic] : databases) {
        for (const auto &[key, sum] : traffic.sums) {
            sums.push_back(sum);
        }
    }
    std::ranges::stable_sort(sums, std::greater(), &TallySum::count);
    std::vector<std::string> stateless = facts.config.stateless_function_list;
    for (const TallySum &sum : sums) {
        const DatabaseTraffic &traffic = databases[sum.statement->database];
        const Occurrence kind = sum.largest->kind;
        const double percent = percent_of(sum.count, kind == Occurrence::on_primary ? traffic.reads : traffic.calls);
        if (sum.count < kLeastCount || (percent < kLeastPercentForCommand && kind != Occurrence::pin)) {
            continue; // a pin can last long, so its share of the statements says little
        }
        std::optional<Advice> advice = kind == Occurrence::on_primary ? advise_reads(facts, traffic, sum)
                                       : kind == Occurrence::probe
                                           ? advise_probes(facts.config, traffic, sum, stateless)
                                           : advise_pins(sum);
        if (advice && !advice->change.empty() &&
            (percent >= kLeastPercentForRewrite || kind == Occurrence::pin || !sum.largest->cure.empty() ||
             !advice->command.empty())) {
            all.push_back(std::move(*advice));
        }
    }
}

// ---- Pools ----

struct PoolLimit {
    std::string parameter;
    int connections;
    int per_unit = 1; // connections for each unit of the parameter
};

// Returns the lowest of the limits on a pool's server connections.
PoolLimit lowest_limit(const Config &config, const std::string &database_name, const std::string &user_name) {
    const PoolSettings settings = config.pool_settings(database_name, user_name);
    const LimitParameters names =
        limit_parameters(config, config.find_database(database_name), config.find_user(user_name), "the entry's ");
    std::vector<PoolLimit> limits{{names.pool_size, settings.pool_size},
                                  {names.max_db_connections, settings.max_db_connections},
                                  {names.max_user_connections, settings.max_user_connections}};
    std::erase_if(limits, [](const PoolLimit &limit) { return limit.connections == 0; });
    const int workers = std::max(config.num_init_children, 1);
    limits.push_back({"max_pool", workers * config.max_pool, workers});
    return *std::ranges::min_element(limits, {}, &PoolLimit::connections);
}

struct PoolTraffic {
    StatementTimes times;
    uint64_t statements = 0, waits = 0;
};

std::string for_instances(const AdviceFacts &facts) {
    return facts.other_pools.empty() ? "" : fmt::format(" for {} pgbalancers", facts.other_pools.size() + 1);
}

// Instances that find each other through the database are usually pods. A rollout starts one more before it stops any.
bool expects_rollouts(const AdviceFacts &facts) {
    return facts.config.peers_via_database && !facts.other_pools.empty();
}

// The pooled connections that this instance may have: an equal share, or less if the others take more.
int room_for_pools(const AdviceFacts &facts) {
    const int share = pool_share(facts.max_connections, facts.other_pools.size() + (expects_rollouts(facts) ? 1 : 0));
    int64_t room = share;
    for (const int64_t capacity : facts.other_pools) {
        room += share - capacity;
    }
    return static_cast<int>(std::clamp<int64_t>(room, 0, share));
}

Advice advise_pool_size(const AdviceFacts &facts, const std::string &database, const std::string &user,
                        const PoolTraffic &pool) {
    const PoolLimit limit = lowest_limit(facts.config, database, user);
    const DatabaseConfig *entry = facts.config.find_database(database);
    const int max_connections = entry != nullptr && !entry->hostnames.empty() ? 0 : facts.max_connections;
    // Each waiting statement needs a connection of its own. More than twice as many are not advised in one step.
    const double factor = std::min(pool.times.total_ms() / std::max(pool.times.executed_ms(), 1.0), 2.0);
    const int before = limit.connections / limit.per_unit;
    const int wanted = static_cast<int>(std::ceil(before * factor));
    const int value = max_connections == 0 ? wanted : std::min(wanted, room_for_pools(facts) / limit.per_unit);
    Advice advice{.topic = "pool_size", .database = database, .gain = pool.waits};
    advice.finding = fmt::format("{:.0f} % of the statements of {} in {} waited for a server connection: {:.1f} s in "
                                 "all, against {:.1f} s of execution. {} is {}.",
                                 percent_of(pool.waits, pool.statements), user, database,
                                 static_cast<double>(pool.times.waited_ms) / 1000, pool.times.executed_ms() / 1000,
                                 limit.parameter, before);
    if (value <= before) {
        advice.change =
            fmt::format("max_connections = {}{}{} leaves no room for a larger pool. Speed up the first "
                        "statements of \"bctl top\", or raise max_connections.",
                        max_connections, for_instances(facts), expects_rollouts(facts) ? " and a rollout" : "");
        return advice;
    }
    advice.change = fmt::format("Raise {} to {}{}.", limit.parameter, value,
                                max_connections == 0 ? ", if the server's max_connections has room" : "");
    advise_setting(advice, facts.config, limit.parameter, std::to_string(value));
    advice.effect = "The waits get shorter, unless the server is overloaded or the statements wait for locks.";
    advice.risk = "Other pools and direct clients need connections too. Their logins fail with 53300 if the server is "
                  "full, so compare its connections at the busiest time with max_connections first.";
    return advice;
}

// A tally of waits is named by the sum of the limits that the pool had then.
uint64_t waits_under_present_limits(const Config &config, const StatementReport &statement, const std::string &user) {
    const PoolSettings pool = config.pool_settings(statement.database, user);
    const int limits = pool.pool_size + pool.max_db_connections + pool.max_user_connections + config.max_pool;
    const StatementTally wanted{.kind = Occurrence::wait, .name = std::to_string(limits)};
    const auto found =
        std::ranges::find_if(statement.tallies, [&](const auto &tally) { return tally.is_like(wanted); });
    return found != statement.tallies.end() ? found->count : 0;
}

void advise_pools(const AdviceFacts &facts, std::vector<Advice> &all) {
    std::map<std::pair<std::string, std::string>, PoolTraffic> pools;
    for (const StatementReport &statement : facts.statements) {
        if (statement.key != StatementReport::kOthers) {
            const std::string &user = facts.config.server_user_for(statement.database, statement.user);
            PoolTraffic &pool = pools[{statement.database, user}];
            pool.times.add(statement.times);
            pool.statements += statement.calls() + statement.count(Occurrence::error);
            pool.waits += waits_under_present_limits(facts.config, statement, user);
        }
    }
    for (const auto &[name, pool] : pools) {
        // A pause, a failover or the opening of connections delays each client once, and so only few statements.
        if (pool.waits >= kLeastCount && percent_of(pool.waits, pool.statements) >= 5 && pool.times.waited_ms >= 1000 &&
            pool.times.total_ms() >= 1.2 * pool.times.executed_ms()) {
            all.push_back(advise_pool_size(facts, name.first, name.second, pool));
        }
    }
}

void advise_max_connections(const AdviceFacts &facts, std::vector<Advice> &all) {
    const auto excess = facts.max_connections > 0
                            ? find_pool_excess(facts.config, facts.max_connections, facts.other_pools)
                            : std::nullopt;
    if (!excess) {
        return;
    }
    Advice &advice = all.emplace_back(Advice{
        .topic = "max_connections",
        .finding = fmt::format("The pool sizes allow {} server connections{}, but the primary's max_connections is {}.",
                               excess->connections, for_instances(facts), facts.max_connections),
        .effect = "Under load, the server keeps room for administrators and health checks."});
    if (!facts.other_pools.empty()) {
        advice.change = fmt::format("Give each pgbalancer at most {} pooled connections.",
                                    pool_share(facts.max_connections, facts.other_pools.size()));
    }
    if (!excess->parameter.empty()) {
        advice.change += fmt::format("{}Lower {} to {}, or raise max_connections.", advice.change.empty() ? "" : " ",
                                     excess->parameter, excess->value);
        advise_setting(advice, facts.config, excess->parameter, std::to_string(excess->value));
    }
}

// ---- Settings for all databases ----

uint64_t total_of(const AdviceFacts &facts, Occurrence kind, std::string_view name = {}) {
    uint64_t total = 0;
    for (const StatementReport &statement : facts.statements) {
        for (const StatementTally &tally : statement.tallies) {
            total += tally.kind == kind && (name.empty() || tally.name == name) ? tally.count : 0;
        }
    }
    return total;
}

void advise_sequences(const AdviceFacts &facts, std::vector<Advice> &all) {
    const uint64_t savings = total_of(facts, Occurrence::sequence_saving);
    const uint64_t calls = total_of(facts, Occurrence::on_primary) + total_of(facts, Occurrence::on_standby);
    if (facts.config.sequence_pin != SequencePin::on || facts.reads_sequence_values || savings < kLeastCount ||
        percent_of(savings, calls) < kLeastPercentForCommand) {
        return;
    }
    all.push_back(
        {.topic = "sequence_pin",
         .gain = savings,
         .finding = fmt::format("An extra query saved sequence values after {} of {} statements, but no client has "
                                "called currval or lastval.",
                                savings, calls),
         .change = "Set sequence_pin to auto.",
         .effect = "These extra queries end for frequent statements.",
         .risk = "If a client does call currval or lastval after such a statement, the first calls can fail."});
    advise_setting(all.back(), facts.config, "sequence_pin", "auto");
}

void advise_feedback(const AdviceFacts &facts, std::vector<Advice> &all) {
    const uint64_t kept = total_of(facts, Occurrence::on_primary, "recovery conflict");
    const uint64_t exposed = total_of(facts, Occurrence::on_standby);
    std::vector<std::string> addresses;
    std::vector<std::string> commands;
    for (const auto &[host, port] : facts.without_feedback) {
        addresses.push_back(host_and_port(host, port));
        if (!host.contains('\'')) {
            commands.push_back(fmt::format("psql -h '{}' -p {} -U postgres -c 'ALTER SYSTEM SET hot_standby_feedback = "
                                           "on' -c 'SELECT pg_reload_conf()'",
                                           host, port));
        }
    }
    if (!addresses.empty() && kept + exposed > 0) {
        all.push_back({.topic = "hot_standby_feedback",
                       .gain = kept,
                       .finding = fmt::format("hot_standby_feedback is off at {}, so VACUUM can cancel reads there. {} "
                                              "reads ran on standbys, and {} stayed on the primary for that reason.",
                                              fmt::join(addresses, ", "), exposed, kept),
                       .change = remedy_for(Occurrence::on_primary, "recovery conflict").text(),
                       .command = fmt::format("{}", fmt::join(commands, " && ")),
                       .effect = "Long reads and COPY TO can run on these standbys."});
    }
}

void advise_synchronous_commit(const AdviceFacts &facts, std::vector<Advice> &all) {
    const auto is_strict = [](const auto &entry) { return entry.read_your_writes == ReadYourWrites::strict; };
    if (!facts.asynchronous_default.empty() && facts.standby_weight > 0 && is_set_anywhere(facts.config, is_strict)) {
        all.push_back(
            {.topic = "synchronous_commit",
             .gain = total_of(facts, Occurrence::on_primary, "read your writes"),
             .finding = fmt::format("{}. So strict reads stay on the primary while it has WAL that is not flushed.",
                                    facts.asynchronous_default),
             .change = "Reset that setting of synchronous_commit.",
             .effect = "More strict reads run on standbys.",
             .risk = "Commits then wait for the disk, and for synchronous standbys."});
    }
}

void advise_schema_changes(const AdviceFacts &facts, std::vector<Advice> &all) {
    if (facts.config.schema_change_wait.count() == 0) {
        return;
    }
    for (const auto &[database, reason] : facts.unrepeatable_code) {
        all.push_back({.topic = "schema_change_wait",
                       .database = database,
                       .finding = fmt::format("schema_change_wait is off in {}, because {}. So readers wait behind a "
                                              "blocked schema change that may run this function.",
                                              database, reason),
                       .change = "Rewrite that function, or limit an event trigger to the commands that need it. "
                                 "Otherwise set lock_timeout in migrations, and retry them.",
                       .effect = "Readers pass a schema change that waits for its lock.",
                       .risk = "A retried schema change runs the function again."});
    }
}

Advice advise_strict_reads(const AdviceFacts &facts) {
    Advice advice{.topic = "other_instances",
                  .finding = fmt::format("On the standbys, {}.", facts.stale_reads),
                  .change = "Set read_your_writes = strict and peers_via_database = on at every instance.",
                  .effect = "Reads see every commit, whoever made it, and first wait for a round trip to the primary."};
    if (facts.config.advises_config_set()) {
        advice.command = "bctl config set read_your_writes strict";
    }
    return advice;
}

} // namespace

std::vector<Advice> decide_advice(const AdviceFacts &facts) {
    std::vector<Advice> all;
    advise_databases(facts, all);
    advise_pools(facts, all);
    advise_max_connections(facts, all);
    advise_sequences(facts, all);
    advise_feedback(facts, all);
    advise_synchronous_commit(facts, all);
    advise_schema_changes(facts, all);
    std::ranges::stable_sort(all, std::greater(), &Advice::gain);
    if (!facts.stale_reads.empty()) {
        all.insert(all.begin(), advise_strict_reads(facts));
    }
    return all;
}

} // namespace pgbalancer
