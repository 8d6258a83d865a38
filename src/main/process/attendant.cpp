#include "main/process/attendant.h"

#include "common/heartbeat.h"
#include "common/system_error.h"
#include "main/process/child_process.h"

#include <fcntl.h>
#include <poll.h>
#include <unistd.h>
#include <utility>

namespace pgbalancer {

Status Attendant::start(const std::string &role, const std::function<int(int)> &body, std::vector<int> keep) {
    int ends[2];
    if (pipe2(ends, O_CLOEXEC) != 0) {
        return system_error("could not create a pipe");
    }
    const UniqueFd theirs(ends[0]);
    UniqueFd ours(ends[1]);
    ChildSpec spec;
    spec.role = role;
    spec.keep = std::move(keep);
    spec.keep.push_back(theirs.get());
    spec.keeps_network_rights = true;
    spec.watch = watch_;
    spec.body = [&] { return body(theirs.get()); };
    const Result<pid_t> pid = fork_child(title_, spec);
    if (!pid) {
        return pid.error();
    }
    pid_ = *pid;
    order_ = std::move(ours);
    return Ok{};
}

bool Attendant::reap(pid_t pid) {
    if (pid != pid_ || pid == 0) {
        return false;
    }
    pid_ = 0;
    order_.reset();
    return true;
}

bool is_dismissed(int order, int wait_ms) {
    heartbeat();
    pollfd closed{.fd = order, .events = 0, .revents = 0};
    return poll(&closed, 1, wait_ms) > 0;
}

} // namespace pgbalancer
