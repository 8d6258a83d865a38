// MOVED
#include "pgclient/connection.h"
