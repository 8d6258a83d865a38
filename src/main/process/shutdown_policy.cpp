#include "main/process/shutdown_policy.h"

namespace pgbalancer {

ShutdownStep decide_shutdown(const ShutdownView &view) {
    if (view.workers + view.others == 0) {
        const bool waits = view.operation && view.mode != ShutDownMode::immediate && view.in_phase < kOperationGrace;
        return waits ? ShutdownStep::await_operation : ShutdownStep::finish;
    }
    if (view.mode == ShutDownMode::immediate) {
        return ShutdownStep::kill_all;
    }
    if (view.workers == 0 && !view.others_stopping) {
        return view.leave == Leave::due                                    ? ShutdownStep::leave
               : view.leave == Leave::begun && view.in_phase < kLeaveGrace ? ShutdownStep::wait
                                                                           : ShutdownStep::stop_others;
    }
    if (view.others_stopping ? view.in_phase >= kOthersGrace
                             : view.mode == ShutDownMode::fast && view.in_phase >= kFastGrace) {
        return ShutdownStep::kill_all;
    }
    return ShutdownStep::wait;
}

} // namespace pgbalancer
