#include "main/process/listeners.h"

#include "common/clock.h"
#include "common/files.h"
#include "common/log.h"

#include <algorithm>
#include <cerrno>
#include <cstring>
#include <grp.h>
#include <iterator>
#include <netinet/in.h>
#include <poll.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>

namespace pgbalancer {

namespace {

// The kernel takes the smaller of this and net.core.somaxconn.
constexpr int kBacklog = 65535;
constexpr int kConnectAgainMs = 250; // not shorter: each try is an empty connection for the server that listens
constexpr int kSocketType = SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC;

// Returns true if a process listens on the socket, even with a full queue. A stale socket file gives false.
bool is_alive(const sockaddr_un &address) {
    const UniqueFd fd(socket(AF_UNIX, kSocketType, 0));
    return fd &&
           (connect(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) == 0 || errno == EAGAIN);
}

// `group_name` may be empty.
Status set_permissions(const std::string &path, const std::string &group_name, mode_t mode) {
    if (!group_name.empty()) {
        const group *entry = getgrnam(group_name.c_str());
        if (entry == nullptr) {
            return listen_error(path, fmt::format("unix_socket_group \"{}\" does not exist", group_name));
        }
        if (chown(path.c_str(), static_cast<uid_t>(-1), entry->gr_gid) != 0) {
            return listen_error(path, system_error("could not change the socket's group to", group_name).message);
        }
    }
    if (chmod(path.c_str(), mode) != 0) {
        return listen_error(path, system_error("could not set the socket's permissions").message);
    }
    return Ok{};
}

void accept_waiting_clients(int listener, std::vector<UniqueFd> &clients) {
    for (int i = 0; i < kBacklog; i++) {
        UniqueFd client(accept4(listener, nullptr, nullptr, SOCK_NONBLOCK | SOCK_CLOEXEC));
        if (client) {
            clients.push_back(std::move(client));
        } else if (errno != ECONNABORTED) {
            return;
        }
    }
}

// The workers also have the socket open, and a worker may be busy or stopped. shutdown() stops the listening in all
// processes at once. It resets the clients in the queue of a TCP socket, and keeps those of a Unix-domain socket.
void stop_listening(int listener, std::vector<UniqueFd> &clients) {
    accept_waiting_clients(listener, clients);
    shutdown(listener, SHUT_RDWR);
    accept_waiting_clients(listener, clients);
}

std::string tcp_key(uint16_t port, const std::string &address, bool reuse_port) {
    return fmt::format("tcp {} {}{}", port, address, reuse_port ? " shared" : "");
}

} // namespace

bool may_skip_socket_directory(const Config &config, const std::string &directory) {
    return !is_writable_directory(directory) &&
           std::ranges::any_of(config.unix_socket_directories, is_writable_directory);
}

void allow_foreign_source(const Config &config, int socket) {
    if (const int on = 1; config.use_watchdog && !config.delegate_ip.empty()) {
        (void)setsockopt(socket, IPPROTO_IP, IP_TRANSPARENT, &on, sizeof on); // also for an IPv6 socket
    }
}

Result<Listeners> Listeners::open(const Config &config, std::chrono::milliseconds retry_time, KeptDescriptors *kept) {
    const auto deadline = monotonic_now() + retry_time;
    Listeners listeners(kept);
    if (config.pgbouncer_process) {
        listeners.passed_ = take_passed_sockets();
    }
    if (config.is_witness() || !listeners.passed_.empty()) {
        return listeners;
    }
    for (const std::string &address : config.listen_addresses) { // before a new address displaces the others
        listeners.take_kept(tcp_key(config.port, address, config.so_reuseport));
    }
    for (const std::string &address : config.listen_addresses) {
        const bool free_bind = config.use_watchdog && address == config.delegate_ip; // only the leader has it
        const Status opened = listeners.open_tcp(config.port, address, deadline,
                                                 {.free_bind = free_bind, .reuse_port = config.so_reuseport});
        const bool has_others = !listeners.sockets_.empty() || &address != &config.listen_addresses.back();
        if (!opened && config.pgbouncer_process && has_others) {
            log_at(LogLevel::warning, "{}", opened.error().message);
        } else if (!opened) {
            return opened.error();
        }
    }
    for (const Socket &socket : listeners.sockets_) { // clients may connect before a worker runs
        set_tcp_options(socket.fd.get(), config.tcp_timeouts());
        allow_foreign_source(config, socket.fd.get());
    }
    for (const std::string &directory : config.unix_socket_directories) {
        const Status opened = listeners.open_unix(config, Service::sql, directory, deadline);
        if (!opened && may_skip_socket_directory(config, directory)) {
            log_at(LogLevel::warning, "{}; continuing without this socket", opened.error().message);
        } else if (!opened) {
            return opened.error();
        }
    }
    return listeners;
}

Result<Listeners> Listeners::open_rest_api(const Config &config, std::chrono::milliseconds retry_time,
                                           KeptDescriptors *kept) {
    Listeners listeners(kept);
    if (config.enable_rest_api) {
        const auto deadline = monotonic_now() + retry_time;
        const Status opened = listeners.open_tcp(config.rest_api_port, config.rest_api_hostname, deadline);
        if (!opened) {
            return make_error("REST API: {}", opened.error().message);
        }
        for (const Socket &socket : listeners.sockets_) {
            allow_foreign_source(config, socket.fd.get());
        }
        // A socket conflict is not fatal: another pgbalancer may use the same port on another address.
        for (const std::string &directory : config.unix_socket_directories) {
            if (Status made = listeners.open_unix(config, Service::rest_api, directory, deadline); !made) {
                log_at(LogLevel::warning, "REST API: {}; continuing without this socket", made.error().message);
            }
        }
    }
    return listeners;
}

Result<Listeners> Listeners::open_watchdog(const Config &config, std::chrono::milliseconds retry_time,
                                           KeptDescriptors *kept) {
    Listeners listeners(kept);
    const PeerConfig *self = config.use_watchdog ? config.own_peer() : nullptr;
    if (self != nullptr) {
        const std::string address = is_own_address(self->hostname) ? self->hostname : "*";
        if (Status opened = listeners.open_tcp(self->wd_port, address, monotonic_now() + retry_time); !opened) {
            return make_error("watchdog: {}", opened.error().message);
        }
    }
    return listeners;
}

// Returns true if this object has the sockets with that key.
bool Listeners::take_kept(const std::string &key) {
    if (kept_ != nullptr) {
        for (auto &[fd, name] : kept_->take(key)) {
            sockets_.push_back({std::move(fd), name, key});
        }
    }
    return std::ranges::count(sockets_, key, &Socket::key) > 0;
}

Status Listeners::open_tcp(uint16_t port, const std::string &address, std::chrono::nanoseconds deadline,
                           BindOptions options) {
    const std::string key = tcp_key(port, address, options.reuse_port);
    if (take_kept(key)) {
        return Ok{};
    }
    if (kept_ != nullptr) { // "*" cannot be bound beside another address with that port
        for (const UniqueFd &former : kept_->release(fmt::format("tcp {} ", port))) {
            stop_listening(former.get(), displaced_);
        }
    }
    std::vector<std::string> have;
    have.reserve(sockets_.size());
    for (const Socket &socket : sockets_) {
        have.push_back(socket.name);
    }
    const auto retry_time = std::chrono::ceil<std::chrono::milliseconds>(deadline - monotonic_now());
    auto opened = listen_tcp(port, address, retry_time, have, options);
    if (!opened) {
        return opened.error();
    }
    for (TcpListener &listener : *opened) {
        sockets_.push_back({std::move(listener.fd), listener.name, key});
    }
    return Ok{};
}

// The SQL socket has the path that libpq expects. Its lock file has PostgreSQL's name and format, so that PostgreSQL
// and pgbalancer never take each other's socket.
Status Listeners::open_unix(const Config &config, Service service, const std::string &directory,
                            std::chrono::nanoseconds deadline) {
    const bool sql = service == Service::sql;
    const uint16_t port = sql ? config.port : config.rest_api_port;
    const std::string path = fmt::format("{}/.s.{}.{}", directory, sql ? "PGSQL" : "PGBALANCER", port);
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    if (path.size() >= sizeof address.sun_path) {
        return listen_error(path, fmt::format("the path is longer than {} bytes", sizeof address.sun_path - 1));
    }
    if (path.starts_with('@')) {
        return open_abstract(path);
    }
    memcpy(address.sun_path, path.c_str(), path.size() + 1);
    UniqueFd kept_lock = kept_ != nullptr ? kept_->take_lock(path + ".lock") : UniqueFd();
    const bool is_kept = static_cast<bool>(kept_lock);
    auto lock = LockFile::acquire(path + ".lock", 0600, std::move(kept_lock));
    if (!lock) {
        return listen_error(path, lock.error().message);
    }
    // Every account may connect to the REST API, which checks the connecting account itself.
    const auto permit = [&] {
        return sql ? set_permissions(path, config.unix_socket_group, config.unix_socket_permissions)
                   : set_permissions(path, "", 0777);
    };
    UniqueFd kept = kept_ != nullptr ? kept_->take_one("unix " + path) : UniqueFd();
    if (is_kept && kept && access(path.c_str(), F_OK) == 0) {
        unix_sockets_.push_back({.lock = std::move(*lock), .file = OwnedFile(path)});
        sockets_.push_back({std::move(kept), path, "unix " + path});
        return permit();
    }
    while (is_alive(address)) {
        if (monotonic_now() >= deadline) {
            return listen_error(path, "another server is already listening on this socket");
        }
        poll(nullptr, 0, kConnectAgainMs);
    }
    const std::string content =
        fmt::format("{}\n{}\n{}\n{}\n{}\n", getpid(), config.source_path, wall_now_us() / 1000000, port, directory);
    if (Status written = lock->write(content); !written) {
        return listen_error(path, written.error().message);
    }
    if (unlink(path.c_str()) != 0 && errno != ENOENT) {
        return listen_error(path, system_error("could not remove the old socket").message);
    }
    UniqueFd fd(socket(AF_UNIX, kSocketType, 0));
    if (!fd || bind(fd.get(), reinterpret_cast<const sockaddr *>(&address), sizeof address) != 0) {
        return listen_error(path, strerror(errno));
    }
    UnixSocket unix_socket{.lock = std::move(*lock), .file = OwnedFile(path)};
    // Setting the permissions after bind() is safe: no client can connect before listen().
    if (Status set = permit(); !set) {
        return set;
    }
    if (listen(fd.get(), kBacklog) != 0) {
        return listen_error(path, strerror(errno));
    }
    unix_sockets_.push_back(std::move(unix_socket));
    sockets_.push_back({std::move(fd), path, "unix " + path});
    return Ok{};
}

// A socket in Linux's abstract namespace has no file, so it needs neither a lock nor permissions.
Status Listeners::open_abstract(const std::string &path) {
    if (take_kept("unix " + path)) {
        return Ok{};
    }
    sockaddr_un address{};
    address.sun_family = AF_UNIX;
    path.copy(address.sun_path + 1, path.size() - 1, 1);
    const auto size = static_cast<socklen_t>(offsetof(sockaddr_un, sun_path) + path.size());
    UniqueFd fd(socket(AF_UNIX, kSocketType, 0));
    if (!fd || bind(fd.get(), reinterpret_cast<const sockaddr *>(&address), size) != 0 ||
        listen(fd.get(), kBacklog) != 0) {
        return listen_error(path, strerror(errno));
    }
    sockets_.push_back({std::move(fd), path, "unix " + path});
    return Ok{};
}

std::vector<int> Listeners::descriptors() const {
    std::vector<int> result;
    std::ranges::transform(passed_, std::back_inserter(result), &UniqueFd::get);
    for (const Socket &socket : sockets_) {
        result.push_back(socket.fd.get());
    }
    return result;
}

void Listeners::add_to(KeptDescriptors &kept) const {
    for (const Socket &socket : sockets_) {
        kept.add(socket.key, socket.name, socket.fd.get());
    }
    for (const UnixSocket &unix_socket : unix_sockets_) {
        kept.add_lock(unix_socket.lock.path(), unix_socket.lock.descriptor());
    }
}

std::string Listeners::description() const {
    std::string text = passed_.empty() ? "" : "the sockets from systemd";
    for (const Socket &socket : sockets_) {
        text += (text.empty() ? "" : ", ") + socket.name;
    }
    return text.empty() ? "nothing" : text;
}

std::vector<UniqueFd> Listeners::close() {
    std::vector<UniqueFd> clients;
    for (const Socket &socket : sockets_) {
        stop_listening(socket.fd.get(), clients);
    }
    sockets_.clear();
    unix_sockets_.clear();
    return clients;
}

std::vector<UniqueFd> Listeners::close_tcp() {
    std::vector<UniqueFd> clients;
    std::erase_if(sockets_, [&clients](const Socket &socket) {
        int family = 0;
        socklen_t size = sizeof family;
        if (getsockopt(socket.fd.get(), SOL_SOCKET, SO_DOMAIN, &family, &size) == 0 && family == AF_UNIX) {
            return false;
        }
        stop_listening(socket.fd.get(), clients);
        return true;
    });
    return clients;
}

std::vector<LeftoverFile> Listeners::leftover_files() const {
    std::vector<LeftoverFile> files;
    files.reserve(unix_sockets_.size());
    for (const UnixSocket &unix_socket : unix_sockets_) {
        files.push_back({.lock = unix_socket.lock.path(), .companions = {unix_socket.file.path()}});
    }
    return files;
}

} // namespace pgbalancer
