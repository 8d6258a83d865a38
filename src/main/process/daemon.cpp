#include "main/process/daemon.h"

#include "common/clock.h"
#include "common/descriptors.h"
#include "common/text.h"
#include "config.h"
#include "failover/commands.h"
#include "main/process/subprocess.h"

#include <algorithm>
#include <array>
#include <cerrno>
#include <charconv>
#include <climits>
#include <csignal>
#include <cstdio>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <filesystem>
#include <sys/prctl.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>
#include <utility>

#ifdef HAVE_LIBSYSTEMD
#include <systemd/sd-daemon.h>
#endif

namespace pgbalancer {

namespace {

// The pipe carries one byte with the exit code, then the message up to end of file.
[[noreturn]] void wait_for_notice(const UniqueFd &pipe, pid_t intermediate) {
    waitpid(intermediate, nullptr, 0);
    std::string notice;
    char buffer[1024];
    for (;;) {
        const ssize_t n = read(pipe.get(), buffer, sizeof buffer);
        if (n > 0) {
            notice.append(buffer, static_cast<size_t>(n));
        } else if (n == 0 || errno != EINTR) {
            break;
        }
    }
    if (notice.empty()) {
        fprintf(stderr, "pgbalancer: the daemon exited before startup was complete\n");
        exit(1);
    }
    if (notice.size() > 1) {
        fprintf(stderr, "pgbalancer: %s\n", notice.c_str() + 1);
    }
    exit(static_cast<unsigned char>(notice[0]));
}

void notify_systemd([[maybe_unused]] const std::string &state) {
#ifdef HAVE_LIBSYSTEMD
    sd_notify(0, state.c_str());
#endif
}

// Redirects the standard streams to /dev/null. Otherwise a reader of the output would wait until the service ends.
Status detach_standard_streams() {
    const UniqueFd null(open("/dev/null", O_RDWR | O_CLOEXEC));
    if (!null) {
        return system_error("/dev/null");
    }
    for (const int stream : {STDIN_FILENO, STDOUT_FILENO, STDERR_FILENO}) {
        if (dup2(null.get(), stream) < 0) {
            return system_error("dup2");
        }
    }
    return Ok{};
}

struct flock whole_file() {
    struct flock lock{};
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
bool is_same_file(const UniqueFd &fd, const std::string &path) {
    struct stat opened{};
    struct stat named{};
    return fstat(fd.get(), &opened) == 0 && stat(path.c_str(), &named) == 0 && opened.st_ino == named.st_ino &&
           opened.st_dev == named.st_dev;
}

constexpr const char *kDefaultConfigFile = PGBALANCER_CONFIGURATION_DIRECTORY "/pgbalancer.conf";
constexpr const char *kInitScript = "/etc/init.d/pgbalancer";

// Runs a program with its output sent to standard error. Returns true if its exit code is 0.
bool run_program(std::vector<std::string> words) {
    // Leave out libpq's variables. They may hold passwords, and a service keeps its environment.
    ShellCommand command;
    for (char **variable = environ; *variable != nullptr; variable++) {
        std::string_view value(*variable);
        const std::string_view name = take_until(value, '=');
        if (!name.starts_with("PG") || name.starts_with("PGBALANCER_")) {
            command.environment.emplace_back(name, value);
        }
    }
    Subprocess process;
    return process.start(command, {.output = STDERR_FILENO,
                                   .detached = false,
                                   .inherits_environment = false,
                                   .program = std::move(words)}) &&
           process.wait() == 0;
}

// Looks for the systemd unit where packages, `make install` and administrators put it.
bool has_unit() {
    constexpr std::array kDirectories{"/etc/systemd/system/", "/usr/local/lib/systemd/system/",
                                      "/usr/lib/systemd/system/", "/lib/systemd/system/"};
    return std::ranges::any_of(kDirectories, [](const char *directory) {
        return access((std::string(directory) + "pgbalancer.service").c_str(), F_OK) == 0;
    });
}

} // namespace

// ---- Detaching from the terminal ----

void StartNotice::report(int exit_code, std::string_view message) {
    if (pipe_) {
        const std::string notice = static_cast<char>(exit_code) + std::string(message);
        // A write error is ignored: it means that the original process no longer waits.
        [[maybe_unused]] const ssize_t n = write(pipe_.get(), notice.data(), notice.size());
    }
    pipe_.reset();
}

Result<StartNotice> become_daemon(bool keeps_directory) {
    Pipe pipe;
    if (!pipe.open()) {
        return system_error("pipe");
    }
    auto &[reader, writer] = pipe;
    fflush(nullptr);
    const pid_t intermediate = fork();
    if (intermediate < 0) {
        return system_error("fork");
    }
    if (intermediate > 0) {
        writer.reset();
        wait_for_notice(reader, intermediate);
    }
    // A new session has no terminal. The second fork makes the daemon a non-leader, which can never acquire one.
    setsid();
    const pid_t daemon = fork();
    if (daemon != 0) {
        _exit(daemon < 0 ? 1 : 0);
    }
    if (!keeps_directory && chdir("/") != 0) {
        return system_error("chdir");
    }
    // Close all inherited descriptors: another process may be waiting for the last copy of one to be closed.
    constexpr int kFirst = STDERR_FILENO + 1;
    reader.reset();
    if (writer.get() != kFirst) {
        writer.reset(dup3(writer.get(), kFirst, O_CLOEXEC));
    }
    if (!writer) {
        return system_error("dup3");
    }
    close_descriptors(kFirst + 1);
    if (Status detached = detach_standard_streams(); !detached) {
        return detached.error();
    }
    return StartNotice(std::move(writer));
}

// ---- The process title ----

ProcessTitle::ProcessTitle(int argc, char **argv) {
    if (argc < 1) {
        return;
    }
    begin_ = argv[0];
    char *end = begin_;
    // The title can use only the strings that follow argv[0] without a gap.
    auto extend = [&end](char *text) {
        if (text == end) {
            end += strlen(text) + 1;
        }
    };
    for (int i = 0; i < argc; i++) {
        extend(argv[i]);
    }
    std::vector<std::string> environment;
    for (char **variable = environ; *variable != nullptr; variable++) {
        extend(*variable);
        environment.emplace_back(*variable);
    }
    size_ = static_cast<size_t>(end - begin_);
    // The C library keeps its copies until the process ends. They must last, because exit() may read a variable.
    static char *empty[] = {nullptr};
    environ = empty;
    for (const std::string &variable : environment) {
        if (const size_t equals = variable.find('='); equals != std::string::npos) {
            setenv(variable.substr(0, equals).c_str(), variable.c_str() + equals + 1, 0);
        }
    }
}

void ProcessTitle::set(const std::string &name) {
    if (size_ > 0) {
        const std::string title = "pgbalancer: " + name;
        const size_t shown = std::min(title.size(), size_ - 1);
        memset(begin_, 0, size_);
        memcpy(begin_, title.data(), shown);
    }
    prctl(PR_SET_NAME, ("pgb " + name).c_str());
}

// ---- Lock files ----

Result<LockFile> LockFile::acquire(const std::string &path, mode_t mode, UniqueFd kept) {
    if (kept) {
        return LockFile(path, std::move(kept), true);
    }
    constexpr int kAttempts = 100;
    for (int attempt = 0; attempt < kAttempts; attempt++) {
        UniqueFd fd(open(path.c_str(), O_RDWR | O_CREAT | O_CLOEXEC | O_NOFOLLOW, mode));
        if (!fd) {
            return system_error("could not create", path);
        }
        if (!try_lock(fd)) {
            return make_error("\"{}\" belongs to the running process {}", path, read_pid(fd));
        }
        if (!is_same_file(fd, path)) {
            continue;
        }
        struct stat info{};
        // A file with content was left by a process that crashed, or belongs to a process that takes no lock.
        const bool found = fstat(fd.get(), &info) == 0 && info.st_size > 0;
        return LockFile(path, std::move(fd), !found);
    }
    return make_error("\"{}\" was removed repeatedly while pgbalancer tried to lock it", path);
}

LockFile::~LockFile() {
    if (fd_ && ours_ && owner_ == getpid()) {
        unlink(path_.c_str());
    }
}

pid_t LockFile::named_process() const {
    const pid_t pid = read_pid(fd_);
    return pid > 0 && pid != getpid() && (kill(pid, 0) == 0 || errno != ESRCH) ? pid : 0;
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
        return make_error("\"{}\" is locked by the running process {}", path, other.l_pid);
    }
    return fd;
}

void remove_abandoned(const LeftoverFile &left, pid_t dead) {
    const UniqueFd fd(open(left.lock.c_str(), O_RDWR | O_CLOEXEC | O_NOFOLLOW));
    if (!fd || !try_lock(fd) || !is_same_file(fd, left.lock) || read_pid(fd) != dead) {
        return;
    }
    for (const std::string &companion : left.companions) {
        unlink(companion.c_str());
    }
    unlink(left.lock.c_str());
}

// ---- The service manager ----

// MAINPID is sent because a daemon is not the process that systemd started.
void notify_ready(const std::string &status) {
    notify_systemd(fmt::format("READY=1\nMAINPID={}\nSTATUS={}", getpid(), status));
}
void notify_reloading() { notify_systemd(fmt::format("RELOADING=1\nMONOTONIC_USEC={}", monotonic_now_us())); }
void notify_stopping() { notify_systemd("STOPPING=1"); }

std::vector<UniqueFd> take_passed_sockets() {
    std::vector<UniqueFd> sockets;
#ifdef HAVE_LIBSYSTEMD
    for (int fd = SD_LISTEN_FDS_START, end = fd + sd_listen_fds(1); fd < end; fd++) {
        fcntl(fd, F_SETFL, O_NONBLOCK);
        sockets.emplace_back(fd);
    }
#endif
    return sockets;
}

bool is_default_config_file(const std::string &config_file) { return config_file == kDefaultConfigFile; }

ServiceStarter service_starter(const std::string &config_file) {
    if (!is_default_config_file(config_file)) {
        return ServiceStarter::none;
    }
    if (access("/run/systemd/system", F_OK) == 0 && has_unit()) {
        return ServiceStarter::systemd;
    }
    return access(kInitScript, X_OK) == 0 ? ServiceStarter::init_script : ServiceStarter::none;
}

std::string server_program_path() {
    std::error_code error;
    return std::filesystem::read_symlink("/proc/self/exe", error).replace_filename(kServerProgram);
}

bool is_running(const Config &config) {
    const auto owner = find_owner(config.pid_file_name);
    return owner && *owner;
}

bool start_or_reload(const Config &config, ServiceStarter starter) {
    char path[PATH_MAX]{}; // the real path, because ps shows it while the service runs
    const char *self = readlink("/proc/self/exe", path, sizeof path - 1) > 0 ? path : "/proc/self/exe";
    if (is_running(config)) {
        return run_program({self, "-f", config.source_path, "reload"});
    }
    switch (starter) {
    case ServiceStarter::systemd: return run_program({"systemctl", "enable", "--now", "pgbalancer"});
    case ServiceStarter::init_script: return run_program({kInitScript, "start"});
    case ServiceStarter::none: break;
    }
    return run_program({self, "-f", config.source_path});
}

} // namespace pgbalancer
