// config_files.h: the files that `pgbalancer init` writes: their contents, locations and owners.
//
// Each draft_…() function proposes one section of pgbalancer.conf, and append_sections() appends the sections. Existing
// settings stay unchanged and in place. Only missing settings are added, at the end of the file. The only exceptions
// are without_plain_server() and without_settings().
#pragma once

#include "cli/setup/server_info.h"
#include "common/result.h"
#include "config/config_loader.h"

#include <optional>
#include <span>
#include <string>
#include <string_view>
#include <sys/types.h>
#include <utility>
#include <vector>

namespace pgbalancer {

// The configuration file before `pgbalancer init` changes it.
struct ExistingConfig {
    std::string path;
    std::string text; // empty if there is no file
    Config config;    // has defaults for unset parameters; no nodes if the file lists none
    ConfigSources sources;

    bool sets(const std::string &name) const { return !sources.of(name).place.empty(); }
};
// Reads and parses the file, which need not exist.
Result<ExistingConfig> read_existing_config(const std::string &path);
// Parses the file's text. An error lists all its mistakes, one per line.
Result<ExistingConfig> parse_existing_config(const std::string &path, std::string text);

// Returns the errors, one per line.
std::string errors_in(const ConfigLoad &load);

struct ConfigSection {
    std::string comment; // comment lines, without the leading #
    std::vector<std::pair<std::string, std::string>> settings = {};
};

// Input of draft_nodes(), which adds the servers and data directories that the configuration lacks.
struct NodeDraft {
    const std::vector<ServerInfo> &members;
    std::string manager;                     // the other tool that chooses the primary; empty if pgbalancer does
    std::span<const ServerInfo> former = {}; // configured nodes that are former primaries
    bool is_hosted = false;                  // see InspectedCluster
    bool no_failover = false;                // also gives DISALLOW_TO_FAILOVER to configured nodes that have no flags
};
ConfigSection draft_nodes(const ExistingConfig &existing, const NodeDraft &draft);

// Drafts the commands for recovery, switchover and restart. `program` is the path of pgbalancer-server.
ConfigSection draft_commands(const ExistingConfig &existing, const std::string &program);

// Whether pgbalancer should manage the servers. False if another manager was detected or is configured, or if
// every node has DISALLOW_TO_FAILOVER.
bool manages_servers(const ExistingConfig &existing, const std::string &manager);

// For a file that has no nodes yet, as `import` writes it: turns the lines that name `primary` as a plain server into
// comments, so that the new nodes serve those databases. Returns the file's text.
std::string without_plain_server(const ExistingConfig &existing, const ServerAddress &primary);

// Turns the lines that set these parameters into comments that begin with `remark`.
Result<ExistingConfig> without_settings(const ExistingConfig &existing, const std::vector<std::string> &names,
                                        std::string_view remark);

// Returns the file's text with the settings of `sections` that it lacks.
Result<std::string> text_with_sections(const ExistingConfig &existing, const std::vector<ConfigSection> &sections);
// Likewise, but fails with the errors that this text would have.
Result<std::string> append_sections(const ExistingConfig &existing, const std::vector<ConfigSection> &sections);

// ---- pgbalancer's own logins, its clients and its API ----

// The roles that belong to pgbalancer, and that `pgbalancer init` may create or alter.
struct OwnRoles {
    std::string user = "pgbalancer";
    std::string user_password = {}; // newly generated; used only if the configuration has none
    std::string admin_password = {};
    std::string database = "postgres"; // the database that these roles log in to
    bool is_given_superuser =
        false; // no role can be created, so `user` is the user's own login and serves all purposes

    std::string admin() const { return is_given_superuser ? user : user + "_admin"; }
    std::string replicator() const { return user + "_replication"; } // only in a site
};
// Returns the name of the first of these roles that an earlier run has written, which may have had another --role.
// Returns `otherwise` if there is none.
std::string own_role_in(const Config &config, const std::string &otherwise);

ConfigSection draft_logins(const ExistingConfig &existing, const OwnRoles &own, bool needs_admin);
// Converts the TLS options of a connection string to pgbalancer's backend_ssl* parameters.
ConfigSection draft_server_tls(const std::vector<ConninfoOption> &options);

enum class ClientPasswords : uint8_t { from_servers, from_servers_with_md5, in_pool_passwd };
ConfigSection draft_clients(const ExistingConfig &existing, const OwnRoles &own, ClientPasswords passwords);
// Only for a new installation.
ConfigSection draft_sequences();

ConfigSection draft_api(const ExistingConfig &existing, const std::string &work_dir, const std::string &secret);

// ---- Locations and owners ----

// The account that the service runs as.
struct ServiceOwner {
    std::string name;
    uid_t user = 0;
    gid_t group = 0;
};
// When run as root, returns the owner of work_dir unless that is root, else the account pgbalancer, else postgres. When
// run as another account, returns that account.
Result<ServiceOwner> find_service_owner(const std::string &work_dir);

// Whether the service account may create files in the directory.
bool may_write(const ServiceOwner &owner, const std::string &directory);

// Lets root act as the service account if that account owns the file's directory, where it can put a link to any file.
std::optional<ScopedAccount> account_for_file(const std::string &file, const ServiceOwner &owner);

// Drafts the settings that put pgbalancer's state and PID file next to its configuration file.
ConfigSection draft_state_paths();
// Adds libpq's default directory to unix_socket_directories, if the parameter is unset and the service may write there.
ConfigSection draft_sockets(const ExistingConfig &existing, const ServiceOwner &owner);
// Drafts a free port for each unset port parameter whose default is in use. Opens the ports briefly to test them.
ConfigSection draft_free_ports(const ExistingConfig &existing);

// Creates the directory that will hold `file`, and checks that it is writable.
Status create_parent_directory(const std::string &file);
// Creates a directory that the service account owns. An existing directory is left unchanged.
Status create_service_directory(const std::string &path, const ServiceOwner &owner);
// write_for_service() gives a new file to the service account; when run as root, a file with FileAccess::read belongs
// to root and the service's group instead. An existing file keeps its owner and mode, unless all users have access to
// it. A file with FileAccess::write is written as account_for_file().
enum class FileAccess : uint8_t { read, write };
Status write_for_service(const std::string &path, std::string_view text, const ServiceOwner &owner, FileAccess right);

// Creates work_dir and the directory of the pid file.
Status create_service_directories(const Config &config, const ServiceOwner &owner);
// The first line of a new pool_passwd.
inline constexpr const char *kPoolPasswdHead =
    "# One user:secret line for each user whose password is not fetched from the servers. To add one: pgbalancer "
    "passwd USER\n";
// Whether the configuration names this file, and it does not exist yet.
bool is_file_to_create(const std::string &path);
// Creates rest_api_users_file with the user admin. Returns the address and the login, for the report.
Result<std::string> create_api_admin(const Config &config, const ServiceOwner &owner);

// Returns 16 random bytes as hexadecimal digits.
std::string new_password();

} // namespace pgbalancer
