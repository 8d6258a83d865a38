// MOVED
#include "main/service.h"
