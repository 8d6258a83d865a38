// MOVED
#include "shm/layout.h"
