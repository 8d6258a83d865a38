// MOVED
#include "failover/commands.h"
