// What `init --cluster` decides from a machine's clusters and a primary's settings.
#include "cli/site/machine_setup.h"
#include "cli/site/primary_settings.h"
#include "config/pool_capacity.h"

#include "unit/test.h"

using namespace pgbalancer;

namespace {

PrimaryFacts debian_defaults() {
    return {.settings = {{"server_version_num", {"150004", "default"}},
                         {"data_checksums", {"off", "default"}},
                         {"listen_addresses", {"localhost", "default", true}},
                         {"wal_level", {"replica", "default", true}},
                         {"wal_log_hints", {"off", "default", true}},
                         {"full_page_writes", {"on", "default"}},
                         {"synchronous_commit", {"on", "default"}},
                         {"hot_standby", {"on", "default", true}},
                         {"hot_standby_feedback", {"off", "default"}},
                         {"max_slot_wal_keep_size", {"-1", "default"}},
                         {"max_wal_senders", {"10", "default", true}},
                         {"max_replication_slots", {"10", "default", true}}},
            .free_wal_bytes = uint64_t{41} << 30};
}

// Returns NAME=VALUE for each line of the file, with "!" if it needs a restart; or the error.
std::string planned_lines(const PrimaryFacts &facts) {
    const auto plan = plan_primary_settings(facts);
    if (!plan) {
        return plan.error().message;
    }
    std::string text;
    for (const PlannedSetting &setting : *plan) {
        text += setting.name + "=" + setting.value + (setting.needs_restart ? "! " : " ");
    }
    return text;
}

} // namespace

TEST(only_settings_that_are_too_weak_change) {
    PrimaryFacts facts = debian_defaults();
    assert_true(planned_lines(facts) ==
                "listen_addresses=*! wal_log_hints=on! hot_standby_feedback=on max_slot_wal_keep_size=10GB ");
    facts.settings["data_checksums"].value = "on";
    facts.settings["listen_addresses"] = {"0.0.0.0, ::", "configuration file", true};
    facts.settings["synchronous_commit"] = {"remote_apply", "configuration file"};
    facts.free_wal_bytes = 1 << 30;
    facts.slots = 9;
    assert_true(planned_lines(facts) ==
                "listen_addresses=0.0.0.0, :: synchronous_commit=remote_apply "
                "hot_standby_feedback=on max_slot_wal_keep_size=256MB max_replication_slots=13! ");
}

TEST(a_change_that_would_stop_a_standby_or_have_no_effect_is_refused) {
    PrimaryFacts facts = debian_defaults();
    facts.settings["max_wal_senders"].value = "3";
    assert_true(planned_lines(facts).ends_with("max_wal_senders=10! "));
    facts.senders = facts.standbys = 1;
    assert_true(planned_lines(facts).ends_with("first on the standbys and then here"));
    facts = debian_defaults();
    facts.settings["listen_addresses"].source = "command line";
    assert_true(planned_lines(facts).ends_with("see pg_ctl.conf"));
    facts.settings["server_version_num"].value = "120020";
    assert_true(planned_lines(facts) == "a site needs PostgreSQL 13 or later");
}

TEST(all_members_fit_into_max_connections) {
    for (const int limit : {50, 100, 200, 1000, 5000}) {
        for (const int cores : {1, 4, 96}) {
            for (const int members : {3, 4, 7}) {
                const int workers = site_workers(limit, cores);
                const int max_pool = site_max_pool(limit, members, workers);
                const int most = members * (workers * (max_pool + 5) + kMonitoringConnections);
                assert_true(workers <= cores && (members > 3 || max_pool > 0));
                assert_true(max_pool == 0 || most <= limit - kConnectionsKeptFree);
            }
        }
    }
    assert_true(site_workers(100, 8) == 1 && site_max_pool(100, 1, 1) == 21);
}

TEST(the_list_of_debian_clusters_is_read) {
    const auto clusters = parse_debian_clusters(
        "Ver Cluster Port Status                  Owner    Data directory              Log file\n"
        "13  old     5433 down,binaries_missing   postgres /srv/my data                log/my log, log/my log.csv\n"
        "15  main    5432 online,recovery,patroni other    /var/lib/postgresql/15/main syslog, /var/log/15.log\n");
    assert_true(clusters.size() == 2);
    assert_true(clusters[0].data_directory == "/srv/my data" && !clusters[0].is_running && !clusters[0].has_programs);
    assert_true(clusters[1].unit() == "postgresql@15-main.service" && clusters[1].port == 5432);
    assert_true(clusters[1].is_running && clusters[1].is_standby && clusters[1].supervisor == "patroni");
    assert_true(clusters[1].owner == "other" && clusters[1].data_directory == "/var/lib/postgresql/15/main");
}
