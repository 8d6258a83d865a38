#include "cli/setup/init_options.h"

#include "common/network.h"
#include "common/options.h"
#include "common/text.h"
#include "config/other_site.h"
#include "pgclient/conninfo.h"

#include <algorithm>
#include <utility>
#include <vector>

namespace pgbalancer {

namespace {

constexpr size_t kMaxRoleLength = 50; // leaves room for the suffix "_admin"

bool is_valid_role_name(const std::string &name) {
    return !name.empty() && name.size() <= kMaxRoleLength && std::ranges::all_of(name, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_';
    });
}

bool is_conninfo(const std::string &word) { return word.contains('=') || word.contains("://"); }

// Returns true if -h is followed by a host, as in psql. Otherwise -h asks for the help.
bool names_host_with_h(std::span<const std::string> words) {
    const auto h = std::ranges::find(words, "-h");
    return h == words.end() || (h + 1 != words.end() && !h[1].starts_with('-') && !is_conninfo(h[1]));
}

// Returns the connection string for CONNECTION, which is `word`, and the `parts` that psql's options have given.
Result<std::string> join_connection(std::string word, std::vector<ConninfoOption> parts) {
    // psql takes a plain word for a database name. Without -h, init takes it for a server name.
    if (!word.empty() && !is_conninfo(word)) {
        if (std::ranges::count(parts, "host", &ConninfoOption::keyword) > 0) {
            parts.insert(parts.begin(), {"dbname", std::exchange(word, {})});
        } else {
            word.insert(0, "postgresql://");
        }
    }
    if (parts.empty()) {
        return word;
    }
    const auto given = parse_conninfo(word);
    if (!given) {
        return Error{"the connection string is not valid"}; // the parser's message could show a password
    }
    parts.insert(parts.begin(), given->begin(), given->end()); // the last value of a keyword counts
    return format_conninfo(parts);
}

Status check_init_options(const InitOptions &options) {
    if (options.take_over && (options.no_failover || options.print_sql)) {
        return make_error("--take-over cannot be used with {}", options.no_failover ? "--no-failover" : "--print-sql");
    }
    if (const auto servers = parse_site_servers(options.standby_cluster); !servers) {
        return make_error("--standby-cluster: {}", servers.error().message);
    }
    if (!options.cluster) {
        return options.address.empty() && options.cluster_name.empty()
                   ? Status(Ok{})
                   : Error{"--address and --cluster-name need --cluster"};
    }
    const std::pair<bool, const char *> excluded[] = {{!options.conninfo.empty(), "a connection string, -p, -U or -d"},
                                                      {!options.directory.empty(), "--directory"},
                                                      {!options.listen.empty(), "--listen"},
                                                      {!options.standby_cluster.empty(), "--standby-cluster"},
                                                      {options.no_failover, "--no-failover"},
                                                      {options.print_sql, "--print-sql"},
                                                      {!options.start, "--no-start"}};
    for (const auto &[is_given, what] : excluded) {
        if (is_given) {
            return make_error("--cluster cannot be used with {}", what);
        }
    }
    return options.address.empty() || PeerAddress::from_text(options.address)
               ? Status(Ok{})
               : make_error("--address must be an IP address without a prefix length, such as 192.0.2.100, not \"{}\"",
                            printable(options.address));
}

} // namespace

Result<InitOptions> parse_init(std::span<const std::string> words) {
    InitOptions options;
    std::string connection;
    const auto store_connection = [&](const std::string &word) -> Status {
        if (!std::exchange(connection, word).empty()) {
            return Error{
                "only one connection string is allowed; list several servers like this: postgresql://postgres@db1,db2"};
        }
        return Ok{};
    };
    std::vector<ConninfoOption> parts;
    const auto store_part = [&](const std::string &keyword) {
        return [&, keyword](const std::string &value) -> Status {
            if (keyword == "dbname" && is_conninfo(value)) {
                return store_connection(value);
            }
            parts.push_back({keyword, value});
            return Ok{};
        };
    };
    const auto store_filled = [](const char *option, std::string &target) {
        return [option, &target](const std::string &value) -> Status {
            target = value;
            return value.empty() ? make_error("{} needs a value", option) : Status(Ok{});
        };
    };
    const bool h_is_host = names_host_with_h(words);
    const OptionSpec specs[] = {
        {"host", h_is_host ? 'h' : '\0', OptionValue::required, store_part("host")},
        {"port", 'p', OptionValue::required, store_part("port")},
        {"username", 'U', OptionValue::required, store_part("user")},
        {"dbname", 'd', OptionValue::required, store_part("dbname")},
        {"directory", 0, OptionValue::required, store_value(options.directory)},
        {"role", 0, OptionValue::required, store_value(options.role)},
        {"listen", 0, OptionValue::required, store_value(options.listen)},
        {"standby-cluster", 0, OptionValue::required, store_filled("--standby-cluster", options.standby_cluster)},
        {"no-failover", 0, OptionValue::none, store_constant(options.no_failover, true)},
        {"synchronous", 0, OptionValue::none, store_constant(options.synchronous, true)},
        {"use-slots", 0, OptionValue::none, store_constant(options.use_slots, true)},
        {"yes", 0, OptionValue::none, store_constant(options.yes, true)},
        {"print-sql", 0, OptionValue::none, store_constant(options.print_sql, true)},
        {"no-start", 0, OptionValue::none, store_constant(options.start, false)},
        {"take-over", 0, OptionValue::none, store_constant(options.take_over, true)},
        {"cluster", 0, OptionValue::none, store_constant(options.cluster, true)},
        {"address", 0, OptionValue::required, store_filled("--address", options.address)},
        {"cluster-name", 0, OptionValue::required, store_filled("--cluster-name", options.cluster_name)},
        {"help", h_is_host ? '\0' : 'h', OptionValue::none, store_constant(options.help, true), true},
    };
    const Status read = read_exact_options(words, specs, [&](const std::string &word) -> Status {
        return word.starts_with('-') ? make_error("unknown option {}", word.substr(0, word.find('=')))
                                     : store_connection(word);
    });
    if (!read || options.help) {
        return read ? Result<InitOptions>(options) : read.error();
    }
    if (!is_valid_role_name(options.role)) {
        return make_error("--role must consist of lower-case letters, digits and _; the maximum length is {}",
                          kMaxRoleLength);
    }
    if (options.cluster && parts.size() == 1 && parts.front().keyword == "host") {
        options.host = std::exchange(parts, {}).front().value;
    }
    const auto conninfo = join_connection(connection, parts);
    if (!conninfo) {
        return conninfo.error();
    }
    options.conninfo = *conninfo;
    const Status fit = check_init_options(options);
    return fit ? Result<InitOptions>(options) : fit.error();
}

} // namespace pgbalancer
