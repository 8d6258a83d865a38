// MOVED
#include "cli/setup/config_files.h"
