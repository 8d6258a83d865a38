// MOVED
#include "config/config_reader.h"
