#include "common/descriptors.h"

#include <algorithm>
#include <cstdlib>
#include <dirent.h>
#include <memory>
#include <sys/resource.h>
#include <unistd.h>
#include <vector>

namespace pgbalancer {

namespace {

// The kernel's default maximum. It bounds the loop below, which would take minutes in a process without a limit.
constexpr rlim_t kMostDescriptors = 1 << 20;

struct CloseDirectory {
    void operator()(DIR *directory) const { closedir(directory); }
};

std::vector<int> open_descriptors() {
    std::vector<int> open;
    if (const std::unique_ptr<DIR, CloseDirectory> directory{opendir("/proc/self/fd")}) {
        while (const dirent *entry = readdir(directory.get())) {
            if (entry->d_name[0] != '.') {
                open.push_back(atoi(entry->d_name)); // NOLINT(cert-err34-c): the kernel's own
            }
        }
    }
    return open;
}

} // namespace

void close_descriptors(int first, int last) {
    if (first > last || close_range(static_cast<unsigned>(first), static_cast<unsigned>(last), 0) == 0) {
        return;
    }
    // The list includes the descriptor used to read the directory, which is already closed.
    const std::vector<int> open = open_descriptors();
    for (const int fd : open) {
        if (fd >= first && fd <= last) {
            close(fd);
        }
    }
    if (open.empty()) {
        rlimit limit{.rlim_cur = kMostDescriptors, .rlim_max = kMostDescriptors};
        getrlimit(RLIMIT_NOFILE, &limit);
        const int end = static_cast<int>(std::min(limit.rlim_cur, kMostDescriptors));
        for (int fd = first; fd < end && fd <= last; fd++) {
            close(fd);
        }
    }
}

} // namespace pgbalancer
