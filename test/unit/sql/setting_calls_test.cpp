// Which settings a function's text sets and resets.
#include "sql/classifier.h"

#include <cstdio>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

std::string found_in(std::string_view text) {
    const SettingCalls calls = setting_calls_in(text);
    std::string found = calls.keeps_state ? "keeps" : "";
    for (const std::string &name : calls.sets) {
        found += (found.empty() ? "+" : " +") + name;
    }
    for (const std::string &name : calls.resets) {
        found += (found.empty() ? "-" : " -") + name;
    }
    return found;
}

TEST(a_text_shows_its_settings) {
    static const std::pair<const char *, const char *> kCases[] = {
        {"BEGIN UPDATE t SET a = DEFAULT, b = 1; END", ""},
        {"BEGIN UPDATE t -- all\n SET a = DEFAULT; END", ""},
        {"BEGIN NEW.reset := 1; PERFORM reset(); RAISE 'cannot reset it'; END", ""},
        {"SELECT set_config('work_mem', v, false)", ""},
        {"SELECT set_config('App.Tenant', v, false)", "+app.tenant"},
        {"SELECT pg_catalog.\"set_config\" ( 'a.b'::text , v, true)", "+a.b"},
        {"SELECT set_config('a.soci\xc3\x89t\xc3\xa9', v, false)", "+a.soci\xc3\x89t\xc3\xa9"},
        {"BEGIN SET \"app\".\"tenant\" = 'a'; SET SESSION b.c$d TO 1; SET LOCAL d.e = 1; END", "+app.tenant +b.c$d"},
        {"AS $$SET a.b = 1$$", "+a.b"},
        {"EXECUTE 'SELECT set_config(''a.b'', ''c'', false)'", "+a.b"},
        {"EXECUTE format('SET a.b = %L', v)", "+a.b"},
        {"plpy.execute(\"SET a.b = 1\")", "+a.b"},

        {"SELECT set_config('a.' || name, v, false)", "keeps"},
        {"SELECT set_config(name, v, local)", "keeps"},
        {"SELECT set_config(name, f(v, true), NOT true)", "keeps"},
        {"SELECT set_config('a.' || lower(name), f(g(h(v))), true)", ""},
        {"EXECUTE format('SET app.%s = %L', name, v)", "keeps"},
        {"EXECUTE format('SET %I = 1', name)", "keeps"},
        {"EXECUTE 'SET app.' || name || ' = 1'", "keeps"},
        {"EXECUTE 'SET ' || name || ' = 1'", "keeps"},
        {"EXECUTE 'SET LOCAL ' || name || ' = 1'", ""},
        {"EXECUTE 'SET search_path TO ' || name", ""},
        {"EXECUTE format('SET ROLE %I', name)", ""},
        {"EXECUTE 'UPDATE ' || name || ' SET ' || list", ""},
        {"v := 'SET app.' || name || ' = 1'; EXECUTE v", "keeps"},
        {"DECLARE v text DEFAULT 'SET ' || name || ' = 1'; BEGIN EXECUTE v; END", "keeps"},
        {"v := 'SET ' || list; EXECUTE 'UPDATE t ' || v", ""},
        {"v := 'Set ' || name || ' first'; RAISE '%', v", ""},
        {"PERFORM setseed(0)", "keeps"},
        {"PERFORM dblink_connect('a')", "keeps"},
        {"PERFORM dblink_connect('a'); PERFORM dblink_disconnect()", ""},

        {"RESET Work_Mem; RESET TIME ZONE", "-timezone -work_mem"},
        {"BEGIN /* a */ -- b\n RESET ALL; END", "-all"},
        {"BEGIN IF a THEN SET LOCAL work_mem TO DEFAULT; END IF; END", "-work_mem"},
        {"SET TIME ZONE LOCAL", "-timezone"},
        {"SELECT set_config('a.b', NULL, false)", "+a.b -a.b"},
        {"SELECT set_config(name, NULL, true)", "-all"},
        {"EXECUTE 'RESET ' || name", "-all"},
        {"EXECUTE format('RESET %I', name)", "-all"},
        {"EXECUTE format('SET LOCAL %I TO DEFAULT', name)", "-all"},
        {"EXECUTE 'SET LOCAL ' || name || ' TO DEFAULT'", "-all"},
        {"UPDATE pg_catalog.pg_settings SET setting = NULL WHERE name = v", "-all"},
    };
    int wrong = 0;
    for (const auto &[text, expected] : kCases) {
        if (const std::string found = found_in(text); found != expected) {
            printf("%s\n  expected %s\n  found    %s\n", text, expected, found.c_str());
            wrong++;
        }
        for (size_t size = 0; text[size] != '\0'; size++) {
            (void)found_in({text, size}); // a text may end anywhere
        }
    }
    assert_int_equal(wrong, 0);
}
