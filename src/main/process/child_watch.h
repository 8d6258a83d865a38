// MOVED
#include "main/process/child_process.h"
