// MOVED
#include "common/network.h"
