// MOVED
#include "main/process/child_policy.h"
