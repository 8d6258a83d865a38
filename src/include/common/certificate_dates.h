// MOVED
#include "common/tls_credentials.h"
