#include "cli/init_options.h"

#include <algorithm>

namespace pgbalancer {

const char *const kInitHelp =
    R"(pgbalancer [-f FILE] init [OPTION] [CONNECTION]

Sets up pgbalancer for an existing cluster. The command finds the servers, creates pgbalancer's roles and writes the
configuration. It then checks the requirements of failover, switchover, recovery and restart, starts pgbalancer, and
lists what you still have to do. You can run the command again: it keeps what is already correct.

CONNECTION is a superuser connection string in any form that psql accepts, such as postgresql://postgres@db1. It is not
stored. You can list several servers: postgresql://postgres@db1,db2:5433. The password comes from PGPASSWORD, ~/.pgpass
or a prompt.

  --listen='*'      accept clients from other machines; or give a list of addresses (sets listen_addresses)
  --print-sql       do not connect; write the configuration, and print the SQL that a superuser must run
  --no-start        do not start pgbalancer
  --directory=DIR   keep all files in DIR, to run a second pgbalancer or to run without root
  --role=NAME       name the roles NAME and NAME_admin instead of pgbalancer and pgbalancer_admin
)";

namespace {

constexpr size_t kLongestRole = 50; // leaves room for the suffix "_admin"

Error init_error(std::string text) { return {.message = std::move(text)}; }

bool is_plain_name(const std::string &name) {
    return !name.empty() && name.size() <= kLongestRole && std::ranges::all_of(name, [](char c) {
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
    for (size_t i = 0; i < words.size(); i++) {
        const std::string &word = words[i];
        const std::string name = word.substr(0, word.find('='));
        std::string *value = name == "--directory" ? &options.directory
                             : name == "--role"    ? &options.role
                             : name == "--listen"  ? &options.listen
                                                   : nullptr;
        if (word == "-h" || word == "--help") {
            options.help = true;
            return options;
        }
        if (word == "--print-sql") {
            options.print_sql = true;
        } else if (word == "--no-start") {
            options.start = false;
        } else if (value != nullptr) {
            const bool is_next = name == word;
            if (is_next && ++i == words.size()) {
                return init_error("option " + name + " needs a value");
            }
            *value = is_next ? words[i] : word.substr(name.size() + 1);
        } else if (word.starts_with('-')) {
            return init_error("unknown option " + name);
        } else if (!options.conninfo.empty()) {
            return init_error(
                "only one connection string is allowed; list several servers like this: postgresql://postgres@db1,db2");
        } else {
            options.conninfo = as_conninfo(word);
        }
    }
    if (!is_plain_name(options.role)) {
        return init_error("--role must consist of lower-case letters, digits and _; the maximum length is " +
                          std::to_string(kLongestRole));
    }
    return options;
}

} // namespace pgbalancer
