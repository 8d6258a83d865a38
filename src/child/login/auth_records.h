// MOVED
#include "child/login/hba_file.h"
