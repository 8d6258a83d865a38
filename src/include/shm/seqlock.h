// MOVED
#include "shm/primitives.h"
