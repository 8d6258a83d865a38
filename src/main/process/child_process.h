// child_process.h: forks a child and resets its signals, descriptors and rights.
//
// Used by the supervisor and the authenticator; once the service runs, only operators' commands are forked elsewhere.
#pragma once

#include "common/result.h"
#include "main/process/lock_file.h"

#include <functional>
#include <span>
#include <string>
#include <sys/types.h>
#include <vector>

namespace pgbalancer {

class ChildWatch;
class ProcessTitle;

struct ChildSpec {
    std::string role;          // name in log lines and in the process title
    int number = -1;           // index among the children with this role; -1 = there is only one
    std::vector<int> keep;     // descriptors that the child inherits besides the standard streams and the log
    std::function<int()> body; // runs in the child; returns the exit code
    std::span<const LeftFile> left_files; // the child removes these files if the supervisor was killed
    bool keeps_network_rights = false;    // see rights.h
    ChildWatch *watch = nullptr; // kills the child if its heartbeat stops (common/heartbeat.h); null = not watched
};

// Forks a child. The child ignores the signals that a terminal or service manager sends to all processes, because its
// orders come over the control channel. It closes every descriptor not named in `spec`, runs `body` and exits. Returns
// only in the parent.
Result<pid_t> fork_child(ProcessTitle &title, const ChildSpec &spec);

} // namespace pgbalancer
