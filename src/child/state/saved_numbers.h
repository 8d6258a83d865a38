// MOVED
#include "child/state/sequences.h"
