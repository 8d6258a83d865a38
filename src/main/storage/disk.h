// disk.h: the supervisor's access to the files that it stores. A write waits for the disk, which can take seconds, so
// the supervisor only orders it and hears the result later.
#pragma once

#include "common/event_loop.h"
#include "common/files.h"
#include "common/result.h"
#include "common/unique_fd.h"

#include <deque>
#include <functional>
#include <optional>
#include <pthread.h>
#include <string>

namespace pgbalancer {

// The simulation has a Disk of its own, which is slow and loses power.
class Disk {
  public:
    using Done = std::function<void(const Status &)>;

    // Replaces a file, after all earlier writes. `done` is called from the event loop, never from within this call. If
    // it gets no error, the file survives a power failure.
    virtual void write(FileWrite write, Done done) = 0;
    // Returns nullopt if the file does not exist. Does not see a write that has not finished.
    virtual Result<std::optional<std::string>> read(const std::string &path) const = 0;
    // Guesses without writing whether a file of this size can be created in the directory.
    virtual bool has_room(const std::string &directory, size_t bytes) const = 0;

  protected:
    ~Disk() = default;
};

// Runs each write in a short-lived thread. Unlike a child process, a thread cannot outlive a killed supervisor and
// overwrite the files of the next one. It takes no lock but malloc's, so the supervisor may fork meanwhile.
class BackgroundDisk final : public Disk {
  public:
    explicit BackgroundDisk(EventLoop &loop);
    ~BackgroundDisk(); // waits for the running write, and drops the others
    BackgroundDisk(const BackgroundDisk &) = delete;
    BackgroundDisk &operator=(const BackgroundDisk &) = delete;

    void write(FileWrite write, Done done) override;
    Result<std::optional<std::string>> read(const std::string &path) const override { return read_file_text(path); }
    bool has_room(const std::string &directory, size_t bytes) const override;

    // Blocks until all writes have finished, including those that their callbacks order. Call it before an exit or
    // exec.
    void finish_all();

  private:
    struct Job {
        FileWrite write;
        Done done;
        int wakeup;
        Status result = Ok{};
    };

    void begin_first();
    void finish_first();
    void on_wakeup(short) { finish_first(); }

    std::deque<Job> jobs_; // the thread owns the first one until it is joined
    std::optional<pthread_t> thread_;
    UniqueFd wakeup_;
    IoEvent event_;
};

} // namespace pgbalancer
