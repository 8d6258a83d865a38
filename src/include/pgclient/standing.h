// MOVED
#include "pgclient/server_queries.h"
