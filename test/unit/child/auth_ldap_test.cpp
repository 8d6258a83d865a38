// Rules of method ldap: what is made of them, shown of them, and handed on.
#include "authenticator/password_check.h"
#include "child/login/hba.h"

#include <string>
#include <utility>

#include "unit/test.h"

using namespace pgbalancer;

// A URL's scope counts only if no option follows, as in PostgreSQL.
TEST(options_follow_each_other) {
    LdapOptions options;
    const std::string wrong = options.set("ldapurl", "ldaps://one.example.com:1636/dc=example?uid?base?(a=b)");
    const std::string also = options.set("ldapbinddn", "cn=reader") + options.set("ldapserver", "two");
    HbaRule rule;
    const std::string mixed = options.finish(rule);
    const auto &ldap = std::get<LdapRule>(*rule.external);
    assert_string_equal((wrong + also).c_str(), "");
    assert_string_equal(mixed.c_str(), "cannot use ldapsearchattribute together with ldapsearchfilter");
    assert_string_equal(ldap.servers.c_str(), "two");
    assert_string_equal(ldap.scheme.c_str(), "ldaps");
    assert_string_equal(ldap.base_dn.c_str(), "dc=example");
    assert_int_equal(ldap.port, 1636);
    assert_int_equal(ldap.scope, whole_subtree());
    assert_true(ldap.searches);
}

TEST(a_question_arrives_as_it_was_asked) {
    LoginQuestion question{.rule = LdapRule{.scheme = "ldaps",
                                            .servers = "a b",
                                            .port = 7,
                                            .starts_tls = true,
                                            .searches = true,
                                            .base_dn = "dc=example",
                                            .scope = 2,
                                            .bind_password = SecretText("\"x\"\n"),
                                            .filter = "(uid=$username)"},
                           .user = "Doe, John",
                           .password = SecretText(std::string(65000, 'p')),
                           .patience = std::chrono::milliseconds(1500)};
    const SecretText packet = write_question(question);
    const auto read = read_question(packet.view());
    const bool same = read && write_question(*read).view() == packet.view() && read->user == question.user &&
                      std::get<LdapRule>(read->rule).scope == 2 && read->patience == question.patience;
    const SecretText pam = write_question({.rule = PamRule{.service = "s", .uses_host_name = true}, .user = "u"});
    const auto read_pam = read_question(pam.view());
    const bool same_pam = read_pam && std::get<PamRule>(read_pam->rule).service == "s" && read_pam->user == "u";
    size_t taken_for_whole = 0;
    for (size_t size = 0; size < 200; size++) {
        taken_for_whole += read_question(packet.view().substr(0, size)) ? 1 : 0;
    }
    assert_true(same);
    assert_true(same_pam);
    assert_int_equal(taken_for_whole, 0);
    assert_true(read_answer(write_answer({.right = true})).right);
    assert_false(read_answer(write_answer({.right = false, .why_not = "+"})).right);
    assert_false(read_answer({}).right);
}

TEST(secrets_are_not_shown) {
    const std::pair<const char *, const char *> cases[] = {
        {"a ldapbindpasswd=b c", "a ldapbindpasswd=*** c"},
        {"a ldapbindpasswd=\"b c\" d", "a ldapbindpasswd=*** d"},
        {"a \"ldapbindpasswd=b c\" d", "a \"ldapbindpasswd=*** d"},
        {"a ldapbindpasswd=\"b \"\"c\"\" d\"e f", "a ldapbindpasswd=*** f"},
        {"a ldapbindpasswd=b#c", "a ldapbindpasswd=***"},
        {"a ldapbindpasswd=b,ldapbindpasswd=c d", "a ldapbindpasswd=***,ldapbindpasswd=*** d"},
        {"ldapbinddn=x", "ldapbinddn=x"},
    };
    for (const auto &[line, shown] : cases) {
        assert_string_equal(without_secrets(line).c_str(), shown);
    }
}
