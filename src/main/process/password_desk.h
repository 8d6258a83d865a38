// MOVED
#include "main/process/password_service.h"
