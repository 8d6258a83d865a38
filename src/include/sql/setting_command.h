// MOVED
#include "sql/parsed_commands.h"
