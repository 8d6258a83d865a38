// MOVED
#include "child/session/server_loss.h"
