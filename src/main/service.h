// service.h: starts the service from a validated configuration. It checks the files that the configuration names,
// switches to the service's account, and creates everything needed before the first fork.
#pragma once

#include "child/credentials.h"
#include "common/result.h"
#include "config/config.h"
#include "config/config_loader.h"
#include "main/process/daemon.h"
#include "main/process/inheritance.h"

#include <cstdint>
#include <string>
#include <vector>

namespace pgbalancer {

// ---- Files that the configuration names ----
// They are checked by reading them as the processes that use them do.

// Checks pool_passwd, pool_hba_file, the certificates presented to clients, servers and REST API clients, and the REST
// API's users and keys.
CredentialProblems check_named_files(const Config &config);

// Like check_named_files(), and logs the errors and exposed files of a reload. The workers log the other warnings.
// Under the name pgbouncer they do not, so this function logs all problems, also at the start.
CredentialProblems check_and_log_named_files(const Config &config);

// Reads the private keys that only root may read, if this process can, for use by the others; see privileges.h.
void load_private_keys(const Config &config);

// Returns a warning for each secret file that accounts other than its owner can access.
std::vector<std::string> exposed_secret_files(const Config &config);

// At startup: if ssl_key is encrypted, runs ssl_passphrase_command and stores the passphrase. Fails if the command
// fails.
Status read_ssl_passphrase(Config &config);

// ---- File descriptors ----
// A worker must have enough of them, even if it gets all clients.

// Raises RLIMIT_NOFILE to the hard limit, and tries to raise a hard limit that is too low. The error names the numbers.
Status raise_descriptor_limit(const Config &config);

// ---- The account ----
// A process that root started switches to the account pgbalancer_user, before it serves anything.

// Why the process switches to pgbalancer_user. If that is not set, nothing happens, except that `check` switches to the
// owner of work_dir. Only root can switch. A process that is neither root nor pgbalancer_user stays as it is, which is
// an error only with `service`.
enum class AccountPurpose { service, command, check };
Status become_service_account(const Config &config, AccountPurpose purpose);
// If run by root, becomes the account that owns the file or directory. Does nothing if that path does not exist.
Status become_owner_of(const std::string &owned, const Config &config);

// ---- Running the service ----

// What the program answers as, under the name pgbouncer.
inline constexpr std::string_view kPgbouncerVersion = "PgBouncer 1.25.2";

struct ServiceExit {
    int exit_code = 0;
    std::string failure; // why the service could not start or continue; already logged
};

// Runs the supervisor in this process, and returns when the service has ended and cleaned up. `load` must have a
// config; its warnings are logged. `notice` reports when the service is ready. Exit code 2 means that the start failed
// (port in use, no directory, descriptor limit) and a retry would not help. In an upgrade, the former program
// takes over again instead.
ServiceExit run_service(ConfigLoad load, ProcessTitle &title, StartNotice &notice, Inheritance inheritance = {});

} // namespace pgbalancer
