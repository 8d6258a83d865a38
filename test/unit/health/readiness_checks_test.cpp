// LoginChecker against a scripted server: which answers count as a refusal or as a missing privilege.
#include "health/checks/readiness_checks.h"

#include "unit/health/scripted_server.h"

#include "unit/test.h"

using namespace pgbalancer;
using namespace pgbalancer::test;
using namespace std::chrono_literals;

const std::string kWrongPassword = error("28P01", "password authentication failed for user \"postgres\"");
const std::string kMayConfigure = answer("t");
std::string standing(const char *may_promote = "t") {
    return answer(std::vector<std::string>{"t", "1000", "3", "t", "7", "f", "900", may_promote});
}

struct LoginFixture : ScriptedNode {
    std::unique_ptr<LoginChecker> checker;

    // Two users are configured. The health check's user is tested first.
    explicit LoginFixture(std::deque<std::string> script, size_t nodes = 1) : ScriptedNode(std::move(script)) {
        config.backends.resize(nodes); // only the first node is tested
        config.cluster_admin_user = "postgres";
        checker = std::make_unique<LoginChecker>(loop, shared, addresses, config, 0);
    }

    // Returns the results a moment after the server has sent its whole script.
    NodeLogins result() {
        run_loop(loop, 5s, [this] { return server.script.empty(); });
        run_loop(loop, 25ms, [] { return false; });
        NodeLogins logins;
        (void)shared.read_logins(0, logins);
        return logins;
    }
    LoginVerdict verdict(LoginPurpose purpose) { return result().of(purpose).state; }
};

TEST(each_login_is_tried) {
    LoginFixture f({kLoggedIn, kLoggedIn, standing(), kMayConfigure});
    const NodeLogins logins = f.result();
    for (const LoginPurpose purpose : {LoginPurpose::health, LoginPurpose::positions, LoginPurpose::operations}) {
        assert_true(logins.of(purpose).state == LoginVerdict::accepted);
    }
    assert_true(logins.of(LoginPurpose::passwords).state == LoginVerdict::unknown); // auth_user is not set
    assert_int_equal(f.server.connections, 2); // positions are asked for as the health check's user
    assert_true(logins.status_monotonic_us > 0);
    assert_int_equal(logins.server_status.received_lsn, 1000);
}

TEST(a_refusal_ends_when_it_is_corrected) {
    LoginFixture f({kLoggedIn, kWrongPassword});
    const NodeLogins refused = f.result();
    f.server.script = {kLoggedIn, kLoggedIn, standing(), kMayConfigure};
    f.checker->configure(f.config);
    const NodeLogins corrected = f.result();
    assert_true(refused.of(LoginPurpose::health).state == LoginVerdict::accepted);
    assert_true(refused.of(LoginPurpose::operations).state == LoginVerdict::refused);
    assert_true(refused.of(LoginPurpose::operations).error.view().contains("password"));
    assert_int_equal(refused.status_monotonic_us, 0);
    assert_true(corrected.of(LoginPurpose::operations).state == LoginVerdict::accepted);
    assert_true(corrected.of(LoginPurpose::operations).error.view().empty());
}

TEST(a_temporary_failure_keeps_the_last_verdict) {
    for (const std::string &other : {error("53300", "sorry, too many clients already"),
                                     error("57P03", "the database system is starting up"), std::string(kHangUp)}) {
        LoginFixture f({kLoggedIn, kWrongPassword});
        const LoginVerdict before = f.verdict(LoginPurpose::operations);
        f.server.script = {other, other};
        f.checker->configure(f.config);
        const NodeLogins after = f.result();
        assert_true(before == LoginVerdict::refused);
        assert_true(after.of(LoginPurpose::operations).state == LoginVerdict::refused);
        assert_true(after.of(LoginPurpose::health).state == LoginVerdict::accepted);
    }
}

TEST(rights_are_needed_for_operations_only) {
    LoginFixture no_promotion({kLoggedIn, kLoggedIn, standing("f"), kMayConfigure}, 2);
    LoginFixture no_configuration({kLoggedIn, kLoggedIn, standing(), answer("f")}, 2);
    LoginFixture no_answer(
        {kLoggedIn, kLoggedIn, error("42501", "permission denied for function pg_ls_waldir") + kReadyForQuery}, 2);
    const NodeLogins first = no_promotion.result();
    const NodeLogins second = no_configuration.result();
    const NodeLogins third = no_answer.result();
    for (const NodeLogins &logins : {first, second, third}) {
        assert_true(logins.of(LoginPurpose::operations).state == LoginVerdict::powerless);
        assert_true(logins.of(LoginPurpose::positions).state == LoginVerdict::accepted);
    }
    assert_true(first.status_monotonic_us > 0 && !first.server_status.may_promote);
    assert_true(second.status_monotonic_us > 0);
    assert_int_equal(third.status_monotonic_us, 0);
}

TEST(without_failover_its_rights_may_be_missing) {
    LoginFixture no_promotion({kLoggedIn, kLoggedIn, standing("f"), answer("f")});
    LoginFixture no_answer({kLoggedIn, kLoggedIn, error("XX000", "not on this service") + kReadyForQuery});
    assert_true(no_promotion.verdict(LoginPurpose::operations) == LoginVerdict::accepted);
    assert_true(no_answer.verdict(LoginPurpose::operations) == LoginVerdict::accepted);
}

TEST(a_single_server_needs_no_operations) {
    LoginFixture f({kLoggedIn});
    f.config.cluster_admin_user.clear();
    f.checker->configure(f.config);
    assert_true(f.verdict(LoginPurpose::operations) == LoginVerdict::unknown);
    assert_true(f.verdict(LoginPurpose::health) == LoginVerdict::accepted);
}

TEST(auth_user_must_be_able_to_run_auth_query) {
    const struct {
        std::string login, answer;
        LoginVerdict verdict;
    } cases[] = {
        {kLoggedIn, answer(std::vector<std::string>{"health", "secret"}), LoginVerdict::accepted},
        {kLoggedIn, error("42883", "function login(text) does not exist") + kReadyForQuery, LoginVerdict::powerless},
        {kLoggedIn, error("42501", "permission denied for table pg_authid") + kReadyForQuery, LoginVerdict::powerless},
        {kLoggedIn, error("57014", "canceling statement due to statement timeout") + kReadyForQuery,
         LoginVerdict::unknown},
        {kWrongPassword, {}, LoginVerdict::refused},
    };
    for (const auto &c : cases) {
        LoginFixture f({kLoggedIn});
        f.config.cluster_admin_user.clear();
        f.config.auth_user = "health"; // equal to the health check's login, but tested separately
        f.config.auth_query = "SELECT $1";
        f.server.script = {kLoggedIn, c.login};
        if (!c.answer.empty()) {
            f.server.script.push_back(c.answer);
        }
        f.config.auth_database = f.config.backends[0].health_check_database = "postgres";
        f.checker->configure(f.config);
        const NodeLogins logins = f.result();
        assert_true(logins.of(LoginPurpose::health).state == LoginVerdict::accepted);
        assert_true(logins.of(LoginPurpose::passwords).state == c.verdict);
    }
}
