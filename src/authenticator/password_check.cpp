#include "authenticator/password_check.h"

#include "common/text.h"

#include <algorithm>
#include <cerrno>
#include <charconv>
#include <sys/resource.h>
#include <sys/socket.h>
#include <unistd.h>

namespace pgbalancer {

namespace {

constexpr size_t kMaxReasonBytes = 4096;

// Writes fields, each followed by a zero byte. Neither configuration values nor a client's strings contain that byte.
class FieldWriter {
  public:
    explicit FieldWriter(SecretText &out) : out_(out) {}
    void operator()(const std::string &text) { add(text); }
    void operator()(const SecretText &text) { add(text.view()); }
    void operator()(int number) { add(std::to_string(number)); }
    void operator()(bool flag) { add(flag ? "1" : "0"); }
    void operator()(std::chrono::milliseconds time) { add(std::to_string(time.count())); }

  private:
    void add(std::string_view text) {
        out_.append(text.substr(0, text.find('\0')));
        out_.append({"\0", 1});
    }
    SecretText &out_;
};

class FieldParser {
  public:
    explicit FieldParser(std::string_view packet) : rest_(packet) {}
    void operator()(std::string &text) { text = next(); }
    void operator()(SecretText &text) { text = SecretText(next()); }
    void operator()(int &number) { number = static_cast<int>(next_number()); }
    void operator()(bool &flag) { flag = next() == "1"; }
    void operator()(std::chrono::milliseconds &time) { time = std::chrono::milliseconds(next_number()); }
    bool complete() const { return ok_ && rest_.empty(); }

  private:
    std::string_view next() {
        const size_t end = rest_.find('\0');
        ok_ = ok_ && end != std::string_view::npos;
        if (!ok_) {
            return {};
        }
        const std::string_view text = rest_.substr(0, end);
        rest_.remove_prefix(end + 1);
        return text;
    }
    int64_t next_number() {
        const std::string_view text = next();
        int64_t number = 0;
        ok_ = ok_ && std::from_chars(text.data(), text.data() + text.size(), number).ec == std::errc();
        return number;
    }
    std::string_view rest_;
    bool ok_ = true;
};

template <class Rule, class Do> void each_field_of_ldap(Rule &rule, Do &&with) {
    with(rule.scheme), with(rule.servers), with(rule.port), with(rule.starts_tls), with(rule.searches);
    with(rule.prefix), with(rule.suffix), with(rule.base_dn), with(rule.scope);
    with(rule.bind_dn), with(rule.bind_password), with(rule.attribute), with(rule.filter);
}

template <class Request, class Do> void each_field(Request &request, Do &&with) {
    if (auto *pam = std::get_if<PamRule>(&request.rule)) {
        with(pam->service), with(pam->uses_host_name);
    } else {
        each_field_of_ldap(std::get<LdapRule>(request.rule), with);
    }
    with(request.client), with(request.user), with(request.password), with(request.timeout);
    with(request.checks_spelling);
}

} // namespace

PasswordCheckResult check_user_spelling(const std::string &user, const std::vector<std::string> &spellings) {
    if (std::ranges::contains(spellings, user)) {
        return {.accepted = true};
    }
    const auto stored =
        std::ranges::find_if(spellings, [&user](const auto &name) { return equals_ignoring_case(name, user); });
    if (stored != spellings.end()) {
        return {.accepted = false, .why_not = fmt::format("the user's name is spelled \"{}\"", *stored)};
    }
    const bool plain = std::ranges::all_of(user, [](char c) { return c > ' ' && c <= '~' && c == lower(c); });
    return plain ? PasswordCheckResult{.accepted = true}
                 : PasswordCheckResult{.accepted = false,
                                       .why_not =
                                           "could not confirm the spelling of the user name, so the name must be in "
                                           "lower-case ASCII without spaces, or be listed in server_user_map"};
}

SecretText encode_check_request(const PasswordCheckRequest &request) {
    SecretText packet;
    FieldWriter fields(packet);
    fields(static_cast<int>(request.rule.index()));
    each_field(request, fields);
    return packet;
}

std::optional<PasswordCheckRequest> decode_check_request(std::string_view packet) {
    PasswordCheckRequest request;
    FieldParser fields(packet);
    int kind = 0;
    fields(kind);
    if (kind != 0) {
        request.rule = PamRule();
    }
    each_field(request, fields);
    return fields.complete() ? std::optional(std::move(request)) : std::nullopt;
}

std::string encode_check_result(const PasswordCheckResult &answer) {
    return (answer.accepted ? "+" : answer.unanswered ? "?" : "-") + answer.why_not.substr(0, kMaxReasonBytes);
}

PasswordCheckResult decode_check_result(std::string_view packet) {
    return {.accepted = packet == "+",
            .why_not = std::string(packet.substr(packet.empty() ? 0 : 1)),
            .unanswered = packet.starts_with('?')};
}

namespace {

constexpr size_t kMaxRequestBytes = 256 << 10;

// Disables core dumps, because they would contain the password. A limit of 1 also stops dumps to a pipe (core(5)).
void disable_core_dumps() {
    rlimit limit{};
    getrlimit(RLIMIT_CORE, &limit);
    limit.rlim_cur = std::min<rlim_t>(limit.rlim_max, 1);
    setrlimit(RLIMIT_CORE, &limit);
}

std::optional<PasswordCheckRequest> receive_check_request(int socket) {
    std::vector<char, WipingAllocator<char>> packet(kMaxRequestBytes);
    ssize_t size = -1;
    do {
        size = recv(socket, packet.data(), packet.size(), MSG_DONTWAIT); // sent before this process started
    } while (size < 0 && errno == EINTR);
    return size <= 0 ? std::nullopt : decode_check_request({packet.data(), static_cast<size_t>(size)});
}

} // namespace

int run_password_check(int socket) {
    disable_core_dumps();
    const auto request = receive_check_request(socket);
    if (!request) {
        return 0; // no valid request: the worker has given up
    }
    using std::chrono::seconds;
    alarm(static_cast<unsigned>(std::chrono::ceil<seconds>(request->timeout).count()) + 1);
    const auto *pam = std::get_if<PamRule>(&request->rule);
    const std::string answer = encode_check_result(
        pam != nullptr ? check_with_pam(*pam, *request) : check_with_ldap(std::get<LdapRule>(request->rule), *request));
    (void)send(socket, answer.data(), answer.size(), MSG_NOSIGNAL | MSG_DONTWAIT);
    return 0;
}

} // namespace pgbalancer
