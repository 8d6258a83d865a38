// pgbalancer's own settings: their values, and what becomes of changes with the transaction they are made in.
#include "child/protocol/pooler_settings.h"

#include <string>
#include <utility>

#include "unit/test.h"

using namespace pgbalancer;

constexpr const char *kWait = "pgbalancer.max_wait";

// As SHOW tells it after it was set; an error as its SQLSTATE.
std::string set(std::string_view name, std::string_view value) {
    ClientWishes wishes;
    const Status done = set_wish(wishes, name, value, 0);
    if (!done) {
        return wishes == ClientWishes() ? done.error().sqlstate : "changed";
    }
    ClientWishes again;
    const std::string shown = shown_wish(wishes, name);
    return set_wish(again, name, shown, 0) && again == wishes ? shown : "not what it was: " + shown;
}

TEST(values) {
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
    ClientWishes at_start;
    at_start.most_wait_ms = 7;
    PoolerSettings settings(at_start);
    for (size_t i = 0; i < steps.size(); i++) {
        const bool local = steps[i] == 'l';
        i += local ? 1 : 0;
        ClientWishes changed;
        changed.most_wait_ms = static_cast<uint32_t>(steps[i] - '0');
        switch (steps[i]) {
        case 'b': settings.begin(); break;
        case 'c': settings.end(true); break;
        case 'r': settings.end(false); break;
        case 'd': settings.change(settings.at_start(), kWait, local); break;
        case 'a': settings.reset_all(); break;
        default: settings.change(changed, kWait, local); break;
        }
    }
    return shown_wish(settings.now(), kWait);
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
        const std::string found = after(without_blanks);
        assert_string_equal(found.c_str(), expected);
    }
}
