// pgbalancer's own settings: their values, and what becomes of changes with the transaction they are made in.
#include "child/protocol/pooler_settings.h"

#include <string>
#include <utility>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

constexpr const char *kWait = "pgbalancer.max_wait";

// As SHOW tells it after it was set; an error as its SQLSTATE.
std::string set(std::string_view name, std::string_view value) {
    ClientOptions client_options;
    const Status done = set_client_option(client_options, name, value, 0);
    if (!done) {
        return client_options == ClientOptions() ? done.error().sqlstate : "changed";
    }
    ClientOptions again;
    const std::string shown = show_client_option(client_options, name);
    return set_client_option(again, name, shown, 0) && again == client_options ? shown : "not what it was: " + shown;
}

TEST(setting_values_are_parsed_and_shown) {
    const std::pair<const char *, std::pair<const char *, const char *>> cases[] = {
        {"pgbalancer.report_route", {"tr", "on"}},
        {"PgBalancer.Report_Ticket", {"1", "on"}},
        {"pgbalancer.cancel_abandoned", {"no", "off"}},
        {"pgbalancer.cancel_abandoned", {"o", "22023"}},
        {"pgbalancer.cancel_abandoned", {"", "22023"}},
        {"pgbalancer.max_row_size", {"1000", "1000"}},
        {"pgbalancer.max_row_size", {"0", "22023"}},
        {"pgbalancer.max_row_size", {"1kB", "22023"}},
        {"pgbalancer.max_wait", {"-1", "22023"}},
        {"pgbalancer.ticket", {"000000000000000a-1-FF", "000000000000000a-1-ff"}},
        {"pgbalancer.ticket", {"", ""}},
        {"pgbalancer.ticket", {"on", "22023"}},
    };
    for (const auto &[name, value] : cases) {
        assert_true(is_pooler_setting(name));
        const std::string found = set(name, value.first);
        assert_string_equal(found.c_str(), value.second);
    }
    for (const char *other : {"pgbalancer.", "pgbalancer.tickets", "ticket", "work_mem", ""}) {
        assert_false(is_pooler_setting(other));
    }
}

// Each step: b(egin), c(ommit), r(ollback), d(efault), a(ll reset), a digit to set, or l with a digit to set locally.
std::string after(std::string_view steps) {
    ClientOptions at_start;
    at_start.max_wait_ms = 7;
    PoolerSettings settings(at_start);
    for (size_t i = 0; i < steps.size(); i++) {
        const bool local = steps[i] == 'l';
        i += local ? 1 : 0;
        ClientOptions changed;
        changed.max_wait_ms = static_cast<uint32_t>(steps[i] - '0');
        switch (steps[i]) {
        case 'b': settings.begin(); break;
        case 'c': settings.end(true); break;
        case 'r': settings.end(false); break;
        case 'd': settings.change(settings.at_start(), kWait, local); break;
        case 'a': settings.reset_all(); break;
        default: settings.change(changed, kWait, local); break;
        }
    }
    return show_client_option(settings.now(), kWait);
}

TEST(changes_belong_to_their_transaction) {
    const std::pair<const char *, const char *> cases[] = {
        {"", "7"},      {"1", "1"},     {"1d", "7"},   {"1a", "7"},     {"b1", "1"},    {"b1c", "1"},   {"b1r", "7"},
        {"1b2r", "1"},  {"1b2bc", "2"}, {"bl1", "1"},  {"bl1c", "7"},   {"bl1r", "7"},  {"b1l2c", "1"}, {"bl1 2c", "2"},
        {"b1l2r", "7"}, {"1bac", "7"},  {"1bar", "1"}, {"1bl2ac", "7"}, {"1bldc", "1"}, {"b1r2c", "2"}, {"1bdc", "7"},
    };
    for (const auto &[steps, expected] : cases) {
        std::string without_blanks(steps);
        std::erase(without_blanks, ' ');
        assert_string_equal(after(without_blanks).c_str(), expected);
    }
}

// ---- Tickets ----

constexpr uint64_t kCluster = 0x6f7f9ab31c2d4e5f;

TEST(a_ticket_survives_formatting) {
    const WalTicket cases[] = {{kCluster, 1, 1}, {kCluster, 0x3000148, 2}, {1, UINT64_MAX, UINT32_MAX}, {}};
    for (const WalTicket &ticket : cases) {
        const auto read = read_ticket(ticket_text(ticket), 0);
        assert_true(read && *read == ticket);
    }
    assert_string_equal(ticket_text({kCluster, 0x3000148, 0x1f}).c_str(), "6f7f9ab31c2d4e5f-1f-3000148");
    assert_string_equal(ticket_text({}).c_str(), "");
}

// The first words of the cause; nothing: it is taken.
std::string refusal(std::string_view text, uint64_t cluster = kCluster) {
    const auto read = read_ticket(text, cluster);
    return read ? "" : read.error().sqlstate + read.error().message.substr(read.error().message.find("\": ") + 2, 13);
}

TEST(invalid_tickets_are_refused) {
    const std::string none = "22023 not a value ";
    const std::string others = "22023 issued by an";
    const std::pair<const char *, std::string> cases[] = {
        {"", ""},
        {"6f7f9ab31c2d4e5f-1-3000148", ""},
        {"6F7F9AB31C2D4E5F-1-3000148", ""},
        {"6f7f9ab31c2d4e50-1-3000148", others},
        {"6f7f9ab31c2d4e5f-1-3000148-", none},
        {"6f7f9ab31c2d4e5f-1-", none},
        {"6f7f9ab31c2d4e5f-1", none},
        {"6f7f9ab31c2d4e5f", none},
        {"6f7f9ab31c2d4e5f-1-0", none},
        {"6f7f9ab31c2d4e5f-0-1", none},
        {"6f7f9ab31c2d4e5f-01-1", none},
        {"6f7f9ab31c2d4e5f-1-0x1", none},
        {"6f7f9ab31c2d4e5f-1--1", none},
        {"6f7f9ab31c2d4e5f-100000000-1", none},
        {"6f7f9ab31c2d4e5f-1-10000000000000000", none},
        {" 6f7f9ab31c2d4e5f-1-1", none},
        {"6f7f9ab31c2d4e5-1-1", none},
        {"0000000000000000-1-1", none},
        {"0/3000148", none},
        {"--", none},
    };
    for (const auto &[text, expected] : cases) {
        assert_string_equal(refusal(text).c_str(), expected.c_str());
    }
    assert_string_equal(refusal("6f7f9ab31c2d4e50-1-1", 0).c_str(), ""); // nothing is known of the cluster
}

// Timeline 1 ended at 100, 2 at 200, 4 at 300; 3 was given up. The present one is 5.
TimelineHistory history(uint32_t present) {
    TimelineHistory known{.timeline = present, .count = 3, .ends = {}};
    known.ends[0] = {.timeline = 1, .lsn = 100, .reason = {}};
    known.ends[1] = {.timeline = 2, .lsn = 200, .reason = {}};
    known.ends[2] = {.timeline = 4, .lsn = 300, .reason = {}};
    return known;
}

TEST(a_former_timeline_counts_up_to_its_end) {
    const struct {
        uint32_t timeline;
        uint64_t lsn;
        uint64_t shown;
    } cases[] = {
        {5, 400, 400}, {5, 50, 50},    {4, 250, 250}, {4, 300, 300}, {4, 350, 300},   {2, 150, 150},
        {2, 250, 200}, {1, 1000, 100}, {3, 150, 150}, {3, 250, 200}, {6, 10, kNoLsn},
    };
    for (const auto &c : cases) {
        const uint64_t shown = required_lsn({kCluster, c.lsn, c.timeline}, 5, history(5));
        assert_int_equal(shown, c.shown);
    }
    // What is known of another timeline's past, or nothing: all of it, which is more than enough.
    assert_int_equal(required_lsn({kCluster, 250, 2}, 5, history(4)), 250);
    assert_int_equal(required_lsn({kCluster, 250, 2}, 5, {}), 250);
    assert_int_equal(required_lsn({kCluster, 250, 2}, 0, {}), kNoLsn);
}

TEST(a_newer_ticket_covers_an_older_one) {
    const WalTicket older{kCluster, 500, 1};
    const WalTicket newer{kCluster, 400, 2};
    assert_true(newer.covers(older) && !older.covers(newer) && newer.covers(newer));
    assert_true(older.covers({kCluster, 499, 1}) && older.covers({}) && !WalTicket{}.covers(older));
}
