// Placeholders of commands: what the real /bin/sh makes of them.
#include "common/shell_command.h"

#include <array>
#include <cstdio>
#include <cstdlib>
#include <random>
#include <string>
#include <vector>

#include "unit/test.h"

using namespace pgbalancer;

// What the command prints. Its function `show` prints each argument in brackets.
std::string printed_by(const std::string &command, const std::string &value) {
    const Placeholder placeholders[] = {{"%D", "TEST_DIRECTORY", value}, {"%d", "TEST_NUMBER", "2"}};
    const ShellCommand filled = expand_placeholders(command, placeholders);
    for (const auto &[name, content] : filled.environment) {
        setenv(name.c_str(), content.c_str(), 1);
    }
    const std::string text = "exec 2>&1; show() { for a; do printf '[%s]' \"$a\"; done; }\n" + filled.text;
    FILE *shell = popen(text.c_str(), "r");
    std::array<char, 4096> buffer{};
    const size_t size = fread(buffer.data(), 1, buffer.size(), shell);
    pclose(shell);
    return {buffer.data(), size};
}

struct Case {
    const char *command;
    const char *printed; // @ stands for the value
};

constexpr Case kPlaces[] = {
    {R"(show %D "%D" '%D')", "[@][@][@]"},
    {R"(show a%Db "a %D b" 'a %D b' %D%D)", "[a@b][a @ b][a @ b][@@]"},
    {R"(show "it's %D" 'a "%D"' \'%D\' \"%D\" "\"%D")", R"([it's @][a "@"]['@']["@"]["@])"},
    {R"(show \%D "\%D" '\%D' \\%D "\\%D")", R"([@][\@][\@][\@][\@])"},
    {R"(show $%D "$%D" '$%D' \$%D)", "[$@][$@][$@][$@]"},
    {R"x(show "$(show %D "%D" '%D')" '%D')x", "[[@][@][@]][@]"},
    {R"x(show "$( (show ')' '%D'); show "$(show '%D')")'%D'")x", "[[)][@][[@]]'@']"},
    {R"x(show "$(case a in a) show '%D';; (b) ;; esac)'%D'")x", "[[@]'@']"},
    {R"(v=`show %D "%D" '%D' \%D \\%D`; show "$v")", "[[@][@][@][@][@]]"},
    {R"(show "`show %D \"it's %D\" '%D'`")", "[[@][it's @][@]]"},
    {R"(v=`w=\`show '%D'\`; show "$w"`; show "$v")", "[[[@]]]"},
    {R"(v=%D; show "$v" "${none:-%D}" ${none:-'%D'x} "${none:-"it's %D"}" '%D')", "[@][@][@x][it's @][@]"},
    {R"(IFS=/a2; show %D %d)", "[@][2]"},
    {R"(case x%D in x%D) show same;; esac; case other in %D) show pattern;; esac)", "[same]"},
    {R"(show $((%d + (1 << %d))) '%D' %d>&1)", "[6][@][2]"},
    {R"(HOST_2=db; show ${HOST_%d} a#'%D')", "[db][a#@]"},
    {"# it's %d\nshow '%D' # \"\nshow %D", "[@][@]"},
    {"cat <<END; show '%D'\nit's \"%D\" $((%d))\nEND\nshow '%D'", "it's \"@\" 2\n[@][@]"},
    {"cat <<-'E D'\n\t$x `y` \\%D\n\tE D\nshow '%D'", "$x `y` \\@\n[@]"},
    {R"(sh -c 'printf "[%%s]" "$1"' - '%D')", "[@]"},
    {R"(show 100%% %%D %x %)", "[100%][%D][%x][%]"},
};

void check_every_place(const std::string &value) {
    for (const Case &c : kPlaces) {
        std::string expected;
        for (const char *p = c.printed; *p != '\0'; p++) {
            expected += *p == '@' ? value : std::string{*p};
        }
        if (const std::string printed = printed_by(c.command, value); printed != expected) {
            fail_msg("%s\nwith <%s> printed %s", c.command, value.c_str(), printed.c_str());
        }
    }
}

TEST(a_value_arrives_exactly) {
    for (const char *value : {"/srv/data", "", "/srv/pg  data ", "o'brien", "$(echo run)", "`echo run`", "\"", "a\\",
                              "*", "a\nb\n", "; echo run", "%d", "-n", "~", "${HOME}", "END"}) {
        check_every_place(value);
    }
}

TEST(a_random_value_arrives_exactly) {
    constexpr std::string_view kCharacters = " \t\n'\"\\`$(){}[]*?!#~;&|<>=%Dda/\x81\x88\xc3\xa4";
    std::mt19937 random(1);
    for (int round = 0; round < 25; round++) {
        std::string value;
        for (size_t size = 1 + random() % 16; size > 0; size--) {
            value += kCharacters[random() % kCharacters.size()];
        }
        check_every_place(value);
    }
}

TEST(a_second_shell_gets_plain_values) {
    const char *command = R"(sh -c 'printf "[%%s]" %D %d')";
    assert_string_equal(printed_by(command, "/srv/data").c_str(), "[/srv/data][2]");
    assert_string_equal(printed_by(command, "").c_str(), "[][2]");
    assert_string_equal(printed_by(R"(sh -c "printf '[%%s]' '%D'")", "/srv/pg data").c_str(), "[/srv/pg data]");
}

TEST(unfinished_text_is_left_to_the_shell) {
    const Placeholder placeholders[] = {{"%D", "V", "secret"}};
    constexpr std::string_view kPieces[] = {"%D", "'",  "\"", "\\", "`", "$",  "(",     ")",    "{",
                                            "}",  "<<", "-",  "#",  " ", "\n", "case ", "esac", "a"};
    std::mt19937 random(1);
    for (int round = 0; round < 20000; round++) {
        std::string command;
        for (size_t size = random() % 12; size > 0; size--) {
            command += kPieces[random() % std::size(kPieces)];
        }
        const std::string text = expand_placeholders(command, placeholders).text;
        if (text.contains('\0') || text.contains("secret")) {
            fail_msg("%s", command.c_str());
        }
    }
}
