// A standby's connection string for another primary.
#include "pgclient/conninfo.h"

#include "unit/test.h"

#include <libpq-fe.h>
#include <map>
#include <string>

using namespace pgbalancer;

TEST(only_the_address_changes) {
    const struct {
        const char *conninfo;
        ServerAddress primary;
        const char *name;
        const char *redirected;
    } cases[] = {
        {"host=old port=1 user=repl password='a b' sslmode=require",
         {"new", 2},
         "",
         "host='new' port='2' user='repl' password='a b' sslmode='require'"},
        {"user=repl", {"new", 2}, "", "host='new' port='2' user='repl'"},
        {"", {"/run/pg", 5432}, "", "host='/run/pg' port='5432'"},
        {"host=old hostaddr=10.0.0.1", {"new", 2}, "", "host='new' port='2'"},
        {"postgresql://repl:pw@old:1/?application_name=a",
         {"new", 2},
         "server1",
         "host='new' port='2' user='repl' password='pw' application_name='server1'"},
        {"password='it\\'s \\\\'", {"new", 2}, "", "host='new' port='2' password='it\\'s \\\\'"},
        // Not known to every libpq.
        {"host=old sslcertmode=allow load_balance_hosts=random a_later_one='x y'",
         {"new", 2},
         "",
         "host='new' port='2' sslcertmode='allow' load_balance_hosts='random' a_later_one='x y'"},
        {"postgres://old:1,older/db?a_later_one=x%20y&gssdelegation=1",
         {"new", 2},
         "",
         "host='new' port='2' dbname='db' a_later_one='x y' gssdelegation='1'"},
    };
    for (const auto &c : cases) {
        const auto redirected = redirect_conninfo(c.conninfo, c.primary, c.name);
        assert_true(redirected.operator bool());
        assert_string_equal(redirected->c_str(), c.redirected);
    }
}

// libpq's own reader, for keywords that it knows.
TEST(connection_strings_are_parsed_as_libpq_does) {
    const char *const strings[] = {
        "",
        "  \n ",
        "host=db",
        "host = db\tport= 5432  user =repl",
        "host='a b' user='it\\'s' password='back\\\\slash'dbname=x",
        "password=a\\ b\\'c user=x\\",
        "password='' host=",
        "host=one host=two hostaddr=10.0.0.1",
        "sslmode=require application_name='server 1' target_session_attrs=any keepalives=1",
        "host",
        "host db",
        "=",
        "user='open",
        "user='open\\'",
        "user='open\\",
        "postgresql://",
        "postgres://db",
        "postgresql://db/",
        "postgresql://user@db",
        "postgresql://user:secret@db:5433/name?sslmode=require&application_name=a%20b",
        "postgresql://user%40home:p%3Aw%2F@db",
        "postgresql://:pw@db",
        "postgresql://u:p:q@db",
        "postgresql://one:1,two,three:3/db",
        "postgresql://[::1]:5432,[fe80::1]/db?connect_timeout=3",
        "postgresql://%2Frun%2Fpostgresql/db",
        "postgresql:///db?host=/run/postgresql&port=5433",
        "postgresql://db?ssl=true",
        "postgresql://db?user=&password=x",
        "postgresql://db?user",
        "postgresql://db?user=a=b",
        "postgresql://db?user=a&",
        "postgresql://db?user=%0",
        "postgresql://db?user=%00",
        "postgresql://d%zzb",
        "postgresql://[::1",
        "postgresql://[::1]x",
        "postgresql://[]",
        "postgresql://db/a/b?user=c?d",
    };
    bool same = true;
    for (const char *conninfo : strings) {
        std::map<std::string, std::string> expected;
        PQconninfoOption *theirs = PQconninfoParse(conninfo, nullptr);
        for (const PQconninfoOption *option = theirs; option != nullptr && option->keyword != nullptr; option++) {
            if (option->val != nullptr) {
                expected[option->keyword] = option->val;
            }
        }
        PQconninfoFree(theirs);
        std::map<std::string, std::string> got;
        const auto ours = parse_conninfo(conninfo);
        for (const auto &[keyword, value] : ours ? *ours : std::vector<ConninfoOption>()) {
            got[keyword] = value;
        }
        if (ours.operator bool() != (theirs != nullptr) || got != expected) {
            print_error("%s: %s\n", conninfo, ours ? "other options" : ours.error().message.c_str());
            same = false;
        }
    }
    assert_true(same);
}

TEST(a_malformed_connection_string_is_an_error) {
    const auto redirected = redirect_conninfo("host", {"new", 2});
    assert_false(redirected.operator bool());
    assert_string_equal(redirected.error().message.c_str(),
                        "primary_conninfo: missing \"=\" after \"host\" in connection info string");
}

TEST(the_address_is_extracted) {
    const auto named = conninfo_address("host=db port=7 hostaddr=10.0.0.1");
    const auto numeric = conninfo_address("hostaddr=10.0.0.1");
    const auto none = conninfo_address("");
    assert_true(named && named->host == "db" && named->port == 7);
    assert_true(numeric && numeric->host == "10.0.0.1" && numeric->port == 0);
    assert_true(none && none->host.empty());
}
