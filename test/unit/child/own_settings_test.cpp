// What a client hears of where its statements ran and of its commits, and whether its ticket is known.
#include "child/session/options.h"

#include <algorithm>
#include <string>

#include "unit/test.h"

using namespace pgbalancer;

// Values of the ParameterStatus messages, each with a comma behind it.
std::string told(RouteReport &report, bool unchanged = true) {
    std::string out;
    report.append(out, {.system_identifier = 1, .lsn = 2, .timeline = 3}, unchanged);
    std::string values;
    for (std::string_view rest = out; !rest.empty();) {
        const size_t size = 1 + (static_cast<unsigned char>(rest[3]) << 8U) + static_cast<unsigned char>(rest[4]);
        const std::string_view body = rest.substr(5, size - 6);
        values.append(body.substr(body.find('\0') + 1)).append(",");
        rest.remove_prefix(size);
    }
    return values;
}

TEST(a_client_hears_where_its_statements_ran) {
    RouteReport report;
    const bool wants = report.want({.report_route = true, .ticket = {}});
    const std::string nowhere = told(report);
    report.note_statement(true);
    report.note_statement(false);
    report.note_reason("batch");
    report.note_place("a:1", "primary", "no standby"); // the next batch has been routed already
    const std::string batch = told(report, false);
    const std::string again = told(report);
    report.note_place("b:2", "standby", "no standby");
    const std::string query = told(report);
    const std::string of_batch = "a:1,primary,batch,write,changed,";
    const std::string of_query = "b:2,standby,no standby,read,unchanged,";
    assert_true(wants);
    assert_string_equal(nowhere.c_str(), ",,,,unchanged,");
    assert_string_equal(batch.c_str(), of_batch.c_str());
    assert_string_equal(again.c_str(), ",,,,unchanged,");
    assert_string_equal(query.c_str(), of_query.c_str());
}

TEST(a_client_hears_the_ticket_of_a_commit) {
    RouteReport report;
    const bool wants_nothing = !report.want({});
    report.note_commit();
    const bool nothing_due = !report.ticket_due();
    const bool wants = report.want({.report_ticket = true, .ticket = {}});
    report.note_commit();
    const bool due = report.ticket_due();
    const std::string ticket = told(report);
    const std::string once = told(report);
    const std::string expected = ticket_text({.system_identifier = 1, .lsn = 2, .timeline = 3}) + ",";
    assert_true(wants_nothing);
    assert_true(nothing_due);
    assert_true(wants);
    assert_true(due);
    assert_string_equal(ticket.c_str(), expected.c_str());
    assert_string_equal(once.c_str(), "");
}

TEST(a_ticket_covers_what_was_completed_before_it_was_asked_for) {
    CommitTicket ticket;
    const bool nothing_done = ticket.covers(0);
    const bool something_done = ticket.covers(10);
    ticket.ask(20);
    const bool not_yet = ticket.covers(10);
    ticket.set({.system_identifier = 1, .lsn = 5, .timeline = 1});
    const bool since = ticket.covers(20);
    const bool later = ticket.covers(21);
    const LogTicket given{.system_identifier = 1, .lsn = 6, .timeline = 1};
    const uint64_t newest = ticket.newest(given).lsn;
    const uint64_t own = ticket.newest({}).lsn;
    assert_true(nothing_done);
    assert_false(something_done);
    assert_false(not_yet);
    assert_true(since);
    assert_false(later);
    assert_int_equal(newest, 6);
    assert_int_equal(own, 5);
}
