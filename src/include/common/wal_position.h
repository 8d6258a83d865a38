// MOVED
#include "shm/node_layout.h"
