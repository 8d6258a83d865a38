// Whether a server lets pgbalancer do its work, and what a refusal is.
#include "health/readiness_checks.h"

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

struct LoginFixture {
    EventLoop loop;
    ScriptedServer server{loop};
    SharedState shared =
        std::move(*SharedState::create({.workers = 1, .max_pool = 1, .sessions_per_worker = 1, .nodes = 1}));
    Config config;
    AddressBook addresses{loop, [](int) {}};
    std::unique_ptr<LoginChecker> checker;
    TimerEvent tick;
    TimerEvent end;
    bool over = false;

    // Two users: the health check's first.
    explicit LoginFixture(std::deque<std::string> script) {
        server.script = std::move(script);
        config.backends.resize(1);
        config.backends[0].hostname = "127.0.0.1";
        config.backends[0].port = server.port;
        config.backends[0].health_check_user = "health";
        config.cluster_admin_user = "postgres";
        addresses.configure(config);
        checker = std::make_unique<LoginChecker>(loop, shared, addresses, config, 0);
    }
    void on_tick() { over = over || server.script.empty(); }
    void on_end() { over = true; }

    // When all of the script has been said, and a moment later.
    NodeLogins result() {
        for (const bool last : {false, true}) {
            over = false;
            tick.arm<&LoginFixture::on_tick>(loop, 5ms, this, !last);
            end.arm<&LoginFixture::on_end>(loop, last ? 20ms : 5000ms, this);
            while (!over && loop.turn()) {
            }
        }
        tick.disarm();
        end.disarm();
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
    assert_true(logins.of(LoginPurpose::passwords).state == LoginVerdict::unknown); // nobody asks for any
    assert_int_equal(f.server.connections, 2); // positions are asked for as the health check's user
    assert_true(logins.standing_monotonic_us > 0);
    assert_int_equal(logins.standing.received_lsn, 1000);
}

TEST(a_refusal_ends_when_it_is_corrected) {
    LoginFixture f({kLoggedIn, kWrongPassword});
    const NodeLogins refused = f.result();
    f.server.script = {kLoggedIn, kLoggedIn, standing(), kMayConfigure};
    f.checker->configure(f.config);
    const NodeLogins corrected = f.result();
    assert_true(refused.of(LoginPurpose::health).state == LoginVerdict::accepted);
    assert_true(refused.of(LoginPurpose::operations).state == LoginVerdict::refused);
    assert_true(refused.of(LoginPurpose::operations).error.view().find("password") != std::string_view::npos);
    assert_int_equal(refused.standing_monotonic_us, 0);
    assert_true(corrected.of(LoginPurpose::operations).state == LoginVerdict::accepted);
    assert_true(corrected.of(LoginPurpose::operations).error.view().empty());
}

TEST(what_is_no_refusal_changes_nothing) {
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
    LoginFixture no_promotion({kLoggedIn, kLoggedIn, standing("f"), kMayConfigure});
    LoginFixture no_configuration({kLoggedIn, kLoggedIn, standing(), answer("f")});
    LoginFixture no_answer({kLoggedIn, kLoggedIn, error("42501", "permission denied for function pg_ls_waldir")});
    const NodeLogins first = no_promotion.result();
    const NodeLogins second = no_configuration.result();
    const NodeLogins third = no_answer.result();
    for (const NodeLogins &logins : {first, second, third}) {
        assert_true(logins.of(LoginPurpose::operations).state == LoginVerdict::powerless);
        assert_true(logins.of(LoginPurpose::positions).state == LoginVerdict::accepted);
    }
    assert_true(first.standing_monotonic_us > 0 && !first.standing.may_promote);
    assert_true(second.standing_monotonic_us > 0);
    assert_int_equal(third.standing_monotonic_us, 0);
}

TEST(a_single_server_needs_no_operations) {
    LoginFixture f({kLoggedIn});
    f.config.cluster_admin_user.clear();
    f.server.script = {kLoggedIn};
    f.checker->configure(f.config);
    assert_true(f.verdict(LoginPurpose::operations) == LoginVerdict::unknown);
    assert_true(f.verdict(LoginPurpose::health) == LoginVerdict::accepted);
}

TEST(who_asks_for_passwords_must_get_them) {
    const struct {
        std::string login, answer;
        LoginVerdict verdict;
    } cases[] = {
        {kLoggedIn, answer(std::vector<std::string>{"health", "secret"}), LoginVerdict::accepted},
        {kLoggedIn, error("42883", "function login(text) does not exist"), LoginVerdict::powerless},
        {kLoggedIn, error("42501", "permission denied for table pg_authid"), LoginVerdict::powerless},
        {kLoggedIn, error("57014", "canceling statement due to statement timeout"), LoginVerdict::unknown},
        {kWrongPassword, {}, LoginVerdict::refused},
    };
    for (const auto &c : cases) {
        LoginFixture f({kLoggedIn});
        f.config.cluster_admin_user.clear();
        f.config.auth_user = "health"; // the same as another, and yet a login of its own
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
