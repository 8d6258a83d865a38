// MOVED
#include "common/event_loop.h"
