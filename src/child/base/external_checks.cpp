#include "child/base/external_checks.h"

#include "child/base/worker_state.h"
#include "common/passed_descriptor.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <string_view>
#include <sys/socket.h>
#include <unordered_map>
#include <utility>

namespace pgbalancer {

namespace {

constexpr size_t kLongestPacket = 8192;
constexpr std::chrono::milliseconds kPause{20};

// The time limit of a check. It is shorter than authentication_timeout, so that the log can say why the login failed.
std::chrono::milliseconds patience(const Config &config) {
    constexpr std::chrono::milliseconds kMost{60'000};
    const auto own = config.authentication_timeout;
    return own.count() == 0 ? kMost : std::min(kMost, own * 8 / 10);
}

// Names the service that a rule uses. If the service hangs, all checks of this kind hang together.
std::string kind_of(const ExternalRule &rule) {
    if (const auto *pam = std::get_if<PamRule>(&rule)) {
        return "PAM service \"" + pam->service + "\"";
    }
    const auto &ldap = std::get<LdapRule>(rule);
    return "LDAP server \"" + (ldap.servers.empty() ? ldap.base_dn : ldap.servers) + "\", port " +
           std::to_string(ldap.port);
}

} // namespace

ExternalChecks::Check::Check(ExternalChecks &owner, const LoginQuestion &question, uint32_t session, uint64_t identity)
    : owner_(owner), kind_(kind_of(question.rule)), session_(session), identity_(identity),
      question_(write_question(question)) {
    // The worker waits a little longer than the checking process, because that process's error names the server.
    limit_.arm<&Check::on_time_over>(owner.worker_.loop(), question.patience * 9 / 8, this);
}

// Writes the question into a new socket pair, whose other end only the authenticator gets.
bool ExternalChecks::Check::begin() {
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        return false;
    }
    UniqueFd ours(ends[0]);
    const UniqueFd theirs(ends[1]);
    const std::string_view question = question_.view();
    if (send(ours.get(), question.data(), question.size(), MSG_DONTWAIT | MSG_NOSIGNAL) < 0 ||
        !pass_descriptor(owner_.authenticator_.get(), theirs.get())) {
        return false;
    }
    question_ = {};
    socket_ = std::move(ours);
    event_.arm<&Check::on_answer>(owner_.worker_.loop(), socket_.get(), EV_READ, this);
    return true;
}

void ExternalChecks::Check::on_answer(short) {
    std::array<char, kLongestPacket> packet;
    const ssize_t size = recv(socket_.get(), packet.data(), packet.size(), MSG_DONTWAIT);
    if (size < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    owner_.end(*this,
               size > 0
                   ? read_answer({packet.data(), static_cast<size_t>(size)})
                   : LoginAnswer{.right = false,
                                 .why_not = "the process that checks LDAP and PAM passwords exited without an answer"});
}

void ExternalChecks::Check::on_time_over() {
    owner_.end(*this, {.right = false,
                       .why_not = under_way() ? "timed out waiting for " + kind_
                                              : "too many logins were waiting for an answer from " + kind_});
}

bool ExternalChecks::ask(LoginQuestion question, uint32_t session, uint64_t identity) {
    question.patience = patience(worker_.config());
    Check &check = checks_.emplace_back(*this, std::move(question), session, identity);
    const auto count = std::ranges::count(checks_, check.kind(), &Check::kind);
    if (static_cast<size_t>(count) > kMostAtOnce + kMostWaiting) {
        checks_.pop_back();
        return false;
    }
    begin_next();
    return true;
}

void ExternalChecks::forget(uint32_t session, uint64_t identity) {
    if (std::erase_if(checks_, [&](const Check &check) { return check.is_for(session, identity); }) > 0) {
        begin_next();
    }
}

void ExternalChecks::end(const Check &check, const LoginAnswer &answer) {
    const auto found = std::ranges::find(checks_, &check, [](const Check &one) { return &one; });
    ended_.clear();
    ended_.splice(ended_.end(), checks_, found);
    found->event_.disarm();
    found->limit_.disarm();
    found->socket_.reset();
    begin_next();
    worker_.on_checked(check.session_, check.identity_, answer);
}

void ExternalChecks::begin_next() {
    std::unordered_map<std::string_view, size_t> under_way;
    for (const Check &check : checks_) {
        under_way[check.kind()] += check.under_way() ? 1 : 0;
    }
    for (Check &check : checks_) {
        size_t &same = under_way[check.kind()];
        if (check.under_way() || same >= kMostAtOnce) {
            continue;
        }
        if (!check.begin()) { // the authenticator may be busy, so try again shortly
            again_.arm<&ExternalChecks::begin_next>(worker_.loop(), kPause, this);
            return;
        }
        same++;
    }
}

} // namespace pgbalancer
