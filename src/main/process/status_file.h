// MOVED
#include "main/process/daemon.h"
