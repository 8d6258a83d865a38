// PostgreSQL's text formats: libpq's error messages, WAL positions, versions and synchronous_standby_names.
#include "pgclient/server_text.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(the_sqlstate_is_found_and_classified) {
    const struct {
        const char *message;
        const char *sqlstate;
        CheckOutcome outcome;
    } cases[] = {
        {"connection to server at \"127.0.0.1\", port 5432 failed: FATAL:  57P03: the database system is starting up\n"
         "LOCATION:  ProcessStartupPacket, postmaster.c:2410\n",
         "57P03", CheckOutcome::starting},
        {"connection to server on socket \"/tmp/.s.PGSQL.5432\" failed: FATAL:  28P01: password authentication "
         "failed\n",
         "28P01", CheckOutcome::alive},
        {"… failed: Connection refused\n\tIs the server running?\n… failed: SCHWERWIEGEND:  53300: zu viele "
         "Verbindungen\n",
         "53300", CheckOutcome::alive},
        {"FATAL:  57P01: terminating connection due to administrator command", "57P01", CheckOutcome::starting},
        {"connection to server at \"::1\", port 5432 failed: Connection refused\n\tIs the server running?\n", "",
         CheckOutcome::failed},
        {"FATAL:  57P0", "", CheckOutcome::failed},
        {"FATAL:  57p03: lower case is none", "", CheckOutcome::failed},
        {"FATAL:  sorry: 57P03: elsewhere", "", CheckOutcome::failed},
        {"a:  b:  c:  28000: found behind others", "28000", CheckOutcome::alive},
        {"", "", CheckOutcome::failed},
    };
    for (const auto &c : cases) {
        const std::string found(find_sqlstate(c.message));
        const CheckOutcome outcome = classify_refusal(found);
        if (found != c.sqlstate || outcome != c.outcome) {
            fail_msg("%s: \"%s\", %d", c.message, found.c_str(), static_cast<int>(outcome));
        }
    }
}

TEST(a_message_becomes_one_line) {
    const std::string refused = tidy_message("first failed: Connection refused\n\tIs it running?\n");
    const std::string verbose = tidy_message("FATAL:  57P03: starting up\nLOCATION:  f, postmaster.c:1\n");
    const std::string evil = tidy_message("FATAL:  28000: \x1b[2J");
    const std::string nothing = tidy_message("\n \n");
    assert_string_equal(refused.c_str(), "first failed: Connection refused; Is it running?");
    assert_string_equal(verbose.c_str(), "FATAL:  57P03: starting up");
    assert_string_equal(evil.c_str(), "FATAL:  28000: \\x1b[2J");
    assert_string_equal(nothing.c_str(), "");
}

TEST(a_refusal_loses_the_address_and_the_severity) {
    const std::pair<const char *, const char *> cases[] = {
        {"connection to server at x failed: FATAL:  57P03: starting up", "starting up (SQLSTATE 57P03)"},
        {"no logins: connection to server on socket x failed: FATAL:  53300: full", "no logins: full (SQLSTATE 53300)"},
        {"connection to server at x failed: Connection refused",
         "connection to server at x failed: Connection refused"},
        {"ERROR:  42501: permission denied", "ERROR:  42501: permission denied"},
    };
    for (const auto &[error, expected] : cases) {
        if (const std::string found = plain_refusal(error); found != expected) {
            fail_msg("%s: %s", error, found.c_str());
        }
    }
}

TEST(positions_are_read_as_postgresql_writes_them) {
    const struct {
        const char *text;
        uint64_t lsn;
    } good[] = {{"0/0", 0},
                {"0/3000028", 0x3000028},
                {"16/B374D848", 0x16B374D848},
                {"FFFFFFFF/FFFFFFFF", UINT64_MAX},
                {"a/b", 0xA0000000BULL}};
    for (const auto &c : good) {
        const auto lsn = parse_lsn(c.text);
        if (lsn != c.lsn || parse_lsn(lsn_text(c.lsn)) != c.lsn) {
            fail_msg("%s", c.text);
        }
    }
    for (const char *text : {"", "/", "1/", "/1", "1", "1/2/3", "1/100000000", " 1/2", "1/-2", "x/1", "1/0x2"}) {
        if (parse_lsn(text)) {
            fail_msg("\"%s\" was taken for a position", text);
        }
    }
    assert_string_equal(lsn_text(0x16B374D848).c_str(), "16/B374D848");
}

TEST(versions_convert_between_text_and_number) {
    struct {
        const char *text;
        int32_t number;
        const char *name;
    } const cases[] = {
        {"16.4", 160004, "16.4"}, {"16", 160000, "16.0"}, {"9.6.24", 90624, "9.6.24"}, {"9.5", 90500, "9.5.0"}};
    for (const char *text : {"", "x", "16.", ".4", "16.4.1", "16,4", "-16", "0.1", "16.4 ", "16.100", "99999999999",
                             "9.6.2.4", "16beta1"}) {
        assert_false(version_number(text).has_value());
    }
    for (const auto &[text, number, name] : cases) {
        if (version_number(text) != number || version_name(number) != name) {
            fail_msg("\"%s\"", text);
        }
    }
}

TEST(values_are_read_as_postgresql_reads_them) {
    const struct {
        const char *value;
        uint32_t needed;
        std::vector<std::string> names;
    } cases[] = {
        {"", 0, {}},
        {"  ", 0, {}},
        {"a", 1, {"a"}},
        {"a , b,*", 1, {"a", "b", "*"}},
        {"2", 1, {"2"}},
        {"2(a,b)", 2, {"a", "b"}},
        {"first 3 (a, 2)", 3, {"a", "2"}},
        {"ANY\t2\n(\"db-1\", \"a (b), \"\"c\"\"\")", 2, {"db-1", "a (b), \"c\""}},
        {"\"any\", \"not closed", 1, {"any", "not closed"}},
    };
    for (const auto &c : cases) {
        const SynchronousNames parsed = parse_synchronous_names(c.value);
        if (parsed.needed != c.needed || parsed.names != c.names) {
            fail_msg("%s", c.value);
        }
    }
}

TEST(commits_need_enough_listed_standbys) {
    const std::vector<std::string> two = {"One", "other"};
    assert_true(parse_synchronous_names("").is_met_by({}));
    assert_false(parse_synchronous_names("*").is_met_by({}));
    assert_true(parse_synchronous_names("one").is_met_by(two));
    assert_true(parse_synchronous_names("ANY 2 (*)").is_met_by(two));
    assert_false(parse_synchronous_names("ANY 2 (one, one, third)").is_met_by(two));
}
