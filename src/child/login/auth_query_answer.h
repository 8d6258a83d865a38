// MOVED
#include "child/login/password_lookup.h"
