// MOVED
#include "main/control_socket.h"
