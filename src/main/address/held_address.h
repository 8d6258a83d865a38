// MOVED
#include "main/address/virtual_address.h"
