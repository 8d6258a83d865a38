// MOVED
#include "cli/setup/server_info.h"
