// Points in time as people and programs write them.
#include "common/text.h"

#include "unit/test.h"

using namespace pgbalancer;

TEST(times_are_read) {
    constexpr const char *kTime = "2026-12-24T02:00:00Z";
    for (const char *text : {kTime, "2026-12-24T03:00:00+01:00", "2026-12-24 03:00:00+0100", "2026-12-24T03:00+01",
                             "2026-12-23T21:30-04:30", "2026-12-24T02:00:00.999999Z", "2026-12-24T02:00:00.0+00:00",
                             "2026-12-24T02:00:00 UTC", "2026-12-24 02:00 gmt", "2026-12-24 03:00:00 +01:00",
                             "20261224T020000Z", "20261224T0300+0100", "20261224 020000.5UTC"}) {
        const auto time = parse_timestamp(text);
        if (!time || *time != 1798077600000000 || utc_time(*time) != kTime) {
            fail_msg("%s", text);
        }
    }
}

TEST(times_are_written) {
    struct {
        int64_t wall_us;
        unsigned digits;
        const char *text;
    } const cases[] = {
        {1798077600000000, 0, "2026-12-24T02:00:00Z"},
        {1798077600012999, 0, "2026-12-24T02:00:00Z"},
        {1798077600012999, 3, "2026-12-24T02:00:00.012Z"},
        {1798077600012999, 6, "2026-12-24T02:00:00.012999Z"},
        {-1, 6, "1969-12-31T23:59:59.999999Z"},
    };
    for (const auto &[wall_us, digits, text] : cases) {
        const std::string got = utc_time(wall_us, digits);
        assert_string_equal(got.c_str(), text);
    }
}

TEST(a_time_is_never_none) {
    const auto epoch = parse_timestamp("1970-01-01T00:00:00Z");
    const auto before = parse_timestamp("1969-12-31T23:59:59Z");
    const auto last = parse_timestamp("9999-12-31T23:59:59Z");
    assert_true(epoch && *epoch == 1);
    assert_true(before && *before == -1000000);
    assert_true(last && *last == 253402300799000000);
}

TEST(what_is_no_time) {
    using enum TimestampFault;
    struct {
        const char *text;
        TimestampFault fault;
    } const cases[] = {
        {"2026-12-24T03:00:00", no_zone},
        {"2026-12-24T03:00", no_zone},
        {"2026-12-24T03:00:00.5", no_zone},
        {"", unreadable},
        {"tomorrow", unreadable},
        {"2026-12-24", unreadable},
        {"2026-02-30T03:00Z", unreadable},
        {"2026-13-01T03:00Z", unreadable},
        {"2026-12-24T25:00Z", unreadable},
        {"20261224T030000", no_zone},
        {"20261224T0300", no_zone},
        {"20261324T030000Z", unreadable},
        {"20261224T03000Z", unreadable},
        {"20261224030000Z", unreadable},
        {"2026-12-24T03:00:00  Z", unreadable},
        {"2026-12-24T03:00:00 ", unreadable},
        {"2026-12-24T03:00:00 CET", unreadable},
        {"2026-12-24T03:00:00+1", unreadable},
        {"2026-12-24T03:00:00Zz", unreadable},
        {" 2026-12-24T03:00Z", unreadable},
        {"2026-12-24T3:00Z", unreadable},
        {"1798077600", unreadable},
        {"2026-12-24T03:00:00.Z", unreadable},
        {"2026-12-24T03:00:00+01:0", unreadable},
    };
    for (const auto &[text, fault] : cases) {
        const auto time = parse_timestamp(text);
        if (time || time.error() != fault) {
            fail_msg("\"%s\"", text);
        }
    }
}
