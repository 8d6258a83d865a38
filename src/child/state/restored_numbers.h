// MOVED
#include "child/session/sequence_values.h"
