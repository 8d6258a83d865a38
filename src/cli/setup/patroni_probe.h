// MOVED
#include "cli/setup/cluster_search.h"
