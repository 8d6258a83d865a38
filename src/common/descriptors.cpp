#include "common/descriptors.h"

#include "common/system_error.h"

#include <algorithm>
#include <cerrno>
#include <cstdlib>
#include <cstring>
#include <dirent.h>
#include <fcntl.h>
#include <memory>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

// The kernel's default maximum. It bounds the loop below, which would take minutes in a process without a limit.
constexpr rlim_t kMostDescriptors = 1 << 20;

struct CloseDirectory {
    void operator()(DIR *directory) const { closedir(directory); }
};

std::vector<int> open_descriptors() {
    std::vector<int> open;
    if (const std::unique_ptr<DIR, CloseDirectory> directory{opendir("/proc/self/fd")}) {
        while (const dirent *entry = readdir(directory.get())) {
            if (entry->d_name[0] != '.') {
                open.push_back(atoi(entry->d_name)); // NOLINT(cert-err34-c): the kernel's own
            }
        }
    }
    return open;
}

} // namespace

void close_descriptors(int first, int last) {
    if (first > last || close_range(static_cast<unsigned>(first), static_cast<unsigned>(last), 0) == 0) {
        return;
    }
    // The list includes the descriptor used to read the directory, which is already closed.
    const std::vector<int> open = open_descriptors();
    for (const int fd : open) {
        if (fd >= first && fd <= last) {
            close(fd);
        }
    }
    if (open.empty()) {
        rlimit limit{.rlim_cur = kMostDescriptors, .rlim_max = kMostDescriptors};
        getrlimit(RLIMIT_NOFILE, &limit);
        const int end = static_cast<int>(std::min(limit.rlim_cur, kMostDescriptors));
        for (int fd = first; fd < end && fd <= last; fd++) {
            close(fd);
        }
    }
}

namespace {

// A packet has one dummy byte; the descriptor travels as ancillary data.
struct Packet {
    char byte = 0;
    alignas(cmsghdr) char control[CMSG_SPACE(sizeof(int))] = {};
    iovec part{.iov_base = &byte, .iov_len = 1};
    msghdr header{};

    Packet() {
        header.msg_iov = &part;
        header.msg_iovlen = 1;
        header.msg_control = control;
        header.msg_controllen = sizeof control;
    }
    Packet(const Packet &) = delete;
    Packet &operator=(const Packet &) = delete;
};

} // namespace

bool pass_descriptor(int channel, int fd) {
    Packet packet;
    cmsghdr *c = CMSG_FIRSTHDR(&packet.header);
    c->cmsg_level = SOL_SOCKET;
    c->cmsg_type = SCM_RIGHTS;
    c->cmsg_len = CMSG_LEN(sizeof fd);
    memcpy(CMSG_DATA(c), &fd, sizeof fd);
    ssize_t sent = -1;
    do {
        sent = sendmsg(channel, &packet.header, MSG_DONTWAIT | MSG_NOSIGNAL);
    } while (sent < 0 && errno == EINTR);
    return sent == 1;
}

std::optional<UniqueFd> take_descriptor(int channel) {
    for (;;) {
        Packet packet;
        const ssize_t received = recvmsg(channel, &packet.header, MSG_DONTWAIT | MSG_CMSG_CLOEXEC);
        if (received < 0 && errno == EINTR) {
            continue;
        }
        if (received <= 0) {
            return std::nullopt;
        }
        // If the descriptor is missing, this process had too many open files. The kernel has then closed it.
        if (const cmsghdr *c = CMSG_FIRSTHDR(&packet.header); c != nullptr && c->cmsg_type == SCM_RIGHTS) {
            int fd = -1;
            memcpy(&fd, CMSG_DATA(c), sizeof fd);
            return UniqueFd(fd);
        }
    }
}

namespace {

UniqueFd new_socket() { return UniqueFd(socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0)); }

// Calls bind() or connect(). A socket address must be short, so the directory is named through /proc/self/fd.
bool call_with_address(int (*call)(int, const sockaddr *, socklen_t), const UniqueFd &fd, const std::string &path) {
    const size_t slash = path.rfind('/');
    const UniqueFd directory(open(path.substr(0, slash + 1).c_str(), O_PATH | O_DIRECTORY | O_CLOEXEC));
    const std::string name = "/proc/self/fd/" + std::to_string(directory.get()) + path.substr(slash);
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    if (!directory || name.size() >= sizeof address.sun_path) {
        return false;
    }
    name.copy(address.sun_path, sizeof address.sun_path - 1);
    return call(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) == 0;
}

} // namespace

Result<UniqueFd> listen_privately(const std::string &path, int most_waiting) {
    if (unlink(path.c_str()) != 0 && errno != ENOENT) {
        return system_error("could not remove", path);
    }
    UniqueFd fd = new_socket();
    // Create the file with its final permissions, so that no other account can connect at any moment.
    const mode_t before = umask(0177);
    const bool bound = fd && call_with_address(bind, fd, path);
    const int error = errno;
    umask(before);
    errno = error;
    if (!bound || listen(fd.get(), most_waiting) != 0) {
        return system_error("could not listen on", path);
    }
    return fd;
}

Result<UniqueFd> connect_privately(const std::string &path) {
    UniqueFd fd = new_socket();
    if (!fd || !call_with_address(connect, fd, path)) {
        return system_error("could not connect to", path);
    }
    return fd;
}

bool is_our_own(int fd) {
    ucred peer{};
    socklen_t size = sizeof peer;
    return getsockopt(fd, SOL_SOCKET, SO_PEERCRED, &peer, &size) == 0 && (peer.uid == 0 || peer.uid == geteuid());
}

UniqueFd accept_privately(int listener, bool &stranger) {
    UniqueFd fd(accept4(listener, nullptr, nullptr, SOCK_CLOEXEC | SOCK_NONBLOCK));
    stranger = fd && !is_our_own(fd.get());
    return stranger ? UniqueFd() : std::move(fd);
}

} // namespace pgbalancer
