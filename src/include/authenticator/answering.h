// answering.h: the main function of a short-lived process that checks one password (see login_question.h).
#pragma once

namespace pgbalancer {

// Reads a LoginQuestion from the socket (SOCK_SEQPACKET), asks LDAP or PAM, and sends the answer back. Returns the
// process's exit code. The call blocks; SIGALRM ends the process shortly after the question's `patience` has passed.
int answer_login(int socket);

} // namespace pgbalancer
