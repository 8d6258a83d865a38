// MOVED
#include "child/server/statement_replay.h"
