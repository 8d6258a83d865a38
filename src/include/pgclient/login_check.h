// MOVED
#include "pgclient/logins.h"
