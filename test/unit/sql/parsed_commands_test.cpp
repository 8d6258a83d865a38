// SET, RESET and SHOW with their values, in every spelling; and how the classifier marks pgbalancer's own settings.
#include "sql/classifier.h"
#include "sql/parsed_commands.h"

#include <string>
#include <utility>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

std::string read(std::string_view sql) {
    const auto command = read_setting_command(sql);
    if (!command) {
        return "none";
    }
    static constexpr const char *kDoes[] = {"set", "reset", "show"};
    return std::string(command->tag) + (command->local ? " local " : " ") +
           kDoes[static_cast<size_t>(command->action)] + " " + command->name + "=" + command->value;
}

TEST(a_text_is_a_reset_only_if_all_its_statements_are) {
    using enum ResetCommand;
    const std::pair<const char *, std::vector<ResetCommand>> cases[] = {
        {"DISCARD ALL", {discard_all}},
        {"discard temp;Discard/**/Temporary;;DISCARD SEQUENCES; -- end",
         {discard_temp, discard_temp, discard_sequences}},
        {"SELECT pg_advisory_unlock_all();\nCLOSE ALL;\nUNLISTEN *;\nRESET ALL;",
         {unlock_all, close_all, unlisten_all, reset_all}},
        {"SET SESSION AUTHORIZATION DEFAULT; RESET SESSION AUTHORIZATION; DEALLOCATE ALL",
         {set_default_authorization, reset_authorization, deallocate_all}},
        {"select pg_catalog . pg_advisory_unlock_all ( )", {unlock_all}},
        {"", {}},
        {"DISCARD PLANS", {}},
        {"DISCARD ALL; SELECT 1", {}},
        {"RESET ALL CLOSE ALL", {}},
        {"RESET ALL /* open", {}},
        {"RESET all.x", {}},
        {"CLOSE all_rows", {}},
        {"CLOSE all$", {}},
        {"CLOSE \"all\"", {}},
        {"UNLISTEN news", {}},
        {"SELECT pg_advisory_unlock_all() FROM t", {}},
        {"SELECT other.pg_advisory_unlock_all()", {}},
    };
    for (const auto &[sql, expected] : cases) {
        const bool is_right = read_reset_commands(sql) == expected;
        assert_string_equal(is_right ? sql : "wrong", sql);
    }
}

TEST(every_spelling_of_set_is_parsed) {
    const std::pair<const char *, const char *> cases[] = {
        {"SET pgbalancer.ticket = 'a-1-B'", "SET set pgbalancer.ticket=a-1-B"},
        {"set session PgBalancer.Ticket to 'a'", "SET set pgbalancer.ticket=a"},
        {"/* why */ SET LOCAL \"pgbalancer\".\"ticket\" = E'\\x61' ; -- so", "SET local set pgbalancer.ticket=a"},
        {"SET pgbalancer.ticket = $$it's$$", "SET set pgbalancer.ticket=it's"},
        {"SET pgbalancer.ticket = ''", "SET set pgbalancer.ticket="},
        {"SET pgbalancer.report_route = on", "SET set pgbalancer.report_route=on"},
        {"SET pgbalancer.report_route = TRUE", "SET set pgbalancer.report_route=true"},
        {"SET pgbalancer.max_wait = 10", "SET set pgbalancer.max_wait=10"},
        {"SET pgbalancer.max_wait = -10", "SET set pgbalancer.max_wait=-10"},
        {"SET pgbalancer.max_wait = 99999999999", "SET set pgbalancer.max_wait=99999999999"},
        {"SET pgbalancer.ticket = 'a', 'b'", "SET set pgbalancer.ticket=a, b"},
        {"SET pgbalancer.ticket TO DEFAULT", "SET reset pgbalancer.ticket="},
        {"SET LOCAL pgbalancer.ticket TO DEFAULT", "SET local reset pgbalancer.ticket="},
        {"RESET pgbalancer.ticket", "RESET reset pgbalancer.ticket="},
        {"SHOW pgbalancer.ticket", "SHOW show pgbalancer.ticket="},
        {"SHOW POOL_TICKET;", "SHOW show pool_ticket="},
        {"SET a = 1; SET b = 2", "none"},
        {"SELECT 1", "none"},
        {"SET pgbalancer.ticket =", "none"},
        {"", "none"},
    };
    for (const auto &[sql, expected] : cases) {
        const std::string found = read(sql);
        assert_string_equal(found.c_str(), expected);
    }
}

TEST(pgbalancer_settings_are_marked) {
    const std::pair<const char *, bool> cases[] = {
        {"SET pgbalancer.ticket = 'x'", true},
        {"RESET PGBALANCER.ticket", true},
        {"SHOW pool_ticket", true},
        {"SELECT 1; SET pgbalancer.ticket = 'x'; SELECT 2", true},
        {"SELECT set_config('a.b', 'x', false)", true}, // its text tells
        {"SET work_mem = '1MB'", false},
        {"SHOW pool_nodes", false},
        {"RESET ALL", false},
        {"SELECT 'SET pgbalancer.ticket'", false},
    };
    for (const auto &[sql, expected] : cases) {
        assert_int_equal(classify_text(sql, {}).pooler_setting, expected);
    }
}

TEST(a_hint_may_name_a_ticket) {
    const std::pair<const char *, const char *> cases[] = {
        {"/*+ pgbalancer: ticket=a-1-b */ SELECT 1", "a-1-b"}, {"/*+ PGBALANCER : Ticket = a-1-B*/ SELECT 1", "a-1-B"},
        {"/*+ pgbalancer: ticket= */ SELECT 1", ""},           {"/*+ pgbalancer: standby */ SELECT 1", ""},
        {"SELECT 1 /*+ pgbalancer: ticket=a-1-b */", ""},
    };
    for (const auto &[sql, expected] : cases) {
        const std::string found(hinted_ticket(sql));
        const bool noted = classify_text(sql, {}).hint_ticket;
        assert_string_equal(found.c_str(), expected);
        assert_int_equal(noted, !found.empty());
    }
}
