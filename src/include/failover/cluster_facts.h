// MOVED
#include "failover/successor.h"
