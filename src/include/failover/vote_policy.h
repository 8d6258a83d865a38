// MOVED
#include "failover/failover_policy.h"
