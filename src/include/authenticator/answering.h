// MOVED
#include "authenticator/password_check.h"
