#include "authenticator/answering.h"

#include "authenticator/ldap_login.h"
#include "authenticator/pam_login.h"

#include <algorithm>
#include <cerrno>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr size_t kLongestQuestion = 256 << 10;

// Disables core dumps, because they would contain the password. A limit of 1 also stops dumps to a pipe (core(5)).
void leave_no_core() {
    rlimit limit{};
    getrlimit(RLIMIT_CORE, &limit);
    limit.rlim_cur = std::min<rlim_t>(limit.rlim_max, 1);
    setrlimit(RLIMIT_CORE, &limit);
}

std::optional<LoginQuestion> receive_question(int socket) {
    std::vector<char, WipingAllocator<char>> packet(kLongestQuestion);
    ssize_t size = -1;
    do {
        size = recv(socket, packet.data(), packet.size(), MSG_DONTWAIT); // sent before this process started
    } while (size < 0 && errno == EINTR);
    return size <= 0 ? std::nullopt : read_question({packet.data(), static_cast<size_t>(size)});
}

LoginAnswer ask_others(const LoginQuestion &question) {
    const auto *pam = std::get_if<PamRule>(&question.rule);
    return pam != nullptr ? ask_pam(*pam, question) : ask_ldap(std::get<LdapRule>(question.rule), question);
}

} // namespace

int answer_login(int socket) {
    leave_no_core();
    const auto question = receive_question(socket);
    if (!question) {
        return 0; // no valid question: the worker has given up
    }
    using std::chrono::seconds;
    alarm(static_cast<unsigned>(std::chrono::ceil<seconds>(question->patience).count()) + 1);
    const std::string answer = write_answer(ask_others(*question));
    (void)send(socket, answer.data(), answer.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
    return 0;
}

} // namespace pgbalancer
