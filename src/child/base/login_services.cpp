#include "child/base/login_services.h"

#include "child/base/worker_state.h"
#include "child/login/password_lookup.h"
#include "common/descriptors.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <chrono>
#include <fmt/core.h>
#include <iterator>
#include <string_view>
#include <sys/socket.h>
#include <unordered_map>
#include <utility>

namespace pgbalancer {

using namespace std::chrono_literals;

namespace {

constexpr std::chrono::milliseconds kMembersPeriod = 50ms;
constexpr size_t kMaxPacketBytes = 8192;
constexpr std::chrono::milliseconds kPause = 20ms;

// The time limit of a check. It is shorter than authentication_timeout, so that the log can say why the login failed.
std::chrono::milliseconds check_timeout(const Config &config) {
    constexpr std::chrono::milliseconds kMax{60'000};
    const auto own = config.authentication_timeout;
    return own.count() == 0 ? kMax : std::min(kMax, own * 8 / 10);
}

// Names the service that a rule uses. If the service hangs, all checks of this kind hang together.
std::string kind_of(const ExternalRule &rule) {
    if (const auto *pam = std::get_if<PamRule>(&rule)) {
        return fmt::format("PAM service \"{}\"", pam->service);
    }
    const auto &ldap = std::get<LdapRule>(rule);
    return fmt::format("LDAP server \"{}\", port {}", ldap.servers.empty() ? ldap.base_dn : ldap.servers, ldap.port);
}

} // namespace

// -- Lookups for pool_hba.

ClientLookups::ClientLookups(Worker &worker) : worker_(worker), names_(worker.loop(), *this) {}

const std::string *ClientLookups::host_name(const PeerAddress &address, uint32_t session, uint64_t identity) {
    const std::string *known = names_.find(address);
    if (known == nullptr) {
        waiting_.push_back({session, identity, address, worker_.now_ms()});
    }
    return known;
}

void ClientLookups::await_members(uint32_t session, uint64_t identity) {
    waiting_.push_back({session, identity, std::nullopt, worker_.now_ms()});
    if (!period_.pending()) {
        period_.arm<&ClientLookups::on_period>(worker_.loop(), kMembersPeriod, this);
    }
}

void ClientLookups::on_host_name(const PeerAddress &address, const std::string &name) {
    // A notified session may start another lookup, which invalidates `name`.
    const std::string copy = name; // NOLINT(performance-unnecessary-copy-initialization)
    notify([&](const WaitingLogin &login) { return login.address == address; }, &copy);
}

void ClientLookups::on_period() {
    const bool known = worker_.members() != nullptr;
    if (!known && worker_.need_servers()) {
        for (WaitingLogin &login : waiting_) {
            login.since_ms = worker_.now_ms(); // the time limit begins when the servers are awake
        }
    }
    const int64_t before_ms = worker_.now_ms() - lookup_timeout_ms(worker_.config(), true);
    notify([&](const WaitingLogin &login) { return !login.address && (known || login.since_ms <= before_ms); },
           nullptr);
    if (!period_.pending() &&
        std::ranges::any_of(waiting_, [](const WaitingLogin &login) { return !login.address.has_value(); })) {
        period_.arm<&ClientLookups::on_period>(worker_.loop(), kMembersPeriod, this);
    }
}

// Notifies the logins that `matches` selects. They are removed first, because a session may start a new wait at once.
template <class Matches> void ClientLookups::notify(Matches matches, const std::string *host_name) {
    const auto first_matching =
        std::stable_partition(waiting_.begin(), waiting_.end(), [&](const WaitingLogin &l) { return !matches(l); });
    const std::vector<WaitingLogin> logins(std::make_move_iterator(first_matching),
                                           std::make_move_iterator(waiting_.end()));
    waiting_.erase(first_matching, waiting_.end());
    for (const WaitingLogin &login : logins) {
        worker_.on_lookup_done(login.session, login.identity, host_name);
    }
}

// -- LDAP and PAM.

ExternalChecks::Check::Check(ExternalChecks &owner, const PasswordCheckRequest &request, uint32_t session,
                             uint64_t identity)
    : owner_(owner), kind_(kind_of(request.rule)), session_(session), identity_(identity),
      request_(encode_check_request(request)) {
    // The worker waits a little longer than the checking process, because that process's error names the server.
    limit_.arm<&Check::on_timeout>(owner.worker_.loop(), request.timeout * 9 / 8, this);
}

// Writes the request into a new socket pair, whose other end only the authenticator gets.
bool ExternalChecks::Check::begin() {
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0) {
        return false;
    }
    UniqueFd ours(ends[0]);
    const UniqueFd theirs(ends[1]);
    const std::string_view request = request_.view();
    if (send(ours.get(), request.data(), request.size(), MSG_DONTWAIT | MSG_NOSIGNAL) < 0 ||
        !pass_descriptor(owner_.authenticator_.get(), theirs.get())) {
        return false;
    }
    request_ = {};
    socket_ = std::move(ours);
    event_.arm<&Check::on_answer>(owner_.worker_.loop(), socket_.get(), EV_READ, this);
    return true;
}

void ExternalChecks::Check::on_answer(short) {
    std::array<char, kMaxPacketBytes> packet;
    const ssize_t size = recv(socket_.get(), packet.data(), packet.size(), MSG_DONTWAIT);
    if (size < 0 && (errno == EAGAIN || errno == EINTR)) {
        return;
    }
    constexpr const char *kExited = "the process that checks LDAP and PAM passwords exited without an answer";
    owner_.end(*this, size > 0 ? decode_check_result({packet.data(), static_cast<size_t>(size)})
                               : PasswordCheckResult{.accepted = false, .why_not = kExited, .unanswered = true});
}

void ExternalChecks::Check::on_timeout() {
    owner_.end(*this,
               {.accepted = false,
                .why_not = is_running() ? fmt::format("timed out waiting for {}", kind_)
                                        : fmt::format("too many logins were waiting for an answer from {}", kind_),
                .unanswered = true});
}

bool ExternalChecks::enqueue(PasswordCheckRequest request, uint32_t session, uint64_t identity) {
    request.timeout = check_timeout(worker_.config());
    Check &check = checks_.emplace_back(*this, std::move(request), session, identity);
    const auto count = std::ranges::count(checks_, check.kind(), &Check::kind);
    if (static_cast<size_t>(count) > kMaxRunning + kMaxWaiting) {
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

void ExternalChecks::end(const Check &check, const PasswordCheckResult &answer) {
    const auto found = std::ranges::find(checks_, &check, [](const Check &one) { return &one; });
    ended_.clear();
    ended_.splice(ended_.end(), checks_, found);
    found->event_.disarm();
    found->limit_.disarm();
    found->socket_.reset();
    begin_next();
    worker_.on_password_checked(check.session_, check.identity_, answer);
}

void ExternalChecks::begin_next() {
    std::unordered_map<std::string_view, size_t> is_running;
    for (const Check &check : checks_) {
        is_running[check.kind()] += check.is_running() ? 1 : 0;
    }
    for (Check &check : checks_) {
        size_t &same = is_running[check.kind()];
        if (check.is_running() || same >= kMaxRunning) {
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
