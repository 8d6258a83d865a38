// MOVED
#include "common/files.h"
