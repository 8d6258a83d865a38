// MOVED
#include "main/process/subprocess.h"
