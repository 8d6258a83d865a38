#include "main/process/lock_file.h"

#include "common/system_error.h"

#include <cerrno>
#include <charconv>
#include <cstring>
#include <fcntl.h>
#include <sys/stat.h>
#include <utility>

namespace pgbalancer {

namespace {

struct flock whole_file() {
    struct flock lock {};
    lock.l_type = F_WRLCK;
    lock.l_whence = SEEK_SET;
    return lock;
}

bool try_lock(const UniqueFd &fd) {
    struct flock lock = whole_file();
    return fcntl(fd.get(), F_SETLK, &lock) == 0;
}

// Returns 0 if the first line is not a process id.
pid_t read_pid(const UniqueFd &fd) {
    char text[32];
    const ssize_t n = pread(fd.get(), text, sizeof text, 0);
    pid_t pid = 0;
    if (n > 0 && std::from_chars(text, text + n, pid).ec != std::errc{}) {
        pid = 0;
    }
    return pid;
}

// Returns true if `path` still names the open file. The former owner may have removed the file between open and lock,
// which makes the lock worthless.
bool still_there(const UniqueFd &fd, const std::string &path) {
    struct stat opened {};
    struct stat named {};
    return fstat(fd.get(), &opened) == 0 && stat(path.c_str(), &named) == 0 && opened.st_ino == named.st_ino &&
           opened.st_dev == named.st_dev;
}

} // namespace

LockFile::LockFile(std::string path, UniqueFd fd, bool ours)
    : path_(std::move(path)), fd_(std::move(fd)), owner_(getpid()), ours_(ours) {}

Result<LockFile> LockFile::acquire(const std::string &path, mode_t mode) {
    constexpr int kAttempts = 100;
    for (int attempt = 0; attempt < kAttempts; attempt++) {
        UniqueFd fd(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, mode));
        if (!fd) {
            return system_error("could not create", path);
        }
        if (!try_lock(fd)) {
            return Error{"\"" + path + "\" belongs to the running process " + std::to_string(read_pid(fd))};
        }
        if (!still_there(fd, path)) {
            continue;
        }
        struct stat info {};
        // A file with content was left by a process that crashed, or belongs to a process that takes no lock.
        const bool found = fstat(fd.get(), &info) == 0 && info.st_size > 0;
        return LockFile(path, std::move(fd), !found);
    }
    return Error{"\"" + path + "\" was removed repeatedly while pgbalancer tried to lock it"};
}

LockFile::~LockFile() {
    if (fd_ && ours_ && owner_ == getpid()) {
        unlink(path_.c_str());
    }
}

Status LockFile::write(std::string_view text) {
    if (pwrite(fd_.get(), text.data(), text.size(), 0) != static_cast<ssize_t>(text.size()) ||
        ftruncate(fd_.get(), static_cast<off_t>(text.size())) != 0) {
        return system_error("could not write", path_);
    }
    ours_ = true;
    return Ok{};
}

Result<std::optional<pid_t>> find_owner(const std::string &path) {
    const UniqueFd fd(open(path.c_str(), O_RDONLY | O_CLOEXEC));
    if (!fd) {
        if (errno == ENOENT) {
            return std::optional<pid_t>{};
        }
        return system_error("could not open", path);
    }
    struct flock lock = whole_file();
    if (fcntl(fd.get(), F_GETLK, &lock) != 0) {
        return system_error("could not check the lock on", path);
    }
    if (lock.l_type == F_UNLCK) {
        return std::optional<pid_t>{};
    }
    // l_pid is 0 when the owner is in another process id namespace.
    return std::optional(lock.l_pid > 0 ? lock.l_pid : read_pid(fd));
}

// A directory cannot be opened for writing, so only read locks are possible. Each process takes a read lock, and then
// checks whether another process holds one too.
Result<UniqueFd> lock_directory(const std::string &path) {
    UniqueFd fd(open(path.c_str(), O_RDONLY | O_DIRECTORY | O_CLOEXEC));
    struct flock own = whole_file();
    own.l_type = F_RDLCK;
    struct flock other = whole_file();
    if (fd && fcntl(fd.get(), F_SETLK, &own) == 0 && fcntl(fd.get(), F_GETLK, &other) == 0 && other.l_type != F_UNLCK) {
        return Error{"\"" + path + "\" is locked by the running process " + std::to_string(other.l_pid)};
    }
    return fd;
}

void remove_abandoned(const LeftFile &left, pid_t dead) {
    const UniqueFd fd(open(left.lock.c_str(), O_RDWR | O_CLOEXEC | O_NOFOLLOW));
    if (!fd || !try_lock(fd) || !still_there(fd, left.lock) || read_pid(fd) != dead) {
        return;
    }
    for (const std::string &companion : left.companions) {
        unlink(companion.c_str());
    }
    unlink(left.lock.c_str());
}

} // namespace pgbalancer
