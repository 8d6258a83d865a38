// supervisor_roles.cpp: the body of each kind of child, and the descriptors that it keeps. The bodies run in the child.
#include "authenticator/answering.h"
#include "authenticator/authenticator.h"
#include "child/worker.h"
#include "config.h"
#include "health/health.h"
#include "main/supervisor.h"
#include "restapi/restapi.h"
#include "watchdog/watchdog.h"

#include <algorithm>
#include <csignal>
#include <iterator>
#include <sys/wait.h>

namespace pgbalancer {

namespace {

void keep(ChildSpec &spec, const std::vector<int> &descriptors) {
    std::ranges::copy_if(descriptors, std::back_inserter(spec.keep), [](int descriptor) { return descriptor >= 0; });
}

} // namespace

ChildSpec Supervisor::role_of(const ChildRecord &child, UniqueFd &control) {
    ChildSpec spec;
    switch (child.kind) {
    case ChildKind::worker: spec = worker_role(child, control); break;
    case ChildKind::restapi: spec = restapi_role(control); break;
    case ChildKind::watchdog: spec = watchdog_role(control); break;
    case ChildKind::authenticator: spec = authenticator_role(control); break;
    case ChildKind::health:
        spec.role = "health";
        spec.body = [this, &control] {
            return run_health({.config = config_, .shared = &shared_, .control = std::move(control)});
        };
        break;
    }
    spec.left_files = parts_.left_files;
    spec.watch = &watch_;
    spec.keep.push_back(control.get());
    return spec;
}

ChildSpec Supervisor::worker_role(const ChildRecord &child, UniqueFd &control) {
    ChildSpec spec;
    spec.role = "worker";
    spec.number = child.index;
    const std::vector<int> listeners = parts_.listeners.descriptors();
    keep(spec, listeners);
    std::vector<int> outboxes;
    std::ranges::transform(inboxes_, std::back_inserter(outboxes), &Inbox::sender);
    keep(spec, outboxes);
    int inbox = -1;
    if (Inbox *own = inbox_of(child)) {
        own->give_to_worker();
        inbox = own->receiver();
    }
    const int bell = bells_.empty() ? -1 : bells_[static_cast<size_t>(child.index) + 1].get();
    const int watchdog_bell = bells_.empty() ? -1 : bells_.front().get();
    const int questions = questions_.supervisor_end.get();
    keep(spec, {inbox, bell, watchdog_bell, questions});
    const uint32_t generation = shared_.begin_worker(child.index);
    spec.body = [this, &control, index = child.index, generation, listeners, inbox, outboxes, bell, watchdog_bell,
                 questions] {
        return run_worker({.config = config_,
                           .shared = &shared_,
                           .index = index,
                           .generation = generation,
                           .listeners = listeners,
                           .control = std::move(control),
                           .login_key = login_key_,
                           .inbox = inbox,
                           .outboxes = outboxes,
                           .bell = bell,
                           .watchdog_bell = watchdog_bell,
                           .questions = questions});
    };
    return spec;
}

ChildSpec Supervisor::restapi_role(UniqueFd &control) {
    ChildSpec spec;
    spec.role = "restapi";
    const std::vector<int> listeners = parts_.rest_listeners.descriptors();
    keep(spec, listeners);
    spec.body = [this, &control, listeners] {
        return run_restapi({.config = config_,
                            .config_text = parts_.config_text,
                            .shared = &shared_,
                            .listeners = listeners,
                            .control = std::move(control)});
    };
    return spec;
}

ChildSpec Supervisor::authenticator_role(UniqueFd &control) {
    ChildSpec spec;
    spec.role = "authenticator";
    const int questions = questions_.child_end.get();
    keep(spec, {questions});
    spec.body = [this, &control, questions] {
        const auto fork_check = [this](int socket) {
            ChildSpec check;
            check.role = "authentication";
            check.keep.push_back(socket);
            check.body = [socket] { return answer_login(socket); };
            return fork_child(parts_.title, check);
        };
        return run_authenticator({.config = config_,
                                  .control = ControlChannel(std::move(control)),
                                  .requests = questions,
                                  .fork_check = fork_check,
                                  .kill_check = [](pid_t pid) { kill(pid, SIGKILL); },
                                  .reap_check = [] { return waitpid(-1, nullptr, WNOHANG); }});
    };
    return spec;
}

ChildSpec Supervisor::watchdog_role(UniqueFd &control) {
    ChildSpec spec;
    spec.role = "watchdog";
    const std::vector<int> listeners = parts_.peer_listeners.descriptors();
    keep(spec, listeners);
    std::vector<int> bells;
    std::ranges::transform(bells_, std::back_inserter(bells), &UniqueFd::get);
    keep(spec, bells);
    spec.body = [this, &control, listeners, bells] {
        if constexpr (PGBALANCER_HAS_WATCHDOG == 0) {
            return 0; // unreachable: a build without the watchdog refuses use_watchdog
        } else {
            return run_watchdog({.config = config_,
                                 .shared = &shared_,
                                 .listeners = listeners,
                                 .control = std::move(control),
                                 .bell = bells.front(),
                                 .worker_bells = {bells.begin() + 1, bells.end()}});
        }
    };
    return spec;
}

} // namespace pgbalancer
