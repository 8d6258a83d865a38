// MOVED
#include "child/base/write_right_policy.h"
