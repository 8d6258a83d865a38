// inheritance.h: what the supervisor passes to the program that replaces it in an upgrade (../upgrade.h).
//
// exec() keeps the process, its locks, and the descriptors that are not close-on-exec. A *manifest* lists these
// descriptors. It is a StateArchive in a sealed memfd, whose number is in an environment variable. The new program
// closes no listed descriptor until it serves. So after a failed start, the former program can use the same manifest.
#pragma once

#include "child/worker.h"
#include "common/result.h"
#include "common/unique_fd.h"
#include "config/config_loader.h"

#include <functional>
#include <string>
#include <string_view>
#include <utility>
#include <vector>

namespace pgbalancer {

// Listening sockets and lock files, which stay open through an upgrade.
class KeptDescriptors {
  public:
    struct Kept {
        std::string key;  // says what the configuration has asked for; several sockets may have one key
        std::string name; // a socket's address, or the path of a file that goes if the new configuration lacks it
        int fd = -1;
        bool is_taken = false;
    };
    std::vector<Kept> all;

    void add(std::string key, std::string name, int fd) { all.push_back({std::move(key), std::move(name), fd}); }
    void add_lock(const std::string &path, int fd) { add("lock " + path, path, fd); }

    // Returns copies of the descriptors with this key, with their names. Each is returned only once.
    std::vector<std::pair<UniqueFd, std::string>> take(std::string_view key);
    UniqueFd take_one(std::string_view key); // empty if there is none
    // Returns the descriptor itself, because closing a copy would end the lock.
    UniqueFd take_lock(const std::string &path);
    // Returns the remaining descriptors whose keys begin with `prefix`. The caller then owns them.
    std::vector<UniqueFd> release(std::string_view prefix);
    // Closes the inherited descriptors, except the taken locks. Removes the files that were not taken.
    void finish();
};

// Counts the releases that have changed a default on which a running service may rely. See check_changed_defaults().
inline constexpr uint32_t kDefaultsEdition = 1;

struct Inheritance {
    // -- How the service was started. These three are also set without an upgrade.
    std::string program; // the path; an upgrade runs the file that is there then
    std::string config_file;
    bool is_in_foreground = false;

    // -- From the former program.
    int former_program = -1;
    std::string former_version;
    uint32_t former_edition = 0;                            // its kDefaultsEdition
    ConfigLayers former_layers;                             // only the former program reads these
    std::vector<std::pair<std::string, std::string>> fixed; // the parameters that must keep these values
    std::string ssl_passphrase;
    KeptDescriptors kept;
    std::vector<SavedWorker> workers;
    std::vector<std::pair<uint64_t, uint64_t>> console_holds; // see SharedState
    int64_t paused_since_us = 0;
    int64_t held_since_us = 0; // monotonic
    uint32_t last_connection_number = 0;
    uint32_t sessions = 0;
    uint32_t ended_sessions = 0;
    uint32_t disconnected = 0; // clients that were reset because the virtual address left; see note_disconnected()
    bool had_primary = false;
    bool has_served = false;
    uint64_t led_term = 0;    // of the watchdog; 0 unless this pgbalancer is the leader
    int64_t led_until_us = 0; // that mandate lasted at least until then
    // SharedState::defaults_digest(). If roles have changed since, the inherited server connections are closed.
    uint64_t defaults_digest = 0;

    int manifest = -1;   // -1 without an upgrade, and after finish()
    std::string failure; // unless empty: this is the former program again, and why the other one has failed

    bool is_pending() const { return manifest >= 0; }
    bool can_fall_back() const { return is_pending() && failure.empty(); }

    // Writes the manifest.
    Status seal();
    // Replaces the manifest with a changed copy, for fall_back(). After a failure, the manifest is as it was.
    void amend_manifest(const std::function<void(Inheritance &)> &change);
    // Counts these clients' sessions as ended.
    void note_disconnected(uint32_t clients);
    // Replaces this process's program with the open file, and passes the descriptors. Returns only on failure.
    Error execute(int file, const char *command = nullptr) const;
    // Executes the former program. Returns if can_fall_back() is false, or that fails too.
    void fall_back(const std::string &why);
    // Closes what only the start has needed.
    void finish();
};

// Reads the manifest, if this program was executed by an upgrade. Call it before any descriptor is opened. After an
// error, fall_back() may still work.
Status read_inheritance(Inheritance &inheritance);

// Returns the path by which this program was started, made absolute. Symbolic links stay in it.
std::string started_program_path();

} // namespace pgbalancer
