// MOVED
#include "cli/setup/roles.h"
