// pam_login.h: checks a user's password with a PAM service, like PostgreSQL's authentication method pam.
//
// The check blocks for as long as a PAM module takes. Any state that the modules create stays in the process.
#pragma once

#include "authenticator/login_question.h"

namespace pgbalancer {

LoginAnswer ask_pam(const PamRule &rule, const LoginQuestion &question);

} // namespace pgbalancer
