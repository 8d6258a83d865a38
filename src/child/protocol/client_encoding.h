// MOVED
#include "child/protocol/wire.h"
