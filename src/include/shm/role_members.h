// MOVED
#include "shm/catalog_layout.h"
