// MOVED
#include "child/server/connection_state.h"
