// MOVED
#include "common/passwords.h"
