// lock_file.h: a file that names the process that owns a resource, and is removed when that process ends.
//
// Used for the pid file and beside each Unix-domain socket. The owner holds an fcntl(2) write lock on the file.
// Children do not inherit the lock, and it ends with the process. So neither a stale file nor a reused process id can
// be mistaken for a running server. The first line is the process id in digits, as PostgreSQL writes it; PostgreSQL
// itself, which takes no lock, is recognised by that line.
//
// fcntl locks end when the owner closes *any* descriptor of the file: the owner must not open it again. Supervisor
// only, except for remove_abandoned (children) and find_owner (other processes).
#pragma once

#include "common/result.h"
#include "common/unique_fd.h"

#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class LockFile {
  public:
    // Fails if another process holds the lock (the message names its process id), or if the file cannot be created.
    static Result<LockFile> acquire(const std::string &path, mode_t mode);

    LockFile(LockFile &&other) noexcept = default;
    LockFile &operator=(LockFile &&) = delete;
    // Removes the file, but only in the process that acquired it. Keeps a file that it found and never wrote.
    ~LockFile();

    // Replaces the content. The text must begin with the process id.
    Status write(std::string_view text);
    const std::string &path() const { return path_; }

  private:
    LockFile(std::string path, UniqueFd fd, bool ours);

    std::string path_;
    UniqueFd fd_;
    pid_t owner_;
    bool ours_; // this process created or wrote the file, and so removes it
};

// Returns the process that holds the lock on this file, or nullopt. Fails if the file exists but cannot be read.
Result<std::optional<pid_t>> find_owner(const std::string &path);

// Takes an fcntl lock on a directory, which needs no disk write. The lock lasts while the descriptor is open. Fails if
// another process holds the lock. If the directory cannot be opened or locked, succeeds without a lock.
Result<UniqueFd> lock_directory(const std::string &path);

// The files that a killed process leaves behind.
struct LeftFile {
    std::string lock;
    std::vector<std::string> companions; // the files that the lock protects
};

// Removes the files of a process known to be dead, unless another process has taken them over.
void remove_abandoned(const LeftFile &left, pid_t dead);

} // namespace pgbalancer
