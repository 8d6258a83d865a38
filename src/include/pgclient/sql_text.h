// MOVED
#include "pgclient/server_text.h"
