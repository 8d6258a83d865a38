// What password_command is run as, and what counts as a password among what it prints.
#include "main/process/password_service.h"

#include "pgclient/logins.h"

#include <string>

#include "unit/test.h"

using namespace pgbalancer;

TEST(names_are_no_part_of_the_command) {
    const PasswordRequest question{.user = "a'b$(x)", .host = "db1", .port = 5433, .database = "shop"};
    struct Case {
        const char *command;
        size_t variables;
    };
    const Case cases[] = {{"token", 0}, {"token --user %u", 1}, {"t %u%u %h:%p/%d", 4}, {"date +%%s %x 5%", 0}};
    for (const Case &c : cases) {
        const ShellCommand command = password_command_for(c.command, question);
        assert_true(!command.text.contains(question.user));
        assert_int_equal(command.environment.size(), c.variables);
    }
    const ShellCommand command = password_command_for("%p %u", question);
    assert_string_equal(command.environment[0].second.c_str(), "5433");
    assert_string_equal(command.environment[1].second.c_str(), "a'b$(x)");
}

TEST(one_line_is_a_password) {
    const std::string long_one(7000, 'x');
    struct Case {
        std::string output;
        const char *password; // null: there is none
    };
    const Case cases[] = {
        {"secret", "secret"},
        {"secret\n", "secret"},
        {"secret\r\n", "secret"},
        {" with blanks \n", " with blanks "},
        {std::string(7000, 'x'), long_one.c_str()},
        {"", nullptr},
        {"\n", nullptr},
        {"\r\n", nullptr},
        {"a\nb\n", nullptr},
        {"a\n\n", nullptr},
        {std::string("a\0b", 3), nullptr},
        {std::string(65001, 'x'), nullptr},
    };
    for (const Case &c : cases) {
        const auto password = printed_password(c.output);
        const bool found = static_cast<bool>(password);
        const std::string text(found ? password->view() : std::string_view());
        assert_int_equal(found, c.password != nullptr);
        if (found) {
            assert_string_equal(text.c_str(), c.password);
        }
    }
}

TEST(questions_and_answers_arrive_as_they_were_sent) {
    const PasswordRequest asked{.user = "a b", .host = "::1", .port = 65535, .database = "", .refused = UINT64_MAX};
    const auto read = PasswordRequest::parse(asked.text());
    const bool same = read && read->user == asked.user && read->host == asked.host && read->port == asked.port &&
                      read->database == asked.database && read->refused == asked.refused;
    assert_true(same);
    for (const std::string &bad : {std::string(), std::string("1"), asked.text() + "x",
                                   std::string("x\0001\0a\0b\0c\0", 10), std::string("1\00070000\0a\0b\0c\0", 14)}) {
        const bool refused = !PasswordRequest::parse(bad);
        assert_true(refused);
    }
    const IssuedPassword issued{.password = SecretText("1p"), .number = 7};
    const auto answer = parse_issued_password(issued.text().view());
    const bool arrived = answer && *answer && (*answer)->number == 7 && (*answer)->password.view() == "1p";
    assert_true(arrived);
    const auto refusal = parse_issued_password(password_error_packet("ended with exit code 1").view());
    const std::string why = refusal && !*refusal ? refusal->error().message : std::string();
    assert_string_equal(why.c_str(), "password_command ended with exit code 1");
    for (const std::string_view bad : {"", "p", "p1", "x", "p0000000000000000000x1"}) {
        const bool refused = !parse_issued_password(bad);
        assert_true(refused);
    }
}
