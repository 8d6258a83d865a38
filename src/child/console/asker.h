// MOVED
#include "child/console/pooler_commands.h"
