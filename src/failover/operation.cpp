#include "failover/operation.h"

#include "failover/failover.h"
#include "failover/recovery.h"
#include "failover/restart.h"
#include "failover/switchover.h"
#include "failover/workbench.h"

namespace pgbalancer {

int run_operation(OperationContext context) {
    Workbench bench(context);
    if (!context.obstacle.empty()) {
        return bench.reporter.fail(context.obstacle);
    }
    switch (context.operation.kind) {
    case OperationKind::failover: return run_failover(bench);
    case OperationKind::switchover: return run_switchover(bench);
    case OperationKind::recovery: return run_recovery(bench);
    case OperationKind::restart: return run_restart(bench);
    }
    return bench.reporter.fail("unknown kind of operation");
}

} // namespace pgbalancer
