// MOVED
#include "shm/names.h"
