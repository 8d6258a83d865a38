#include "cli/setup/promoter.h"

#include "common/files.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/text.h"
#include "pgclient/instances.h"
#include "pgclient/logins.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <fmt/format.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

// The whole comment is this, the version of the format, and " MACHINE HOST FILE". Later versions may only add to FILE.
constexpr std::string_view kPromoterPrefix = "pgbalancer promotes standbys: ";

const char *const kPromoterRecordsQuery =
    "SELECT rolname, description FROM pg_catalog.pg_roles r JOIN pg_catalog.pg_shdescription ON objoid = r.oid "
    "AND classoid = 'pg_catalog.pg_authid'::pg_catalog.regclass WHERE pg_catalog.starts_with(description, $1)";

const char *const kFreeRoleNameQuery =
    "SELECT name FROM pg_catalog.generate_series(1, 1000) n, pg_catalog.concat($1::text, nullif(n, 1)) name "
    "WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_roles WHERE rolname IN (name, name || '_admin')) ORDER BY n LIMIT 1";

struct RecordedPromoter {
    std::string role;
    std::string machine; // distinguishes machines that have one host name
    std::string host;
    std::string file;

    bool is_on_machine_of(const RecordedPromoter &other) const {
        return machine == other.machine && host == other.host;
    }
    bool is_same_as(const RecordedPromoter &other) const { return is_on_machine_of(other) && file == other.file; }
    std::string description() const { return visible(fmt::format("the pgbalancer on {} ({})", host, file)); }
};

RecordedPromoter own_promoter_record(const Config &config) {
    const auto id = read_file_text("/etc/machine-id");
    // machine-id(5) forbids to reveal the id itself.
    const Key hash = sha256("pgbalancer promoter " + (id ? id->value_or("") : ""));
    return {.role = config.cluster_admin_user,
            .machine = fmt::format("{:02x}", fmt::join(std::span(hash.bytes).first(4), "")),
            .host = local_host_name(),
            .file = config.source_path};
}

std::vector<RecordedPromoter> read_promoter_records(const BlockingConnection &primary) {
    std::vector<RecordedPromoter> records;
    const auto rows = primary.query(kPromoterRecordsQuery, {std::string(kPromoterPrefix)});
    for (const std::vector<std::string> &row : rows ? *rows : Rows()) {
        std::string_view rest = std::string_view(row[1]).substr(kPromoterPrefix.size());
        take_until(rest, ' ');
        RecordedPromoter &record = records.emplace_back();
        record.role = row[0];
        record.machine = take_until(rest, ' ');
        record.host = take_until(rest, ' ');
        record.file = rest;
    }
    return records;
}

bool is_uninstalled(const RecordedPromoter &record, const RecordedPromoter &own) {
    return record.is_on_machine_of(own) && access(record.file.c_str(), F_OK) != 0 && errno == ENOENT;
}

// The record on a role that this configuration uses is its own: members of a group share the role.
std::vector<RecordedPromoter> other_promoter_records(const BlockingConnection &primary, const Config &config) {
    const RecordedPromoter own = own_promoter_record(config);
    std::vector<RecordedPromoter> records = read_promoter_records(primary);
    std::erase_if(records, [&](const RecordedPromoter &record) {
        return record.role == own.role || record.is_same_as(own) || is_uninstalled(record, own);
    });
    return records;
}

struct RunningInstance {
    OtherInstance instance;
    std::optional<bool> promotes;

    std::string admin_role() const { return std::string(instance.user.view()) + "_admin"; }
    std::string description() const { return fmt::format("the pgbalancer at {}", instance.name.view()); }
};

std::vector<RunningInstance> running_instances(const BlockingConnection &primary, const Config &own) {
    // A new installation has the default paths so far, and so the name of another instance on this machine.
    const std::string own_name = own.backends.empty() ? "" : instance_application_name(own);
    std::vector<RunningInstance> running;
    const auto rows = primary.query(instances_query());
    for (const std::vector<std::string> &row : rows ? *rows : Rows()) {
        for (const OtherInstance &instance : parse_other_instances({row}, own_name)) {
            running.push_back({.instance = instance, .promotes = says_that_it_promotes(row[0])});
        }
    }
    return running;
}

bool is_superuser_role(const BlockingConnection &primary, const std::string &role) {
    const auto rows = primary.query("SELECT FROM pg_catalog.pg_roles WHERE rolname = $1 AND rolsuper", {role});
    return rows && !rows->empty();
}

} // namespace

std::vector<OtherPromoter> find_other_promoters(const BlockingConnection &primary, const Config &own) {
    std::vector<OtherPromoter> others;
    for (const RunningInstance &other : running_instances(primary, own)) {
        // If the instance does not say: `init` creates a superuser only for a promoter.
        if (other.promotes ? *other.promotes : is_superuser_role(primary, other.admin_role())) {
            others.push_back({.description = other.description(), .is_running = true});
        }
    }
    for (const RecordedPromoter &record : other_promoter_records(primary, own)) {
        others.push_back({.description = record.description()});
    }
    return others;
}

Status check_no_promoter_runs(const BlockingConnection &primary, const Config &own) {
    const std::vector<OtherPromoter> others = find_other_promoters(primary, own);
    return others.empty() || !others.front().is_running
               ? Status(Ok{})
               : make_error(
                     "{} is running, and promotes this cluster's standbys: stop it for good before you take over",
                     others.front().description);
}

std::vector<std::string> second_promoter_warnings(const Config &config, const BlockingConnection &primary) {
    std::vector<std::string> warnings;
    if (!promotes_standbys(config)) {
        return warnings;
    }
    const auto warn = [&](const std::string &other, const char *more_advice) {
        warnings.push_back(
            fmt::format("warning: {} promotes standbys too, so a failover can leave two primaries\n    run "
                        "\"pgbalancer init --no-failover\" for one of the two, or make them one group "
                        "(WATCHDOG.md){}",
                        other, more_advice));
    };
    std::vector<RecordedPromoter> records = other_promoter_records(primary, config);
    for (const RunningInstance &other : running_instances(primary, config)) {
        if (other.promotes.value_or(false)) {
            warn(other.description(), "");
            std::erase_if(records, [&](const RecordedPromoter &record) { return record.role == other.admin_role(); });
        }
    }
    // The sites share their roles, and the pgbalancer of a standby cluster promotes nothing.
    const auto site = primary.query("SELECT FROM pg_catalog.pg_stat_replication WHERE application_name IN "
                                    "('standby_cluster', 'pgbalancer site') UNION ALL SELECT FROM "
                                    "pg_catalog.pg_replication_slots WHERE slot_name = 'pgbalancer_site'");
    if (site && !site->empty()) {
        return warnings;
    }
    for (const RecordedPromoter &record : records) {
        warn(record.description(), "; if the other is gone for good, run \"pgbalancer init --take-over\"");
    }
    return warnings;
}

Status record_promoter(const BlockingConnection &primary, const Config &config, const std::string &admin,
                       PromoterRecord change) {
    const RecordedPromoter own = own_promoter_record(config);
    bool is_missing = change != PromoterRecord::remove;
    std::string script;
    for (const RecordedPromoter &record : read_promoter_records(primary)) {
        if (change != PromoterRecord::remove && record.role == admin && record.is_same_as(own)) {
            is_missing = false;
        } else if (record.is_same_as(own) || change == PromoterRecord::replace_all) {
            script += fmt::format("COMMENT ON ROLE {} IS NULL;\n", sql_identifier(record.role));
        }
    }
    if (is_missing) {
        script +=
            fmt::format("COMMENT ON ROLE {} IS {};\n", sql_identifier(admin),
                        sql_literal(fmt::format("{}1 {} {} {}", kPromoterPrefix, own.machine, own.host, own.file)));
    }
    // The commit must not wait for a synchronous standby that is down.
    const Status done = script.empty() ? Ok{} : primary.run_script("SET LOCAL synchronous_commit = local;\n" + script);
    return done ? done : make_error("could not record which pgbalancer promotes standbys: {}", done.error().message);
}

std::string free_role_name(const BlockingConnection &primary, const std::string &user) {
    const auto name = primary.query(kFreeRoleNameQuery, {user});
    return name && !name->empty() ? name->front().front() : user;
}

} // namespace pgbalancer
