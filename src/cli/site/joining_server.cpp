#include "cli/site/joining_server.h"

#include "cli/setup/server_info.h"
#include "cli/site/primary_settings.h"
#include "common/files.h"
#include "common/network.h"
#include "common/text.h"
#include "config.h"
#include "config/config_reader.h"

#include <algorithm>
#include <clocale>
#include <filesystem>
#include <pwd.h>
#include <sys/stat.h>
#include <sys/statvfs.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr const char *kServerAccount = "postgres";
constexpr const char *kAlteredFile = "postgresql.auto.conf";
// PostgreSQL gives lower object identifiers only during initdb.
constexpr uint32_t kFirstUserOid = 16384;

// These name a server's own files and addresses, or belong to its role.
constexpr std::string_view kOwnSettings[] = {"cluster_name",
                                             "data_directory",
                                             "external_pid_file",
                                             "hba_file",
                                             "ident_file",
                                             "listen_addresses",
                                             "port",
                                             "stats_temp_directory",
                                             "primary_conninfo",
                                             "primary_slot_name",
                                             "promote_trigger_file",
                                             "synchronous_standby_names"};

bool path_exists(const std::string &path) { return access(path.c_str(), F_OK) == 0; }

std::string server_program(const std::string &version, const char *program) {
    return fmt::format("/usr/lib/postgresql/{}/bin/{}", version, program);
}

// Returns the names in a directory, except those that a recovery accepts in an empty data directory.
std::vector<std::string> data_entries(const std::string &directory) {
    std::vector<std::string> names;
    std::error_code error;
    for (const auto &entry : std::filesystem::directory_iterator(directory, error)) {
        const std::string name = entry.path().filename();
        if (name != "lost+found" && name != "pgbalancer.new" && name != kAlteredFile) {
            names.push_back(name);
        }
    }
    return names;
}

std::string control_value(std::string_view output, std::string_view label) {
    while (!output.empty()) {
        std::string_view line = take_until(output, '\n');
        if (take_until(line, ':') == label) {
            return std::string(trimmed(line));
        }
    }
    return {};
}

Result<std::string> query_cluster(const DebianCluster &cluster, const char *database, const std::string &query) {
    return program_output_as(cluster.owner,
                             {"psql", "--cluster", cluster.label(), "-XAtw", "-d", database, "-c", query});
}

// A cluster without further databases has only these two that accept connections.
ClusterContent content_by_catalogs(const DebianCluster &cluster) {
    const std::string query = fmt::format(
        "SELECT count(*) FROM (SELECT oid FROM pg_database UNION ALL SELECT oid FROM pg_authid UNION ALL "
        "SELECT oid FROM pg_tablespace UNION ALL SELECT oid FROM pg_namespace WHERE nspname !~ '^pg_' UNION ALL "
        "SELECT objid FROM pg_depend UNION ALL SELECT oid FROM pg_class) objects WHERE oid >= {} "
        "UNION SELECT count(*) FROM pg_largeobject_metadata",
        kFirstUserOid);
    for (const char *database : {"template1", "postgres"}) {
        const auto counts = query_cluster(cluster, database, query);
        if (!counts || *counts != "0\n") {
            return counts ? ClusterContent::used : ClusterContent::unknown;
        }
    }
    return ClusterContent::unused;
}

// Only its catalogs tell for sure whether a cluster is used, because ANALYZE takes object identifiers too.
LocalCluster inspect_local_cluster(const DebianCluster &cluster) {
    if (data_entries(cluster.data_directory).empty()) {
        return {.cluster = cluster, .content = ClusterContent::empty};
    }
    const auto output =
        program_output({server_program(cluster.version, "pg_controldata"), "-D", cluster.data_directory});
    const std::string control = output ? *output : "";
    const bool is_untouched =
        control_value(control, "Database cluster state") == "shut down" &&
        number_or_zero<uint32_t>(control_value(control, "Latest checkpoint's NextOID")) < kFirstUserOid;
    return {.cluster = cluster,
            .content = cluster.is_standby   ? ClusterContent::used
                       : cluster.is_running ? content_by_catalogs(cluster)
                       : is_untouched       ? ClusterContent::unused
                                            : ClusterContent::unknown,
            .system_identifier = control_value(control, "Database system identifier")};
}

bool has_locale(const std::string &name) {
    const locale_t locale = newlocale(LC_ALL_MASK, name.c_str(), nullptr);
    if (locale != nullptr) {
        freelocale(locale);
    }
    return locale != nullptr;
}

bool has_library(const std::string &version, std::string_view name) {
    name.remove_prefix(name.starts_with("$libdir/") ? std::string_view("$libdir/").size() : 0);
    const std::string path = std::filesystem::path("/usr/lib/postgresql") / version / "lib" / name;
    return path_exists(path) || path_exists(path + ".so");
}

template <class Test> std::vector<std::string> those_without(std::vector<std::string> names, Test is_present) {
    std::erase_if(names, is_present);
    return names;
}

std::string own_collation_version() {
    std::array<char, 64> text{};
    confstr(_CS_GNU_LIBC_VERSION, text.data(), text.size());
    std::string_view version = text.data(); // "glibc 2.36"
    take_until(version, ' ');
    return std::string(version);
}

Result<CopyTarget> copy_target(const std::string &path, int64_t bytes) {
    std::filesystem::path existing = path;
    while (!path_exists(existing) && existing.has_relative_path()) {
        existing = existing.parent_path();
    }
    struct stat status{};
    struct statvfs room{};
    if (stat(existing.c_str(), &status) != 0 || statvfs(existing.c_str(), &room) != 0) {
        return system_error("could not examine", existing);
    }
    return CopyTarget{path, bytes, status.st_dev, static_cast<int64_t>(room.f_bavail * room.f_frsize)};
}

// The site names these paths, so the user must have made the directories. pg_basebackup refuses even lost+found.
Status check_tablespace_directory(const std::string &location) {
    std::error_code error;
    struct stat status{};
    const passwd *owner = getpwnam(kServerAccount);
    if (stat(location.c_str(), &status) != 0 || !S_ISDIR(status.st_mode) || owner == nullptr ||
        status.st_uid != owner->pw_uid || !std::filesystem::is_empty(location, error)) {
        return make_error("the primary has a tablespace in \"{}\": make an empty directory there, owned by {}",
                          location, kServerAccount);
    }
    return Ok{};
}

Result<std::optional<DebianCluster>> find_planned_cluster(const JoinPlan &plan) {
    auto clusters = list_debian_clusters();
    if (!clusters) {
        return clusters.error();
    }
    for (DebianCluster &cluster : *clusters) {
        if (cluster.version == plan.version && cluster.name == plan.cluster_name) {
            cluster.owner = getpwnam(cluster.owner.c_str()) != nullptr ? cluster.owner : kServerAccount;
            return std::optional(cluster);
        }
    }
    return std::optional<DebianCluster>();
}

Result<DebianCluster> find_planned_standby(const JoinPlan &plan) {
    const auto cluster = find_planned_cluster(plan);
    if (!cluster || !*cluster || !(*cluster)->is_standby) {
        return cluster ? make_error("the cluster {} is no longer a standby", plan.cluster_name) : cluster.error();
    }
    return **cluster;
}

// A server may also run outside its unit.
Status stop_cluster(DebianCluster &cluster) {
    const Status stopped = status_of_program(program_output({"systemctl", "stop", cluster.unit()}));
    cluster.is_running = false;
    return stopped && control_cluster(cluster, "status") ? control_cluster(cluster, "stop") : stopped;
}

// An interrupted run may have stopped the cluster, and users may have filled it since.
ClusterContent content_before_stop(DebianCluster &cluster) {
    const ClusterContent content = inspect_local_cluster(cluster).content;
    if (content != ClusterContent::unknown || !program_output({"systemctl", "start", cluster.unit()})) {
        return content;
    }
    return content_by_catalogs(cluster);
}

// A later run finds the primary's files in the cluster's directory, so it must not copy again.
Status keep_cluster_configuration(const DebianCluster &cluster, const std::string &aside) {
    const std::string copy = aside + "/configuration";
    if (path_exists(copy)) {
        return Ok{};
    }
    auto done = program_output_as(cluster.owner, {"mkdir", "-p", "-m", "700", aside});
    done = done ? program_output_as(cluster.owner, {"cp", "-RT", cluster.config_directory(), copy + ".new"}) : done;
    return status_of_program(done ? program_output_as(cluster.owner, {"mv", "-T", copy + ".new", copy}) : done);
}

// Moves the contents, because the data directory may be a mount point. PG_VERSION goes first, so a later run can tell
// that the rest belongs to an unused cluster.
Status move_unused_cluster(DebianCluster &cluster, const std::string &aside) {
    const std::string version_file = cluster.data_directory + "/PG_VERSION";
    const bool has_begun = path_exists(aside + "/PG_VERSION") && !path_exists(version_file);
    const ClusterContent content = has_begun ? ClusterContent::unused : content_before_stop(cluster);
    if (content != ClusterContent::unused && content != ClusterContent::empty) {
        return make_error("the cluster {} may have data of its own by now, so it is left alone", cluster.label());
    }
    if (Status kept = keep_cluster_configuration(cluster, aside); !kept) {
        return kept;
    }
    if (content == ClusterContent::empty) {
        return status_of_program(
            program_output_as(cluster.owner, {"mkdir", "-p", "-m", "700", cluster.data_directory}));
    }
    if (Status stopped = stop_cluster(cluster); !stopped) {
        return stopped;
    }
    std::vector<std::vector<std::string>> programs;
    if (!has_begun) {
        programs.push_back({"mv", "-t", aside, version_file});
    }
    programs.push_back({"find", cluster.data_directory + "/", "-mindepth", "1", "-maxdepth", "1", "!", "-name",
                        "lost+found", "-exec", "mv", "-t", aside, "{}", "+"});
    for (const auto &words : programs) {
        if (const auto done = program_output_as(cluster.owner, words); !done) {
            return done.error();
        }
    }
    return Ok{};
}

template <class Test> std::string without_settings(std::string_view text, Test is_dropped) {
    std::string kept;
    while (!text.empty()) {
        const std::string_view line = take_until(text, '\n');
        const std::string_view setting = trimmed(line);
        if (!is_dropped(lower_case(setting.substr(0, setting.find_first_of(" \t='"))))) {
            kept.append(line).append("\n");
        }
    }
    return kept;
}

Status write_cluster_file(const DebianCluster &cluster, const std::string &path, std::string_view text, mode_t mode) {
    const passwd *owner = getpwnam(cluster.owner.c_str());
    const ScopedAccount account(owner->pw_uid, owner->pw_gid);
    return write_server_file(path, text, mode);
}

std::vector<ServerSetting> essential_settings(const JoinRecord &record) {
    std::vector<ServerSetting> settings = record.admission.server.essential;
    for (ServerSetting &setting : settings) {
        if (setting.name == "listen_addresses") {
            setting.value = listen_addresses_like(setting.value, record.own_address);
        }
    }
    return settings;
}

Status write_cluster_files(const DebianCluster &cluster, const JoinRecord &record) {
    const ServerFiles &server = record.admission.server;
    const std::string directory = cluster.config_directory() + "/";
    std::vector<ServerSetting> own = essential_settings(record);
    std::erase_if(own, [](const ServerSetting &setting) { return setting.name != "listen_addresses"; });
    own.insert(own.end(),
               {{"port", std::to_string(record.plan.port)},
                {"cluster_name", cluster.label()},
                {"data_directory", cluster.data_directory},
                {"external_pid_file", fmt::format("/var/run/postgresql/{}-{}.pid", cluster.version, cluster.name)}});
    for (const ServerSetting &setting : server.file_names) {
        own.push_back({setting.name, directory + setting.value});
    }
    for (const SiteFile &file : server.files) {
        const auto named = std::ranges::find(server.file_names, file.name, &ServerSetting::value);
        const bool has_settings = named == server.file_names.end() && file.name != "environment";
        std::string text = has_settings ? without_own_settings(file.text) : file.text;
        text = file.name == "postgresql.conf" ? with_server_settings(text, own) : text;
        // Debian's programs look for the port in postgresql.conf, as any user. They skip files that they cannot read.
        const mode_t mode = file.name == "postgresql.conf"                                      ? 0644
                            : named != server.file_names.end() && named->name == "ssl_key_file" ? 0600
                                                                                                : 0640;
        if (Status written = write_cluster_file(cluster, directory + file.name, text, mode); !written) {
            return written;
        }
    }
    const std::string altered = without_settings(without_own_settings(server.altered), [&](const std::string &name) {
        return std::ranges::count(server.file_names, name, &ServerSetting::name) > 0;
    });
    return write_cluster_file(cluster, cluster.data_directory + "/" + kAlteredFile, altered, 0600);
}

} // namespace

Result<JoiningMachine> inspect_joining_machine(const SiteDescription &site, const std::string &name, bool has_server) {
    const PrimaryDescription &primary = site.primary;
    JoiningMachine machine{.name = name, .release = PGBALANCER_VERSION};
    for (const ListedMachine &listed : site.machines) {
        if (listed.name != name && resolve_host(listed.host).addresses.empty()) {
            machine.unknown_hosts.push_back(listed.host);
        }
    }
    machine.missing_files = those_without(site.needed_files, path_exists);
    std::error_code error;
    for (const auto &entry : std::filesystem::directory_iterator("/usr/lib/postgresql", error)) {
        if (path_exists(entry.path() / "bin/postgres")) {
            machine.versions.push_back(entry.path().filename());
        }
    }
    if (machine.versions.empty()) {
        return machine;
    }
    const auto clusters = list_debian_clusters();
    if (!clusters) {
        return has_server ? Result<JoiningMachine>(clusters.error()) : machine;
    }
    for (const DebianCluster &cluster : *clusters) {
        machine.clusters.push_back(cluster.version == primary.version ? inspect_local_cluster(cluster)
                                                                      : LocalCluster{cluster});
    }
    machine.collation_version = own_collation_version();
    machine.missing_locales = those_without(primary.locales, has_locale);
    machine.missing_extensions = those_without(primary.extensions, [&](const std::string &extension) {
        return path_exists(fmt::format("/usr/share/postgresql/{}/extension/{}.control", primary.version, extension));
    });
    machine.missing_libraries =
        those_without(primary.libraries, [&](const std::string &one) { return has_library(primary.version, one); });
    machine.missing_server_files = those_without(primary.needed_files, path_exists);
    return machine;
}

Status check_server_plan(const JoinDecision &decision, const PrimaryDescription &primary) {
    const JoinPlan &plan = decision.plan;
    if (plan.server != ServerPlan::copy) {
        return plan.server == ServerPlan::adopt ? check_server_service_knows(plan.data_directory) : Ok{};
    }
    if (!decision.has_cluster && !data_entries(plan.data_directory).empty()) {
        return make_error("\"{}\" is not empty: choose another directory with --data-directory", plan.data_directory);
    }
    const auto cluster = find_planned_cluster(plan);
    const bool has_port = cluster && *cluster && (*cluster)->is_running && (*cluster)->port == plan.port;
    if (!has_port && !listen_tcp(plan.port, "*")) {
        return make_error("port {} is in use: choose another port for the standby with --port", plan.port);
    }
    std::vector<CopyTarget> targets;
    for (const SiteTablespace &tablespace : primary.tablespaces) {
        const bool is_inside = tablespace.location.empty();
        const Status usable = is_inside ? Ok{} : check_tablespace_directory(tablespace.location);
        const auto target = usable
                                ? copy_target(is_inside ? plan.data_directory : tablespace.location, tablespace.bytes)
                                : usable.error();
        if (!target) {
            return target.error();
        }
        targets.push_back(*target);
    }
    return check_copy_room(targets);
}

Status prepare_empty_cluster(const JoinRecord &record) {
    const JoinPlan &plan = record.plan;
    auto cluster = find_planned_cluster(plan);
    const bool is_new = cluster && !*cluster;
    if (is_new) {
        // With --datadir, pg_createcluster would give this directory to root.
        (void)program_output_as(kServerAccount, {"mkdir", "-p", "/var/lib/postgresql/" + plan.version});
        const auto created =
            program_output({"pg_createcluster", "--start-conf=auto", fmt::format("--port={}", plan.port),
                            "--datadir=" + plan.data_directory, plan.version, plan.cluster_name, "--", "--no-sync"});
        cluster = created ? find_planned_cluster(plan) : created.error();
    }
    if (!cluster || !*cluster) {
        return cluster ? Error{"pg_lsclusters does not list the new cluster"} : cluster.error();
    }
    Status done = move_unused_cluster(**cluster, record.aside);
    done = done && is_new ? status_of_program(program_output_as((*cluster)->owner, {"rm", "-rf", record.aside})) : done;
    return done ? write_cluster_files(**cluster, record) : done;
}

Status adopt_standby(const JoinRecord &record) {
    auto cluster = find_planned_standby(record.plan);
    if (!cluster) {
        return cluster.error();
    }
    DebianCluster &standby = *cluster;
    const std::vector<ServerSetting> settings = essential_settings(record);
    const std::string path = standby.data_directory + "/" + kAlteredFile;
    const auto altered = path_exists(path) ? program_output_as(standby.owner, {"cat", path}) : std::string();
    Status done =
        altered ? write_cluster_file(standby, path, with_server_settings(*altered, settings), 0600) : altered.error();
    done = done ? stop_cluster(standby) : done;
    return done ? start_standby(record.plan) : done;
}

Status start_standby(const JoinPlan &plan) {
    const auto cluster = find_planned_standby(plan);
    return cluster ? status_of_program(program_output({"systemctl", "start", cluster->unit()})) : cluster.error();
}

// The site's roles and passwords may be newer than the standby's data, so this logs in as the cluster's owner.
std::string position_needed_from_primary(const JoinPlan &plan) {
    const char *query = "SELECT greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) - '0/0' + 1 "
                        "WHERE pg_last_wal_receive_lsn() IS NOT NULL AND current_setting('restore_command') = ''";
    const auto cluster = find_planned_standby(plan);
    const auto said = cluster ? query_cluster(*cluster, "postgres", query) : cluster.error();
    const uint64_t position = said ? number_or_zero<uint64_t>(said->substr(0, said->find('\n'))) : 0;
    return position == 0 ? "" : fmt::format("{:X}/{:X}", position >> 32, position & 0xFFFFFFFF);
}

bool has_server_data(const std::string &data_directory) { return path_exists(data_directory + "/global/pg_control"); }

std::string without_own_settings(std::string_view text) {
    return without_settings(text, [](const std::string &name) {
        return std::ranges::count(kOwnSettings, name) > 0 || name.starts_with("recovery_target");
    });
}

std::string with_server_settings(std::string_view text, std::span<const ServerSetting> settings) {
    std::string changed = without_settings(
        text, [&](const std::string &name) { return std::ranges::count(settings, name, &ServerSetting::name) > 0; });
    for (const ServerSetting &setting : settings) {
        changed += fmt::format("{} = {}\n", setting.name, conf_quoted(setting.value));
    }
    return changed;
}

std::string listen_addresses_like(std::string_view primarys, const std::string &own_address) {
    return listens_everywhere(primarys) ? "*" : "localhost," + own_address;
}

} // namespace pgbalancer
