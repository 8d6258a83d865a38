#include "main/process/service_account.h"

#include "common/rights.h"
#include "common/system_error.h"
#include "main/process/descriptor_limit.h"
#include "main/process/named_files.h"

#include <cstdlib>
#include <filesystem>
#include <pwd.h>
#include <sys/stat.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

Error account_error(const Config &config, const std::string &what) {
    return Error{"pgbalancer_user = " + config.pgbalancer_user + ": " + what};
}

// Creates a directory for the account while still root, because the account may not write to the parent directory.
Status make_directory_for(const passwd &account, const std::string &path) {
    if (mkdir(path.c_str(), 0750) == 0) {
        return chown(path.c_str(), account.pw_uid, account.pw_gid) == 0
                   ? Status(Ok{})
                   : system_error("could not change the owner of", path);
    }
    return errno == EEXIST ? Status(Ok{}) : system_error("could not create", path);
}

// Fails if this account cannot access everything in work_dir, such as a node state left by an earlier start as root.
// Changing the owner is left to the operator, who knows whether the directory holds anything else.
Status check_work_dir(const Config &config) {
    std::error_code error;
    std::string foreign = access(config.work_dir.c_str(), R_OK | W_OK | X_OK) != 0 ? config.work_dir : "";
    std::filesystem::recursive_directory_iterator entries(config.work_dir, error);
    for (; foreign.empty() && !error && entries != std::filesystem::end(entries); entries.increment(error)) {
        const int wanted = entries->is_directory(error) ? R_OK | W_OK | X_OK : R_OK | W_OK;
        if (!entries->is_symlink(error) && access(entries->path().c_str(), wanted) != 0 && errno == EACCES) {
            foreign = entries->path();
        }
    }
    return foreign.empty()
               ? Status(Ok{})
               : account_error(config, "\"" + foreign + "\" is not accessible to that account; run: chown -R " +
                                           config.pgbalancer_user + ": " + config.work_dir);
}

// Fails now if this account cannot read a configured file. Otherwise some process would fail on it later.
Status check_named_ones(const Config &config) {
    for (const std::string *path :
         {&config.source_path, &config.pool_passwd, &config.pool_hba_file, &config.pool_ident_file, &config.ssl_cert,
          &config.ssl_ca_cert, &config.rest_api_ssl_cert, &config.rest_api_users_file, &config.rest_api_keys_file}) {
        if (!path->empty() && access(path->c_str(), R_OK) != 0 && errno == EACCES) {
            return account_error(config, "that account cannot read \"" + *path + "\"");
        }
    }
    return Ok{};
}

void describe_account(const passwd &account) {
    setenv("HOME", account.pw_dir, 1);
    setenv("USER", account.pw_name, 1);
    setenv("LOGNAME", account.pw_name, 1);
}

} // namespace

Status become_owner_of(const std::string &owned, const Config &config) {
    struct stat status {};
    if (geteuid() != 0 || stat(owned.c_str(), &status) != 0 || status.st_uid == 0) {
        return Ok{};
    }
    if (Status became = become_account(status.st_uid, status.st_gid, false); !became) {
        return became;
    }
    // A service manager starts pgbalancer as that account, without the right to read root's private keys.
    give_up_file_rights();
    std::vector<std::string> paths{config.source_path}; // the other files are read by the check itself
    if (config.use_watchdog && config.wd_ssl) {
        paths.insert(paths.end(), {config.wd_ssl_cert, config.wd_ssl_key, config.wd_ssl_ca_cert});
    }
    for (const std::string &path : paths) {
        if (access(path.c_str(), R_OK) != 0 && errno == EACCES) {
            return Error{"the account that owns \"" + owned + "\" cannot read \"" + path + "\""};
        }
    }
    return Ok{};
}

Status become_service_account(const Config &config, AccountFor purpose) {
    if (config.pgbalancer_user.empty()) {
        return purpose == AccountFor::check ? become_owner_of(config.work_dir, config) : Ok{};
    }
    const passwd *account = getpwnam(config.pgbalancer_user.c_str());
    if (account == nullptr) {
        return account_error(config, "there is no such account");
    }
    const bool serves = purpose == AccountFor::service;
    if (account->pw_uid == geteuid()) {
        return Ok{};
    }
    if (geteuid() != 0) {
        return serves ? Status(account_error(config, "only root can start pgbalancer as another account")) : Ok{};
    }
    if (serves) {
        const std::string pid_directory = std::filesystem::path(config.pid_file_name).parent_path();
        for (const std::string &path : {config.work_dir, pid_directory}) {
            if (Status made = make_directory_for(*account, path); !made) {
                return made;
            }
        }
        (void)raise_descriptor_limit(config); // a failure is reported by a later call
    }
    describe_account(*account);
    if (const Status became = become_account(account->pw_uid, account->pw_gid, config.use_watchdog); !became) {
        return account_error(config, became.error().message);
    }
    learn_private_keys(config);
    const Status readable = check_named_ones(config);
    return readable && serves ? check_work_dir(config) : readable;
}

} // namespace pgbalancer
