// Lock files and listening sockets between processes: created, refused, and taken over only from a dead owner.
#include "main/process/daemon.h"
#include "main/process/listeners.h"

#include <arpa/inet.h>
#include <csignal>
#include <cstdlib>
#include <cstring>
#include <fcntl.h>
#include <filesystem>
#include <fstream>
#include <functional>
#include <netinet/in.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <sys/wait.h>

#include "unit/test.h"

using namespace pgbalancer;
using namespace std::chrono_literals;

class Directory {
  public:
    Directory() : path_(mkdtemp(template_)) {}
    ~Directory() { std::filesystem::remove_all(path_); }
    const std::string &path() const { return path_; }
    std::string socket(const Config &config) const { return path_ + "/.s.PGSQL." + std::to_string(config.port); }
    std::string file(const char *name) const { return path_ + "/" + name; }

  private:
    char template_[64] = "/tmp/pgbalancer-lock-test.XXXXXX";
    std::string path_;
};

bool exists(const std::string &path) { return std::filesystem::exists(path); }

void put(const std::string &path, const std::string &text) { std::ofstream(path) << text; }

// A process that does something, says so, and then lives until it is killed.
class Process {
  public:
    explicit Process(const std::function<bool()> &first) {
        int ends[2];
        if (pipe(ends) != 0) {
            abort();
        }
        pid_ = fork();
        if (pid_ == 0) {
            const char done = first() ? 'y' : 'n';
            if (write(ends[1], &done, 1) != 1) {
                _exit(1);
            }
            pause();
            _exit(0);
        }
        char answer = 0;
        done_ = read(ends[0], &answer, 1) == 1 && answer == 'y';
        close(ends[0]);
        close(ends[1]);
    }
    ~Process() { end(); }
    void end() {
        if (pid_ > 0) {
            kill(pid_, SIGKILL);
            waitpid(pid_, nullptr, 0);
        }
        pid_ = 0;
    }
    pid_t pid() const { return pid_; }
    bool done() const { return done_; }

  private:
    pid_t pid_ = 0;
    bool done_ = false;
};

// Acquires, writes its process id, and keeps the lock until it is killed.
std::function<bool()> hold(const std::string &path) {
    return [path] {
        auto lock = LockFile::acquire(path, 0644);
        return lock && lock->write(std::to_string(getpid()) + "\nmore\n") && new LockFile(std::move(*lock)) != nullptr;
    };
}

TEST(one_process_holds_a_lock_file) {
    const Directory directory;
    const std::string path = directory.file("pid");
    const Process holder(hold(path));
    const auto refused = LockFile::acquire(path, 0644);
    const auto owner = find_owner(path);
    const pid_t found = owner && *owner ? **owner : 0;
    const bool names_it = !refused && refused.error().message.contains(std::to_string(holder.pid()));
    assert_true(holder.done());
    assert_true(names_it);
    assert_int_equal(found, holder.pid());
}

TEST(a_lock_file_is_removed_by_its_owner) {
    const Directory directory;
    const std::string path = directory.file("pid");
    bool existed = false;
    {
        auto lock = LockFile::acquire(path, 0644);
        existed = lock && exists(path);
    }
    const auto owner = find_owner(path);
    assert_true(existed);
    assert_false(exists(path));
    assert_true(owner && !*owner);
}

// The content of the file names a process that lives, but not one that has the lock: a recycled process id.
TEST(a_killed_owners_file_is_taken_over) {
    const Directory directory;
    const std::string path = directory.file("pid");
    Process killed(hold(path));
    killed.end();
    const bool left = exists(path);
    put(path, std::to_string(getppid()) + "\n");
    const auto owner = find_owner(path);
    auto lock = LockFile::acquire(path, 0644);
    const bool written = lock && lock->write(std::to_string(getpid()) + "\n");
    std::string content;
    std::ifstream(path) >> content;
    assert_true(left);
    assert_true(owner && !*owner);
    assert_true(written);
    assert_string_equal(content.c_str(), std::to_string(getpid()).c_str());
}

TEST(an_existing_file_that_was_not_written_stays) {
    const Directory directory;
    const std::string path = directory.file("lock");
    put(path, "1\n");
    {
        auto lock = LockFile::acquire(path, 0600);
    }
    assert_true(exists(path));
}

TEST(children_neither_hold_nor_remove_a_lock_file) {
    const Directory directory;
    const std::string path = directory.file("pid");
    auto lock = new Result<LockFile>(LockFile::acquire(path, 0644));
    const pid_t child = fork();
    if (child == 0) {
        delete lock; // runs the destructor
        _exit(exists(path) ? 0 : 1);
    }
    int status = 0;
    waitpid(child, &status, 0);
    const Process heir([] { return true; }); // forked while the lock is held, lives on
    delete lock;
    const auto owner = find_owner(path);
    auto again = LockFile::acquire(path, 0644);
    const bool acquired = static_cast<bool>(again);
    assert_int_equal(status, 0);
    assert_true(owner && !*owner);
    assert_true(acquired);
}

TEST(a_dead_owners_files_are_removed_unless_taken_over) {
    const Directory directory;
    const LeftoverFile left{.lock = directory.file("pid"), .companions = {directory.file("socket")}};
    Process dead(hold(left.lock));
    const pid_t pid = dead.pid();
    put(left.companions[0], "");
    remove_abandoned(left, pid); // still holds it
    const bool kept_while_held = exists(left.lock) && exists(left.companions[0]);
    dead.end();
    remove_abandoned(left, pid + 1);
    const bool kept_for_another = exists(left.lock) && exists(left.companions[0]);
    bool kept_after_takeover = false;
    {
        const Process successor(hold(left.lock));
        remove_abandoned(left, pid);
        kept_after_takeover = exists(left.lock) && exists(left.companions[0]);
    }
    put(left.lock, std::to_string(pid) + "\n");
    remove_abandoned(left, pid);
    remove_abandoned(left, pid); // nothing left to do
    assert_true(kept_while_held);
    assert_true(kept_for_another);
    assert_true(kept_after_takeover);
    assert_false(exists(left.lock) || exists(left.companions[0]));
}

TEST(a_lock_error_names_the_file) {
    const auto lock = LockFile::acquire("/nowhere/at/all/pid", 0644);
    const bool refused = !lock && lock.error().message.contains("/nowhere/at/all/pid");
    assert_true(refused);
}

TEST(a_directory_is_locked_by_one_process_at_a_time) {
    const Directory directory;
    const std::string path = directory.file(".");
    Process owner([&path] {
        auto lock = lock_directory(path);
        return lock && lock->release() >= 0;
    });
    const bool refused = !lock_directory(path);
    owner.end();
    const bool taken = static_cast<bool>(lock_directory(path));
    const bool missing_is_no_error = static_cast<bool>(lock_directory(directory.file("missing")));
    const bool wrote_nothing = std::filesystem::is_empty(path);
    assert_true(owner.done() && refused);
    assert_true(taken && missing_is_no_error && wrote_nothing);
}

// ---- Listeners ----

// A TCP port of 127.0.0.1 that is taken for as long as this lives.
class TakenPort {
  public:
    TakenPort() : fd_(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0)) {
        sockaddr_in address{};
        address.sin_family = AF_INET;
        address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
        socklen_t size = sizeof address;
        if (bind(fd_.get(), reinterpret_cast<sockaddr *>(&address), size) != 0 || ::listen(fd_.get(), 1) != 0 ||
            getsockname(fd_.get(), reinterpret_cast<sockaddr *>(&address), &size) != 0) {
            abort();
        }
        number_ = ntohs(address.sin_port);
    }
    uint16_t number() const { return number_; }
    void free() { fd_.reset(); }

  private:
    UniqueFd fd_;
    uint16_t number_ = 0;
};

uint16_t free_port() { return TakenPort().number(); }

bool connects(uint16_t port) {
    const UniqueFd fd(socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0));
    sockaddr_in address{};
    address.sin_family = AF_INET;
    address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    address.sin_port = htons(port);
    return connect(fd.get(), reinterpret_cast<sockaddr *>(&address), sizeof address) == 0;
}

sockaddr_un unix_address(const std::string &path) {
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    memcpy(address.sun_path, path.c_str(), path.size() + 1);
    return address;
}

bool connects(const std::string &path) {
    const UniqueFd fd(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
    const sockaddr_un address = unix_address(path);
    return connect(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) == 0;
}

UniqueFd listen_at(const std::string &path) {
    UniqueFd fd(socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0));
    const sockaddr_un address = unix_address(path);
    if (bind(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) != 0 ||
        ::listen(fd.get(), 1) != 0) {
        abort();
    }
    return fd;
}

Config config_for(std::vector<std::string> addresses, std::vector<std::string> directories) {
    Config config;
    config.listen_addresses = std::move(addresses);
    config.unix_socket_directories = std::move(directories);
    config.port = free_port();
    return config;
}

std::string error_of(const Config &config) {
    const auto listeners = Listeners::open(config, 0ms);
    return listeners ? std::string() : listeners.error().message;
}

TEST(clients_can_connect_and_nothing_is_left) {
    const Directory directory;
    Config config = config_for({"127.0.0.1"}, {directory.path()});
    config.unix_socket_permissions = 0700;
    const std::string path = directory.socket(config);
    auto listeners = Listeners::open(config, 0ms);
    const bool opened = static_cast<bool>(listeners);
    const size_t count = opened ? listeners->descriptors().size() : 0;
    const std::string description = opened ? listeners->description() : "";
    const bool tcp = connects(config.port);
    const bool local = connects(path);
    const bool locked = exists(path + ".lock");
    struct stat info{};
    stat(path.c_str(), &info);
    const mode_t mode = info.st_mode & 0777;
    if (opened) {
        listeners->close();
    }
    assert_true(opened);
    assert_int_equal(count, 2);
    assert_string_equal(description.c_str(), ("127.0.0.1:" + std::to_string(config.port) + ", " + path).c_str());
    assert_true(tcp && local && locked);
    assert_int_equal(mode, 0700);
    assert_false(connects(config.port));
    assert_false(exists(path) || exists(path + ".lock"));
}

// A child that has the sockets too and does nothing.
TEST(close_stops_listening_in_children_too) {
    const Directory directory;
    const Config config = config_for({"127.0.0.1"}, {directory.path()});
    const std::string path = directory.socket(config);
    auto listeners = Listeners::open(config, 0ms);
    const Process child([] { return true; });
    std::filesystem::rename(path, path + ".kept");
    const bool before = connects(config.port) && connects(path + ".kept");
    if (listeners) {
        listeners->close();
    }
    const bool tcp = connects(config.port);
    const bool unix_domain = connects(path + ".kept");
    assert_true(before);
    assert_false(tcp);
    assert_false(unix_domain);
}

TEST(every_address_includes_ipv4_once) {
    const Config config = config_for({"*", "0.0.0.0"}, {});
    auto listeners = Listeners::open(config, 0ms);
    const std::string description = listeners ? listeners->description() : "";
    const bool tcp = connects(config.port);
    assert_true(tcp);
    assert_non_null(strstr(description.c_str(), "0.0.0.0:"));
}

TEST(a_taken_port_is_named) {
    const TakenPort taken;
    Config config = config_for({"127.0.0.1"}, {});
    config.port = taken.number();
    const std::string error = error_of(config);
    assert_non_null(strstr(error.c_str(), ("127.0.0.1:" + std::to_string(taken.number())).c_str()));
    assert_non_null(strstr(error.c_str(), "in use"));
}

// What is left of a predecessor gives the port up a moment later.
TEST(a_port_can_be_waited_for) {
    TakenPort taken;
    const pid_t predecessor = fork();
    if (predecessor == 0) {
        usleep(100000);
        _exit(0);
    }
    Config config = config_for({"127.0.0.1"}, {});
    config.port = taken.number();
    taken.free();
    const bool impatient = static_cast<bool>(Listeners::open(config, 0ms));
    const bool patient = static_cast<bool>(Listeners::open(config, 10s));
    waitpid(predecessor, nullptr, 0);
    assert_false(impatient);
    assert_true(patient);
}

TEST(a_missing_directory_is_skipped_if_there_is_another) {
    const Directory directory;
    const std::string gone = directory.path() + "/gone";
    const Config config = config_for({}, {gone, directory.path()});
    auto listeners = Listeners::open(config, 0ms);
    const bool connected = connects(directory.socket(config));
    const std::string error = error_of(config_for({"127.0.0.1"}, {gone}));
    assert_true(listeners && connected);
    assert_non_null(strstr(error.c_str(), gone.c_str()));
}

TEST(a_dead_servers_socket_is_replaced) {
    const Directory directory;
    const Config config = config_for({}, {directory.path()});
    const std::string path = directory.socket(config);
    listen_at(path).reset(); // the file stays
    const bool left = exists(path);
    auto listeners = Listeners::open(config, 0ms);
    const bool connected = connects(path);
    assert_true(left);
    assert_true(static_cast<bool>(listeners) && connected);
}

TEST(a_running_servers_socket_is_kept) {
    const Directory directory;
    const Config config = config_for({}, {directory.path()});
    const std::string path = directory.socket(config);
    const UniqueFd other = listen_at(path);
    const std::string error = error_of(config);
    const bool still_there = connects(path);
    assert_non_null(strstr(error.c_str(), "another server"));
    assert_true(still_there);
}

TEST(another_pgbalancers_socket_is_kept) {
    const Directory directory;
    const Config config = config_for({}, {directory.path()});
    const std::string path = directory.socket(config);
    const Process other([&config] { return bool(*new Result<Listeners>(Listeners::open(config, 0ms))); });
    const std::string error = error_of(config);
    const bool still_there = connects(path);
    assert_true(other.done());
    assert_non_null(strstr(error.c_str(), ("running process " + std::to_string(other.pid())).c_str()));
    assert_true(still_there);
}

std::string description_for_peers(const Config &config, std::chrono::milliseconds patience = 0ms) {
    const auto listeners = Listeners::open_watchdog(config, patience);
    return listeners ? listeners->description() : listeners.error().message;
}

TEST(the_watchdog_listens_on_its_own_port) {
    const TakenPort taken;
    Config config = config_for({}, {});
    config.peers = {{.id = 1, .hostname = "127.0.0.1", .wd_port = free_port()},
                    {.id = 2, .hostname = "db2.example.com", .wd_port = free_port()},
                    {.id = 3, .hostname = "127.0.0.1", .wd_port = taken.number()}};
    config.pgbalancer_node_id = 1;
    const std::string off = description_for_peers(config);
    config.use_watchdog = true;
    const std::string address = description_for_peers(config);
    config.pgbalancer_node_id = 2;
    const std::string name = description_for_peers(config);
    config.pgbalancer_node_id = 3;
    const std::string refused = description_for_peers(config);
    assert_string_equal(off.c_str(), "nothing");
    assert_string_equal(address.c_str(), ("127.0.0.1:" + std::to_string(config.peers[0].wd_port)).c_str());
    assert_non_null(strstr(name.c_str(), ("0.0.0.0:" + std::to_string(config.peers[1].wd_port)).c_str()));
    assert_non_null(strstr(refused.c_str(), "watchdog: could not listen on 127.0.0.1:"));
}

TEST(a_listen_error_names_its_cause) {
    const Directory directory;
    Config group = config_for({}, {directory.path()});
    group.unix_socket_group = "no-such-group";
    const std::pair<Config, const char *> cases[] = {
        {config_for({}, {"/nowhere/at/all"}), "/nowhere/at/all"},
        {config_for({}, {"/" + std::string(120, 'x')}), "107 bytes"},
        {config_for({"no.such.name.invalid"}, {}), "no.such.name.invalid"},
        {config_for({"192.0.2.1"}, {}), "192.0.2.1"},
        {group, "no-such-group"},
    };
    for (const auto &[config, named] : cases) {
        assert_true(error_of(config).contains(named));
    }
    const bool left = !std::filesystem::is_empty(directory.path());
    assert_false(left);
}
