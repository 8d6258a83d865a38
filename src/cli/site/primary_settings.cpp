#include "cli/site/primary_settings.h"

#include "cli/setup/server_info.h"
#include "common/files.h"
#include "common/text.h"
#include "config/config_reader.h"
#include "pgclient/server_text.h"

#include <algorithm>
#include <filesystem>
#include <fmt/format.h>
#include <sys/stat.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr const char *kPrimarySettingsFile = "conf.d/pgbalancer.conf";
constexpr int kOldestSiteVersion = 130000; // the first with max_slot_wal_keep_size
// A base backup takes two senders and a slot, and each other machine one of each.
constexpr int kSendersForSite = kPlannedMembers + 1;
constexpr int kDefaultSenders = 10;

const char *const kPresentSettingsQuery =
    "SELECT name, pg_catalog.current_setting(name), source, context = 'postmaster' FROM pg_catalog.pg_settings";

const char *const kReplicationUseQuery =
    "SELECT count(*), count(*) FILTER (WHERE datname IS NULL), (SELECT count(*) FROM pg_catalog.pg_replication_slots) "
    "FROM pg_catalog.pg_stat_activity WHERE backend_type = 'walsender'";

// A change that only waits for a restart shows as an error too.
const char *const kFileErrorsQuery =
    "SELECT sourcefile, sourceline, error FROM pg_catalog.pg_file_settings WHERE error IS NOT NULL AND NOT EXISTS "
    "(SELECT FROM pg_catalog.pg_settings s WHERE s.name = lower(pg_file_settings.name) AND context = 'postmaster') "
    "UNION ALL SELECT pg_catalog.current_setting('hba_file'), line_number, error FROM pg_catalog.pg_hba_file_rules "
    "WHERE error IS NOT NULL";

const char *const kOverrulingLinesQuery =
    "SELECT sourcefile, sourceline FROM pg_catalog.pg_file_settings WHERE lower(name) = $1 AND seqno > "
    "(SELECT max(seqno) FROM pg_catalog.pg_file_settings WHERE lower(name) = $1 AND sourcefile = $2)";

// A quarter of the free space, so that the database can still grow while a standby is away.
std::string slot_limit_for(uint64_t free_bytes) {
    constexpr uint64_t kLeastMegabytes = 64;
    const uint64_t megabytes = std::max((free_bytes >> 20) / 4, kLeastMegabytes);
    return megabytes >= 1024 ? fmt::format("{}GB", megabytes / 1024) : fmt::format("{}MB", megabytes);
}

std::string primary_settings_text(const std::vector<PlannedSetting> &plan) {
    std::string text = "# The settings that a pgbalancer site needs. They overrule those in postgresql.conf.\n"
                       "# \"pgbalancer init --cluster\" has written this file, and \"pgbalancer join\" copies it.\n";
    for (const PlannedSetting &setting : plan) {
        text += fmt::format("{} = {}\n", setting.name, conf_quoted(setting.value));
    }
    return text;
}

// Clusters from before Debian's conf.d lack the line that includes it.
Status include_settings_file(const BlockingConnection &primary, const DebianCluster &cluster) {
    const auto read = primary.query("SELECT FROM pg_catalog.pg_file_settings WHERE sourcefile = $1",
                                    {primary_settings_path(cluster)});
    if (!read || !read->empty()) {
        return read ? Status(Ok{}) : read.error();
    }
    const std::string path = cluster.config_directory() + "/postgresql.conf";
    const auto text = read_file_text(path);
    if (!text || !*text) {
        return text ? make_error("\"{}\" does not exist", path) : text.error();
    }
    return write_server_file(path, fmt::format("{}\ninclude = '{}'\n", **text, kPrimarySettingsFile));
}

Status turn_line_into_comment(const std::string &path, int line) {
    const auto text = read_file_text(path);
    if (!text || !*text) {
        return text ? make_error("\"{}\" does not exist", path) : text.error();
    }
    std::string changed;
    std::string_view rest = **text;
    for (int number = 1; !rest.empty(); number++) {
        changed += fmt::format("{}{}\n", number == line ? fmt::format("# Now in {}: ", kPrimarySettingsFile) : "",
                               take_until(rest, '\n'));
    }
    return write_server_file(path, changed);
}

Status remove_overruling_lines(const BlockingConnection &primary, const DebianCluster &cluster,
                               const std::string &name) {
    const auto lines = primary.query(kOverrulingLinesQuery, {name, primary_settings_path(cluster)});
    if (!lines) {
        return lines.error();
    }
    for (const std::vector<std::string> &line : *lines) {
        Status removed = line[0].ends_with("/postgresql.auto.conf")
                             ? primary.run_script("ALTER SYSTEM RESET " + sql_identifier(name))
                             : turn_line_into_comment(line[0], number_or_zero<int>(line[1]));
        if (!removed) {
            return removed;
        }
    }
    return Ok{};
}

} // namespace

std::string PrimaryFacts::value_of(std::string_view name) const {
    const auto found = settings.find(name);
    return found == settings.end() ? "" : found->second.value;
}

int PrimaryFacts::number_of(std::string_view name) const { return number_or_zero<int>(value_of(name)); }

int PrimaryFacts::usable_connections() const {
    constexpr int kReservedByDefault = 3;
    const int reserved = number_of("superuser_reserved_connections") + number_of("reserved_connections");
    return number_of("max_connections") - std::max(reserved - kReservedByDefault, 0);
}

Result<PrimaryFacts> read_primary_facts(const BlockingConnection &primary, const DebianCluster &cluster) {
    const auto settings = primary.query(kPresentSettingsQuery);
    const auto use = settings ? primary.query(kReplicationUseQuery) : settings;
    const auto errors = use ? primary.query(kFileErrorsQuery) : use;
    if (!errors) {
        return make_error("could not read the settings of {}: {}", cluster.label(), errors.error().message);
    }
    if (!errors->empty()) {
        const std::vector<std::string> &first = errors->front();
        return make_error("PostgreSQL could not start again; correct line {} of \"{}\": {}", first[1], first[0],
                          first[2]);
    }
    PrimaryFacts facts;
    for (const std::vector<std::string> &row : *settings) {
        facts.settings[row[0]] = {.value = row[1], .source = row[2], .needs_restart = row[3] == "t"};
    }
    facts.senders = number_or_zero<int>(use->front()[0]);
    facts.standbys = number_or_zero<int>(use->front()[1]);
    facts.slots = number_or_zero<int>(use->front()[2]);
    std::error_code error;
    facts.free_wal_bytes = std::filesystem::space(cluster.data_directory + "/pg_wal", error).available;
    if (error) {
        return make_error("could not find the free space in \"{}/pg_wal\": {}", cluster.data_directory,
                          error.message());
    }
    return facts;
}

Result<std::vector<PlannedSetting>> plan_primary_settings(const PrimaryFacts &facts) {
    if (facts.number_of("server_version_num") < kOldestSiteVersion) {
        return Error{"a site needs PostgreSQL 13 or later"};
    }
    struct Need {
        const char *name;
        bool is_met;
        std::string value;
    };
    const auto is = [&](const char *name, const char *value) { return facts.value_of(name) == value; };
    const auto room_for = [&](const char *name, int used) {
        return Need{name, facts.number_of(name) >= used + kSendersForSite,
                    std::to_string(std::max(used + kSendersForSite, kDefaultSenders))};
    };
    const Need senders = room_for("max_wal_senders", facts.senders);
    if (!senders.is_met && facts.standbys > 0) {
        return make_error("max_wal_senders is too low, and a standby stops if it has less than the primary: set it to "
                          "{} and restart, first on the standbys and then here",
                          senders.value);
    }
    const Need needs[] = {
        {"listen_addresses", listens_everywhere(facts.value_of("listen_addresses")), "*"},
        {"wal_level", !is("wal_level", "minimal"), "replica"},
        {"wal_log_hints", is("wal_log_hints", "on") || is("data_checksums", "on"), "on"},
        {"full_page_writes", is("full_page_writes", "on"), "on"},
        {"synchronous_commit", is("synchronous_commit", "on") || is("synchronous_commit", "remote_apply"), "on"},
        {"hot_standby", is("hot_standby", "on"), "on"},
        {"hot_standby_feedback", is("hot_standby_feedback", "on"), "on"},
        {"max_slot_wal_keep_size", !is("max_slot_wal_keep_size", "-1"), slot_limit_for(facts.free_wal_bytes)},
        senders,
        room_for("max_replication_slots", facts.slots),
    };
    std::vector<PlannedSetting> plan;
    for (const Need &need : needs) {
        const PresentSetting &present = facts.settings.at(need.name);
        const bool is_from_file = present.source == "configuration file";
        if (!need.is_met && present.source == "command line") {
            return make_error("{} must be {}, but the server's command line sets it; see pg_ctl.conf", need.name,
                              need.value);
        }
        // The user's own value is repeated, because the other machines may not get the file that has it.
        if (!need.is_met || is_from_file) {
            plan.push_back({.name = need.name,
                            .value = need.is_met ? present.value : need.value,
                            .former = present.value,
                            .needs_restart = !need.is_met && present.needs_restart});
        }
    }
    return plan;
}

std::string primary_settings_path(const DebianCluster &cluster) {
    return cluster.config_directory() + "/" + kPrimarySettingsFile;
}

bool listens_everywhere(std::string_view addresses) {
    while (!addresses.empty()) {
        const std::string_view address = trimmed(take_until(addresses, ','));
        if (address == "*" || address == "0.0.0.0") {
            return true;
        }
    }
    return false;
}

Status write_server_file(const std::string &path, std::string_view text, std::optional<mode_t> mode) {
    std::error_code ignored; // writing then fails, too
    std::filesystem::create_directories(std::filesystem::path(path).parent_path(), ignored);
    const std::string real = mode ? path : std::filesystem::weakly_canonical(path, ignored).string();
    struct stat before{};
    const bool exists = stat(real.c_str(), &before) == 0;
    const mode_t wanted = mode.value_or(before.st_mode & 0777);
    // An edit keeps owner and mode. But the cluster's owner cannot give a file to root, and a secret must never have
    // a wider mode.
    const bool can_edit = !exists || (before.st_uid == geteuid() && (before.st_mode & 0777) == wanted);
    if (Status written = can_edit ? replace_edited_file(real, text) : replace_file(real, text, wanted); !written) {
        return make_error("could not write \"{}\": {}", path, written.error().message);
    }
    return chmod(real.c_str(), wanted) == 0 ? sync_entry(real) : system_error("could not change the mode of", path);
}

Status write_primary_settings(const BlockingConnection &primary, const DebianCluster &cluster,
                              const std::vector<PlannedSetting> &plan) {
    // The cluster's owner controls these directories, so root writes there only with that account's rights.
    struct stat directory{};
    if (stat(cluster.config_directory().c_str(), &directory) != 0) {
        return system_error("could not examine", cluster.config_directory());
    }
    const ScopedAccount as_owner(directory.st_uid, directory.st_gid);
    Status done = write_server_file(primary_settings_path(cluster), primary_settings_text(plan), 0644);
    done = done ? include_settings_file(primary, cluster) : done;
    for (const PlannedSetting &setting : plan) {
        done = done && setting.is_change() ? remove_overruling_lines(primary, cluster, setting.name) : done;
    }
    return done ? primary.run_script("SELECT pg_catalog.pg_reload_conf()") : done;
}

} // namespace pgbalancer
