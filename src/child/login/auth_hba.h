// MOVED
#include "child/login/hba.h"
