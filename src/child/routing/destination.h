// MOVED
#include "child/routing/router.h"
