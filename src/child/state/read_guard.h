// MOVED
#include "child/session/standby_reads.h"
