// MOVED
#include "child/session/lease.h"
