// authenticator.h: the process that starts the checks of passwords at an external service (LDAP or PAM).
//
// A worker passes it a socket that holds one login request, which the authenticator never reads. It forks a process per
// request, which asks the service, answers on the socket and exits. So the libraries may block without delaying other
// logins, no password stays in memory, and a library's faults end with the process. A process is killed if its worker
// gives up. If the authenticator dies, the running checks continue.
#pragma once

#include "config/config.h"
#include "ipc/control_channel.h"

#include <functional>
#include <sys/types.h>

namespace pgbalancer {

struct AuthenticatorContext {
    Config config;
    ControlChannel control; // to the supervisor
    int requests;           // receives one socket per login request from the workers, by take_descriptor()
    // src/main supplies these three, because only that folder starts, signals and reaps processes.
    std::function<Result<pid_t>(int socket)>
        fork_check; // forks a process that keeps `socket` and runs run_password_check()
    void (*kill_check)(pid_t pid);
    pid_t (*reap_check)(); // returns a process that has exited, or a value below 1 if there is none
};

int run_authenticator(AuthenticatorContext context);

} // namespace pgbalancer
