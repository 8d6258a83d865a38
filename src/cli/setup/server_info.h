// server_info.h: how `pgbalancer init` logs in to one server, what it finds out about that server, and what it advises
// if the login is refused. Everything here blocks.
#pragma once

#include "common/clock.h"
#include "common/network.h"
#include "common/passwords.h"
#include "common/result.h"
#include "pgclient/connection.h"
#include "pgclient/conninfo.h"

#include <chrono>
#include <cstdint>
#include <functional>
#include <optional>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

constexpr std::chrono::seconds kInitLoginTimeout{5};

// While this object exists, root acts as another account, for file access and for peer authentication.
class ScopedAccount {
  public:
    ScopedAccount(uid_t user, gid_t group);
    ~ScopedAccount();
    ScopedAccount(const ScopedAccount &) = delete;
    ScopedAccount &operator=(const ScopedAccount &) = delete;

    // Whether the process now acts as that account. Only root can switch accounts.
    explicit operator bool() const { return switched_; }

  private:
    bool switched_ = false;
};

// The login that the user gives `pgbalancer init`: a connection string, completed as psql would complete it from PG…
// variables, ~/.pgpass and a service file.
class InitLogin {
  public:
    // Prompts for the password of that user. Returns an error if prompting is not possible.
    using PasswordPrompter = std::function<Result<SecretText>(const std::string &user)>;

    InitLogin(std::string conninfo, PasswordPrompter prompt_for_password);

    // Checks the syntax of the connection string.
    Status check() const;

    // The servers that the login names. An empty host is libpq's default, a socket on this machine.
    const std::vector<ServerAddress> &servers() const { return servers_; }
    // The TLS options in the connection string itself, not from the environment: sslmode, sslrootcert and others.
    const std::vector<ConninfoOption> &tls() const { return tls_; }

    // The password that a server has accepted, wherever it came from. Empty if no server has asked for one.
    const SecretText &accepted_password() const { return accepted_password_; }
    // The database that the login names, or libpq's default.
    const std::string &database() const { return own_database_; }
    // Whether a successful login has used TLS.
    bool was_encrypted() const { return was_encrypted_; }
    bool requires_channel_binding() const { return requires_channel_binding_; }
    // Whether servers() names Neon's servers instead of the poolers that the connection string names.
    bool bypasses_pooler() const { return bypasses_pooler_; }

    // Lets logins wait for a server that is waking up, for this time in total.
    void wait_longer(std::chrono::seconds time) { waits_until_ = monotonic_now() + time; }

    // Logs in, and prompts for a password if needed. An error has the SQLSTATE if the server sent one.
    Result<BlockingConnection> open(const ServerAddress &server);
    // Like open(), but never prompts for a password. Used for servers that the user has not named.
    Result<BlockingConnection> open_without_prompt(const ServerAddress &server);

  private:
    LoginAttempt attempt(const ServerAddress &server, const std::string &database) const;
    Result<BlockingConnection> finish(const ServerAddress &server, LoginAttempt tried);

    std::string conninfo_;
    PasswordPrompter prompt_for_password_;
    std::vector<ServerAddress> servers_;
    std::vector<ConninfoOption> tls_;
    std::string user_; // empty means libpq's default
    std::string own_database_;
    SecretText password_;
    SecretText accepted_password_;
    std::chrono::nanoseconds waits_until_{0};
    bool was_encrypted_ = false;
    bool requires_channel_binding_ = false;
    bool bypasses_pooler_ = false;
};

// A standby that receives WAL from the server, as pg_stat_replication shows it.
struct ReplicaRow {
    std::string host; // as the server sees it; empty for a Unix-domain socket
    std::string name; // the standby's application_name
};

// The facts that `pgbalancer init` collects about a server. A fact that the server refuses to tell is empty, 0 or
// false.
struct ServerInfo {
    ServerAddress address; // as reached from this machine
    std::string cluster;   // system identifier
    std::string instance;  // unique per server: system identifier, start time and port
    uint32_t timeline = 0; // primaries only
    bool in_recovery = false;
    bool is_on_this_machine = false; // the server runs on this machine
    bool login_is_superuser = false;
    bool login_may_create_roles = false;
    std::string data_directory; // empty if the login may not see it
    std::string listen_addresses;
    std::vector<std::string> socket_directories;
    bool socket_admits_all_users = false; // the local socket admits all users with a password, also for replication
    ServerAddress source;                 // a standby's upstream server; the host is empty if there is none
    std::string application_name;         // a standby's name on its upstream server
    std::string name_in_conninfo;         // the application_name in primary_conninfo, which a promotion leaves behind
    std::string cluster_name;
    std::string synchronous_standby_names;
    std::vector<ReplicaRow> replicas;
};

// Fails only if the server does not tell its role.
Result<ServerInfo> inspect_server(const BlockingConnection &link);

// Results of detect_cluster_manager() for hosted clusters; see InspectedCluster::is_hosted.
inline constexpr std::string_view kProviderManager = "the provider";
inline constexpr std::string_view kNeonManager = "Neon";
inline constexpr std::string_view kCloudNativePgManager = "CloudNativePG";
// Returns the name of the tool that chooses the primary, such as "Patroni", or an empty string if none is detected.
std::string detect_cluster_manager(const BlockingConnection &link);

// Returns true for the names that AWS and CloudNativePG give to all standbys of a cluster together.
bool is_name_of_many_servers(std::string_view host);

struct ResolvedHost {
    std::string full_name;
    std::vector<PeerAddress> addresses; // none if the name is unknown
};
ResolvedHost resolve_host(const std::string &host);

// Decides whether two addresses lead to the same server. Resolves host names, but does not connect.
bool is_same_server(const ServerAddress &one, const ServerAddress &other);

// `reason` is the server's error message. Returns the pg_hba.conf line that admits all users from this machine and
// where to add it, or advice on a client certificate. Returns nullopt if the refusal has another cause, or if `server`
// is a Unix-domain socket.
std::optional<std::string> hba_advice(const ServerAddress &server, const std::string &reason);

} // namespace pgbalancer
