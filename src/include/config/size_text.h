// MOVED
#include "config/value_text.h"
