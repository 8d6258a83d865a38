#include "pgclient/asked_password.h"

#include "common/clock.h"
#include "common/number_text.h"
#include "common/private_socket.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <poll.h>
#include <sys/socket.h>
#include <vector>

namespace pgbalancer {

namespace {

constexpr size_t kLargestPacket = 65536;
constexpr size_t kDigits = 20;
// The request is sent up to this many times, because the process that runs the command may exit and be replaced.
constexpr int kMostAttempts = 3;

constexpr char kIssued = 'p';
constexpr char kRefused = 'e';

// Formats `number` as kDigits digits, with leading zeros.
std::string fixed_digits(uint64_t number) {
    const std::string digits = std::to_string(number);
    return std::string(kDigits - digits.size(), '0') + digits;
}

Error problem_of(std::string_view why) {
    return {.message = "password_command " + std::string(why), .sqlstate = "28000"};
}

} // namespace

std::string PasswordQuestion::text() const {
    std::string out = std::to_string(refused) + '\0' + std::to_string(port) + '\0';
    for (const std::string &name : {user, host, database}) {
        out.append(name).push_back('\0');
    }
    return out;
}

std::optional<PasswordQuestion> PasswordQuestion::parse(std::string_view text) {
    std::array<std::string_view, 5> parts;
    for (std::string_view &part : parts) {
        const size_t end = text.find('\0');
        if (end == std::string_view::npos) {
            return std::nullopt;
        }
        part = text.substr(0, end);
        text.remove_prefix(end + 1);
    }
    const auto refused = parse_number<uint64_t>(parts[0]);
    const auto port = parse_number<uint16_t>(parts[1]);
    if (!text.empty() || !refused || !port) {
        return std::nullopt;
    }
    return PasswordQuestion{.user = std::string(parts[2]),
                            .host = std::string(parts[3]),
                            .port = *port,
                            .database = std::string(parts[4]),
                            .refused = *refused};
}

SecretText IssuedPassword::text() const {
    SecretText out(std::string_view(&kIssued, 1));
    out.append(fixed_digits(number));
    out.append(password.view());
    return out;
}

SecretText refusal_text(std::string_view why) {
    SecretText out(std::string_view(&kRefused, 1));
    out.append(why);
    return out;
}

std::optional<Result<IssuedPassword>> parse_issued_password(std::string_view text) {
    if (text.starts_with(kRefused)) {
        return Result<IssuedPassword>(problem_of(text.substr(1)));
    }
    const auto number = text.size() > 1 + kDigits ? parse_number<uint64_t>(text.substr(1, kDigits)) : std::nullopt;
    if (!text.starts_with(kIssued) || !number) {
        return std::nullopt;
    }
    return Result<IssuedPassword>(IssuedPassword{.password = SecretText(text.substr(1 + kDigits)), .number = *number});
}

std::string password_socket(const std::string &work_dir) { return work_dir + "/pgbalancer.passwords"; }

bool asks_password_command(const Config &config, std::string_view user, std::string_view configured) {
    const std::vector<std::string> &users = config.password_command_users;
    return !config.password_command.empty() && configured.empty() &&
           (users.empty() || std::ranges::find(users, user) != users.end());
}

void AskedPassword::ask(const std::string &socket, const PasswordQuestion &question) {
    socket_ = socket;
    question_ = question.text();
    attempts_ = 0;
    problem_.clear();
    send();
}

void AskedPassword::send() {
    attempts_++;
    auto connected = connect_privately(socket_);
    if (!connected) {
        problem_ = "could not be run: " + connected.error().message;
        fd_.reset();
        return;
    }
    fd_ = std::move(*connected);
    if (::send(fd_.get(), question_.data(), question_.size(), MSG_NOSIGNAL | MSG_DONTWAIT) < 0) {
        problem_ = "could not be run: the user, host or database name is too long";
        fd_.reset();
    }
}

std::optional<Result<IssuedPassword>> AskedPassword::read() {
    if (fd_) {
        std::vector<char, WipingAllocator<char>> packet(kLargestPacket);
        ssize_t n = -1;
        do {
            n = recv(fd_.get(), packet.data(), packet.size(), MSG_DONTWAIT);
        } while (n < 0 && errno == EINTR);
        if (n < 0 && errno == EAGAIN) {
            return std::nullopt;
        }
        if (n > 0) {
            fd_.reset();
            auto answer = parse_issued_password({packet.data(), static_cast<size_t>(n)});
            return answer ? std::move(*answer)
                          : Result<IssuedPassword>(
                                problem_of("failed: the process that runs the command sent an invalid reply"));
        }
        if (attempts_ < kMostAttempts) {
            send();
            return fd_ ? std::nullopt : std::optional<Result<IssuedPassword>>(problem_of(problem_));
        }
        problem_ = "was interrupted";
        fd_.reset();
    }
    return Result<IssuedPassword>(problem_of(problem_));
}

Result<IssuedPassword> await_password(const std::string &socket, const PasswordQuestion &question,
                                      std::chrono::milliseconds patience) {
    AskedPassword asked;
    asked.ask(socket, question);
    const auto deadline = monotonic_now() + patience;
    for (;;) {
        if (auto answer = asked.read()) {
            return std::move(*answer);
        }
        const auto left = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
        if (left.count() <= 0) {
            return problem_of("has not finished yet");
        }
        pollfd watched{.fd = asked.fd(), .events = POLLIN, .revents = 0};
        poll(&watched, 1, static_cast<int>(left.count()));
    }
}

} // namespace pgbalancer
