// MOVED
#include "failover/operation.h"
