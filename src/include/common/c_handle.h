// MOVED
#include "common/unique_fd.h"
