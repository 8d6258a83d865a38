#include "pgclient/instances.h"

#include "common/network.h"
#include "common/passwords.h"
#include "common/text.h"
#include "config/pool_capacity.h"
#include "pgclient/logins.h"

#include <algorithm>
#include <fmt/format.h>

namespace pgbalancer {

namespace {

// The whole name is "pgbalancer defaults ID/CAPACITY w HOST:PORT". An instance without the watchdog has "p" for "w" if
// it promotes standbys, and else "n". Older releases write "-" in both cases.
constexpr std::string_view kInstancePrefix = "pgbalancer defaults ";
constexpr size_t kMaxApplicationNameBytes = 63;

bool has_only_session_mode(const Config &config) {
    const auto has_mode = [](const auto &entry) { return entry.pool_mode.has_value(); };
    return config.pool_mode == PoolMode::session && config.database_pool_mode.empty() &&
           config.user_pool_mode.empty() && std::ranges::none_of(config.databases, has_mode) &&
           std::ranges::none_of(config.users, has_mode);
}

bool may_read_from_standbys(const Config &config) {
    return config.load_balance_mode && std::ranges::count(config.backends, false, &BackendConfig::removed) > 1 &&
           !has_only_session_mode(config);
}

// Returns the ID and the port in such a name. The rest can change with the configuration.
std::pair<std::string_view, std::string_view> identity_in(std::string_view name) {
    return {name.substr(0, name.find_first_of("/ ", kInstancePrefix.size())), name.substr(name.rfind(':') + 1)};
}

} // namespace

std::string instance_application_name(const Config &config) {
    const std::string host = local_host_name();
    // Two instances can have the same port and the same shortened host name. The ID distinguishes them.
    const Key id = sha256(fmt::format("{} {} {} {}", host, config.pid_file_name, config.work_dir,
                                      fmt::join(config.unix_socket_directories, ",")));
    const char kind = config.use_watchdog ? 'w' : promotes_standbys(config) ? 'p' : 'n';
    const std::string head = fmt::format("{}{:02x}{:02x}{:02x}/{} {} ", kInstancePrefix, id.bytes[0], id.bytes[1],
                                         id.bytes[2], pool_capacity(config), kind);
    std::string name = fmt::format("{}:{}", host.substr(0, host.find('.')), config.port);
    std::ranges::replace_if(name, [](unsigned char c) { return c <= ' ' || c > '~'; }, '?');
    // Keep the end of a long name, because the names of pods differ there.
    return head + name.substr(name.size() - std::min(name.size(), kMaxApplicationNameBytes - head.size()));
}

// An instance that has lost a connection can be listed twice until the server notices the loss.
std::string instances_query() {
    return fmt::format("SELECT DISTINCT ON (application_name) application_name, pg_catalog.host(client_addr), usename "
                       "FROM pg_catalog.pg_stat_activity WHERE pg_catalog.starts_with(application_name, '{}')",
                       kInstancePrefix);
}

std::vector<OtherInstance> parse_other_instances(const Rows &rows, std::string_view own_application_name) {
    std::vector<OtherInstance> others;
    for (const std::vector<std::string> &row : rows) {
        if (row.size() != 3 || identity_in(row[0]) == identity_in(own_application_name) ||
            !row[0].starts_with(kInstancePrefix)) {
            continue;
        }
        std::string_view rest = std::string_view(row[0]).substr(kInstancePrefix.size());
        std::string_view capacity = take_until(rest, ' ');
        take_until(capacity, '/');
        const bool uses_watchdog = take_until(rest, ' ') == "w";
        if (!rest.empty()) {
            OtherInstance &other = others.emplace_back();
            other.name.set(visible(rest));
            other.address.set(visible(row[1]));
            other.user.set(visible(row[2]));
            other.uses_watchdog = uses_watchdog;
            other.pool_capacity = parse_number<int32_t>(capacity).value_or(-1);
        }
    }
    std::ranges::sort(others, {}, [](const OtherInstance &other) { return other.name.view(); });
    return others;
}

std::optional<bool> says_that_it_promotes(std::string_view application_name) {
    application_name.remove_prefix(std::min(kInstancePrefix.size(), application_name.size()));
    take_until(application_name, ' ');
    const std::string_view kind = take_until(application_name, ' ');
    return kind == "p" || kind == "n" ? std::optional(kind == "p") : std::nullopt;
}

std::vector<int64_t> pool_capacities(const Config &config, std::span<const OtherInstance> others) {
    std::vector<int64_t> capacities(others.size());
    std::ranges::transform(others, capacities.begin(), [own = pool_capacity(config)](const OtherInstance &other) {
        return other.pool_capacity < 0 ? own : other.pool_capacity;
    });
    return capacities;
}

std::string stale_reads_reason(const Config &config, std::span<const OtherInstance> others) {
    // `off` and `session` promise nothing about the writes of other sessions, and `strict` covers all of them.
    const bool is_global = config.read_your_writes == ReadYourWrites::global;
    if (!may_read_from_standbys(config) || (!is_global && config.read_your_writes != ReadYourWrites::table)) {
        return {};
    }
    const auto is_unrelated = [&](const OtherInstance &other) { return !config.use_watchdog || !other.uses_watchdog; };
    if (const auto count = std::ranges::count_if(others, is_unrelated); count > 0) {
        return fmt::format("reads can miss writes made through another pgbalancer that serves this cluster without a "
                           "common watchdog ({}{})",
                           std::ranges::find_if(others, is_unrelated)->name.view(),
                           count > 1 ? fmt::format(" and {} more", count - 1) : "");
    }
    return is_global && !config.use_watchdog ? "reads can miss writes made through another pgbalancer, because "
                                               "read_your_writes = global covers those only with the watchdog"
                                             : "";
}

std::string stale_reads_warning(const Config &config, std::span<const OtherInstance> others) {
    const std::string reason = stale_reads_reason(config, others);
    return reason.empty() ? reason
                          : reason + "; set read_your_writes = strict and peers_via_database = on at every instance";
}

} // namespace pgbalancer
