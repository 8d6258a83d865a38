// MOVED
#include "common/dns.h"
