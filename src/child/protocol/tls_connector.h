// MOVED
#include "child/protocol/tls_context.h"
