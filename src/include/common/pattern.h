// MOVED
#include "common/text.h"
