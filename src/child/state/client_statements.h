// MOVED
#include "child/state/prepared_statement.h"
