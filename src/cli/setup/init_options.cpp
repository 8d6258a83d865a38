#include "cli/setup/init_options.h"

#include "common/options.h"

#include <algorithm>

namespace pgbalancer {

namespace {

constexpr size_t kMaxRoleLength = 50; // leaves room for the suffix "_admin"

bool is_valid_role_name(const std::string &name) {
    return !name.empty() && name.size() <= kMaxRoleLength && std::ranges::all_of(name, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_';
    });
}

// Treats a plain word as a server name, unlike psql, which takes it for a database name.
std::string as_conninfo(const std::string &word) {
    const bool is_conninfo = word.find('=') != std::string::npos || word.find("://") != std::string::npos;
    return is_conninfo ? word : "postgresql://" + word;
}

} // namespace

Result<InitOptions> parse_init(std::span<const std::string> words) {
    InitOptions options;
    const OptionSpec specs[] = {
        {"directory", 0, OptionValue::required, store_value(options.directory)},
        {"role", 0, OptionValue::required, store_value(options.role)},
        {"listen", 0, OptionValue::required, store_value(options.listen)},
        {"no-failover", 0, OptionValue::none, store_constant(options.no_failover, true)},
        {"synchronous", 0, OptionValue::none, store_constant(options.synchronous, true)},
        {"use-slots", 0, OptionValue::none, store_constant(options.use_slots, true)},
        {"yes", 0, OptionValue::none, store_constant(options.yes, true)},
        {"print-sql", 0, OptionValue::none, store_constant(options.print_sql, true)},
        {"no-start", 0, OptionValue::none, store_constant(options.start, false)},
        {"help", 'h', OptionValue::none, store_constant(options.help, true), true},
    };
    const Status read = read_exact_options(words, specs, [&](const std::string &word) -> Status {
        if (word.starts_with('-')) {
            return make_error("unknown option {}", word.substr(0, word.find('=')));
        }
        if (!options.conninfo.empty()) {
            return Error{
                "only one connection string is allowed; list several servers like this: postgresql://postgres@db1,db2"};
        }
        options.conninfo = as_conninfo(word);
        return Ok{};
    });
    if (read && !options.help && !is_valid_role_name(options.role)) {
        return make_error("--role must consist of lower-case letters, digits and _; the maximum length is {}",
                          kMaxRoleLength);
    }
    return read ? Result<InitOptions>(options) : read.error();
}

} // namespace pgbalancer
