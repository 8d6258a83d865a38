// MOVED
#include "common/privileges.h"
