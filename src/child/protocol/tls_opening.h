// MOVED
#include "child/protocol/tls_stream.h"
