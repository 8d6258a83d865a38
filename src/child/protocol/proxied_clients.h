// MOVED
#include "child/protocol/proxy_protocol.h"
