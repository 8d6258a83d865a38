// login_check.h: checks that a server accepts all logins that pgbalancer needs, with the necessary privileges. Lists
// these logins and interprets the server's answers.
#pragma once

#include "common/result.h"
#include "config/config.h"
#include "pgclient/logins.h"
#include "shm/layout.h"

#include <chrono>
#include <libpq-fe.h>
#include <string>
#include <string_view>
#include <vector>

namespace pgbalancer {

// One login, with all purposes that pgbalancer uses it for.
struct NeededLogin {
    ServerLogin login;
    std::vector<LoginPurpose> purposes;

    bool operates() const { return purposes.back() == LoginPurpose::operations; }
    bool asks_passwords() const { return purposes.back() == LoginPurpose::passwords; }
};
std::vector<NeededLogin> needed_logins(const Config &config, const BackendConfig &backend);

struct LoginOpinion {
    LoginVerdict verdict = LoginVerdict::unknown;
    std::string reason = {};
    bool is_silent = false; // the server accepts no logins now, so the failure is not specific to this login
};
// Classifies a failed login by libpq's error text.
LoginOpinion judge_refusal(std::string_view message, bool needs_password);
// Classifies the error of a test query that ran after a successful login.
LoginOpinion judge_error(const NeededLogin &asker, const PGresult &answer);
// Decides whether the login for operations has the privileges that a failover needs.
LoginOpinion judge_rights(const Config &config, bool may_configure, bool may_promote);

// Tries the login and runs the test queries for its purposes. Blocks, so it is only for command-line tools.
LoginOpinion try_login(const Config &config, const BackendConfig &backend, const NeededLogin &needed,
                       std::chrono::milliseconds patience);

} // namespace pgbalancer
