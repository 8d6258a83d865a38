// listeners.h: the sockets that clients connect to.
//
// The sockets listen before the first fork. So a port conflict is known before anything runs, and every worker,
// including a replacement, accepts on the same sockets. Supervisor only; children inherit the descriptors and never use
// this object. Descriptors are close-on-exec and non-blocking.
#pragma once

#include "common/network.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config.h"
#include "main/process/daemon.h"
#include "main/process/inheritance.h"

#include <chrono>
#include <string>
#include <vector>

namespace pgbalancer {

// Returns true if this entry of unix_socket_directories can be skipped: it is missing or not writable, but another
// entry is writable. PostgreSQL's socket directory may disappear when its package is removed.
bool may_skip_socket_directory(const Config &config, const std::string &directory);

// Lets a TCP socket send although its address has left this machine, so that its client can be sent a reset
// (IP_TRANSPARENT in ip(7)). Accepted sockets inherit this. Does nothing without delegate_ip or the rights to set it.
void allow_foreign_source(const Config &config, int socket);

class Listeners {
  public:
    // Opens the listeners for SQL clients. Waits up to `retry_time` for a port or socket that is in use, because the
    // children of a killed predecessor may still be exiting. Fails if an address or a socket is unavailable, unless
    // may_skip_socket_directory() allows skipping its directory. Under the name pgbouncer, one address is enough,
    // and sockets from systemd replace the configured ones. After an upgrade, the sockets in `kept` are used again.
    static Result<Listeners> open(const Config &config, std::chrono::milliseconds retry_time,
                                  KeptDescriptors *kept = nullptr);
    // Opens the REST API's listeners, if it is on. An unavailable Unix-domain socket is skipped with a warning.
    static Result<Listeners> open_rest_api(const Config &config, std::chrono::milliseconds retry_time,
                                           KeptDescriptors *kept = nullptr);
    // Opens the listeners for other pgbalancers, if use_watchdog is on. Listens on hostnameN if that is an address of
    // this machine. Otherwise listens on all addresses, because a name may resolve differently here than on the peers.
    static Result<Listeners> open_watchdog(const Config &config, std::chrono::milliseconds retry_time,
                                           KeptDescriptors *kept = nullptr);

    std::vector<int> descriptors() const;
    void add_to(KeptDescriptors &kept) const;
    // Returns the clients that were waiting at a kept socket which had to make room for another address.
    std::vector<UniqueFd> take_displaced() { return std::move(displaced_); }
    // Lists the sockets for messages: "127.0.0.1:9999, [::1]:9999, /tmp/.s.PGSQL.9999".
    std::string description() const;

    // Removes the Unix-domain sockets and stops listening, in the children too: new connections are refused from now
    // on. Returns the clients that have connected, but that no worker has accepted yet.
    std::vector<UniqueFd> close();
    std::vector<UniqueFd> close_tcp();
    // Returns the socket files and lock files that would remain if this process were killed.
    std::vector<LeftoverFile> leftover_files() const;

  private:
    // A socket in the file system. The socket file is removed before its lock file.
    struct UnixSocket {
        LockFile lock;
        OwnedFile file;
    };
    struct Socket {
        UniqueFd fd;
        std::string name; // as in TcpListener, or the path of a Unix-domain socket
        std::string key;  // see KeptDescriptors
    };

    explicit Listeners(KeptDescriptors *kept) : kept_(kept) {}
    bool take_kept(const std::string &key);
    Status open_tcp(uint16_t port, const std::string &address, std::chrono::nanoseconds deadline,
                    BindOptions options = {});
    Status open_abstract(const std::string &path);
    enum class Service : uint8_t { sql, rest_api };
    Status open_unix(const Config &config, Service service, const std::string &directory,
                     std::chrono::nanoseconds deadline);

    KeptDescriptors *kept_; // may be null
    std::vector<UniqueFd> displaced_;
    std::vector<UnixSocket> unix_sockets_;
    std::vector<Socket> sockets_;
    std::vector<UniqueFd> passed_; // from systemd, whose sockets must keep listening for the next process
};

} // namespace pgbalancer
