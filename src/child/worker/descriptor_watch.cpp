#include "child/worker/descriptor_watch.h"

#include "common/unique_fd.h"

#include <cerrno>
#include <cinttypes>
#include <cstring>
#include <sys/eventfd.h>
#include <sys/resource.h>

namespace pgbalancer {

namespace {

constexpr uint64_t kSpareDescriptors = 8;

} // namespace

void DescriptorWatch::look() {
    if (rlimit limit{}; getrlimit(RLIMIT_NOFILE, &limit) == 0) {
        limit_ = limit.rlim_cur;
    }
    const UniqueFd trial(eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK));
    if (!trial && (errno == EMFILE || errno == ENFILE || errno == ENOMEM)) {
        note_failure(errno);
    } else if (trial && is_near_limit(trial.get())) {
        note_opened(trial.get());
    } else if (lacks()) {
        published_.lacks_descriptors.store(0, std::memory_order_relaxed);
    }
}

void DescriptorWatch::note_opened(int fd) {
    if (is_near_limit(fd)) {
        begin_shortage("few are left");
    }
}

void DescriptorWatch::note_failure(int error) { begin_shortage(strerror(error)); }

bool DescriptorWatch::is_near_limit(int fd) const { return static_cast<uint64_t>(fd) + kSpareDescriptors >= limit_; }

void DescriptorWatch::begin_shortage(const char *why) {
    published_.lacks_descriptors.store(1, std::memory_order_relaxed);
    if (complaints_.allow()) {
        log_at(LogLevel::error,
               "worker is short of file descriptors ({}; the limit is {}): new clients go to other workers or wait; "
               "raise the limit on open files",
               why, limit_);
    }
}

} // namespace pgbalancer
