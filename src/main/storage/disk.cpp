#include "main/storage/disk.h"

#include "common/descriptors.h"

#include <csignal>
#include <cstring>
#include <sys/statvfs.h>
#include <utility>

namespace pgbalancer {

BackgroundDisk::BackgroundDisk(EventLoop &loop) : wakeup_(make_wakeup()) {
    event_.arm<&BackgroundDisk::on_wakeup>(loop, wakeup_.get(), EV_READ, this);
}

BackgroundDisk::~BackgroundDisk() {
    if (thread_) {
        pthread_join(*thread_, nullptr);
    }
}

void BackgroundDisk::write(FileWrite write, Done done) {
    jobs_.push_back({.write = std::move(write), .done = std::move(done), .wakeup = wakeup_.get()});
    if (jobs_.size() == 1) {
        begin_first();
    }
}

void BackgroundDisk::finish_all() {
    while (!jobs_.empty()) {
        finish_first();
    }
}

void BackgroundDisk::begin_first() {
    const auto run = [](void *argument) noexcept -> void * {
        Job &job = *static_cast<Job *>(argument);
        job.result = write_file(job.write);
        send_wakeup(job.wakeup);
        return nullptr;
    };
    // The thread inherits this mask. So signals reach only the event loop, or stay pending during an upgrade.
    sigset_t all;
    sigset_t before;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &before);
    Job &job = jobs_.front();
    const int error = pthread_create(&thread_.emplace(), nullptr, run, &job);
    pthread_sigmask(SIG_SETMASK, &before, nullptr);
    if (error != 0) {
        thread_.reset();
        job.result = make_error("could not start a thread to write \"{}\": {}", job.write.path, strerror(error));
        send_wakeup(job.wakeup);
    }
}

void BackgroundDisk::finish_first() {
    if (const auto thread = std::exchange(thread_, std::nullopt)) {
        pthread_join(*thread, nullptr);
    }
    clear_wakeup(wakeup_.get());
    const Job job = std::move(jobs_.front());
    jobs_.pop_front();
    if (!jobs_.empty()) {
        begin_first();
    }
    job.done(job.result);
}

bool BackgroundDisk::has_room(const std::string &directory, size_t bytes) const {
    struct statvfs disk{};
    if (!is_writable_directory(directory) || statvfs(directory.c_str(), &disk) != 0) {
        return false;
    }
    // A file system without a limit on blocks or on files reports 0 for their number.
    return (disk.f_blocks == 0 || uint64_t{disk.f_bavail} * disk.f_frsize > bytes) &&
           (disk.f_files == 0 || disk.f_favail > 0);
}

} // namespace pgbalancer
