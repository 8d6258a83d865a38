// MOVED
#include "config/config.h"
