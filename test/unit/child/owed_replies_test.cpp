// The replies that a server owes: which replies fit, what an error skips, and how statements and transactions change.
#include "child/server/owed_replies.h"

#include <cstring>
#include <string>
#include <string_view>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::literals;

// A letter for each message: Parse, Bind, describe Portal (p) or Statement (s), Execute, Close, Sync, Query,
// FunctionCall (f), a Close answered by pgbalancer (l), the end of a COPY (c). With ' it is pgbalancer's own.
constexpr std::string_view kLetters = "QfSPBspEClc";

struct Server : OwedReplies {
    Server() : OwedReplies(100) {}
    using OwedReplies::begin_copy_in, OwedReplies::complete, OwedReplies::describe, OwedReplies::end_batch;
    using OwedReplies::end_statement, OwedReplies::fail_first, OwedReplies::failed_name, OwedReplies::skip_to_sync;
    using OwedReplies::substitute_error, OwedReplies::take_local, OwedReplies::take_rolled_back;

    void send(std::string_view messages) {
        for (size_t i = 0; i < messages.size(); i++) {
            const auto reply = static_cast<Reply>(kLetters.find(messages[i]));
            const bool ours = i + 1 < messages.size() && messages[i + 1] == '\'';
            if (reply == Reply::copy_end) {
                copy_in_ended();
            } else if (reply == Reply::close_locally) {
                expect_locally(reply, 0);
            } else {
                expect(reply, ours ? Purpose::begin : Purpose::client);
            }
            i += ours ? 1 : 0;
        }
    }
    std::string owed() const {
        std::string out;
        for (size_t i = 0; i < expected().size(); i++) {
            out += kLetters[static_cast<size_t>(expected().at(i).reply)];
            out += expected().at(i).purpose == Purpose::client ? "" : "'";
        }
        return out;
    }
    // By the type of the message, as the server says it.
    const char *answer(char type, ClientStatements *client = nullptr) {
        switch (type) {
        case '1': return complete(Reply::parse, client);
        case '2': return complete(Reply::bind, client);
        case '3': return complete(Reply::close, client);
        case 't': return describe('t', "\0\0"sv, client);
        case 'T': return describe('T', "\0\0"sv, client);
        case 'n': return describe('n', {}, client);
        case 'C': return end_statement("SELECT 1");
        case 'I': return end_statement({});
        default: return end_batch("I", client);
        }
    }
};

TEST(an_answer_fits_what_was_sent) {
    const struct {
        std::string_view sent;
        std::string_view fits; // each as the first answer
    } cases[] = {
        {"", ""},    {"P", "1"},    {"B", "2"}, {"C", "3"}, {"s", "t"},  {"p", "Tn"},
        {"E", "CI"}, {"Q", "TCIZ"}, {"f", "Z"}, {"S", "Z"}, {"PS", "1"}, {"BQ", "2"},
    };
    for (const auto &c : cases) {
        std::string fits;
        for (const char type : "123tTnCIZ"sv) {
            Server server;
            server.send(c.sent);
            if (server.answer(type) == nullptr) {
                fits += type;
            }
        }
        assert_string_equal(fits.c_str(), std::string(c.fits).c_str());
    }
}

TEST(a_malformed_reply_is_a_violation) {
    const std::string_view statuses[] = {"", "X", "II", "\0"sv};
    for (const std::string_view status : statuses) {
        Server server;
        server.send("S");
        assert_non_null(server.end_batch(status, nullptr));
    }
    Server server;
    server.send("s");
    assert_non_null(server.describe('T', "\0\0"sv, nullptr)); // columns before parameters
    assert_non_null(server.describe('t', "\0\1"sv, nullptr)); // announces one parameter, has none
}

TEST(an_error_skips_pending_messages_up_to_sync) {
    const struct {
        const char *description;
        std::string_view sent;
        std::string_view left;
        bool skipping;   // up to a Sync that has not been sent yet
        bool needs_sync; // which has to be ours
    } cases[] = {
        {"a batch", "PBES", "S", false, false},
        {"and the next", "BESPBES", "SPBES", false, false},
        {"without its Sync", "PBE", "", true, false},
        {"then a Query is skipped, too", "BEQ", "", true, false},
        {"our BEGIN, and a Query behind it", "P'B'E'Q", "S", false, true},
        {"our BEGIN, and a function call behind it", "P'f", "S", false, true},
        {"our BEGIN, and a batch behind it", "P'B'E'PBES", "S", false, false},
        {"our BEGIN, and a batch without its Sync", "P'B'E'PB", "", true, false},
        {"our Parse, in the client's batch", "P'BEQ", "", true, false},
        {"what we would answer", "PlES", "S", false, false},
    };
    for (const auto &c : cases) {
        Server server;
        server.send(c.sent);
        (void)server.fail_first();
        const bool needs_sync = server.skip_to_sync(nullptr);
        const std::string left = server.owed();
        const std::string wanted(c.left);
        if (left != wanted || server.skipping() != c.skipping || needs_sync != c.needs_sync) {
            fail_msg("%s: %s is owed", c.description, left.c_str());
        }
    }
}

TEST(syncs_sent_before_a_copy_are_not_answered) {
    const struct {
        std::string_view sent;
        bool copying; // the client has not sent its end
        std::string_view left;
    } cases[] = {
        {"Q", true, "Q"}, {"ES", true, "E"}, {"ESS", true, "E"}, {"EScS", false, "EcS"}, {"QcQ", false, "QQ"},
    };
    for (const auto &c : cases) {
        Server server;
        server.send(c.sent);
        assert_int_equal(server.begin_copy_in(), c.copying);
        assert_int_equal(server.copying_in(), c.copying);
        assert_string_equal(server.owed().c_str(), std::string(c.left).c_str());
    }
    Server server;
    server.send("Qc");
    (void)server.begin_copy_in();
    const bool ended = server.answer('Z') == nullptr && server.quiet(); // its mark goes with the Query
    server.send("c");
    assert_true(ended);
    assert_true(server.quiet()); // the copy has failed, and its end is nothing to wait for
}

TEST(local_replies_wait_for_earlier_replies) {
    Server server;
    server.send("PllS");
    assert_int_equal(server.take_local(nullptr), 0);
    assert_null(server.answer('1'));
    assert_int_equal(server.take_local(nullptr), 2);
    assert_string_equal(server.owed().c_str(), "S");
}

TEST(the_last_message_decides_whether_the_batch_is_open) {
    const struct {
        std::string_view sent;
        bool quiet;
        bool open_batch;
        bool ends_by_itself;
        uint32_t batch;
    } cases[] = {
        {"", true, false, false, 0},    {"Q", false, false, true, 1},    {"PB", false, true, false, 0},
        {"PBS", false, false, true, 1}, {"PBSP", false, true, false, 1}, {"QfS", false, false, true, 3},
        {"Qc", false, false, true, 1},
    };
    for (const auto &c : cases) {
        Server server;
        server.send(c.sent);
        assert_int_equal(server.quiet(), c.quiet);
        assert_int_equal(server.open_batch(), c.open_batch);
        assert_int_equal(server.ends_by_itself(), c.ends_by_itself);
        assert_int_equal(server.batch(), c.batch);
    }
}

TEST(the_client_is_told_of_a_transactions_end) {
    using ReportedEnd = OwedReplies::ReportedEnd;
    const struct {
        std::vector<std::string_view> tags; // "": EmptyQueryResponse; "!": an error
        ReportedEnd told;
        char status; // that follows
        bool rolled_back;
    } cases[] = {
        {{"SELECT 1"}, ReportedEnd::no, 'I', false},
        {{"COMMIT"}, ReportedEnd::last, 'I', false},
        {{"COMMIT", "SELECT 1"}, ReportedEnd::before, 'I', false},
        {{"COMMIT", ""}, ReportedEnd::before, 'I', false},
        {{"COMMIT", "BEGIN"}, ReportedEnd::no, 'T', false},
        {{"COMMIT", "SELECT 1", "PREPARE TRANSACTION"}, ReportedEnd::last, 'I', false},
        {{"ROLLBACK"}, ReportedEnd::last, 'I', true},
        {{"ROLLBACK"}, ReportedEnd::last, 'T', false}, // to a savepoint
        {{"!"}, ReportedEnd::no, 'I', true},
        {{"!"}, ReportedEnd::no, 'E', false}, // not yet
    };
    for (const auto &c : cases) {
        Server server;
        server.send("Q");
        for (const std::string_view tag : c.tags) {
            if (tag == "!") {
                (void)server.fail_first();
            } else {
                (void)server.end_statement(tag);
            }
        }
        const ReportedEnd told = server.reported_end();
        (void)server.end_batch({&c.status, 1}, nullptr);
        const bool rolled_back = server.take_rolled_back();
        assert_true(told == c.told);
        assert_true(server.reported_end() == ReportedEnd::no);
        assert_int_equal(server.transaction_status(), c.status);
        assert_int_equal(rolled_back, c.rolled_back);
    }
    Server server;
    server.send("QQ");
    (void)server.fail_first();
    (void)server.end_batch("E", nullptr);
    assert_false(server.take_rolled_back());
    (void)server.end_batch("I", nullptr);
    assert_true(server.take_rolled_back());
}

// What the client has by its names, and what the server has.
struct Statements {
    StatementCache cache{64};
    PreparedStatementTable table;
    ClientStatements client;
    Server server;

    PreparedStatementRef intern(std::string_view text) { return table.intern(text, "\0\0"sv, {}, cache); }
    void parse(std::string_view name, std::string_view text) {
        NamedStatement named(name, intern(text));
        ReplyNote note;
        note.name = name;
        note.statement = named.statement;
        named.undecided = server.add_note(std::move(note));
        server.statements().add(named.statement, named.version, named.undecided);
        server.expect(Reply::parse, Purpose::client, named.undecided);
        client.define(std::move(named));
    }
    void close(std::string_view name) {
        NamedStatement &named = *client.find_named(name);
        ReplyNote note;
        note.name = name;
        note.statement = named.statement;
        named.closed = true;
        named.undecided = server.add_note(std::move(note));
        server.expect_locally(Reply::close_locally, named.undecided);
    }
    void evict(std::string_view text) {
        ReplyNote note;
        note.statement = intern(text);
        server.statements().remove(*note.statement);
        server.expect(Reply::close, Purpose::evict, server.add_note(std::move(note)));
    }
    // Both sides' view: "a=1?" and what the server has.
    std::string known() {
        std::string out;
        for (const NamedStatement &named : client.named()) {
            out += named.name + "=" + named.statement->text() + (named.closed ? "x" : "") +
                   (named.undecided != 0 ? "?" : "") + " ";
        }
        for (const std::string_view text : {"1"sv, "2"sv}) {
            out += server.statements().touch(*intern(text)) != nullptr ? text : "-"sv;
        }
        return out;
    }
    void refuse() {
        (void)server.fail_first();
        (void)server.skip_to_sync(&client);
    }
};

TEST(statement_changes_are_confirmed_or_undone) {
    Statements here;
    here.parse("a", "1");
    assert_string_equal(here.known().c_str(), "a=1? 1-");
    (void)here.server.answer('1', &here.client);
    assert_string_equal(here.known().c_str(), "a=1 1-");
    here.parse("b", "2");
    here.close("a");
    here.evict("1");
    assert_string_equal(here.known().c_str(), "a=1x? b=2? -2");
    here.refuse();
    assert_string_equal(here.known().c_str(), "a=1 1-");
    here.server.stop_skipping();
    here.close("a");
    (void)here.server.take_local(&here.client);
    assert_string_equal(here.known().c_str(), "1-");
}

TEST(an_error_uses_the_clients_statement_name) {
    Statements here;
    here.parse("a", "1");
    assert_true(here.server.failed_name() == "a");
    (void)here.server.answer('1', &here.client);
    here.server.expect(Reply::bind, Purpose::client, here.server.add_bound("b"));
    assert_true(here.server.failed_name() == "b");
    assert_null(here.server.substitute_error());
    here.refuse();
    ReplyNote note;
    note.substitute = "ours";
    here.server.expect(Reply::bind, Purpose::client, here.server.add_note(std::move(note)));
    const std::string *instead = here.server.substitute_error();
    assert_non_null(instead);
    assert_string_equal(instead->c_str(), "ours");
}

TEST(a_compared_description_is_kept_only_for_the_server) {
    Statements here;
    here.parse("a", "1");
    (void)here.server.answer('1', &here.client);
    for (const Purpose purpose : {Purpose::compare, Purpose::client}) {
        ReplyNote note;
        note.name = "a";
        note.statement = here.intern("1");
        here.server.expect(Reply::describe_statement, purpose, here.server.add_note(std::move(note)));
        const bool right =
            here.server.answer('t', &here.client) == nullptr && here.server.answer('n', &here.client) == nullptr;
        const bool servers = here.server.statements().touch(*here.intern("1"))->shape != 0;
        const bool clients = here.client.find_named("a")->shape != 0;
        assert_true(right && servers);
        assert_int_equal(clients, purpose == Purpose::client); // after a comparison the client keeps its own
    }
}
