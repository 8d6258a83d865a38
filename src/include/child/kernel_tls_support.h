// MOVED
#include "child/credentials.h"
