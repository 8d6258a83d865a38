// MOVED
#include "shm/shared_state.h"
