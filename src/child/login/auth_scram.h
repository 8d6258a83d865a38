// MOVED
#include "child/login/scram.h"
