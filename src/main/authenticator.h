// authenticator.h: the process that has passwords checked by an external service (LDAP or PAM).
//
// A worker passes it a socket that holds one login request, which the authenticator never reads. It forks a process per
// request, which asks the service, answers on the socket and exits. So the libraries may block without delaying other
// logins, no password stays in memory, and a library's faults end with the process. A process is killed if its worker
// gives up. If the authenticator dies, the running checks continue.
#pragma once

#include "config/config.h"
#include "ipc/control_channel.h"

namespace pgbalancer {

class ProcessTitle;

struct AuthenticatorContext {
    Config config;
    ControlChannel control; // to the supervisor
    int questions;          // receives one socket per login request from the workers (common/passed_descriptor.h)
    ProcessTitle &title;
};

int run_authenticator(AuthenticatorContext context);

} // namespace pgbalancer
