// virtual_system.h: what a system answers differently each time, or slowly, answered by the test: monotonic time stands
// still until it is let pass, random bytes are the same in every run, a connection to a socket ends here, whatever its
// name, and passwords are hashed quickly.
//
// Takes the place of functions of libc and OpenSSL in the whole program, for libevent too. Wall time is left alone. To
// be included by one source of a program.
#pragma once

#include "common/unique_fd.h"

#include <algorithm>
#include <cerrno>
#include <chrono>
#include <cstdint>
#include <cstdlib>
#include <cstring>
#include <ctime>
#include <fcntl.h>
#include <openssl/evp.h>
#include <openssl/hmac.h>
#include <string>
#include <sys/epoll.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <sys/un.h>
#include <unistd.h>
#include <utility>
#include <vector>

namespace pgbalancer::test {

struct VirtualSystem {
    std::chrono::nanoseconds now = std::chrono::hours(1);
    uint64_t random = 1;
    bool refuses_connections = false;
    struct Connected {
        std::string path; // of the socket that was connected to
        UniqueFd fd;      // the other end
    };
    std::vector<Connected> connected;
};
inline VirtualSystem virtual_system;

struct VirtualTimer {
    int fd;           // what the program takes for it
    UniqueFd far_end; // of a socket; who has it hears when it is due
    std::chrono::nanoseconds next;
    std::chrono::nanoseconds interval;
};
inline std::vector<VirtualTimer> virtual_timers;

} // namespace pgbalancer::test

extern "C" int clock_gettime(clockid_t clock, struct timespec *now) noexcept {
    if (clock != CLOCK_MONOTONIC && clock != CLOCK_MONOTONIC_COARSE) {
        return static_cast<int>(syscall(SYS_clock_gettime, clock, now));
    }
    const auto ns = pgbalancer::test::virtual_system.now.count();
    now->tv_sec = static_cast<time_t>(ns / 1000000000);
    now->tv_nsec = static_cast<long>(ns % 1000000000);
    return 0;
}

extern "C" int timerfd_create(int, int) noexcept {
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0) {
        abort();
    }
    pgbalancer::test::virtual_timers.push_back(
        {.fd = ends[0], .far_end = pgbalancer::UniqueFd(ends[1]), .next = {}, .interval = {}});
    return ends[0];
}

// Of the last one made.
extern "C" int timerfd_settime(int fd, int, const itimerspec *times, itimerspec *) noexcept {
    using pgbalancer::test::virtual_system;
    const auto nanoseconds = [](const timespec &time) {
        return std::chrono::seconds(time.tv_sec) + std::chrono::nanoseconds(time.tv_nsec);
    };
    auto &timer = pgbalancer::test::virtual_timers.back();
    if (timer.fd != fd) {
        abort();
    }
    timer.next = virtual_system.now + nanoseconds(times->it_value);
    timer.interval = nanoseconds(times->it_interval);
    return 0;
}

// Before each wait it is looked which timers are due. Time may have begun anew.
extern "C" int epoll_wait(int epoll, epoll_event *events, int most, int timeout) {
    using pgbalancer::test::virtual_system;
    std::erase_if(pgbalancer::test::virtual_timers, [](auto &timer) {
        if (timer.next > virtual_system.now && timer.next <= virtual_system.now + timer.interval) {
            return false;
        }
        timer.next = virtual_system.now + timer.interval;
        constexpr uint64_t kTimes = 1;
        return send(timer.far_end.get(), &kTimes, sizeof kTimes, MSG_NOSIGNAL) < 0; // nobody has it any more
    });
    return epoll_pwait(epoll, events, most, timeout, nullptr);
}

extern "C" ssize_t getrandom(void *out, size_t size, unsigned) {
    uint64_t &state = pgbalancer::test::virtual_system.random;
    for (size_t i = 0; i < size; i++) {
        state = state * 6364136223846793005 + 1442695040888963407;
        static_cast<unsigned char *>(out)[i] = static_cast<unsigned char>(state >> 56);
    }
    return static_cast<ssize_t>(size);
}

// `fd` becomes one end of a socketpair.
extern "C" int connect(int fd, const sockaddr *address, socklen_t size) {
    using pgbalancer::test::virtual_system;
    if (address->sa_family != AF_UNIX) {
        abort(); // nothing is to leave this program
    }
    if (virtual_system.refuses_connections) {
        errno = ECONNREFUSED;
        return -1;
    }
    int ends[2];
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, ends) != 0 ||
        dup3(ends[0], fd, O_CLOEXEC) < 0) {
        abort();
    }
    close(ends[0]);
    sockaddr_un named{};
    memcpy(&named, address, std::min<size_t>(size, sizeof named));
    const size_t length = strnlen(named.sun_path, sizeof named.sun_path); // as in Linux, the NUL is optional
    virtual_system.connected.push_back({std::string(named.sun_path, length), pgbalancer::UniqueFd(ends[1])});
    return 0;
}

// A password is hashed once, not thousands of times.
extern "C" int PKCS5_PBKDF2_HMAC(const char *password, int size, const unsigned char *salt, int salt_size, int,
                                 const EVP_MD *digest, int, unsigned char *out) {
    return HMAC(digest, password, size, salt, static_cast<size_t>(salt_size), out, nullptr) != nullptr ? 1 : 0;
}
