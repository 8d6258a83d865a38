// MOVED
#include "ipc/control_channel.h"
