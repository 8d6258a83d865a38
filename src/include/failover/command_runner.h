// MOVED
#include "common/shell_command.h"
