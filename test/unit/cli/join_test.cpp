// The decisions of `pgbalancer join`, its messages, and its changes to a server's configuration files.
#include "cli/site/join_policy.h"
#include "cli/site/joining_server.h"
#include "config/config_loader.h"
#include "config/described_changes.h"

#include <functional>

#include "unit/test.h"

using namespace pgbalancer;

namespace {

ListedMachine running(int number) {
    const std::string name = fmt::format("db{}", number + 1);
    return {.number = number,
            .name = name,
            .host = name,
            .is_member = true,
            .is_alive = true,
            .votes = true,
            .server_port = 5432,
            .server_answers = true,
            .is_primary = number == 0,
            .streams = number != 0,
            .is_synchronous = number == 1};
}

ListedMachine lost(int number, const char *name) {
    return {.number = number, .name = name, .host = name, .is_member = true, .server_port = 5432};
}

LocalCluster cluster(const char *name, uint16_t port, ClusterContent content, const char *identifier = "9") {
    DebianCluster debian;
    debian.version = "15";
    debian.name = name;
    debian.port = port;
    debian.data_directory = std::string("/data/") + name;
    return {debian, content, identifier};
}

LocalCluster standby(const char *name, uint16_t port) {
    LocalCluster local = cluster(name, port, ClusterContent::used, "7");
    local.cluster.is_standby = true;
    return local;
}

// A machine called "new" with an unused cluster, before a site of one machine.
struct Scene {
    SiteDescription site{.release = "5.2.0",
                         .identity = "site",
                         .caller_host = "192.0.2.12",
                         .machines = {running(0)},
                         .primary = {"15", "main", 5432, "7", 100},
                         .max_pool = 21};
    JoiningMachine machine{"new", "5.10.0", {"15"}, {cluster("main", 5432, ClusterContent::unused)}};
    JoinChoices choices;

    std::string outcome() const {
        const auto decision = decide_join(site, machine, choices);
        std::string text = decision ? "" : "refused: " + decision.error().message;
        if (decision) {
            for (const std::string &line : describe_join(site, *decision, choices, machine.name, "ASIDE")) {
                text += line + ". ";
            }
            text += fmt::format("in {}, replaces {}, {} warnings", decision->plan.data_directory,
                                decision->plan.replaces, decision->warnings.size());
        }
        return text;
    }
};

bool has(const std::string &text, std::string_view part) { return text.contains(part); }

} // namespace

TEST(what_a_joining_machine_does_with_what_it_finds) {
    using enum ClusterContent;
    struct Case {
        std::function<void(Scene &)> arrange;
        const char *expected;
        const char *absent = "refused";
    };
    const auto with_cluster = [](const LocalCluster &local) { return [=](Scene &s) { s.machine.clusters = {local}; }; };
    const auto with_listed = [](const ListedMachine &one) { return [=](Scene &s) { s.site.machines.push_back(one); }; };
    ListedMachine unclaimed{.number = 4, .name = "server4", .host = "x", .is_at_caller = true, .server_port = 5432};
    unclaimed.server_answers = true;
    const Case cases[] = {
        {[](Scene &) {}, "stop the unused cluster 15/main, and move its files to ASIDE"},
        {[](Scene &s) { s.machine.clusters = {}; }, "in /var/lib/postgresql/15/main, replaces -1", "ASIDE"},
        {with_cluster(cluster("main", 5433, empty, "")), "15/main a standby on port 5433", "unused"},
        {with_cluster(cluster("main", 5433, empty, "")),
         "/data/main is empty or not mounted, and keep a copy in ASIDE"},
        {with_cluster(standby("a-b", 5440)), "a hyphen in its name", "make"},
        {[](Scene &s) { s.choices = {.cluster_name = "a-b", .port = 5433}; }, "a hyphen in its name", "make"},
        {with_cluster(standby("other", 5440)), "restart the standby 15/other", "copy of the primary"},
        {with_cluster(cluster("main", 5432, used)), "has data of its own. To leave it alone", "make"},
        {with_cluster(cluster("main", 5432, unknown)), "may have data of its own", "make"},
        {with_cluster(cluster("main", 5432, unused, "7")), "is no standby", "make"},
        {[](Scene &s) { s.machine.clusters[0].system_identifier = "7", s.choices = {false, true}; }, "a second primary",
         "make"},
        {[](Scene &s) {
             s.machine.clusters[0].system_identifier = "7", s.choices = {.cluster_name = "b", .port = 5433};
         },
         "a second primary", "make"},
        {with_cluster(cluster("other", 5432, used)), "choose another port for the standby with --port", "make"},
        {[](Scene &s) { s.machine.clusters[0].cluster.supervisor = "patroni"; }, "patroni runs", "make"},
        {[](Scene &s) { s.choices = {.cluster_name = "site", .port = 5433}; }, "15/site a standby on port 5433",
         "ASIDE"},
        {[](Scene &s) { s.choices.data_directory = "/disk"; }, "is for a new cluster", "make"},
        {[](Scene &s) { s.machine.versions = {"16"}; }, "install postgresql-15", "make"},
        {[](Scene &s) { s.machine.versions = {}, s.choices.has_server = false; }, "a member of the site", "standby"},
        {[](Scene &s) { s.machine.release = "5.1.9"; }, "the site runs pgbalancer 5.2.0", "make"},
        {[](Scene &s) { s.machine.missing_locales = {"de_DE"}, s.machine.missing_extensions = {"postgis"}; },
         "locales\"\n  and missing extensions: postgis", "make"},
        {[](Scene &s) { s.machine.unknown_hosts = {"db1"}; }, "cannot resolve: db1", "make"},
        {[](Scene &s) { s.site.primary.collation_version = "2.27"; }, "1 warnings"},
        {with_listed(lost(3, "new")), "replace the lost machine new"},
        {with_listed(lost(3, "other")), "replaces -1"},
        {[](Scene &s) { s.machine.name = "db1"; }, "has a running machine with the name db1", "make"},
        {[](Scene &s) { s.machine.name = "db1", s.site.machines[0].is_alive = false; }, "running machine", "make"},
        {[](Scene &s) { s.site.machines[0].is_at_caller = true; }, "has this machine's address", "make"},
        {with_listed(unclaimed), "is running, so it cannot be replaced", "make"},
        {[&](Scene &s) { with_listed(unclaimed)(s), with_cluster(standby("main", 5432))(s); }, "replaces 4", "lost"},
        {[](Scene &s) { s.site.machines = {running(0), running(1)}; }, "standby", "max_pool"},
        {[](Scene &s) { s.site.machines = {running(0), running(1), running(2)}; }, "lower max_pool from 21 to "},
        {[](Scene &s) { s.site.machines = {running(0), running(1), running(2)}, s.choices = {false, true}; },
         "a witness", "max_pool"},
        {[](Scene &s) { s.site.machines = {running(0), running(1), running(2)}, s.site.workers = 4; },
         "max_connections = 100 is too low for 4 members", "make"},
    };
    for (const Case &one : cases) {
        Scene scene;
        one.arrange(scene);
        const std::string outcome = scene.outcome();
        if (!has(outcome, one.expected) || has(outcome, one.absent)) {
            fail_msg("expected \"%s\" without \"%s\": %s", one.expected, one.absent, outcome.c_str());
        }
    }
}

TEST(a_removed_machines_number_is_used_last) {
    assert_int_equal(*free_machine_number(std::vector{running(0), running(2)}), 3);
    assert_int_equal(*free_machine_number(std::vector{running(0), running(kMaxPeers - 1)}), 1);
}

TEST(targets_on_one_file_system_need_room_together) {
    constexpr int64_t kGigabyte = 1 << 30;
    std::vector<CopyTarget> targets{{"/a", 6 * kGigabyte, 1, 10 * kGigabyte}, {"/b", 6 * kGigabyte, 2, 10 * kGigabyte}};
    assert_true(static_cast<bool>(check_copy_room(targets)));
    targets[1].device = 1;
    assert_string_equal(check_copy_room(targets).error().message.c_str(),
                        "the copy needs 13.3 GB on the file system of \"/a\", where 10.0 GB are free");
}

TEST(a_site_is_called_ready_only_if_any_machine_may_fail) {
    const std::vector three{running(0), running(1), running(2)};
    const auto after = [&](size_t number, bool ListedMachine::*property) {
        std::vector changed = three;
        changed[number].*property = false;
        return judge_site(changed, "").text;
    };
    assert_true(judge_site(three, "").text.starts_with("Ready: 3 members and 3 servers."));
    assert_true(has(judge_site(std::span(three).first(2), "").text, "no protection yet"));
    assert_true(has(judge_site(three, "maintenance mode is on").text, "not fully protected: maintenance"));
    assert_true(has(after(2, &ListedMachine::votes), "db3 does not vote"));
    assert_true(has(after(2, &ListedMachine::streams), "db3 does not stream, or is not in use"));
    assert_true(has(after(0, &ListedMachine::is_primary), "knows no primary"));
    assert_true(has(after(1, &ListedMachine::is_synchronous), "no standby is synchronous"));
}

TEST(messages_survive_the_way_and_no_beginning_of_one_is_accepted) {
    const JoinRequest request{true, "db2", "2001:db8::2", true, false, 5432, "/data", 3};
    const SiteAdmission admission{2,  std::string("a\0\xff", 3), "", {{"pool_passwd", "x"}},
                                  {}, {{{"conf.d/a.conf", "b"}}}};
    const JoinRecord record{"db1", "site", "192.0.2.12", "/aside", {ServerPlan::adopt}, true, admission, true};
    assert_true(*read_join_request(join_message(request)) == request);
    assert_true(*read_site_description(join_message(Scene().site)) == Scene().site);
    assert_true(*read_site_admission(join_message(admission)) == admission);
    assert_true(*read_join_record(join_record_text(record)) == record);
    const std::string text = join_message(request);
    for (size_t size = 0; size < text.size(); size++) {
        assert_false(static_cast<bool>(read_join_request(text.substr(0, size))));
    }
    assert_string_equal(read_site_admission(join_message(Error{"no\x1b"})).error().message.substr(0, 2).c_str(), "no");
    assert_true(has(read_join_request(R"({"join": 2})").error().message, "install the same release"));
}

TEST(a_message_cannot_name_a_path_or_carry_a_line_of_settings) {
    for (const char *name : {"../x", "/etc/passwd", "a/../b", ".ssh", "", "a//b", "a/", "-r", "a/b/c/d"}) {
        assert_false(static_cast<bool>(read_site_admission(join_message(SiteAdmission{0, "", "", {{name, ""}}}))));
        assert_false(
            static_cast<bool>(read_site_admission(join_message(SiteAdmission{0, "", "", {}, {}, {{{name, ""}}}}))));
    }
    for (const JoinRequest &request : {JoinRequest{true, "db2\nport", "db2"}, JoinRequest{true, "db2", "a,b"},
                                       JoinRequest{true, "db2", "db2", false, false, 5432, "relative"},
                                       JoinRequest{true, "db2", "db2", false, false, 0, "", kMaxPeers}}) {
        assert_false(static_cast<bool>(read_join_request(join_message(request))));
    }
}

TEST(a_standby_gets_the_primarys_settings_except_its_own) {
    const std::string copied = without_own_settings("#port = 1\n Port=5432\nwork_mem = 8MB\nrecovery_target_lsn '0/1'\n"
                                                    "synchronous_standby_names = 'db2'\nportal.x = 1");
    assert_string_equal(copied.c_str(), "#port = 1\nwork_mem = 8MB\nportal.x = 1\n");
    const ServerSetting settings[] = {{"work_mem", "it's"}};
    assert_string_equal(with_server_settings(copied, settings).c_str(),
                        "#port = 1\nportal.x = 1\nwork_mem = 'it''s'\n");
    assert_string_equal(listen_addresses_like("localhost, 192.0.2.11", "192.0.2.12").c_str(), "localhost,192.0.2.12");
    assert_string_equal(listen_addresses_like("::1, 0.0.0.0", "192.0.2.12").c_str(), "*");
}

TEST(changes_are_refused_if_another_request_came_first) {
    const std::string before = "hostname0 = 'db1'\n";
    const std::string first = described_changes("hostname1 = 'db2'\n", before, "db2 joins");
    const std::string after = merge_overrides(before, first);
    assert_true(static_cast<bool>(check_overrides_unchanged(first, "# a comment\n" + before)));
    assert_false(
        static_cast<bool>(check_overrides_unchanged(described_changes("hostname1 = 'db3'\n", before, ""), after)));
    assert_true(static_cast<bool>(check_overrides_unchanged("hostname1 = 'db3'\n", after)));
    assert_true(description_of_changes(first) == "db2 joins" && !has(after, "joins"));
}
