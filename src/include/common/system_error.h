// MOVED
#include "common/result.h"
