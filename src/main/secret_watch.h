// secret_watch.h: reload_changed_secrets. Notices changed certificates, password files and the files of _FILE
// variables.
//
// A change is applied once the files have stopped changing. Any part of a password looks like a password, so a
// short-lived child first tries the changed ones at the primary. While one is refused or missing, its source waits:
// pool_passwd, or all variables. Another file that has become empty delays the whole change. The reload itself keeps
// the old contents of a malformed file. Supervisor only.
#pragma once

#include "common/passwords.h"
#include "config/config_loader.h"
#include "main/process/daemon.h"
#include "pgclient/logins.h"

#include <cstdint>
#include <map>
#include <optional>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class SecretWatch {
  public:
    // Keeps the references, so `config` and `layers` must stay those in force.
    SecretWatch(ProcessTitle &title, const Config &config, const ConfigLayers &layers);

    // Call this whenever the children are about to read the files.
    void note_applied();
    // Call this every kSupervisorTick; `primary` is null if there is none. Returns a configuration to apply now.
    std::optional<ConfigLoad> tick(const BackendConfig *primary);
    // Returns true if `pid` was the child that tries passwords.
    bool reap(pid_t pid, int wait_status);

    bool rejects_change() const { return !problem_.empty(); }
    // Whether pool_passwd has a password that the primary does not refuse. Call it each tick until it is true.
    bool has_working_user();
    // Whether that test has found a refused password. tick() repeats the test until none is left.
    bool has_refused_user() const { return !refused_users_.empty(); }

  private:
    struct FileVersion {
        uint64_t inode = 0;
        int64_t size = 0;
        int64_t changed_ns = 0;
        bool operator==(const FileVersion &) const = default;
    };
    struct Versions {
        std::map<std::string, FileVersion> files; // by path; all zero for a missing file
        std::string variables;                    // see config_variables_text()
        bool operator==(const Versions &) const = default;
    };

    std::map<std::string, FileVersion> read_versions() const;
    bool is_emptied(const std::string &path) const;
    std::string find_emptied_variable() const;
    ConfigLoad load_with(const std::string &variables) const;
    std::vector<ServerLogin> changed_own_logins(const Config &next, const BackendConfig &server) const;
    std::vector<ServerLogin> changed_users() const;
    std::optional<Versions> usable_versions(const BackendConfig *server);
    std::optional<unsigned> try_passwords(const BackendConfig &server, const std::vector<ServerLogin> &logins);
    void try_users(const BackendConfig &primary);
    void reject(const std::string &problem);

    ProcessTitle &title_;
    const Config &config_;
    const ConfigLayers &layers_;
    Versions applied_;
    Versions seen_;
    std::optional<Versions> offered_;      // what the last tick() has returned, until it is applied
    size_t tries_ = 0;                     // of passwords, since seen_ has changed
    size_t pause_ticks_ = 0;               // until the next try
    int quiet_ticks_ = 0;                  // since seen_ has changed
    std::map<std::string, Key> passwords_; // digests of the pool_passwd in force, by user
    std::string problem_;                  // why seen_ is not applied
    pid_t child_ = 0;
    bool is_child_outdated_ = false;  // the files have changed since the fork
    std::optional<unsigned> refused_; // the child's result, until try_passwords() returns it
    bool tries_users_ = false;
    bool has_working_user_ = false;
    std::string refused_users_; // the names, for the log
};

} // namespace pgbalancer
