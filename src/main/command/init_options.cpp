#include "main/command/init_options.h"

#include <algorithm>

namespace pgbalancer {

const char *const kInitHelp =
    R"(pgbalancer [-f FILE] init [OPTION] [CONNECTION]

Sets pgbalancer up for an existing cluster: finds its servers, makes the roles it needs there, writes its configuration,
tries what failover, switchover, recovery and restart will need, starts it, and says what was done and what is left to
decide or to mend. Can be repeated: what is right stays as it is.

CONNECTION leads to a server as a superuser, once, and is not kept: postgresql://postgres@db1, or whatever psql takes.
Several servers may be named: postgresql://postgres@db1,db2:5433. Passwords come from where psql finds them, or are asked for.

  --listen='*'      serve other machines, too; or only at these addresses: listen_addresses
  --print-sql       connect to nobody: write the configuration, and print what a superuser has to run for it
  --no-start        leave starting it to others
  --directory=DIR   keep everything in there, for a pgbalancer beside the system's or without root
  --role=NAME       instead of "pgbalancer", and NAME_admin instead of "pgbalancer_admin"
)";

namespace {

constexpr size_t kLongestRole = 50; // another word is added

Error init_error(std::string text) { return {.message = std::move(text), .sqlstate = {}}; }

bool is_plain_name(const std::string &name) {
    return !name.empty() && name.size() <= kLongestRole && std::ranges::all_of(name, [](char c) {
        return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '_';
    });
}

// psql takes a lone word for a database. Here it can only be a server.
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
                "one connection at a time; several servers are named in one: postgresql://postgres@db1,db2");
        } else {
            options.conninfo = as_conninfo(word);
        }
    }
    if (!is_plain_name(options.role)) {
        return init_error("--role: small letters, digits and _, at most " + std::to_string(kLongestRole));
    }
    return options;
}

} // namespace pgbalancer
