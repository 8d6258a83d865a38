// daemon.h: pgbalancer as a service of the machine: detaching from the terminal, the process title, the pid file and
// the status file, and the service manager.
#pragma once

#include "common/files.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"

#include <optional>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

// ---- Detaching from the terminal ----

// The pipe from the daemon to the original process, which waits for the start. Empty when running in the foreground.
class StartNotice {
  public:
    StartNotice() = default;
    explicit StartNotice(UniqueFd pipe) : pipe_(std::move(pipe)) {}
    // Sends the waiting process its exit code and a message for standard error. Only the first call counts. If the
    // daemon exits without a call, the waiting process reports that and exits with 1.
    void report(int exit_code, std::string_view message = {});

  private:
    UniqueFd pipe_;
};

// Returns in the daemon, which has no terminal and no standard streams. The calling process waits for the StartNotice,
// and then exits.
Result<StartNotice> become_daemon(bool keeps_directory = false);

// The name that ps and /proc show for a process, such as "pgbalancer: worker 0".
//
// Linux shows the memory that holds argv and, directly after it, the environment. The object is created in main(), and
// copies the environment elsewhere to free that memory.
class ProcessTitle {
  public:
    ProcessTitle(int argc, char **argv);
    ProcessTitle(const ProcessTitle &) = delete;
    ProcessTitle &operator=(const ProcessTitle &) = delete;

    // Sets the title to "pgbalancer: NAME", and the thread's name to "pgb NAME", cut to 15 bytes.
    void set(const std::string &name);

  private:
    char *begin_ = nullptr;
    size_t size_ = 0;
};

// ---- Lock files ----
// A file that names the process that owns a resource, and is removed when that process ends.
//
// Used for the pid file and beside each Unix-domain socket. The owner holds an fcntl(2) write lock on the file.
// Children do not inherit the lock, and it ends with the process. So neither a stale file nor a reused process id can
// be mistaken for a running server. The first line is the process id in digits, as PostgreSQL writes it; PostgreSQL
// itself, which takes no lock, is recognised by that line.
//
// fcntl locks end when the owner closes *any* descriptor of the file: the owner must not open it again. Supervisor
// only, except for remove_abandoned (children) and find_owner (other processes).
class LockFile {
  public:
    // Fails if another process holds the lock (the message names its process id), or if the file cannot be created.
    // `kept` is the open file, if this process has had the lock since before an upgrade.
    static Result<LockFile> acquire(const std::string &path, mode_t mode, UniqueFd kept = {});

    LockFile(LockFile &&other) noexcept = default;
    LockFile &operator=(LockFile &&) = delete;
    // Removes the file, but only in the process that acquired it. Keeps a file that it found and never wrote.
    ~LockFile();

    // Returns the other running process that the file names, or 0. Finds owners that take no lock, as pgbouncer.
    pid_t named_process() const;
    // Replaces the content. The text must begin with the process id.
    Status write(std::string_view text);
    const std::string &path() const { return path_; }
    int descriptor() const { return fd_.get(); }

  private:
    LockFile(std::string path, UniqueFd fd, bool ours)
        : path_(std::move(path)), fd_(std::move(fd)), owner_(getpid()), ours_(ours) {}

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
struct LeftoverFile {
    std::string lock;
    std::vector<std::string> companions; // the files that the lock protects
};

// Removes the files of a process known to be dead, unless another process has taken them over.
void remove_abandoned(const LeftoverFile &left, pid_t dead);

// ---- Files that exist while the service runs ----

// Removes a file on destruction, but only in the process that created this object, and not in its forked children.
class OwnedFile {
  public:
    explicit OwnedFile(std::string path) : path_(std::move(path)), owner_(getpid()) {}
    OwnedFile(OwnedFile &&other) noexcept : path_(std::move(other.path_)), owner_(std::exchange(other.owner_, 0)) {}
    ~OwnedFile() {
        if (owner_ == getpid()) {
            unlink(path_.c_str());
        }
    }
    const std::string &path() const { return path_; }

  private:
    std::string path_;
    pid_t owner_;
};

// The file in work_dir where the supervisor keeps what `pgbalancer status` shows. Without a work_dir there is none.
class StatusFile : public OwnedFile {
  public:
    using OwnedFile::OwnedFile;
    static std::string path_in(const std::string &work_dir) {
        return work_dir.empty() ? "" : work_dir + "/pgbalancer.status";
    }
    // Replaces the file whole, so that a reader never sees half of it.
    Status write(const std::string &text) const {
        return path().empty() ? Ok{} : replace_scratch_file(path(), text, 0644);
    }
};

// ---- The service manager ----
// The supervisor reports its state to systemd (sd_notify(3)). These three functions do nothing if NOTIFY_SOCKET is not
// set, or when built without libsystemd.

void notify_ready(const std::string &status);
void notify_reloading();
void notify_stopping();
// Takes the listening sockets of a socket unit (sd_listen_fds(3)). Returns none when built without libsystemd.
std::vector<UniqueFd> take_passed_sockets();

// ---- Starting the service after `pgbalancer init`; these functions block ----

// Returns true if this is the default configuration file, which the systemd unit and the init script use.
bool is_default_config_file(const std::string &config_file);

enum class ServiceStarter : uint8_t { systemd, init_script, none };
// Returns the service manager that would start a pgbalancer with this configuration file.
ServiceStarter service_starter(const std::string &config_file);

// Returns the path of pgbalancer-server, which is installed beside this program.
std::string server_program_path();

bool is_running(const Config &config);
// Starts pgbalancer, or reloads it if it already runs. Its output goes to standard error. Returns false on failure.
bool start_or_reload(const Config &config, ServiceStarter starter);

} // namespace pgbalancer
