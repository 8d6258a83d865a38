#include "failover/replication_login.h"

#include "common/log.h"
#include "failover/command_environment.h"

namespace pgbalancer {

namespace {

using ConninfoOptions = std::vector<ConninfoOption>;

Result<ConninfoOptions> conninfo_at(Workbench &bench, int node) {
    const auto row = bench.ask_row(node, "SELECT current_setting('primary_conninfo')", 1);
    if (!row) {
        return row.error();
    }
    auto options = options_in(row->front());
    if (!options) {
        return Error{bench.name(node) + ": " + options.error().message};
    }
    return options;
}

std::string option_value(const ConninfoOptions &options, std::string_view keyword) {
    const auto found = std::ranges::find(options, keyword, &ConninfoOption::keyword);
    return found == options.end() ? "" : found->value;
}

// An empty value removes the option.
void set_option(ConninfoOptions &options, const std::string &keyword, const std::string &value) {
    std::erase_if(options, [&](const ConninfoOption &option) { return option.keyword == keyword; });
    if (!value.empty()) {
        options.push_back({.keyword = keyword, .value = value});
    }
}

} // namespace

Result<std::string> replication_login(Workbench &bench, int node, int source) {
    auto own = conninfo_at(bench, node);
    if (!own) {
        return own.error();
    }
    auto model = conninfo_at(bench, source);
    if (!model) {
        return model.error();
    }
    if (!own->empty()) {
        if (option_value(*own, "dbname").empty()) { // sync_replication_slots needs one
            set_option(*own, "dbname", option_value(*model, "dbname"));
        }
        return conninfo_of(*own);
    }
    if (!bench.config.replication_user.empty()) {
        set_option(*model, "user", bench.config.replication_user);
        set_option(*model, "password", bench.config.replication_password);
    } else if (model->empty()) {
        return Error{bench.name(node) + " has no primary_conninfo: set replication_user and replication_password"};
    } else if (!may_lend_login(bench.config, conninfo_of(*model))) {
        log_at(LogLevel::warning,
               "{} gets the replication login of {}, which contains the password of cluster_admin_user; set "
               "replication_user and replication_password to avoid that",
               bench.name(node), bench.name(source));
    }
    return conninfo_of(*model);
}

} // namespace pgbalancer
