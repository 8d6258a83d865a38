// parameter_checks.cpp: values that ALTER SYSTEM accepts, but with which a server could not start, stream or be
// reached.
#include "common/text.h"
#include "failover/operations/parameter_servers.h"

#include <algorithm>

namespace pgbalancer {

namespace {

class ValueChecks {
  public:
    ValueChecks(RunningOperation &op, const ParameterServer &server, const ServerParameters &values)
        : op_(op), server_(server), values_(values) {}

    // Returns what is wrong, or an empty text.
    std::string problem_with(std::string_view name) {
        if (name.starts_with("ssl")) {
            return is_on("ssl") ? tls_problem() : name == "ssl" ? lockout() : "";
        }
        if (name == "logging_collector" || name == "log_directory") {
            return is_on("logging_collector") ? log_problem() : "";
        }
        if (name == "max_wal_senders") {
            const auto is_node = [](const BackendConfig &node) { return !node.removed; };
            return shortage("max_wal_senders", std::ranges::count_if(op_.config.backends, is_node) - 1, "standby");
        }
        if (name == "max_replication_slots") {
            const int64_t slots = number_or_zero<int64_t>(ask("SELECT count(*) FROM pg_replication_slots"));
            return shortage("max_replication_slots", slots, "slot");
        }
        return name == "session_preload_libraries" || name == "local_preload_libraries" ? load(std::string(name)) : "";
    }

  private:
    std::string coming(const std::string &name) const {
        const auto found = values_.find(name);
        const ParameterOnServer setting = server_.setting(name);
        return found == values_.end() ? setting.in_files() : found->second.value_or(setting.without_entry());
    }

    bool is_on(const std::string &name) const {
        const std::string word = lower_case(coming(name));
        return word == "on" || word.find_first_of("ty1") == 0;
    }

    std::string ask(const std::string &query) {
        const auto row = op_.query_row(server_.node, query);
        return row ? row->front() : "";
    }

    // Runs a shell's test on the server. The path goes to the shell as input, not as a word.
    bool passes(std::string_view test, const std::string &path) {
        return bool(op_.execute(server_.node, fmt::format("COPY (SELECT {}) TO PROGRAM {}", sql_literal(path),
                                                          sql_literal(fmt::format("read -r path; {}", test)))));
    }

    std::string tls_problem() {
        for (const char *name : {"ssl_cert_file", "ssl_key_file", "ssl_ca_file", "ssl_crl_file"}) {
            if (!coming(name).empty() && !passes(R"(grep -q -e -----BEGIN -- "$path")", coming(name))) {
                return fmt::format("{} \"{}\" is no readable PEM file", name, coming(name));
            }
        }
        // The rule of PostgreSQL's check_ssl_key_file_permissions().
        return passes(R"(! find -L "$path" -perm /037 -o ! -user 0 -perm /077 | grep -q .)", coming("ssl_key_file"))
                   ? ""
                   : fmt::format("private key file \"{}\" has group or world access", coming("ssl_key_file"));
    }

    std::string lockout() {
        const bool needs_tls = server_tls_of(op_.backend(server_.node)).mode >= SslMode::require ||
                               ask("SELECT bool_or(type = 'hostssl') FROM pg_hba_file_rules") == "t";
        return needs_tls && server_.setting("ssl").value == "on"
                   ? "ssl cannot be turned off while backend_sslmode or hostssl rules in pg_hba.conf need TLS"
                   : "";
    }

    // PostgreSQL creates the directory, but not its parent.
    std::string log_problem() {
        return passes(R"sh([ -e "$path" ] || path=$(dirname -- "$path"); [ -d "$path" ] && [ -w "$path" ])sh",
                      coming("log_directory"))
                   ? ""
                   : fmt::format("the server cannot write to log_directory \"{}\"", coming("log_directory"));
    }

    std::string shortage(const std::string &name, int64_t needed, std::string_view user) const {
        return parse_number<int64_t>(coming(name)).value_or(needed) < needed
                   ? fmt::format("{} must be at least {}, one for each {}", name, needed, user)
                   : "";
    }

    // A missing library would end every login, including pgbalancer's own.
    std::string load(const std::string &name) {
        const auto libraries = value_items(name, coming(name));
        for (const std::string &library : libraries ? *libraries : std::vector<std::string>()) {
            const bool is_plugin = name == "local_preload_libraries" && !library.contains('/');
            ServerQuery query{.node = server_.node,
                              .statement = "LOAD " + sql_literal((is_plugin ? "$libdir/plugins/" : "") + library)};
            op_.surroundings.query(std::span(&query, 1), kStatementTime);
            if (!query.answer) {
                return query.answer.error().message;
            }
        }
        return {};
    }

    RunningOperation &op_;
    const ParameterServer &server_;
    const ServerParameters &values_;
};

} // namespace

Status check_value_on(RunningOperation &op, const ParameterServer &server, std::string_view name,
                      const ServerParameters &values) {
    const std::string problem = ValueChecks(op, server, values).problem_with(name);
    return problem.empty() ? Status(Ok{}) : Error{problem};
}

} // namespace pgbalancer
