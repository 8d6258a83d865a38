// MOVED
#include "child/login/passwords.h"
