// MOVED
#include "common/descriptors.h"
