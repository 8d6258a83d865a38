// MOVED
#include "config/discovery.h"
