#include "common/private_socket.h"

#include "common/system_error.h"

#include <cerrno>
#include <fcntl.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

namespace pgbalancer {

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
