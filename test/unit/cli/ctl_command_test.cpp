// The words behind `pgbalancer ctl`.
#include "cli/commands.h"

#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

Result<CtlRequest> parse(const std::vector<std::string> &words) { return parse_ctl_request(words); }

TEST(requests) {
    const auto detach = parse({"detach", "3", "--drain", "20"});
    const auto forced = parse({"detach", "--force", "3"});
    const auto weight = parse({"weight", "0", "2.5"});
    const auto any = parse({"promote"});
    const auto that_one = parse({"promote", "7", "--force"});
    const auto pause = parse({"pause", "--wait", "9"});
    const auto stop = parse({"stop", "fast"});
    assert_true(detach && forced && weight && any && that_one && pause && stop);
    assert_true(detach->body.kind == RequestKind::detach && detach->body.node == 3 && detach->body.seconds == 20);
    assert_true(detach->body.patient && !forced->body.patient);
    assert_false(detach->body.force);
    assert_true(forced->body.force && forced->body.node == 3);
    assert_true(weight->body.kind == RequestKind::set_weight && weight->body.weight == 2.5);
    assert_true(any->body.node == -1 && that_one->body.node == 7 && that_one->body.force);
    assert_true(pause->body.seconds == 9);
    assert_true(stop->body.mode == ShutDownMode::fast);
    assert_true(parse({"maintenance"})->body.kind == RequestKind::show_maintenance);
    assert_true(parse({"maintenance", "on"})->body.kind == RequestKind::begin_maintenance);
    assert_true(parse({"maintenance", "off"})->body.kind == RequestKind::end_maintenance);
    assert_true(parse({})->help && parse({"help"})->help);
}

TEST(what_is_done_later_or_under_conditions) {
    const auto switchover = parse({"promote", "--at", "2026-12-24T03:00:00+01:00"});
    const auto restart = parse({"restart", "2", "--if-pending", "--if-role", "standby", "--if-older-than", "16.4",
                                "--timeout", "30", "--at", "2026-12-24T02:00Z"});
    const auto now = parse({"restart", "0"});
    const auto unschedule = parse({"unschedule", "77"});
    assert_true(switchover && restart && now && unschedule);
    assert_true(switchover->body.at_us == 1798077600000000 && switchover->body.node == -1 &&
                switchover->body.leader == -1);
    assert_true(restart->body.node == 2 && restart->body.seconds == 30 && restart->body.at_us == 1798077600000000);
    const RestartConditions &conditions = restart->body.conditions;
    assert_true(conditions.pending == 1 && conditions.role == NodeRole::standby && conditions.older_than == 160004);
    assert_true(now->body.at_us == 0 && now->body.conditions == RestartConditions());
    assert_true(unschedule->body.schedule == 77);
}

TEST(parameters) {
    const auto set = parse({"set", "a=1", "b=it's \\d # = x", "c="});
    const auto reset = parse({"reset", "a", "b"});
    assert_true(set && reset);
    assert_string_equal(set->text.c_str(), "a = '1'\nb = 'it''s \\d # = x'\nc = ''\n");
    assert_string_equal(reset->text.c_str(), "a\nb\n");
}

TEST(what_makes_no_sense) {
    const std::vector<std::string> cases[] = {{"dance"},
                                              {"attach"},
                                              {"attach", "x"},
                                              {"attach", "-1"},
                                              {"attach", "1", "2"},
                                              {"weight", "1"},
                                              {"weight", "1", "nan"},
                                              {"weight", "1", "1", "--force"},
                                              {"detach", "1", "--drain"},
                                              {"detach", "1", "--drain", "-3"},
                                              {"nodes", "1"},
                                              {"restart"},
                                              {"restart", "1", "--if-role", "replica"},
                                              {"restart", "1", "--if-older-than"},
                                              {"restart", "1", "--at"},
                                              {"restart", "1", "--at", "2026-12-24T03:00:00"},
                                              {"promote", "1", "--if-pending"},
                                              {"recover", "1", "--at", "2026-12-24T03:00Z"},
                                              {"unschedule"},
                                              {"set"},
                                              {"set", "a"},
                                              {"set", "=1"},
                                              {"set", "a=1\nb=2"},
                                              {"reset", "a=1"},
                                              {"stop", "now"},
                                              {"maintenance", "ON"},
                                              {"maintenance", "on", "off"},
                                              {"attach", "99999999999"}};
    for (const auto &words : cases) {
        if (parse(words)) {
            fail_msg("accepted: %s …", words.front().c_str());
        }
    }
}
