// MOVED
#include "child/protocol/pipeline.h"
