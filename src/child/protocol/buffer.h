// MOVED
#include "child/protocol/endpoint.h"
