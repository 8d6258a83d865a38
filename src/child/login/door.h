// MOVED
#include "child/login/login.h"
