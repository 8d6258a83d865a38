// stored_files.h: the files that the supervisor owns in work_dir: the state, the parameters that were set by request,
// and the discovered nodes. Supervisor only.
//
// A replacement is a *change*, and has a number. The supervisor reads the new content back at once. Whatever must
// survive a power failure waits until progress_of() its change is no longer `pending`. A failed write is repeated, and
// SharedState::storage_error() has the reason meanwhile.
#pragma once

#include "main/storage/disk.h"
#include "shm/shared_state.h"

#include <chrono>
#include <cstdint>
#include <optional>
#include <string>
#include <vector>

namespace pgbalancer {

class StoredFiles {
  public:
    // A write that takes longer counts as failed until it ends, so that requests and failovers go on.
    static constexpr std::chrono::seconds kLongestWrite{5};

    // Both arguments must outlive this object.
    StoredFiles(Disk &disk, SharedState &shared) : disk_(disk), shared_(shared) {}

    void replace(const std::string &path, std::string text);
    // Returns the newest content, whether or not it is on disk; nullopt if there is no such file.
    Result<std::optional<std::string>> read(const std::string &path) const;
    // Returns the newest content if that is not on disk yet, or else null. Valid until the next call of replace().
    const std::string *unwritten(const std::string &path) const;
    // Fails while a write has failed, so that a change can be refused before it takes effect.
    Status check_writable(const std::string &path) const;
    bool has_room(const std::string &directory, size_t bytes) const { return disk_.has_room(directory, bytes); }

    uint64_t last_change() const { return last_change_; }
    enum class Progress : uint8_t { pending, stored, failed };
    // Covers this change and all earlier ones. `failed` may become `stored` later.
    Progress progress_of(uint64_t change) const;

    // Repeats the failed writes, and notices a disk that does not answer. Call it once a second.
    void tick();

  private:
    // A file whose newest content is not on disk.
    struct File {
        std::string path;
        std::string text;
        uint64_t first = 0;  // the oldest change that the disk lacks
        uint64_t last = 0;   // the change that `text` is from
        uint64_t failed = 0; // the change that the last attempt could not write; 0 = none
        std::string error = {};
        bool is_due = true; // no attempt to write `text` has begun, or a tick has asked for another
    };

    void write_next();
    void on_written(const std::string &path, uint64_t change, const Status &written);
    void publish_error();

    Disk &disk_;
    SharedState &shared_;
    std::vector<File> files_; // in the order of their last changes
    uint64_t last_change_ = 0;
    std::optional<std::chrono::nanoseconds> writing_since_;
    bool is_stuck_ = false; // the running write has taken kLongestWrite
};

} // namespace pgbalancer
